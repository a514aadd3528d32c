//! Runs the planner's golden scripts in `tests/scripts`. `UPDATE_GOLDENFILES=1` rewrites the
//! expected output. All scripts use the tenant `acme` and the namespace `default`.
//!
//! - Stream: `begin`, `synced`, `broken`. Lease: `act`, `fence`. New planner: `restart`.
//! - Pods: `pod N secrets=a,b images=x,y` with `[policy=Never]`, `[without_secrets=true]` and
//!   `[phase=Unknown]`; `gone N`. A pod arrives with its last reported status.
//! - Secrets: `secret NAME generation=N [uid=N]`, `absent NAME`.
//! - Results of the last fetch, or of `number=N`: `fetched NAME generation=N [uid=N]`,
//!   `unfetched NAME CAUSE`.
//! - Results of pulls, each with `[container=N]`: `pulled N [took=MS]`,
//!   `unpulled N WHY [reason=R]`, `checked N here=BOOL`. Each pull gets `Input::Began`
//!   automatically, except after `images here`.
//! - Results of reports: `reported N`, `unreported N [gone|refused]`.
//! - Time: `after MS` advances the clock, and `tick` fires the due timers.
//! - Queries: `due`, `counts`.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use goldenscript::{ArgumentConsumer, Command, Context};
use pi_kubelet::plan::{
    Action, Bound, Cause, Input, Planner, PodKey, Policy, Pull, PullFailure, Pulled, SecretPath, Unreported,
    Version,
};
use pi_runtime::backoff::Backoff;
use pi_types::Uid;
use pi_types::pod::{Container, Phase, PullPolicy, Status};

/// The start time of every script.
const EPOCH_MS: u64 = 1_700_000_000_000;

struct Script {
    planner: Planner,
    now_ms: u64,
    /// The last reported status of each pod, as the region would store it.
    known: BTreeMap<u64, Status>,
    /// The number of each secret's last fetch.
    fetches: BTreeMap<SecretPath, u64>,
    /// Whether images are already present, so that no pull gets `Input::Began`.
    are_here: bool,
}

fn planner() -> Planner {
    let backoff = |first, max| {
        Backoff::new(Duration::from_secs(first), Duration::from_secs(max), 2.0, 0.0).expect("a valid policy")
    };
    let policy = Policy { region: backoff(1, 300), images: backoff(10, 300) };
    Planner::new("eu".parse().expect("a region"), "m1".to_owned(), policy, 1)
}

impl Default for Script {
    fn default() -> Self {
        Self {
            planner: planner(),
            now_ms: EPOCH_MS,
            known: BTreeMap::new(),
            fetches: BTreeMap::new(),
            are_here: false,
        }
    }
}

fn uid(number: u64) -> Uid {
    format!("00000000-0000-4000-8000-{number:012}").parse().expect("a uid")
}

fn pod(number: u64) -> PodKey {
    PodKey { tenant: "acme".parse().expect("a tenant"), uid: uid(number) }
}

fn secret(name: &str) -> Result<SecretPath, Box<dyn Error>> {
    Ok(SecretPath { tenant: "acme".parse()?, namespace: "default".parse()?, name: name.parse()? })
}

fn words(text: Option<&str>) -> Vec<String> {
    text.into_iter().flat_map(|it| it.split(',')).filter(|it| !it.is_empty()).map(str::to_owned).collect()
}

fn parsed<T: std::str::FromStr<Err: Error + 'static>>(
    args: &mut ArgumentConsumer<'_>,
    key: &str,
) -> Result<Option<T>, Box<dyn Error>> {
    Ok(args.take_key(key).map(str::parse).transpose()?)
}

