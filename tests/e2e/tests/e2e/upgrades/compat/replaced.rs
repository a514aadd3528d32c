//! A secret whose password changes before, during and after an upgrade.

use pi_client::secrets::{AccessRequest, UpdateRequest};
use pi_client::{CallOptions, Client, reason};
use pi_e2e::request::{self, store};
use pi_e2e::{US, payload, tenant};

use super::site::Site;

const NAME: &str = "rotated";

/// A secret that has had the passwords with the numbers up to `current`.
pub struct Passwords {
    client: Client,
    current: u32,
}

impl Passwords {
    /// Creates the secret, and replaces its first password.
    pub async fn create(site: &Site) -> Self {
        let client = site.cluster.client(&tenant("replaced"), US).await.unwrap();
        store(&client, NAME, numbered(0)).await;

        let mut passwords = Self { client, current: 0 };
        passwords.replace().await;
        passwords
    }

    /// Stores the next password.
    pub async fn replace(&mut self) {
        self.current += 1;
        let updated = self.client.update(update(self.current), CallOptions::default()).await.unwrap();
        assert!(updated.changed && updated.remembers_logins, "{updated:?}");
    }

    /// Stores the next password, and erases the history. From then on, only the stored list knows
    /// the replaced logins.
    pub async fn replace_and_purge(&mut self) {
        self.current += 1;
        let updated =
            self.client.update_and_purge(update(self.current), CallOptions::default()).await.unwrap();
        assert!(updated.changed && updated.remembers_logins, "{updated:?}");
    }

    /// Expects exactly the stored bytes from the leader, and its refusal of each earlier password.
    pub async fn assert_served(&self) {
        let request = AccessRequest { name: NAME.to_owned(), ..AccessRequest::default() };
        let served = self.client.access(request, CallOptions::default()).await.unwrap();
        assert_eq!(served.payload, numbered(self.current));

        for earlier in 0..self.current {
            let request = UpdateRequest { validate_only: true, ..update(earlier) };
            let refusal = self.client.update(request, CallOptions::default()).await.unwrap_err();
            assert_eq!(refusal.reason(), Some(reason::LOGIN_REPLACED), "password {earlier}");
        }
    }
}

fn numbered(number: u32) -> Vec<u8> {
    payload(&format!("password-{number}"))
}

fn update(number: u32) -> UpdateRequest {
    request::update(NAME, numbered(number))
}
