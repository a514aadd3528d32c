//! Sets a user's audience and login command, and asks for consent before a command from another
//! file enters the configuration.

use std::path::Path;

use clap::Args;
use pi_client::Hidden;
use pi_client::config::{InteractiveMode, Keyless, LoginCommand, LoginVariable};
use pi_types::terminal::{escaped, shell_word};

use crate::context::Context;
use crate::failure::{Failure, Result};

/// The options of `pi config set-credentials` for a user without a secret key.
#[derive(Debug, Args)]
pub(crate) struct KeylessArgs {
    /// Audience to request OIDC tokens for. The default names the cluster and the access key. Pass
    /// "" to remove this setting
    #[arg(long, value_name = "AUDIENCE")]
    pub audience: Option<String>,
    /// Login command that prints a token, in the format of kubectl's credential plugins. Pass "" to
    /// remove the command
    #[arg(long, value_name = "PROGRAM")]
    pub exec_command: Option<String>,
    /// Argument of the login command. Can be repeated
    #[arg(long, value_name = "ARG", requires = "exec_command", allow_hyphen_values = true)]
    pub exec_arg: Vec<Hidden>,
    /// Environment variable of the login command. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "exec_command")]
    pub exec_env: Vec<Hidden>,
    /// Version of the ExecCredential that the login command prints. Default:
    /// client.authentication.k8s.io/v1
    #[arg(long, value_name = "VERSION", requires = "exec_command")]
    pub exec_api_version: Option<String>,
    /// Whether the login command gets the terminal's input: Never, IfAvailable (the default) or
    /// Always
    #[arg(long, value_name = "MODE", requires = "exec_command", value_parser = ["Never", "IfAvailable", "Always"])]
    pub exec_interactive_mode: Option<String>,
    /// Accept the login command in the file of --from-file without a prompt. It runs with your
    /// permissions
    #[arg(long, requires = "from_file", conflicts_with = "exec_command")]
    pub allow_exec: bool,
}

/// Whether the user has accepted a file's commands in advance.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Consent {
    Given,
    Needed,
}

impl Consent {
    pub(super) const fn from_flag(allow_exec: bool) -> Self {
        if allow_exec { Self::Given } else { Self::Needed }
    }

    /// Fails unless the user accepts `command`, which comes from `file`. `servers` are the gateways
    /// that the same file names.
    pub(super) fn check(self, command: &LoginCommand, file: &Path, servers: &[&str], cx: &Context) -> Result {
        let (file, program) = (file.display(), &command.command);
        if self == Self::Given {
            cx.note(&format!("note: accepted the login command {program:?} from {file}"));
            return Ok(());
        }

        // Arguments may contain a client secret, so only a terminal shows them.
        if cx.interactive() {
            let receivers = match servers {
                [] => String::new(),
                all => format!(", and send its tokens to {}", all.join(", ")),
            };
            let intro =
                format!("{file} names a login command. Pi would run it with your permissions{receivers}");
            cx.show(&format!("{}:\n  {}", escaped(&intro), command_line(command)));
            if cx.confirm("Accept this command?") {
                return Ok(());
            }
        }
        Err(Failure::local(format!(
            "{file} names the login command {program:?}, which would run with your permissions"
        ))
        .no_effect()
        .advise("Read the file's `exec` section. If you trust it, repeat this command with --allow-exec"))
    }
}

/// The command as a line for a shell, with its variables and without control characters.
fn command_line(command: &LoginCommand) -> String {
    let assign = |variable: &LoginVariable| {
        format!("{}={}", shell_word(&variable.name), shell_word(variable.value.expose()))
    };
    let words = [command.command.as_str()].into_iter().chain(command.args.iter().map(Hidden::expose));
    let words = command.env.iter().map(assign).chain(words.map(|word| shell_word(word).to_string()));
    escaped(&words.collect::<Vec<_>>().join(" ")).into_owned()
}

impl KeylessArgs {
    /// Whether an option sets or removes something.
    pub(crate) const fn is_given(&self) -> bool {
        self.audience.is_some() || self.exec_command.is_some()
    }

    /// Applies the options to a user's present settings.
    pub(crate) fn apply(&self, mut keyless: Keyless) -> Result<Keyless> {
        if let Some(audience) = &self.audience {
            keyless.audience = (!audience.is_empty()).then(|| audience.clone());
        }
        if let Some(program) = &self.exec_command {
            keyless.command = (!program.is_empty()).then(|| self.command(program)).transpose()?;
        }
        keyless.check().map_err(|why| Failure::usage(format!("invalid {why}")))?;
        Ok(keyless)
    }

    fn command(&self, program: &str) -> Result<LoginCommand> {
        // Store an absolute path, because later commands run in other directories.
        let mut command = LoginCommand::new(program).resolved(Path::new(""));
        command.args.clone_from(&self.exec_arg);
        if let Some(version) = &self.exec_api_version {
            command.api_version.clone_from(version);
        }
        command.interactive_mode = match self.exec_interactive_mode.as_deref() {
            Some("Never") => InteractiveMode::Never,
            Some("Always") => InteractiveMode::Always,
            _ => InteractiveMode::IfAvailable,
        };

        for variable in &self.exec_env {
            let parts = variable.expose().split_once('=');
            let (name, value) = parts.ok_or_else(|| Failure::usage("--exec-env: expected NAME=VALUE"))?;
            command.env.push(LoginVariable::new(name, Hidden::new(value)));
        }
        Ok(command)
    }
}