impl Script {
    fn bound(&self, args: &mut ArgumentConsumer<'_>) -> Result<Bound, Box<dyn Error>> {
        let number: u64 = args.next_pos().ok_or("which pod?")?.parse()?;
        let policy = match args.take_key("policy") {
            None => None,
            Some("Always") => Some(PullPolicy::Always),
            Some("Never") => Some(PullPolicy::Never),
            Some(_) => Some(PullPolicy::IfNotPresent),
        };
        let container = |(at, image): (usize, String)| Container {
            name: format!("c{at}"),
            image,
            init: false,
            pull_policy: policy,
        };
        let images = words(args.take_key("images"));
        let mut status = self.known.get(&number).cloned().unwrap_or_default();
        if args.take_key("phase") == Some("Unknown") {
            status.phase = Phase::Unknown;
        }
        let names = words(args.take_key("secrets"));
        Ok(Bound {
            key: pod(number),
            namespace: "default".parse()?,
            name: format!("pod-{number}").parse()?,
            pull_secrets: names.iter().map(|name| secret(name)).collect::<Result<_, _>>()?,
            containers: images.into_iter().enumerate().map(container).collect(),
            without_secrets: parsed(args, "without_secrets")?.unwrap_or(false),
            status,
        })
    }

    fn input(&self, name: &str, args: &mut ArgumentConsumer<'_>) -> Result<Input, Box<dyn Error>> {
        let pod_arg = |args: &mut ArgumentConsumer<'_>| -> Result<PodKey, Box<dyn Error>> {
            Ok(pod(args.next_pos().ok_or("which pod?")?.parse()?))
        };
        let secret_arg = |args: &mut ArgumentConsumer<'_>| -> Result<SecretPath, Box<dyn Error>> {
            secret(args.next_pos().ok_or("which secret?")?)
        };
        let version = |args: &mut ArgumentConsumer<'_>| -> Result<Version, Box<dyn Error>> {
            let generation = parsed(args, "generation")?.unwrap_or(1);
            Ok(Version { uid: uid(parsed(args, "uid")?.unwrap_or(900)), generation })
        };
        Ok(match name {
            "begin" => Input::Begin,
            "synced" => Input::Synced,
            "broken" => Input::Broken,
            "act" => Input::Acting(true),
            "fence" => Input::Acting(false),
            "tick" => Input::Tick,
            "pod" => Input::Pod(Box::new(self.bound(args)?)),
            "gone" => Input::Gone(pod_arg(args)?),
            "secret" => {
                let key = secret_arg(args)?;
                Input::Present(key, version(args)?)
            }
            "absent" => Input::Absent(secret_arg(args)?),
            "fetched" => {
                let key = secret_arg(args)?;
                let number = parsed(args, "number")?.unwrap_or(self.fetches.get(&key).copied().unwrap_or(0));
                Input::Fetched(key, number, Ok(version(args)?))
            }
            "unfetched" => {
                let key = secret_arg(args)?;
                let cause = match args.next_pos().ok_or("why?")? {
                    "NotFound" => Cause::NotFound,
                    "Forbidden" => Cause::Forbidden,
                    "Unreachable" => Cause::Unreachable,
                    "SealUnavailable" => Cause::SealUnavailable,
                    "Malformed" => Cause::Malformed,
                    other => return Err(format!("no cause {other}").into()),
                };
                let number = parsed(args, "number")?.unwrap_or(self.fetches.get(&key).copied().unwrap_or(0));
                Input::Fetched(key, number, Err(cause))
            }
            "checked" => {
                let key = pod_arg(args)?;
                let container = parsed(args, "container")?.unwrap_or(0);
                Input::Checked(key, container, parsed(args, "here")?.unwrap_or(true))
            }
            "pulled" => {
                let key = pod_arg(args)?;
                let container = parsed(args, "container")?.unwrap_or(0);
                let took_ms = parsed(args, "took")?;
                let pulled = Pulled { image_id: "sha256:abc".to_owned(), bytes: 1_000, took_ms };
                Input::Pulled(key, container, Ok(pulled))
            }
            "unpulled" => {
                let key = pod_arg(args)?;
                let message = args.next_pos().ok_or("why?")?.to_owned();
                let container = parsed(args, "container")?.unwrap_or(0);
                let reason = match args.take_key("reason") {
                    Some("InvalidImageName") => "InvalidImageName",
                    Some("ErrImageNeverPull") => "ErrImageNeverPull",
                    _ => "ErrImagePull",
                };
                Input::Pulled(key, container, Err(PullFailure { reason, message }))
            }
            "reported" => Input::Reported(pod_arg(args)?, Ok(())),
            "unreported" => {
                let key = pod_arg(args)?;
                let how = match args.next_pos() {
                    Some("gone") => Unreported::Gone,
                    Some("refused") => Unreported::Refused,
                    _ => Unreported::Later,
                };
                Input::Reported(key, Err(how))
            }
            other => return Err(format!("no command {other}").into()),
        })
    }
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let mut out = String::new();
        match command.name.as_str() {
            "after" => self.now_ms += args.next_pos().ok_or("how long?")?.parse::<u64>()?,
            "restart" => {
                self.planner = planner();
            }
            "images" => self.are_here = args.next_pos() == Some("here"),
            "due" => match self.planner.due_ms() {
                Some(due_ms) => writeln!(out, "in {} ms", due_ms - self.now_ms)?,
                None => writeln!(out, "never")?,
            },
            "counts" => {
                let (pods, waiting) = self.planner.counts();
                writeln!(out, "{pods} pods, {waiting} wait")?;
            }
            name => {
                let mut inputs = VecDeque::from([self.input(name, &mut args)?]);
                while let Some(input) = inputs.pop_front() {
                    for action in self.planner.step(self.now_ms, input) {
                        match &action {
                            Action::Fetch(key, number, _) => _ = self.fetches.insert(key.clone(), *number),
                            Action::Report(report) => {
                                self.known.insert(number(report.pod.uid), report.status.clone());
                            }
                            Action::Pull(pull) if !self.are_here => {
                                inputs.push_back(Input::Began(pull.pod.clone(), pull.container));
                            }
                            _ => {}
                        }
                        show(&mut out, action)?;
                    }
                }
            }
        }
        args.reject_next()?;
        Ok(out)
    }
}

