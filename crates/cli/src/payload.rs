//! Builds a secret's payload from `--docker-…`, `--from-file` or `--from-docker-config`. Prompts
//! for a missing password, and encodes logins exactly as kubectl does.

mod accept;
pub(crate) mod docker_login;
mod doubts;
mod expiry;

use std::path::PathBuf;

use clap::Args;
use pi_client::Hidden;
use pi_types::docker_config::{
    IDENTITY_TOKEN_USER, LIST_SEPARATORS, Login, Logins, ignored_dates, missing_auth_warning,
};
use pi_types::text::{self, NotText};
use pi_types::{DEFAULT_SERVER, PAYLOAD_KEY, Payload, duration};
use zeroize::Zeroizing;

use self::docker_login::{LeftOut, Wanted};
use crate::args::Moment;
use crate::context::{Context, SECRET_INPUT_BYTES_MAX, read_secret_file};
use crate::failure::{Failure, Result};
use crate::prompt;

pub(crate) use accept::{Accepted, accept, refusal};
pub(crate) use doubts::{doubts, expired, fault};
pub(crate) use expiry::Expiry;

const NO_CREDENTIAL: &str = "no login specified. Use one of these:\n  \
     --docker-server and --docker-username (prompts for the password)\n  \
     --from-file\n  \
     --from-docker-config";

/// Where a payload comes from: options, a file, or Docker's own configuration.
#[derive(Debug, Default, Clone, Args)]
#[command(next_help_heading = "Credential")]
pub(crate) struct PayloadArgs {
    /// Registry address. Default: https://index.docker.io/v1/ (an update's prompt uses the secret's
    /// registry)
    #[arg(long, value_name = "SERVER")]
    pub docker_server: Option<String>,
    /// Registry username
    #[arg(long, value_name = "NAME")]
    pub docker_username: Option<String>,
    /// Registry password. It is visible in the process list, so prefer --docker-password-stdin or
    /// the prompt
    #[arg(long, value_name = "PASSWORD", group = "password", allow_hyphen_values = true)]
    pub docker_password: Option<Hidden>,
    /// Read the password from standard input, ignoring a final newline
    #[arg(long, group = "password")]
    pub docker_password_stdin: bool,
    /// Read the password from a file, ignoring a final newline
    #[arg(long, value_name = "FILE", group = "password")]
    pub docker_password_file: Option<PathBuf>,
    /// Email address to store with the registry login (optional)
    #[arg(long, value_name = "EMAIL")]
    pub docker_email: Option<String>,
    /// Read a Docker config.json from PATH ("-" for standard input). The only valid KEY is
    /// .dockerconfigjson
    #[arg(long, value_name = "[KEY=]PATH", conflicts_with_all = ["docker_username", "password", "docker_email",
          "from_docker_config"])]
    pub from_file: Option<String>,
    /// Copy the logins saved by `docker login`. Add --docker-server to select one registry
    #[arg(long, conflicts_with_all = ["docker_username", "password", "docker_email"])]
    pub from_docker_config: bool,
    /// When the login expires: 2030-03-01, a time, 90d, 2w or "never"
    #[arg(long, value_name = "TIME")]
    pub expires: Option<String>,
}

/// Reads `--expires`. Also returns the context that the command must use from then on.
pub(crate) fn read_expiry(args: &PayloadArgs, cx: &Context) -> Result<(Option<Expiry>, Context)> {
    let Some(typed) = &args.expires else { return Ok((None, cx.clone())) };
    let expiry = Expiry::parse(typed, cx.now_ms())?;
    let Some(date) = expiry.date() else { return Ok((Some(expiry), cx.clone())) };

    // A user may take `3m` for three months.
    if let Some(Moment::After(life)) = Moment::parse(typed) {
        let span = duration::span(life.as_millis().try_into().unwrap_or(i64::MAX));
        cx.note(&format!("note: the login expires in {span}, at {date}"));
    }
    Ok((Some(expiry), expiry::with_fixed_date(typed, &date, cx)))
}

