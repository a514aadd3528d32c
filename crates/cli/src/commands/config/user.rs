//! `pi config set-credentials`: adds or changes a user of the configuration file.

use std::path::PathBuf;

use clap::Args;
use pi_client::Hidden;
use pi_client::config::Keyless;
use pi_client::settings::{given, parse_keys};
use pi_types::terminal::shell_word;

use super::keyless::{Consent, KeylessArgs};
use super::{check_name, regions, set};
use crate::config::{edit, load_key_file};
use crate::context::{Context, SECRET_INPUT_BYTES_MAX};
use crate::failure::{Failure, Result};
use crate::prompt;

/// `pi config set-credentials`.
#[derive(Debug, Args)]
pub(crate) struct SetCredentialsArgs {
    /// Name of the user entry in the configuration file
    pub name: String,
    /// Read the secret key from standard input, ignoring a trailing newline
    #[arg(long)]
    pub secret_key_stdin: bool,
    /// Read the access key and secret key from a file written by `pi credential create`
    #[arg(long, value_name = "FILE", group = "identity")]
    pub from_file: Option<PathBuf>,
    /// Bearer token to send with each request
    #[arg(long, value_name = "TOKEN", group = "identity")]
    pub token: Option<Hidden>,
    /// Act as this tenant without authentication (local development clusters only)
    #[arg(long, value_name = "TENANT", group = "identity")]
    pub insecure_tenant: Option<pi_types::TenantId>,
    /// Act as this operator without authentication (local development clusters only)
    #[arg(long, value_name = "NAME", group = "identity")]
    pub insecure_operator: Option<pi_types::PrincipalName>,
    #[command(flatten)]
    pub keyless: KeylessArgs,
}

pub(super) fn set_credentials(args: &SetCredentialsArgs, cx: &Context) -> Result<String> {
    check_name("user", &args.name)?;
    let region = regions(cx)?;
    let access_key = given(&cx.global.access_key);

    // A user has only one identity, so the options for them exclude each other.
    let claims = [args.token.is_some(), args.insecure_tenant.is_some(), args.insecure_operator.is_some()];
    let identities =
        usize::from(access_key.is_some() || cx.global.secret_key.is_some() || args.secret_key_stdin)
            + usize::from(args.from_file.is_some())
            + claims.into_iter().filter(|is_given| *is_given).count();
    if identities > 1 {
        return Err(Failure::usage(
            "specify only one of these options: --access-key, --from-file, --token, --insecure-tenant, \
             --insecure-operator",
        ));
    }

    if identities == 0 && region.is_none() && !args.keyless.is_given() {
        return Err(Failure::usage("nothing to set: specify --access-key KEY or --from-file FILE").advise(
            format!("To delete the user: `pi config delete-credentials {}`", shell_word(&args.name)),
        ));
    }

    let file = args.from_file.as_ref().map(|file| load_key_file(file, cx)).transpose()?;
    let keys = read_keys(args, access_key, cx)?;

    let mut of_file = Keyless::default();
    if let Some((file, path)) = file.as_ref().zip(args.from_file.as_ref()) {
        of_file = file.keyless().clone();
        of_file.command = of_file.command.map(|command| command.resolved(path));
        if let (Some(command), None) = (&of_file.command, &args.keyless.exec_command) {
            Consent::from_flag(args.keyless.allow_exec).check(command, path, &[], cx)?;
        }
    }

    edit(cx, |target, _| {
        // A new identity replaces the old one, but keeps the user's region.
        let user = target.config.user_entry(&args.name);
        let keyless = if identities == 0 { user.keyless() } else { of_file };
        if let Some(file) = file {
            file.write_user(user);
        } else if let Some((access_key, secret_key)) = keys {
            user.set_keys(&access_key, secret_key);
        } else if identities == 1 {
            user.clear_credential();
            user.token.clone_from(&args.token);
            user.insecure_tenant = args.insecure_tenant.as_ref().map(ToString::to_string);
            user.insecure_operator = args.insecure_operator.as_ref().map(ToString::to_string);
        }

        set(&mut user.region, region);

        if identities == 1 || args.keyless.is_given() {
            let keyless = args.keyless.apply(keyless)?;
            if keyless != Keyless::default() && !user.is_keyless() {
                if identities == 1 {
                    return Err(Failure::usage(
                        "--exec-command and --audience are for a credential that uses an OIDC issuer. They \
                         cannot be combined with a secret key or a fixed token",
                    ));
                }
                user.clear_credential();
            }
            user.set_keyless(keyless);
        }
        Ok(format!("User {:?} set.", args.name))
    })
}

/// Returns the validated access key and secret key, or `None` if no key option was given. Prompts
/// for the secret key if needed.
fn read_keys(
    args: &SetCredentialsArgs,
    access_key: Option<String>,
    cx: &Context,
) -> Result<Option<(String, Hidden)>> {
    let Some(access_key) = access_key else {
        return if cx.global.secret_key.is_some() || args.secret_key_stdin {
            Err(Failure::usage("a secret key requires --access-key KEY"))
        } else {
            Ok(None)
        };
    };

    let secret_key = match (&cx.global.secret_key, args.secret_key_stdin) {
        (Some(_), true) => {
            return Err(Failure::usage("--secret-key and --secret-key-stdin cannot be used together"));
        }
        (Some(secret_key), false) => secret_key.clone(),
        (None, true) if !cx.interactive() => {
            let bytes = cx.read_stdin(SECRET_INPUT_BYTES_MAX)?;
            let text = pi_types::text::read(&bytes).map_err(|why| {
                Failure::local(format!("cannot read the secret key from standard input: {why}"))
            })?;
            Hidden::new(text.trim())
        }
        (None, _) if cx.interactive() => {
            let remedy = "Paste only the secret key, or pass a whole credential file with --from-file FILE";
            Hidden::new(prompt::hidden_line(&format!("Secret key of {access_key}: "), remedy, cx)?.as_str())
        }
        (None, _) => {
            return Err(Failure::usage("the secret key is missing").advise(
                "Pass it on standard input with --secret-key-stdin, or run the command in a terminal to be \
                 prompted",
            ));
        }
    };

    let (checked, _) = parse_keys(&access_key, &secret_key)?;
    Ok(Some((checked.to_string(), Hidden::new(secret_key.expose().trim()))))
}
