//! Lists the settings that choose where a command line makes its change. [`crate::empty`] refuses
//! an empty value of those, before the command sends a request.

use clap::ArgMatches;

use super::slips::READS;
use super::unused::is_one_of;
use crate::context::Context;
use crate::empty::Setting;
use crate::failure::Result;

/// The command lines that change the configuration file, as patterns for [`is_one_of`].
const CONFIG_EDITS: &str =
    "config !view !get-contexts !current-context, credential --offline --set-credentials";

/// Besides [`READS`], the command lines without such a setting. A cluster file names its own
/// cluster and regions, and the other commands change no region.
const UNCHECKED: &str = "cluster deploy, cluster restart, cluster restore, cluster audit, cluster --file, sync, \
     create namespace, credential --offline, internal-docs, internal-man";

/// The command lines that act in all regions unless they have `-r`.
const WITHOUT_DEFAULT_REGION: &str = "credential, secret rotate";

/// The command lines that use no default namespace, or only for a manifest that names none.
/// `resources::locate` checks each manifest.
const WITHOUT_DEFAULT_NAMESPACE: &str =
    "cluster, credential, machine, --all-namespaces, --files, --paths, run";

/// The command lines that only take access away. They may be urgent, so they get only a warning.
const REVOCATIONS: &str = "credential disable, credential delete";

/// What chooses the target of a command line's change.
#[derive(Debug, Default)]
pub(crate) struct Target {
    settings: Vec<Setting>,
    is_revocation: bool,
}

impl Target {
    pub(super) fn of(matches: &ArgMatches) -> Target {
        let is = |patterns| is_one_of(patterns, matches);
        if is(CONFIG_EDITS) {
            return Target { settings: vec![Setting::Config], is_revocation: false };
        }
        if is(READS) || is(UNCHECKED) {
            return Target::default();
        }

        let mut settings = vec![Setting::Config, Setting::Context, Setting::User, Setting::Server];
        settings.extend((!is(WITHOUT_DEFAULT_REGION)).then_some(Setting::Region));
        settings.extend((!is(WITHOUT_DEFAULT_NAMESPACE)).then_some(Setting::Namespace));
        Target { settings, is_revocation: is(REVOCATIONS) }
    }

    /// Fails if an empty value would choose the target.
    pub(crate) fn check(&self, cx: &Context) -> Result {
        if self.is_revocation {
            self.settings.iter().for_each(|setting| setting.warn(cx));
            return Ok(());
        }
        self.settings.iter().try_for_each(|setting| setting.check(cx))
    }
}