/// Whether any credential option other than `--expires` was given.
pub(crate) fn is_given(args: &PayloadArgs) -> bool {
    args.docker_server.is_some() || has_login(args)
}

/// Whether the options give a part of a login, and not only its registry or its date.
pub(crate) fn has_login(args: &PayloadArgs) -> bool {
    args.docker_username.is_some()
        || args.docker_password.is_some()
        || args.docker_password_stdin
        || args.docker_password_file.is_some()
        || args.docker_email.is_some()
        || args.from_file.is_some()
        || args.from_docker_config
}

/// Whether the password will come from a prompt, which names its registry.
pub(crate) fn prompts(args: &PayloadArgs, cx: &Context) -> bool {
    cx.interactive() && args.docker_password.is_none() && args.docker_password_file.is_none()
}

/// Refuses several registries in `--docker-server`, which would become one unusable address.
pub(crate) fn check_one_server(args: &PayloadArgs) -> Result {
    // Check only the text after `@`, and do not quote the value: it may contain a password.
    let address = args.docker_server.as_deref().and_then(|server| server.rsplit('@').next());
    if address.is_some_and(|address| address.contains(LIST_SEPARATORS)) {
        return Err(Failure::usage("--docker-server takes one registry, not a list").advise(
            "Store the login for the first one. Then add each other one by an update with --merge, \
             --docker-server and --docker-username",
        ));
    }
    Ok(())
}

/// Builds the payload that the options describe. `wanted` selects Docker's logins, unless
/// `--docker-server` does.
pub(crate) async fn prepare(
    args: &PayloadArgs,
    wanted: Wanted<'_>,
    expiry: Option<Expiry>,
    cx: &Context,
) -> Result<Accepted> {
    check_one_server(args)?;
    if let Some(from) = &args.from_file {
        // With `--expires`, it chooses the login that gets the date.
        if args.docker_server.is_some() && expiry.is_none() {
            return Err(Failure::usage(
                "--docker-server cannot be used with --from-file, because the file contains the registry \
                 addresses",
            ));
        }
        let (place, bytes) = read_payload_file(from, cx)?;
        let mut prepared = finish(&bytes, &place, "", expiry, args.docker_server.as_deref(), cx)?;
        for warning in &mut prepared.warnings {
            *warning = format!("{place}: {warning}");
        }
        return Ok(prepared);
    }

    let (credentials, left_out) = if args.from_docker_config {
        docker_login::read(cx, args.docker_server.as_deref().map_or(wanted, Wanted::Named)).await?
    } else {
        (vec![read_options(args, cx)?], LeftOut::default())
    };

    let advice = if credentials.len() > 1 { ". Choose one registry with --docker-server" } else { "" };
    let place = "the generated .dockerconfigjson";
    let mut bytes = Login::write_all(&credentials);
    if args.from_docker_config
        && credentials.iter().any(|credential| credential.username == IDENTITY_TOKEN_USER)
    {
        // kubectl's format has no field for an identity token. `merge` rewrites it in Docker's.
        let refused = |invalid| Failure::local(refusal(place, &invalid) + advice);
        let mut logins = Logins::default();
        logins.merge(&Logins::parse(&bytes).map_err(refused)?);
        bytes = logins.to_payload().map_err(refused)?;
        missing_auth_warning(&bytes).iter().for_each(|warning| cx.warn(warning));
    }

    let accepted = finish(&bytes, place, advice, expiry, None, cx)?;
    Ok(Accepted { left_out, ..accepted })
}