fn number(uid: Uid) -> u64 {
    let text = uid.to_string();
    text.rsplit('-').next().and_then(|it| it.parse().ok()).unwrap_or_default()
}

fn show(out: &mut String, action: Action) -> Result<(), std::fmt::Error> {
    match action {
        Action::Fetch(key, _, pod) => writeln!(out, "fetch {key} for pod {}", number(pod)),
        Action::Forget(key) => writeln!(out, "forget {key}"),
        Action::Check(Pull { pod, container, image, .. }, image_id) => {
            writeln!(out, "check pod {} container {container}: {image} is {image_id}", number(pod.uid))
        }
        Action::Pull(pull) => {
            let secrets: Vec<String> = pull.secrets.iter().map(|it| it.name.to_string()).collect();
            let (pod, at, policy) = (number(pull.pod.uid), pull.container, pull.policy);
            writeln!(
                out,
                "pull pod {pod} container {at}: {} {policy:?} with [{}]",
                pull.image,
                secrets.join(", ")
            )
        }
        Action::Abandon(pod) => writeln!(out, "abandon pod {}", number(pod.uid)),
        Action::Report(report) => {
            report.status.check().expect("the region accepts every status");
            let status = &report.status;
            writeln!(
                out,
                "report pod {}: {} {}",
                number(report.pod.uid),
                status.phase.as_str(),
                status.reason
            )?;
            for it in &status.conditions {
                writeln!(out, "  {} {} {}", it.kind, it.status.as_str(), it.reason)?;
                for line in it.message.split("; secret ").filter(|line| !line.is_empty()) {
                    writeln!(out, "    {line}")?;
                }
            }
            for it in &status.containers {
                let line = format!("{} {} {} {}", it.name, it.image_id, it.reason, it.message);
                writeln!(out, "  {}", line.split_whitespace().collect::<Vec<_>>().join(" "))?;
            }
            for it in &report.events {
                it.check().expect("the region accepts every event");
                writeln!(out, "  event {} {}: {}", it.kind.as_str(), it.reason, it.message)?;
            }
            Ok(())
        }
    }
}

#[test]
fn scripts_answer_as_recorded() {
    let dir =
        PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it")).join("tests/scripts");
    let mut paths: Vec<PathBuf> =
        std::fs::read_dir(&dir).expect("the scripts").map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    assert!(paths.len() >= 10, "scripts are missing");
    for path in paths {
        println!("{}", path.display());
        let mut runner = Script::default();
        goldenscript::run(&mut runner, &path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}
