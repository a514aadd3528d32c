//! `pi-region rotate`: replaces the seal keys (`seal.rs`) or the CA (`ca.rs`) in three steps, or
//! abandons a replacement.
//!
//! A step waits until the running servers have loaded the previous one (`running.rs`), changes the
//! directory `keys`, and generates. Repeating a step completes it, and changes nothing else.
//!
//! **Invariant:** a seal key or a CA's key leaves its file only after it was saved in another.

mod ca;
pub(super) mod running;
mod seal;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use pi_cluster_file::stages::Stages;
use pi_types::RegionName;
use pi_types::terminal::shell_word;

use super::generate::{self, Directory};
use super::keys::Keys;
use super::report::{Outcome, Warnings};
use super::steps_back::StepsBack;

/// The refusal of `abandon` outside of a rotation.
const NO_ROTATION: &str = "no rotation is under way, so nothing was changed. After `retire` there is no way \
     back: to replace the new key, rotate again";

/// What is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// The key that encrypts a region's secrets.
    SealKey,
    /// The CA, and with it all certificates and their keys.
    Ca,
}

/// The three steps in their order, and the step back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Step {
    /// Create the new key. Servers accept it, but do not use it.
    Add,
    /// Use the new key. Servers still accept the old one.
    Activate,
    /// Stop accepting the old key.
    Retire,
    /// After `add`, drop the new key. After `activate` of a CA, return to the old CA.
    Abandon,
}

/// The options of the command line.
pub(crate) struct Options<'a> {
    pub kind: Kind,
    pub step: Step,
    pub region: Option<&'a RegionName>,
    pub ca_key: Option<&'a Path>,
    /// How long to wait for the servers. `None` does not ask them.
    pub wait: Option<Duration>,
    pub warnings: Warnings,
}

/// One run of the command.
struct Rotation<'a> {
    directory: Directory<'a>,
    options: &'a Options<'a>,
}

/// Takes one step.
pub(crate) fn run(file: &Path, options: &Options<'_>) -> Result<Outcome> {
    ensure!(
        options.kind == Kind::SealKey || options.region.is_none(),
        "all regions share one CA. Repeat the command without `--region`"
    );
    let generating = generate::Options {
        ca_key: options.ca_key,
        is_repair: true,
        warnings: options.warnings.clone(),
        ..generate::Options::default()
    };
    let rotation = Rotation { directory: Directory::open(file, &generating)?, options };

    // Each Helm release gets the last step by itself, so a repeated step shows that all have it.
    let needs_final_check = (options.kind, options.step) == (Kind::Ca, Step::Retire)
        && rotation.directory.cluster.has_several_releases();
    let is_final_check = needs_final_check && options.wait.is_some() && ca::is_retired(&rotation)?;

    let (mut advice, reached) = match options.kind {
        Kind::SealKey => (seal::take_step(&rotation)?, options.step),
        Kind::Ca => ca::take_step(&rotation)?,
    };
    if reached == Step::Abandon {
        advice += &format!("Save a new copy of {}.\n", rotation.directory.keys.dir.display());
    }
    let generated = rotation.directory.generate(&generating)?;
    if is_final_check && let Some(limit) = options.wait {
        return Ok(Outcome { changes: generated, next: ca::check_retired(&rotation, limit)? });
    }

    let before = |next| {
        let command = rotation.command(next);
        format!("Then: {command}. It is safe once every server has loaded this step, and checks that.\n")
    };
    let then = match reached {
        Step::Add => before(Step::Activate),
        Step::Activate => before(Step::Retire),
        Step::Retire if needs_final_check => {
            let repeat = rotation.command(Step::Retire);
            format!("Then repeat {repeat}, which fails while a server trusts the old CA.\n")
        }
        Step::Retire | Step::Abandon => String::new(),
    };
    Ok(Outcome { changes: generated + &advice, next: rotation.how_to_install() + &then })
}

/// What the `stages` of a server become by the steps back that `abandon` has recorded beside
/// `file`. Kubernetes keeps no list of the steps that it has taken, so all of them count.
pub(crate) fn after_steps_back(
    file: &Path,
    kind: Kind,
    region: &RegionName,
    stages: Stages,
) -> Result<Stages> {
    let keys = Keys::beside(file);
    let list = match kind {
        Kind::SealKey => keys.seal_steps_back(region),
        Kind::Ca => keys.ca_steps_back(),
    };
    Ok(StepsBack::read(&list)?.applied_to(stages, &StepsBack::default()))
}

impl Rotation<'_> {
    /// The command of a step, in backticks.
    fn command(&self, step: Step) -> String {
        fn word(value: &impl ValueEnum) -> String {
            value.to_possible_value().expect("no value is hidden").get_name().to_owned()
        }
        let file = self.directory.file.to_string_lossy();
        let region = self.options.region.map(|name| format!(" -r {name}")).unwrap_or_default();
        format!(
            "`pi-region rotate {} {} {}{region}`",
            word(&self.options.kind),
            word(&step),
            shell_word(&file)
        )
    }

    /// The line with the commands that bring a step to the servers.
    fn how_to_install(&self) -> String {
        // A seal key concerns only its region's Helm release, and another region may be down.
        let only = self.options.region.filter(|_| self.directory.cluster.has_several_releases());
        let region = only.map(|name| format!(" -r {name}")).unwrap_or_default();
        let step_back = if self.options.step == Step::Abandon { " --step-back" } else { "" };
        self.directory.next_step(&format!("{region}{step_back}"))
    }
}