/// Validates the payload as a region would, and reports if it had to be rewritten.
/// The login for `server`, or else the only one, gets the date of `expiry`.
fn finish(
    bytes: &[u8],
    place: &str,
    advice: &str,
    expiry: Option<Expiry>,
    server: Option<&str>,
    cx: &Context,
) -> Result<Accepted> {
    let refused = |invalid| Failure::local(refusal(place, &invalid) + advice);
    let mut accepted = accept(bytes, "").map_err(refused)?;
    if let Some(expiry) = expiry {
        let dated = accept(&expiry.set_in(accepted.payload.expose(), server, place)?, "").map_err(refused)?;
        accepted = Accepted { rewrites: [accepted.rewrites, dated.rewrites].concat(), ..dated };
    }

    for rewrite in &accepted.rewrites {
        cx.note(&format!("note: {place} {rewrite}"));
    }
    Ok(accepted)
}

/// Refuses a date that no list or alert would show.
pub(crate) fn check_dates(payload: &Payload) -> Result {
    match ignored_dates(payload.expose()).pop() {
        Some(date) => Err(Failure::local(refusal("--from-file", &date)).no_effect()),
        None => Ok(()),
    }
}

/// Reads `[.dockerconfigjson=]PATH`. Returns its name for messages, and its content.
fn read_payload_file(from: &str, cx: &Context) -> Result<(String, Zeroizing<Vec<u8>>)> {
    let path = match from.split_once('=') {
        Some((PAYLOAD_KEY, path)) => path,
        // A path may contain `=`; a key cannot contain `/`. The error quotes neither, because a
        // payload or a password may contain `=` too.
        Some((key, _)) if !key.contains('/') && !std::path::Path::new(from).exists() => {
            return Err(Failure::usage(format!(
                "--from-file names no file, and in KEY=PATH the key must be {PAYLOAD_KEY}"
            ))
            .advise(format!("Use --from-file PATH or --from-file {PAYLOAD_KEY}=PATH")));
        }
        _ => from,
    };

    if path == "-" {
        return Ok(("standard input".to_owned(), cx.read_stdin(SECRET_INPUT_BYTES_MAX)?));
    }
    Ok((path.to_owned(), read_secret_file("--from-file", path.as_ref())?))
}

fn read_options(args: &PayloadArgs, cx: &Context) -> Result<Login> {
    let server = args.docker_server.clone().unwrap_or_else(|| DEFAULT_SERVER.to_owned());
    let username = args.docker_username.clone().unwrap_or_default();
    if !is_given(args) {
        return Err(Failure::usage(NO_CREDENTIAL));
    }

    if server.is_empty() {
        return Err(Failure::usage("--docker-server must not be empty")
            .advise(format!("Omit it to use {DEFAULT_SERVER}")));
    }

    if username.is_empty() {
        return Err(Failure::usage("--docker-username is missing or empty")
            .advise("Specify the registry user, such as --docker-username=bob"));
    }

    if username.contains(':') {
        return Err(Failure::usage(format!(
            "--docker-username {username:?} must not contain ':', which separates the username from the \
             password"
        )));
    }

    let password = read_password(args, &server, &username, cx)?;
    if password.is_empty() {
        return Err(Failure::usage(empty_password(args)));
    }

    if args.docker_server.is_none() {
        cx.note(&format!(
            "note: the login is for Docker Hub ({DEFAULT_SERVER}). For another registry, use \
             --docker-server"
        ));
    }

    let email = args.docker_email.clone().filter(|email| !email.is_empty());
    Ok(Login { server, username, password, email })
}

/// The error for an empty password, which names the option that supplied it.
fn empty_password(args: &PayloadArgs) -> String {
    if args.docker_password.is_some() {
        "--docker-password is empty. To read the password from standard input, use --docker-password-stdin"
            .to_owned()
    } else if args.docker_password_stdin {
        "--docker-password-stdin: the password on standard input is empty. Check the variable or command \
         that supplies it"
            .to_owned()
    } else if let Some(path) = &args.docker_password_file {
        format!("--docker-password-file: {} is empty", path.display())
    } else {
        "the password is empty. To read it from standard input, use --docker-password-stdin".to_owned()
    }
}

