//! Compatibility with 0.3.0: finds a region's Raft group id, which the list responses of releases
//! 0.1.0 to 0.3.0 lack.
//!
//! The resume tokens of these releases end with the id. Later tokens are opaque, and are not read.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_client::secrets::WatchRequest;
use pi_client::secrets::watch_response::Kind;
use pi_client::{CallOptions, Client};
use pi_types::Uid;

use super::{Region, next_event};

impl Region<'_> {
    /// The id of the group that listed these `uids` in `namespace`.
    pub(super) async fn group_from_watch(
        &self,
        client: &Client,
        namespace: &str,
        uids: &BTreeSet<String>,
    ) -> Result<String, String> {
        // Open one such watch at a time, because a node allows a tenant only 64 watches.
        let _only_watch = self.extra_watch.lock().await;
        let request = WatchRequest {
            region: self.owner.region.clone(),
            namespace: namespace.to_owned(),
            ..WatchRequest::default()
        };
        let mut watch = client.watch(request, CallOptions::default()).map_err(|it| super::describe(&it))?;

        // After a restore, the watch may reach another Raft group than the listing did. Accept its
        // id only if both share a secret's uid, or both are empty.
        let (mut is_empty, mut shares_uid) = (true, false);
        let token = loop {
            let event = next_event(&mut watch).await?;
            if event.kind() == Kind::Synced {
                break event.resume_token;
            }
            if let Some(secret) = event.secret {
                is_empty = false;
                shares_uid |= uids.contains(&secret.uid);
            }
        };

        if shares_uid || (is_empty && uids.is_empty()) {
            group_of_token(&token).ok_or_else(|| "the region reports no group id".to_owned())
        } else {
            Err("the secrets changed while they were read".to_owned())
        }
    }
}

fn group_of_token(token: &str) -> Option<String> {
    let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
    Some(Uid::from_bytes(*bytes.last_chunk()?).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resume_token_of_an_older_region_has_its_group_id() {
        let token = "AQABAgMEBQYHAAAAAAAAAAcCdXMAAAAAAAChssPU5fYHGCkw";
        assert_eq!(group_of_token(token).as_deref(), Some("00000000-0000-a1b2-c3d4-e5f607182930"));
        assert_eq!(group_of_token(""), None);
    }
}
