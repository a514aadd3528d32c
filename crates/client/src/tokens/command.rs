//! Runs a login command, and keeps its token in memory until it expires or a region refuses it.
//!
//! A command may wait for a person. So concurrent calls share one run, a run outlives the call that
//! started it, and a failed one is not repeated immediately. Dropping all clients kills it.

use std::io::{self, IsTerminal as _, Write as _};
use std::process::Stdio;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use pi_auth::{NoToken, Token};
use pi_runtime::program;
use pi_runtime::time::now_ms;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::exec_credential::{self, ExecCredential, Gateway};
use crate::model::keyless::{InteractiveMode, LoginCommand};
use crate::private_file::plain;

/// Long enough to log in with a browser and a second factor.
const RUN_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// A token is renewed this long before it expires, so that it survives a request.
const RENEW_BEFORE_MS: i64 = 10_000;
/// The minimum time between two runs, unless a region has refused the token.
const REUSE_MS_MIN: i64 = 2_000;

/// Counts the login commands among a process's ancestors. A command may use Pi, for example by
/// pulling an image, and would then start itself.
const DEPTH_VARIABLE: &str = "PI_LOGIN_DEPTH";
const DEPTH_MAX: u8 = 2;

/// The current or last run of one command.
#[derive(Default)]
pub(super) struct Runner(Mutex<Option<Shared<BoxFuture<'static, Outcome>>>>);

#[derive(Clone)]
struct Outcome {
    token: Result<Token, NoToken>,
    /// When to run the command again. Wall-clock time, which continues while a laptop sleeps.
    reuse_until_ms: i64,
}

impl Outcome {
    fn of(result: Result<ExecCredential, NoToken>) -> Self {
        let renew_at_ms = match &result {
            Ok(credential) => credential.expire_time_ms.unwrap_or(i64::MAX).saturating_sub(RENEW_BEFORE_MS),
            Err(_) => 0,
        };
        let reuse_until_ms = renew_at_ms.max(now_ms() + REUSE_MS_MIN);
        Self { token: result.map(|credential| credential.token), reuse_until_ms }
    }
}

impl Runner {
    pub(crate) async fn token(
        &self,
        command: &LoginCommand,
        gateway: &Gateway,
        audience: Option<String>,
        deadline: Instant,
    ) -> Result<Token, NoToken> {
        let run = {
            let mut last = self.0.lock();
            // `peek` would miss a run that has ended while no call was waiting for it.
            last.take_if(|run| {
                run.clone().now_or_never().is_some_and(|ended| ended.reuse_until_ms <= now_ms())
            });
            last.get_or_insert_with(|| start(command.clone(), gateway.clone(), audience).shared()).clone()
        };

        let outcome = timeout_at(deadline, run).await.map_err(|_| {
            let what = "did not finish in time. If it waits for you, log in first with `pi auth whoami`";
            NoToken::Unavailable(describe(command, what))
        })?;
        outcome.token
    }

    /// Drops a token, but leaves a running command alone.
    pub(crate) fn forget(&self) {
        self.0.lock().take_if(|run| run.peek().is_some());
    }
}

fn describe(command: &LoginCommand, what: &str) -> String {
    format!("the login command {:?} {what}", command.command)
}

fn start(command: LoginCommand, gateway: Gateway, audience: Option<String>) -> BoxFuture<'static, Outcome> {
    let stopped = NoToken::Unavailable(describe(&command, "was stopped"));
    let task = tokio::spawn(async move { Outcome::of(run(&command, &gateway, audience).await) });
    AbortOnDropHandle::new(task).map(|ended| ended.unwrap_or_else(|_| Outcome::of(Err(stopped)))).boxed()
}

async fn run(
    command: &LoginCommand,
    gateway: &Gateway,
    audience: Option<String>,
) -> Result<ExecCredential, NoToken> {
    let invalid = |what: String| NoToken::Invalid(describe(command, &what));
    let unavailable = |what: String| NoToken::Unavailable(describe(command, &what));

    let child = spawn(command, gateway, audience).map_err(invalid)?;
    let (status, output) = match timeout(RUN_TIMEOUT, program::finish(child, pass_on)).await {
        Ok(Ok(ended)) => ended,
        Ok(Err(cause)) => return Err(invalid(format!("failed: {}", plain(&cause)))),
        Err(_) => return Err(unavailable(format!("did not finish within {} s", RUN_TIMEOUT.as_secs()))),
    };
    if !status.success() {
        return Err(unavailable(format!("failed ({status})")));
    }
    ExecCredential::parse(&output, &command.api_version).map_err(invalid)
}

/// The error completes the sentence "the command …".
fn spawn(command: &LoginCommand, gateway: &Gateway, audience: Option<String>) -> Result<Child, String> {
    let is_interactive = command.interactive_mode != InteractiveMode::Never && io::stdin().is_terminal();
    if command.interactive_mode == InteractiveMode::Always && !is_interactive {
        return Err("has `interactiveMode: Always`, but standard input is not a terminal".to_owned());
    }
    let depth = std::env::var(DEPTH_VARIABLE).ok().and_then(|depth| depth.parse().ok()).unwrap_or(0_u8);
    if depth >= DEPTH_MAX {
        return Err("calls itself, because it uses Pi with the same user".to_owned());
    }

    let mut process = Command::new(&command.command);
    process.args(command.args.iter().map(|arg| arg.expose()));
    match audience {
        Some(audience) => process.env("PI_AUDIENCE", audience),
        None => process.env_remove("PI_AUDIENCE"),
    };
    process.envs(command.env.iter().map(|variable| (&variable.name, variable.value.expose())));
    process.env(DEPTH_VARIABLE, (depth + 1).to_string());
    process.env("KUBERNETES_EXEC_INFO", exec_credential::request(command, gateway, is_interactive));

    // The command must not inherit a non-terminal stdin, which may hold a password for this
    // program, or stderr: a kubelet waits for its end, and the command's children may keep it open.
    process.stdin(if is_interactive { Stdio::inherit() } else { Stdio::piped() });
    process.stderr(if io::stderr().is_terminal() { Stdio::inherit() } else { Stdio::piped() });
    let mut child = process.stdout(Stdio::piped()).kill_on_drop(true).spawn().map_err(|cause| {
        let advice = match command.install_hint.trim() {
            _ if cause.kind() != io::ErrorKind::NotFound => {
                return format!("cannot be run: {}", plain(&cause));
            }
            "" if command.command.contains(' ') => "Put its arguments into exec.args",
            "" => "Install it, or correct exec.command in the configuration file",
            hint => hint,
        };
        format!("was not found. {advice}")
    })?;

    // A closed pipe replaces `/dev/null`, which may not exist.
    child.stdin = None;
    Ok(child)
}

/// Copies a piece of the command's standard error to that of this process.
fn pass_on(piece: &[u8]) {
    _ = io::stderr().write_all(piece);
}
