//! Takes a whole region away while a key leaks and a password is rotated, and checks every answer
//! from the moment at which the region starts again.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use pi_dev::Role;
use pi_e2e::command::with_input;
use pi_e2e::{Exit, Pi};
use pi_test_support::{CommandOutput, preload};
use rand::RngExt as _;

use super::Target;

/// The address is a pattern, so the rotation has no registry to call.
const LOGIN: &str = "--docker-server=*.outage.test --docker-username=bob --docker-password";
const REGISTRY: &str = "r.outage.test";

/// A shorter outage is no outage for the gateways.
const OUTAGE_MIN: Duration = Duration::from_secs(5);
/// The time limit for the region to refuse the leaked key.
const RETURNS_WITHIN: Duration = Duration::from_secs(60);
/// How many refusals of the leaked key end the checks.
const REFUSALS: usize = 10;

/// A new tenant, with a secret and pull credentials in both regions.
struct Tenant {
    name: String,
    dir: PathBuf,
    admin: Pi,
    /// The library that keeps a busy machine from using up the plugin's wait for a later region.
    slow_clock: PathBuf,
}

pub(super) async fn fire(target: &mut Target, lost: &str) -> Result<String> {
    let regions = target.cluster.spec().regions.iter().map(ToString::to_string);
    let other = &regions.into_iter().find(|it| it != lost).context("this fault needs two regions")?;
    let tenant = Tenant::create(target, lost, other).await?;

    for node in target.nodes(lost) {
        target.cluster.kill(Role::Region, lost, node).await?;
    }
    let held = target.hold(OUTAGE_MIN).await;
    let disable = format!("credential disable {}:leaked", tenant.name);
    expect(&target.pi, &disable, Exit::Partial).await?;
    expect(&tenant.admin, &format!("secret rotate db {LOGIN}=second"), Exit::Partial).await?;

    for node in target.nodes(lost) {
        target.cluster.start(Role::Region, lost, node)?;
    }
    match tenant.check_return(lost, other).await {
        Ok(answers) => {
            Ok(format!("it was down for over {held:.1?}; {answers} answers after its return were right"))
        }
        Err(wrong) => {
            target.broken.push(format!("{wrong:#}"));
            Ok("it gave a wrong answer after its return".to_owned())
        }
    }
}

impl Tenant {
    async fn create(target: &mut Target, first: &str, second: &str) -> Result<Self> {
        let name = format!("outage-{}", target.rng.random::<u32>());
        let dir = target.cluster.dir().join(&name);
        std::fs::create_dir(&dir)?;

        for (holder, role) in [("admin", "admin"), ("builds", "pull"), ("leaked", "pull")] {
            let options =
                format!("--role={role} -r {first},{second} --output={}", dir.join(holder).display());
            expect(
                &target.pi,
                &format!("credential create {holder} --tenant={name} {options}"),
                Exit::Success,
            )
            .await?;
        }
        let admin = Pi::with_config(dir.join("admin"));
        expect(&admin, &format!("secret create db --all-regions {LOGIN}=first"), Exit::Success).await?;

        let slow_clock = preload::slow_clock(&dir, &preload::PLUGINS)?;
        Ok(Self { name, dir, admin, slow_clock })
    }

    /// Pulls with both keys until the region refuses the leaked one, and then levels the region.
    /// Returns the number of checked answers.
    async fn check_return(&self, returned: &str, other: &str) -> Result<usize> {
        let (began, both) = (Instant::now(), format!("{returned},{other}"));
        let (mut answers, mut refusals) = (0, 0);
        while refusals < REFUSALS {
            ensure!(began.elapsed() < RETURNS_WITHIN, "{returned} has not refused the leaked key in time");
            let (leaked, builds) =
                tokio::try_join!(self.pull("leaked", returned), self.pull("builds", &both))?;

            ensure!(leaked.code != Exit::Success, "{returned} has served the leaked key");
            ensure!(builds.out.contains("\"second\""), "a pull did not get the new password: {builds:?}");
            refusals += usize::from(leaked.err.contains("this credential is disabled"));
            answers += 2;
        }

        expect(&self.admin, &format!("secret copy -A --from {other} -r {returned} --yes"), Exit::Success)
            .await?;
        expect(&self.admin, "secret compare --all", Exit::Success).await?;
        Ok(answers)
    }

    async fn pull(&self, holder: &str, regions: &str) -> Result<CommandOutput> {
        let pi = Pi::with_config(self.dir.join(holder));
        let mut helper = pi.command_of("docker-credential-pi", &["--region", regions, "get"])?;
        helper.env("LD_PRELOAD", &self.slow_clock);
        Ok(with_input(helper, REGISTRY).await)
    }
}

async fn expect(pi: &Pi, line: &str, code: Exit) -> Result<()> {
    let ran = pi.run(&Vec::from_iter(line.split(' '))).await?;
    ensure!(ran.code == code, "pi {line} ended with {}: {}", ran.code, ran.err.trim());
    Ok(())
}