fn read_password(
    args: &PayloadArgs,
    server: &str,
    username: &str,
    cx: &Context,
) -> Result<Zeroizing<String>> {
    let refused = |place: &str, why: &NotText| Failure::local(format!("the password from {place}: {why}"));
    let read = |place: &str, bytes: &[u8]| text::password(bytes).map_err(|why| refused(place, &why));

    // Reading stdin from a terminal would echo the password, so a terminal gets the prompt below.
    if args.docker_password_stdin && !cx.interactive() {
        return read("standard input", &cx.read_stdin(SECRET_INPUT_BYTES_MAX)?);
    }

    if let Some(path) = &args.docker_password_file {
        return read(&path.display().to_string(), &read_secret_file("--docker-password-file", path)?);
    }
    let (place, password) = if let Some(password) = &args.docker_password {
        if password.expose() == "-" {
            return Err(Failure::usage("--docker-password takes the password itself, not \"-\"")
                .advise("To read it from standard input, use --docker-password-stdin"));
        }
        cx.warn(
            "--docker-password is visible in the process list and your shell history. Omit it to be \
             prompted, or use --docker-password-stdin",
        );
        ("--docker-password", Zeroizing::new(password.expose().to_owned()))
    } else if cx.interactive() {
        let remedy = "Save a key of several lines to a file, and use --docker-password-file FILE";
        ("the prompt", prompt::hidden_line(&format!("Password for {username} at {server}: "), remedy, cx)?)
    } else {
        return Err(Failure::usage("the password is missing, and there is no terminal to prompt for it")
            .advise("Use --docker-password-stdin or --docker-password-file"));
    };

    text::check_password(&password).map_err(|why| refused(place, &why))?;
    Ok(password)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::printer::Printer;

    #[derive(Clone, Default)]
    struct Captured(Arc<Mutex<Vec<u8>>>);

    impl std::io::Write for Captured {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    /// Runs `prepare` and returns the payload and stderr.
    fn prepared(args: PayloadArgs, stdin: &'static str) -> (Result<Vec<u8>, String>, String) {
        let err = Captured::default();
        let cx = Context::with(
            Box::new(stdin.as_bytes()),
            Printer::new(Box::new(std::io::sink()), Box::new(err.clone())),
        );
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let outcome = runtime.block_on(prepare(&args, Wanted::Only, None, &cx));
        let stderr = String::from_utf8(err.0.lock().unwrap().clone()).unwrap();
        (outcome.map(|it| it.payload.expose().to_vec()).map_err(|it| it.to_string()), stderr)
    }

    fn named(username: &str) -> PayloadArgs {
        PayloadArgs { docker_username: Some(username.to_owned()), ..PayloadArgs::default() }
    }

    #[test]
    fn options_produce_the_same_payload_as_kubectl() {
        let args = PayloadArgs { docker_password: Some("pw".parse().unwrap()), ..named("bob") };
        let (payload, stderr) = prepared(args, "");
        let expected =
            br#"{"auths":{"https://index.docker.io/v1/":{"username":"bob","password":"pw","auth":"Ym9iOnB3"}}}"#;
        assert_eq!(payload.unwrap(), expected);
        assert_eq!(stderr.matches("Warning:").count(), 1, "{stderr}");
        assert!(!stderr.contains("pw\n") && stderr.contains("process list"), "{stderr}");
    }

    #[test]
    fn missing_options_are_reported() {
        assert_eq!(prepared(PayloadArgs::default(), "").0.unwrap_err(), NO_CREDENTIAL);
        let no_password = prepared(named("bob"), "").0.unwrap_err();
        assert!(no_password.starts_with("the password is missing"), "{no_password}");
        let no_server = PayloadArgs { docker_server: Some(String::new()), ..named("bob") };
        assert!(prepared(no_server, "").0.unwrap_err().starts_with("--docker-server must not be empty"));
    }

    #[test]
    fn each_empty_option_is_named() {
        let error = |args| prepared(args, "\n").0.unwrap_err();
        let no_user = error(PayloadArgs { docker_password_stdin: true, ..PayloadArgs::default() });
        assert!(no_user.starts_with("--docker-username is missing or empty"), "{no_user}");
        let stdin = error(PayloadArgs { docker_password_stdin: true, ..named("bob") });
        assert!(
            stdin.starts_with("--docker-password-stdin: the password on standard input is empty"),
            "{stdin}"
        );
        let option = error(PayloadArgs { docker_password: Some("".parse().unwrap()), ..named("bob") });
        assert!(option.starts_with("--docker-password is empty"), "{option}");
        let file = error(PayloadArgs { docker_password_file: Some("/dev/null".into()), ..named("bob") });
        assert_eq!(file, "--docker-password-file: /dev/null is empty");
    }

    #[test]
    fn long_tokens_are_shortened_or_rejected() {
        let of_length = |length: usize| {
            let args =
                PayloadArgs { docker_password: Some("x".repeat(length).parse().unwrap()), ..named("AWS") };
            prepared(args, "")
        };
        let (payload, stderr) = of_length(2_293);
        assert!(!String::from_utf8(payload.unwrap()).unwrap().contains("\"password\""));
        assert!(stderr.contains("note: the generated .dockerconfigjson was too large"), "{stderr}");
        assert!(!stderr.contains("Skopeo"), "{stderr}");
        let (payload, stderr) = of_length(3_900);
        assert!(String::from_utf8(payload.unwrap()).unwrap().contains("\"password\""));
        assert!(stderr.contains("without duplicate passwords") && stderr.contains("Skopeo"), "{stderr}");
        let refused = of_length(4_100).0.unwrap_err();
        assert!(refused.contains("the limit is 4096 bytes. The largest entry is auths["), "{refused}");
    }

    #[test]
    fn several_credentials_become_one_payload_in_the_order_of_servers() {
        let credential = |server: &str| Login {
            server: server.to_owned(),
            username: "u".to_owned(),
            password: Zeroizing::new("p".to_owned()),
            email: None,
        };
        let bytes = Login::write_all(&[credential("b.io"), credential("a.io")]);
        let entry = r#"{"username":"u","password":"p","auth":"dTpw"}"#;
        let expected = format!(r#"{{"auths":{{"a.io":{entry},"b.io":{entry}}}}}"#);
        assert_eq!(std::str::from_utf8(&bytes).unwrap(), expected);
    }

    #[test]
    fn passwords_lose_bom_and_newline_and_reject_control_characters() {
        let read = |stdin| {
            let args = PayloadArgs { docker_password_stdin: true, ..named("bob") };
            let payload: serde_json::Value = serde_json::from_slice(&prepared(args, stdin).0?).unwrap();
            Ok::<_, String>(payload["auths"][DEFAULT_SERVER]["password"].as_str().unwrap().to_owned())
        };
        for stdin in ["pw\n", "pw\r\n", "\u{feff}pw\r\n"] {
            assert_eq!(read(stdin).as_deref(), Ok("pw"));
        }
        assert_eq!(read("{\n}\n\n").as_deref(), Ok("{\n}\n"));
        let refused = "the password from standard input: line 1 contains the control character NUL: remove it. If \
             the text is in UTF-16 or UTF-32, save it as UTF-8";
        assert_eq!(read("p\0w").unwrap_err(), refused);
        let args = PayloadArgs { docker_password: Some("p\u{7}w".parse().unwrap()), ..named("bob") };
        let refused =
            "the password from --docker-password: line 1 contains the control character U+0007: remove it";
        assert_eq!(prepared(args, "").0.unwrap_err(), refused);
    }

    #[test]
    fn a_user_name_with_a_colon_is_refused() {
        let args = PayloadArgs { docker_password: Some("pw".parse().unwrap()), ..named("a:b") };
        assert!(prepared(args, "").0.unwrap_err().contains("must not contain ':'"));
    }
}
