//! Refuses a change whose target an empty option or variable would choose.
//!
//! An empty value selects the default, as in kubectl, but usually comes from an unset shell
//! variable. `root::target` lists the settings that choose the target of each command.

use crate::args::DryRun;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// A setting that chooses where a command acts. Each has a global option and a variable.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Setting {
    Config,
    Context,
    User,
    Server,
    Region,
    Namespace,
}

impl Setting {
    /// Fails if the option is empty, or if the variable is empty and no option overrides it. A dry
    /// run on the client passes.
    pub(crate) fn check(self, cx: &Context) -> Result {
        match self.empty_source(cx) {
            Some(source) if cx.dry_run != DryRun::Client => Err(Failure::usage(format!(
                "{source} is empty, so this command would use the default {}",
                self.noun()
            ))
            .no_effect()
            .advise(format!(
                "Give it a value, or {} it to use the default",
                if source.starts_with('-') { "omit" } else { "unset" }
            ))),
            _ => Ok(()),
        }
    }

    /// Like [`Self::check`], for a command that must not be refused.
    pub(crate) fn warn(self, cx: &Context) {
        if let Some(source) = self.empty_source(cx) {
            cx.warn(&format!("{source} is empty, so this command uses the default {}", self.noun()));
        }
    }

    /// The name of the option or variable whose empty value selects the default.
    fn empty_source(self, cx: &Context) -> Option<&'static str> {
        let global = &cx.global;
        let source = |option, value: &Option<String>, variable| match value {
            Some(value) => value.is_empty().then_some(option),
            None => cx.is_empty_var(variable).then_some(variable),
        };

        // An empty `--config` or `--region` is an error in every command.
        let variable = |name, has_option: bool| (!has_option && cx.is_empty_var(name)).then_some(name);
        match self {
            Self::Config => variable("PI_CONFIG", global.config.is_some()),
            Self::Region => variable("PI_REGION", global.all_regions || !global.region.is_empty()),
            Self::Context => source("--context", &global.context, "PI_CONTEXT"),
            Self::User => source("--user", &global.user, "PI_USER"),
            Self::Server => source("--server", &global.server, "PI_SERVER"),
            Self::Namespace => source("--namespace", &global.namespace, "PI_NAMESPACE"),
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Config => "configuration file",
            Self::Context => "context",
            Self::User => "user",
            Self::Server => "server",
            Self::Region => "region",
            Self::Namespace => "namespace",
        }
    }
}
