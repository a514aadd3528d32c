//! Fails the remote calls of `pi cluster deploy`, `restart` and `restore`, one at a time, and
//! checks three rules:
//!
//! - Exit code 0 means that every machine is done. Any other names the machine and the cause.
//! - Repeating the command never makes the failure worse, and finishes it after the repair.
//! - "Nothing was changed" is true of the whole command.
//!
//! The seed draws one call of each command. `PI_TEST_EVERY_CALL=deploy,restart,restore` fails every
//! call of the named commands in turn.

use pi_e2e::files::{Files, files_below};
use pi_e2e::generated::{GATEWAY, THREE_NODES};
use pi_e2e::ssh::{Fault, Machines, When};
use pi_e2e::{CommandOutput, Exit, Pi, assert_has};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{
    CONFIRMED, PATIENTLY, WOULD, back_up, create, formed_with_gateways, run, secrets, write_with_gateways,
};

const MACHINES: [u8; 4] = [1, 2, 3, GATEWAY];
/// One gateway has its own machine, and one shares that of a node.
const GATEWAYS: [u8; 2] = [GATEWAY, 3];

const DEPLOY: &str = "deploy --renew";
const RESTART: &str = "restart";
const CLAIMS: [&str; 4] =
    ["nothing was changed", "nothing changed", "no machine was changed", "no server was restarted"];

/// A running cluster, and the ids of its nodes on the machines 1 to 3.
struct Site {
    machines: Machines,
    alice: Pi,
    ids: [u64; 3],
}

impl Site {
    /// Gives the command something to do: `deploy` replaces one node, and `restore` all three.
    async fn prepare(&mut self, command: &str) {
        let next = self.ids.iter().max().unwrap() + 1;
        if command == DEPLOY {
            self.ids[1] = next;
        } else if command == CONFIRMED {
            self.ids = [next, next + 1, next + 2];
            create(&self.alice, "given-up").await;
        }

        let [first, second, third] = self.ids;
        let removed = Vec::from_iter((1..next).filter(|id| !self.ids.contains(id)));
        let region =
            format!("nodes = {{ {first} = '@1', {second} = '@2', {third} = '@3' }}\nremoved = {removed:?}");
        write_with_gateways(&self.machines, &GATEWAYS, &region);
    }

    /// The process ids of the running servers.
    fn pids(&self) -> Vec<String> {
        let of = |machine| ["pi-region", "pi-gateway"].map(|unit| self.machines.pid(machine, unit));
        MACHINES.into_iter().flat_map(of).flatten().collect()
    }

    fn state(&self) -> (Vec<String>, [Files; 4]) {
        (self.pids(), MACHINES.map(|machine| files_below(&self.machines.cluster.root(machine).join("etc"))))
    }

    /// Runs the command without a fault. Returns its calls, each as a machine and an index.
    async fn calls_of(&mut self, command: &str) -> Vec<(u8, usize)> {
        self.prepare(command).await;
        let before = MACHINES.map(|machine| (machine, self.machines.calls(machine).len()));
        run(&self.machines, command, Exit::Success).await;

        let of = |(machine, earlier)| {
            (0..self.machines.calls(machine).len() - earlier).map(move |index| (machine, index))
        };
        before.into_iter().flat_map(of).collect()
    }

    /// Runs the command three times while a call fails, and once after the repair. The number of
    /// calls depends on timing: returns it if the command has ended before the call `index`.
    async fn fail(&mut self, command: &str, machine: u8, index: usize, when: When) -> Option<usize> {
        self.prepare(command).await;
        let (pids_before, calls_before) = (self.pids(), self.machines.calls(machine).len());
        let fault = self.machines.inject(machine, Fault::DisconnectsInCall(index, when));

        // Only a restore may interrupt the region, and only in the run that fails first.
        let mut has_served = command != CONFIRMED;
        for _ in 0..3 {
            let code = self.run_failing(command, machine).await.code;
            let calls = self.machines.calls(machine).len() - calls_before;
            let needed_fewer_calls = code == Exit::Success && calls <= index;
            assert!(fault.has_fired() || needed_fewer_calls, "no call of {calls} has failed");

            if code == Exit::Success {
                drop(fault);
                self.assert_done(command, &pids_before).await;
                return (calls <= index).then_some(calls);
            }
            has_served = has_served
                || self.alice.run(&["secret", "get", "--request-timeout", "3s"]).await.unwrap().code
                    == Exit::Success;
            assert!(!has_served || secrets(&self.alice).await.contains(&"first".to_owned()));
        }

        drop(fault);
        run(&self.machines, command, Exit::Success).await;
        self.assert_done(command, &pids_before).await;
        None
    }

    async fn run_failing(&self, command: &str, machine: u8) -> CommandOutput {
        let before = self.state();
        let ran = self.machines.run(&format!("{command} {PATIENTLY}")).await;
        if ran.code != Exit::Success {
            assert_has(
                &ran.err,
                &[&format!("error: {}: ", self.machines.cluster.host(machine)), "cannot connect with ssh"],
            );
        }

        let printed = ran.err.to_lowercase();
        let claims_no_change = ran.code == Exit::Error || CLAIMS.iter().any(|claim| printed.contains(claim));
        assert!(!claims_no_change || self.state() == before, "{ran:#?}");
        ran
    }

    async fn assert_done(&self, command: &str, pids_before: &[String]) {
        let left = run(&self.machines, "deploy --dry-run", Exit::Success).await;
        assert!(!left.contains(WOULD), "{left}");
        assert_eq!(secrets(&self.alice).await, ["first"]);

        let pids = self.pids();
        assert_eq!(pids.len(), 5);
        assert!(command != RESTART || pids.iter().all(|pid| !pids_before.contains(pid)));
    }
}

#[tokio::test]
async fn a_failed_call_is_reported_and_repeating_the_command_finishes_it() {
    let Some((machines, alice)) = formed_with_gateways(&GATEWAYS, THREE_NODES).await else { return };
    let mut site = Site { machines, alice, ids: [1, 2, 3] };
    let mut random = StdRng::seed_from_u64(pi_test_report::seed(1));
    let in_full = std::env::var("PI_TEST_EVERY_CALL").unwrap_or_default();
    back_up(&site.machines, "us.pibackup").await;

    for (name, command) in [("deploy", DEPLOY), ("restart", RESTART), ("restore", CONFIRMED)] {
        let mut calls = site.calls_of(command).await;
        if !in_full.contains(name) {
            calls = vec![calls[random.random_range(0..calls.len())]];
        }

        for (machine, mut index) in calls {
            let when = if random.random() { When::Before } else { When::After };
            loop {
                println!("{name}: call {index} of machine {machine} fails ({when:?})");
                let Some(fewer) = site.fail(command, machine, index, when).await else { break };
                index = fewer.checked_sub(1).expect("the command calls every machine");
            }
        }
    }
}
