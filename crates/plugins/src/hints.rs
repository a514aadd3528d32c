//! Remembers for which registries Pi had a credential, to keep public pulls quick in an outage.
//!
//! A helper that is configured for all registries is asked before every pull, and cannot tell an
//! outage from an election that is about to end. So it waits the full time once. If that is in
//! vain, later lookups of the registry wait only briefly, until Pi answers again. A registry for
//! which Pi last returned a credential always gets the full time.
//!
//! A brief wait starts after DNS has answered, unless DNS itself has just failed. Otherwise a slow
//! name server would use up every brief wait, and stop private pulls although Pi is back.
//!
//! A hint is a file with one word. It never replaces a lookup, so errors in reading and writing it
//! are ignored.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::time::Duration;

use pi_client::settings::Settings;
use pi_runtime::platform::CACHE_IN_HOME;

use crate::Fault;
use crate::regions::{DNS_FAILURE_LIFETIME, Wait};

/// How long an unanswered lookup shortens the later ones. Then the next waits the full time.
const LIFETIME: Duration = Duration::from_secs(10 * 60);
const FOUND: &str = "found";
const UNANSWERED: &str = "unanswered";
/// Pi did not answer because DNS gave no address for any gateway.
const UNRESOLVED: &str = "unresolved";

/// What is remembered about the last lookup of one registry, or about the last `list`.
pub(crate) struct Hint {
    /// `None` if the user has no directory for it.
    file: Option<PathBuf>,
    /// Whether Pi had a credential when it last answered.
    pub(crate) was_found: bool,
    pub(crate) wait: Wait,
}

impl Hint {
    /// Reads the hint for `subject`, a registry or a command, under these settings.
    pub(crate) fn load(settings: &Settings, subject: &str) -> Self {
        let var = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base = var("XDG_RUNTIME_DIR").or_else(|| var("XDG_CACHE_HOME"));
        let base = base.or_else(|| Some(var("HOME")?.join(CACHE_IN_HOME)));

        let searched =
            (settings.pull_namespaces(), settings.pull_secrets().ok(), settings.login_secret().ok());
        let mut hasher = DefaultHasher::new();
        format!("{:?} {:?} {searched:?} {subject}", settings.endpoints().ok(), settings.regions().ok())
            .hash(&mut hasher);
        Self::at(base.map(|base| base.join(format!("docker-credential-pi/{:016x}", hasher.finish()))))
    }

    fn at(file: Option<PathBuf>) -> Self {
        let word = file.as_ref().and_then(|path| pi_runtime::files::read_text(path).ok()).unwrap_or_default();
        let age = file.as_ref().and_then(|path| path.metadata().ok()?.modified().ok()?.elapsed().ok());
        let wait = match (word.as_str(), age) {
            (UNRESOLVED, Some(age)) if age < DNS_FAILURE_LIFETIME => Wait::BriefIncludingDns,
            (UNRESOLVED | UNANSWERED, Some(age)) if age < LIFETIME => Wait::Brief,
            _ => Wait::Full,
        };
        Self { file, was_found: word == FOUND, wait }
    }

    /// Records how the lookup ended.
    pub(crate) fn record<T>(&self, settings: &Settings, outcome: &Result<T, Fault>) {
        // All clients of a process share the results of DNS.
        let client = || settings.client().ok()?.connect_lazy().ok();
        self.write(outcome, || client().is_some_and(|client| client.is_dns_failing()));
    }

    fn write<T>(&self, outcome: &Result<T, Fault>, is_dns_failing: impl FnOnce() -> bool) {
        let Some(file) = &self.file else { return };
        let word = match outcome {
            Ok(_) if !self.was_found => FOUND,
            Err(Fault::Unavailable(_)) if !self.is_found_now() => match (self.wait, is_dns_failing()) {
                // A shortened wait does not renew its own hint. Otherwise a slow link or a slow
                // name server would never get the full time again.
                (Wait::Brief, false) | (Wait::BriefIncludingDns, true) => return,
                (_, false) => UNANSWERED,
                (_, true) => UNRESOLVED,
            },
            Err(Fault::NoCredential(_)) => {
                _ = std::fs::remove_file(file);
                return;
            }
            _ => return,
        };

        if let Some(directory) = file.parent() {
            _ = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
        }
        _ = std::fs::write(file, word);
    }

    /// Reads the file again: a concurrent lookup may have found a credential while this one waited.
    fn is_found_now(&self) -> bool {
        Self::at(self.file.clone()).was_found
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn the_wait_is_brief_only_after_a_full_wait_in_vain() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("hints/one");
        let hint = || Hint::at(Some(file.clone()));
        let is_brief_after = |outcome: Result<(), Fault>| {
            hint().write(&outcome, || false);
            hint().wait == Wait::Brief
        };
        let down = || Err(Fault::Unavailable(String::new()));

        assert!(hint().wait == Wait::Full);
        assert!(is_brief_after(down()));
        assert!(!is_brief_after(Ok(())));
        assert!(!is_brief_after(down()), "a private registry keeps its full wait");
        assert!(!is_brief_after(Err(Fault::NoCredential(String::new()))), "a secret may be added");
        assert!(is_brief_after(down()));

        let brief = hint();
        std::fs::File::open(&file).unwrap().set_modified(SystemTime::now() - LIFETIME).unwrap();
        brief.write(&down(), || false);
        assert!(hint().wait == Wait::Full, "a brief wait does not renew the hint");
    }

    #[test]
    fn the_wait_includes_dns_only_just_after_dns_has_failed() {
        use Wait::{Brief, BriefIncludingDns, Full};

        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("hint");
        let hint = || Hint::at(Some(file.clone()));

        // The hint and its age in seconds, its wait, and whether DNS fails in that wait. Last comes
        // the word that is written then.
        for (word, age_s, wait, is_dns_failing, written) in [
            ("", 0, Full, false, Some(UNANSWERED)),
            ("", 0, Full, true, Some(UNRESOLVED)),
            ("found", 0, Full, true, None),
            ("unanswered", 0, Brief, false, None),
            ("unanswered", 0, Brief, true, Some(UNRESOLVED)),
            ("unresolved", 0, BriefIncludingDns, true, None),
            ("unresolved", 0, BriefIncludingDns, false, Some(UNANSWERED)),
            ("unresolved", 30, Brief, true, Some(UNRESOLVED)),
            ("unresolved", 30, Brief, false, None),
            ("unresolved", 600, Full, false, Some(UNANSWERED)),
        ] {
            let set_modified = |time| std::fs::File::open(&file).unwrap().set_modified(time).unwrap();
            std::fs::write(&file, word).unwrap();
            set_modified(SystemTime::now() - Duration::from_secs(age_s));
            let hint = hint();
            assert!(hint.wait == wait, "{word} {age_s}");

            set_modified(SystemTime::UNIX_EPOCH);
            hint.write::<()>(&Err(Fault::Unavailable(String::new())), || is_dns_failing);
            let is_written = file.metadata().unwrap().modified().unwrap() != SystemTime::UNIX_EPOCH;
            let found = is_written.then(|| std::fs::read_to_string(&file).unwrap());
            assert_eq!(found.as_deref(), written, "{word} {age_s} {is_dns_failing}");
        }
    }
}
