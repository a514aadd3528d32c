//! Checks the dates and names of the certificates in a machine's file. Nothing here writes a file.
//!
//! Each certificate has two versions. The *old* one is installed on the machine. The *new* one is
//! named by the new configuration, and is usually *shipped* in the machine's file. A gateway can
//! have two certificates: its own, and one for users.

use std::net::IpAddr;
use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use pi_auth::pem;
use pi_auth::pki::{Description, Validity};
use toml::Table;

use super::{LATEST, Plan};
use crate::setup::bundle::setting;
use crate::setup::certificates::{date, lost_names};

/// The setting for the cluster's CAs.
const CAS: &str = "tls.ca";
/// The setting for a server's certificate from the cluster's CA.
const OWN: &str = "tls.certificate";
/// The setting for the certificate that a gateway shows to users instead of its own.
const USERS: &str = "tls.user_certificate";

impl Plan<'_> {
    /// Refuses a certificate with which the server could not start, unless it is already installed.
    pub(super) fn check_dates(&mut self) -> Result<()> {
        self.new_certificate(OWN).context("the file has no certificate")?;

        // Skip expired CAs: one stays in the file until the last step of its replacement.
        let cas = Vec::from_iter(Description::all(self.shipped_pem(CAS)));
        for ca in cas.iter().filter(|ca| SystemTime::now() < ca.validity.not_after) {
            self.check_valid(CAS, "CA", ca)?;
        }

        for (key, holder) in [(OWN, "certificate"), (USERS, "`tls.user_certificate`")] {
            let Some(new) = Description::first(self.shipped_pem(key)) else { continue };
            self.check_valid(key, holder, &new)?;

            let Some(old) = self.old_certificate(key) else { continue };
            let [old, new] = [old, new].map(|it| date(it.validity.not_after));
            if new < old {
                self.warnings.push(format!(
                    "the {holder}'s expiry moves from {old} to {new}. If that is a mistake, {LATEST}"
                ));
            }
        }
        self.warn_of_foreign_cas();
        Ok(())
    }

    fn check_valid(&mut self, key: &str, holder: &str, new: &Description) -> Result<()> {
        let Some(problem) = problem_of(holder, new.validity) else { return Ok(()) };
        let renew = if key == USERS { "get a valid certificate from its CA, " } else { "" };
        let problem = format!(
            "{problem}. Check the clocks here and where the file was generated. Then {renew}run \
             `pi cluster deploy -f FILE`"
        );

        ensure!(Description::all(&self.old_pem(key)).any(|old| old == *new), problem);
        self.warnings.push(problem);
        Ok(())
    }

    /// Only warns of the dates of other CAs than the cluster's, because a server starts with them.
    fn warn_of_foreign_cas(&mut self) {
        let chain = Description::all(self.shipped_pem(USERS)).skip(1);
        let mut problems: Vec<_> =
            chain.filter_map(|ca| problem_of("CA in `tls.user_certificate`", ca.validity)).collect();

        for (name, pem) in &self.files {
            let Some(issuer) = name.strip_circumfix("issuer-", ".ca") else {
                continue;
            };
            // Large bundles often have expired CAs, so only the one that lasts longest counts.
            let last = Description::all(pem).max_by_key(|ca| ca.validity.not_after);
            problems.extend(last.and_then(|ca| problem_of(&format!("`ca` of issuer {issuer}"), ca.validity)));
        }

        for problem in problems {
            self.warnings.push(format!(
                "{problem}. Replace that CA's certificate, then run `pi cluster deploy -f FILE`"
            ));
        }
    }

    /// Names each host that a gateway's certificates lose. Refuses the loss if the new certificate
    /// is older than the installed one: removing a name on purpose issues a later certificate.
    pub(super) fn check_names(&mut self) -> Result<()> {
        let mut refusals = Vec::new();
        for key in [OWN, USERS] {
            let Some((old, new)) = self.old_certificate(key).zip(self.new_certificate(key)) else { continue };
            let Some(lost) = lost_names(&old, &new) else { continue };

            let is_older = new.validity.not_before < old.validity.not_before;
            let is_shipped = !self.shipped_pem(key).is_empty();
            if is_older && is_shipped {
                refusals.push(self.refusal_of_loss(key, &lost));
            } else {
                self.warn_of_loss(key, &lost);
            }
        }
        ensure!(refusals.is_empty(), refusals.join(".\nAlso, "));

        self.warn_of_switch();
        Ok(())
    }

    /// Names the hosts that are lost by adding or removing the certificate for users. The two
    /// certificates come from different CAs, so their dates do not show which file is outdated.
    fn warn_of_switch(&mut self) {
        let shown = |config: &Table| if setting(config, USERS).is_some() { USERS } else { OWN };
        let (before, after) = (self.old_config.as_ref().map_or(OWN, shown), shown(&self.config));
        let certificates = self.old_certificate(before).zip(self.new_certificate(after));
        let Some((mut old, new)) = certificates.filter(|_| before != after) else { return };

        // A gateway still shows its own certificate for a DNS name that the one for users lacks.
        if after == USERS {
            old.names.retain(|name| name.parse::<IpAddr>().is_ok());
        }
        if let Some(lost) = lost_names(&old, &new) {
            self.warn_of_loss(after, &lost);
        }
    }

    fn refusal_of_loss(&self, key: &str, lost: &str) -> String {
        let path = self.old_path(key).unwrap_or(&self.key_dir).display();
        let renew = if key == OWN { "run `pi cluster deploy -f FILE --renew`, or " } else { "" };
        format!(
            "the file's `{key}` is older than the installed one and lacks {lost}, so clients could no longer \
             connect there. If that is a mistake, {LATEST}. To remove a name on purpose, {renew}move {path} \
             away and repeat the command"
        )
    }

    fn warn_of_loss(&mut self, key: &str, lost: &str) {
        self.warnings.push(format!(
            "the file's `{key}` lacks {lost}, so clients can no longer connect there. If that is a mistake, \
             {LATEST}"
        ));
    }

    fn old_path(&self, key: &str) -> Option<&Path> {
        path_in(self.old_config.as_ref()?, key)
    }

    /// The text that the installed configuration names in `key`. Empty if it cannot be read.
    fn old_pem(&self, key: &str) -> String {
        self.old_path(key).and_then(|path| pem::read(path).ok()).unwrap_or_default()
    }

    /// The text that the new configuration names in `key`. Empty unless the machine's file has it.
    fn shipped_pem(&self, key: &str) -> &str {
        let name =
            path_in(&self.config, key).and_then(|path| path.strip_prefix(&self.key_dir).ok()?.to_str());
        name.and_then(|name| self.files.get(name)).map_or("", String::as_str)
    }

    fn old_certificate(&self, key: &str) -> Option<Description> {
        Description::first(&self.old_pem(key))
    }

    /// Also finds a certificate that the cluster file names by its absolute path on this machine.
    fn new_certificate(&self, key: &str) -> Option<Description> {
        let on_machine = || Description::first(&pem::read(path_in(&self.config, key)?).ok()?);
        Description::first(self.shipped_pem(key)).or_else(on_machine)
    }
}

fn path_in<'a>(config: &'a Table, key: &str) -> Option<&'a Path> {
    setting(config, key)?.as_str().map(Path::new)
}

/// Why a certificate is not valid now.
fn problem_of(holder: &str, validity: Validity) -> Option<String> {
    let time = |time| format!("{:.0}", Timestamp::try_from(time).unwrap_or(Timestamp::MAX));
    let now = SystemTime::now();
    let problem = match validity {
        Validity { not_before, .. } if now < not_before => format!("is not valid until {}", time(not_before)),
        Validity { not_after, .. } if not_after <= now => format!("expired on {}", time(not_after)),
        _ => return None,
    };
    Some(format!("the file's {holder} {problem}, and this machine's clock shows {}", time(now)))
}
