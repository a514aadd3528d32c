//! The script `deploy/rotate-gitea-token.sh` with a real Gitea and two regions, set up by the
//! blocks of its guide.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use pi_dev::bin_dir;
use pi_e2e::command::{execute, path_with_programs};
use pi_e2e::files::{files_below, read, root};
use pi_e2e::gitea::{Gitea, PASSWORD, Team};
use pi_e2e::{CommandOutput, EU, Exit, TestCluster, assert_has};
use pi_test_report::markdown;
use pi_test_support::preload;
use tempfile::TempDir;

const GUIDE: &str = "docs/rotating-on-a-schedule.md";
/// The registry in the guide's examples.
const HOST: &str = "gitea.example.com";
/// The name of a token that the script must leave alone.
const UNRELATED: &str = "unrelated";

/// Bash reads this before the script. It appends each call of these programs to `~/calls`. The
/// commands in `FAULT` run in place of the call with the number `FAULT_AT`, and of each call that
/// starts with `FAULT_CALL`. They get the call as `$@`.
const INTERCEPT: &str = r#"
intercept() {
    echo "${*//$'\n'/ }" >>~/calls
    if [[ $* == "${FAULT_CALL:-none}"* || $1 != jq && $(grep -vc ^jq ~/calls) == "${FAULT_AT:-}" ]]
    then eval "$FAULT"; else command "$@"; fi
}
for program in curl jq mv pi rm sleep; do eval "$program() { intercept $program \"\$@\"; }"; done"#;

/// Faults for [`INTERCEPT`]. The script is the leader of its process group.
const FAIL: &str = "return 1";
const KILL_AFTERWARDS: &str = r#"command "$@"; kill -9 -- -$$"#;
const KILL_AFTER_ONE_REGION: &str = r#"command "$@" -r us-central1; kill -9 -- -$$"#;

/// The job of the guide. The secrets `regcred` and `copy` have the token `pulls` in both regions.
struct Job {
    gitea: &'static Gitea,
    team: Team,
    cluster: TestCluster,
    home: TempDir,
    slow_clock: PathBuf,
}

impl Job {
    async fn set_up(name: &str) -> Option<Self> {
        let gitea = Gitea::shared_or_skip().await?;
        if pi_test_report::lacks(&["flock", "jq"]) {
            return None;
        }
        let team = gitea.create_team().await;
        let cluster = TestCluster::start(name, |spec| spec.nodes = 1).await.unwrap();
        let home = tempfile::tempdir().unwrap();
        let slow_clock = preload::slow_clock(home.path(), &["pi"]).unwrap();
        let job = Self { gitea, team, cluster, home, slow_clock };

        let token = gitea.create_token(&job.team.user, "pulls", "read:package");
        job.store("regcred --all-regions", "bot", &token);
        job.store("copy -n ci --all-regions", "bot", &token);
        job.store(UNRELATED, "bot", &gitea.create_token(&job.team.user, UNRELATED, "read:package"));

        job.shell(&block_with("pi credential create")).succeeded();
        job.shell(&block_with("install -d")).succeeded();
        let netrc = markdown::texts_of(&read(GUIDE), "text").remove(0).replace("PASSWORD", PASSWORD);
        let netrc = job.with_real_names(&netrc.replace("gitea.example.com", "127.0.0.1"));
        fs::write(job.home.path().join("rotation/netrc"), netrc).unwrap();
        fs::write(job.home.path().join("intercept"), INTERCEPT).unwrap();
        Some(job)
    }

    fn with_real_names(&self, text: &str) -> String {
        text.replace("bot", &self.team.user)
            .replace("gitea.example.com/team/app:v1", &self.team.image)
            .replace("gitea.example.com", self.gitea.address())
            .replace("/usr/share/doc/pi-secrets", root().to_str().unwrap())
            .replace("/usr/local/bin", bin_dir().unwrap().to_str().unwrap())
    }

    /// Commands with the guide's names. Outside the job, `pi` is an operator and the tenant's
    /// admin.
    fn command(&self, commands: &str) -> Command {
        let mut sh = Command::new("sh");
        sh.args(["-ec", &self.with_real_names(commands)]).current_dir(&self.home).process_group(0);
        sh.env_clear().env("HOME", self.home.path()).env("PATH", path_with_programs());
        sh.env("PI_CONFIG", self.cluster.dir().join("config")).env("SSL_CERT_FILE", self.gitea.ca());
        sh.env("LD_PRELOAD", &self.slow_clock).env("WAIT_SECONDS", "0");
        sh
    }

    fn shell(&self, commands: &str) -> CommandOutput {
        execute(&mut self.command(commands))
    }

    fn store(&self, place: &str, user: &str, token: &str) {
        let login = format!("--docker-server=gitea.example.com --docker-username={user}");
        self.shell(&format!("echo {token} | pi secret create {place} {login} --docker-password-stdin"))
            .succeeded();
    }

    /// Creates the token `name`, and returns the command that stores it as after a leak.
    fn replacement_by_hand(&self, name: &str, scope: &str) -> String {
        let token = self.gitea.create_token(&self.team.user, name, scope);
        format!(
            "echo {token} | pi secret rotate regcred --docker-server=gitea.example.com --docker-password-stdin"
        )
    }

    /// Asserts that a run with the argument `name` fails, and changes no token and no secret.
    #[track_caller]
    fn assert_refuses(&self, name: &str, causes: &[&str]) {
        let everything = || {
            let secrets = self.shell("pi secret get -A --all-regions --reveal -o json").json();
            (
                secrets,
                self.gitea.token_names(&self.team.user),
                self.state("current-name"),
                self.state("new-name"),
            )
        };
        let before = everything();
        assert_has(&self.shell(&format!("sh ~/rotation/run {name}")).exits(Exit::Error).err, causes);
        assert_eq!(everything(), before);
    }

    fn stored_token(&self, place: &str) -> String {
        let payload = self.shell(&format!("pi secret get {place} --reveal")).json();
        payload["auths"][self.gitea.address()]["password"].as_str().unwrap().to_owned()
    }

    /// The content of a file in the job's state directory.
    fn state(&self, file: &str) -> Option<String> {
        let text = fs::read_to_string(self.home.path().join("rotation/state").join(file)).ok()?;
        Some(text.trim_end().to_owned())
    }

    fn run(&self) -> CommandOutput {
        self.run_with_fault(0, "")
    }

    /// Runs the job with `fault` in place of the call `number`, which counts from 1.
    fn run_with_fault(&self, number: usize, fault: &str) -> CommandOutput {
        self.run_intercepted(("FAULT_AT", &number.to_string()), fault)
    }

    /// Runs the job with `fault` in place of each call that starts with `start`.
    fn run_replacing(&self, start: &str, fault: &str) -> CommandOutput {
        self.run_intercepted(("FAULT_CALL", start), fault)
    }

    /// Also checks that no token appears in the output or in a command line.
    fn run_intercepted(&self, (variable, value): (&str, &str), fault: &str) -> CommandOutput {
        let calls = self.home.path().join("calls");
        fs::write(&calls, "").unwrap();
        let mut command = self.command("exec sh ~/rotation/run");
        command.env("BASH_ENV", self.home.path().join("intercept"));
        let ran = execute(command.env(variable, value).env("FAULT", self.with_real_names(fault)));

        // Gitea's tokens have 40 hexadecimal digits.
        let visible = format!("{ran:?}{}", fs::read_to_string(calls).unwrap());
        assert!(visible.split(|c: char| !c.is_ascii_hexdigit()).all(|digits| digits.len() < 40), "{visible}");
        ran
    }

    /// The calls of the last run that a fault can replace.
    fn calls(&self) -> Vec<String> {
        let calls = fs::read_to_string(self.home.path().join("calls")).unwrap();
        calls.lines().filter(|call| !call.starts_with("jq")).map(str::to_owned).collect()
    }

    #[track_caller]
    fn assert_pulls_work(&self) {
        for place in ["regcred", "copy -n ci"] {
            self.shell(&format!(
                "pi secret verify {place} --all-regions --image=gitea.example.com/team/app:v1"
            ))
            .succeeded();
        }
    }

    /// Asserts that the job has one valid token, which is in its secrets and not in its files.
    #[track_caller]
    fn assert_finished(&self) {
        let current = self.state("current-name").unwrap();
        assert_eq!(self.gitea.token_names(&self.team.user), [&current, UNRELATED]);
        self.assert_pulls_work();

        let files = files_below(&self.home.path().join("rotation/state")).into_keys();
        let names = Vec::from_iter(files.map(|path| path.file_name().unwrap().to_owned()));
        assert_eq!(names, ["current-name", "lock"]);
    }
}

/// The guide's first block of commands that contains `text`.
fn block_with(text: &str) -> String {
    markdown::texts_of(&read(GUIDE), "sh skip").into_iter().find(|block| block.contains(text)).unwrap()
}

/// A repair of the guide, for the login with the address `registry` in a secret of `ci` in [`EU`].
fn filled(block: &str, name: &str, registry: &str) -> String {
    block.replace("NAMESPACE", "ci").replace("NAME", name).replace("REGION", EU).replace("REGISTRY", registry)
}

/// Each call of `curl` and `pi` fails once, and the script is killed after each change.
fn faults_for(call: &str) -> Vec<&'static str> {
    let is_request = call.starts_with("curl") || call.starts_with("pi");
    let is_change = !is_request || ["--data", "DELETE", "secret rotate"].iter().any(|it| call.contains(it));
    let faults = [
        (is_request && !call.contains("?page=") || call.ends_with("?page=1"), FAIL),
        (is_change, KILL_AFTERWARDS),
        (call.contains("secret rotate"), KILL_AFTER_ONE_REGION),
    ];
    faults.into_iter().filter_map(|(applies, fault)| applies.then_some(fault)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_fault_at_any_step_pulls_work_and_the_next_run_finishes_with_the_same_token() {
    let Some(job) = Job::set_up("gitea-faults").await else { return };
    job.shell(&block_with("run pulls")).succeeded();
    job.assert_finished();
    job.run().succeeded();

    let calls = job.calls();
    assert!(calls.len() > 15, "{calls:#?}");
    for (index, call) in calls.iter().enumerate() {
        for fault in faults_for(call) {
            println!("`{fault}` in place of: {call}");
            let old_name = job.state("current-name");
            assert_ne!(job.run_with_fault(index + 1, fault).code, Exit::Success);
            job.assert_pulls_work();

            let (new_name, new_token) = (job.state("new-name"), job.state("new-token"));
            job.run().succeeded();
            job.assert_finished();
            assert_ne!(job.state("current-name"), old_name);
            if new_name.is_some() {
                assert_eq!(job.state("current-name"), new_name);
                assert!(new_token.is_none_or(|token| token == job.stored_token("regcred")));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_job_revokes_no_token_that_a_secret_has() {
    let Some(job) = Job::set_up("gitea-holders").await else { return };
    let update = block_with("secret update NAME");
    job.shell(&block_with("run pulls")).succeeded();

    // Gitea ignores the username that comes with a token.
    let old = job.stored_token("regcred");
    job.store(&format!("renamed -n ci -r {EU}"), "other", &old);
    job.run().reports("--fail-if-left: the logins marked").exits(Exit::Differs);
    assert_eq!(job.stored_token("regcred"), old);
    job.shell(&filled(&update, "renamed", HOST)).succeeded();
    job.run().succeeded();
    job.run().succeeded();
    assert_eq!(job.stored_token(&format!("renamed -n ci -r {EU}")), job.stored_token("regcred"));

    // During the wait, a rollback brings the old token back, and a second run starts.
    let meanwhile = format!("command pi secret rollback copy -n ci -r {EU}; ! FAULT_CALL= sh ~/rotation/run");
    let refused = job.run_replacing("sleep", &meanwhile);
    assert_has(
        &refused.exits(Exit::Error).err,
        &["another run is using", "not revoked", "eu-west1: ci/copy"],
    );
    job.assert_pulls_work();

    // `pi secret rotate` no longer knows the old token.
    job.run().reports("eu-west1: ci/copy").exits(Exit::Error);
    job.shell(&filled(&update, "copy", HOST)).succeeded();
    job.run().succeeded();
    job.assert_finished();

    // A later rollback brings back a revoked token, and the guide's command repairs the secret.
    job.shell(&format!("pi secret rollback copy -n ci -r {EU}")).succeeded();
    job.shell(&format!("pi secret verify copy -n ci -r {EU}")).reports("401").exits(Exit::Error);
    let repair = filled(&block_with("secret rotate NAME"), "copy", HOST);
    job.shell(&format!("PI_CONFIG=credential.yaml\n{repair}")).succeeded();
    job.assert_finished();

    // Only the regions with the secret's login are tested. Without a test, no token is revoked.
    job.shell(&format!("pi secret delete regcred -r {EU}")).succeeded();
    job.run().succeeded();
    let elsewhere = "--docker-server=127.0.0.1:1 --docker-username=u --docker-password=p";
    job.shell(&format!("pi secret create regcred -r {EU} {elsewhere}")).succeeded();
    job.run().succeeded();
    job.run_replacing("sleep", "command pi secret delete regcred -r us-central1")
        .reports("has been deleted")
        .exits(Exit::Error);
    assert_eq!(job.gitea.token_names(&job.team.user).len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_run_needs_the_name_of_the_secrets_token_and_a_private_directory() {
    let Some(job) = Job::set_up("gitea-first-run").await else { return };
    let token = job.stored_token("regcred");

    for (name, cause) in [
        ("", "the first run needs the name"),
        (&token, "has no token with the name"),
        (UNRELATED, "does not have the token that you named"),
    ] {
        let refused = job.shell(&format!("sh ~/rotation/run {name}"));
        assert!(!refused.fails(Exit::Error, cause).err.contains(&token));
    }
    job.shell("chmod 750 ~/rotation/state; sh ~/rotation/run pulls").fails(Exit::Error, "the mode 700");

    assert_eq!(job.gitea.token_names(&job.team.user), ["pulls", UNRELATED]);
    assert_eq!(job.state("current-name"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_run_refuses_a_token_of_another_namespace_or_for_pushes() {
    let Some(job) = Job::set_up("gitea-refusals").await else { return };
    job.store("regcred -n other", "bot", &job.gitea.create_token(&job.team.user, "other", "read:package"));
    job.assert_refuses("other", &["in the namespace default does not have the token"]);

    // Without `PI_NAMESPACE`, `pi` chooses the namespace.
    job.shell("sed -i 's/PI_NAMESPACE=default//' ~/rotation/run").succeeded();
    job.assert_refuses("other", &["in the namespace default does not have the token"]);

    job.shell(&job.replacement_by_hand("pushes", "write:package")).succeeded();
    job.assert_refuses("pushes", &["write:package", "First store a token for pulls"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_was_stored_by_hand_stops_the_job_until_it_gets_the_name() {
    let Some(job) = Job::set_up("gitea-by-hand").await else { return };
    let stop = ["has a working token in", "sh ~/rotation/run NAME"];
    job.shell(&block_with("run pulls")).succeeded();

    // The replacement comes during a rotation, so the job has two tokens. It begins in one region.
    let replace = job.replacement_by_hand("manual", "read:package");
    let in_one_region = format!("{} -r {EU}", replace.replace("| pi", "| command pi"));
    job.run_replacing("sleep", &in_one_region).reports(stop[0]).exits(Exit::Error);
    assert_eq!(job.gitea.token_names(&job.team.user).len(), 4);
    job.assert_refuses("", &stop);
    job.assert_refuses("manual", &["but not in us-central1", "-n default -r us-central1"]);

    job.shell(&replace).succeeded();
    job.gitea.revoke_token(&job.team.user, &job.state("current-name").unwrap());
    job.assert_refuses("", &stop);
    job.assert_refuses(UNRELATED, &["does not have the token that you named"]);

    // A test that does not reach the registry does not count as a rejection.
    let unreachable = job.run_replacing("pi secret create", r#"env -u SSL_CERT_FILE "$@""#);
    unreachable.reports("does not show whether it is revoked").exits(Exit::Error);

    // A run that is killed within the adoption forgets no token.
    let killed =
        format!("export BASH_ENV=~/intercept FAULT_CALL='rm -f state/new-name' FAULT='{KILL_AFTERWARDS}'");
    assert_ne!(job.shell(&format!("{killed}; exec sh ~/rotation/run manual")).code, Exit::Success);
    assert_eq!(job.state("new-name"), None);

    // The job's earlier token stays valid as long as a secret has it.
    job.shell(&format!("pi secret rollback copy -n ci -r {EU}")).succeeded();
    job.shell(&block_with("run manual")).reports("eu-west1: ci/copy").exits(Exit::Error);
    job.assert_pulls_work();
    job.shell(&filled(&block_with("secret update NAME"), "copy", HOST)).succeeded();

    // The secret now has the job's token, so the name is ignored.
    job.shell(&format!("sh ~/rotation/run {UNRELATED}")).succeeded();
    job.assert_finished();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_job_replaces_a_revoked_token_and_reports_only_revocations_that_happened() {
    let Some(job) = Job::set_up("gitea-revoked").await else { return };
    let log = job.shell(&block_with("run pulls")).exits(Exit::Success).err.clone();
    assert_has(log.split_once("revoking the token pulls").unwrap().1, &["rollback", "no longer apply"]);

    // A proxy answers the revocation in Gitea's place.
    let proxy = r#"[[ $* == *DELETE* ]] || command "$@""#;
    job.run_replacing("curl", proxy).reports("still lists the token").exits(Exit::Error);

    // The secrets have the new token of that unfinished rotation, and a person revokes it.
    job.gitea.revoke_token(&job.team.user, &job.state("new-name").unwrap());
    job.run().succeeded();
    job.assert_finished();

    // A rollback brings back a revoked token, whose name the job has forgotten.
    for region in ["us-central1", EU] {
        job.shell(&format!(
            "pi secret rollback regcred -r {region}; pi secret rollback copy -n ci -r {region}"
        ))
        .succeeded();
    }
    job.run().succeeded();
    job.assert_finished();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_cron_a_success_prints_nothing_and_a_refusal_prints_its_causes() {
    let Some(job) = Job::set_up("gitea-cron").await else { return };
    job.shell(&block_with("run pulls")).succeeded();
    let line = markdown::texts_of(&read(GUIDE), "text").into_iter().find(|it| it.contains("* * 1")).unwrap();
    let cron = || execute(job.command(line.splitn(6, ' ').last().unwrap()).env("PATH", "/usr/bin:/bin"));

    let before = job.state("current-name");
    let ran = cron();
    assert_eq!((ran.code, ran.out.as_str(), ran.err.as_str()), (Exit::Success, "", ""));
    assert_ne!(job.state("current-name"), before);

    for netrc in ["gitea.example.com login bot password PASSWORD", "127.0.0.1 login bot password two words"] {
        job.shell(&format!("echo machine {} >~/rotation/netrc", netrc.replace("PASSWORD", PASSWORD)))
            .succeeded();
        let causes = ["netrc", "a port", "double quotes", "two-factor", "must change its password"];
        assert_has(&cron().exits(Exit::Error).out, &causes);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_repairs_work_for_a_login_with_a_path_or_a_scheme() {
    let Some(job) = Job::set_up("gitea-addresses").await else { return };
    let (path, token) = ("gitea.example.com/elsewhere", job.stored_token("regcred"));
    let login =
        |server, user| format!("--docker-server={server} --docker-username={user} --docker-password={token}");
    job.shell(&format!(
        "pi secret update regcred --all-regions {}",
        login("https://gitea.example.com", "bot")
    ))
    .succeeded();
    job.shell(&format!("pi secret create narrow -n ci -r {EU} {}", login(path, "other"))).succeeded();
    let update = filled(&block_with("secret update NAME"), "narrow", path);

    job.shell(&block_with("run pulls")).exits(Exit::Differs);
    job.shell(&update).succeeded();

    // The error about a revocation shows the address too.
    job.run_replacing("sleep", &format!("command pi secret rollback narrow -n ci -r {EU}"))
        .reports(&job.with_real_names(&format!("ci/narrow ({path})")))
        .exits(Exit::Error);
    job.shell(&update).succeeded();
    job.run().succeeded();
    job.assert_finished();

    let verify = format!("pi secret verify narrow -n ci -r {EU}");
    job.shell(&format!("pi secret rollback narrow -n ci -r {EU}; {verify}"))
        .reports("401")
        .exits(Exit::Error);
    job.shell(&filled(&block_with("secret rotate NAME"), "narrow", path)).succeeded();
    job.shell(&verify).succeeded();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_job_finds_the_login_of_docker_hub_under_each_of_its_names() {
    let Some(job) = Job::set_up("gitea-hub").await else { return };
    // Only one function of the script runs, and it contacts no registry.
    let script = read("deploy/rotate-gitea-token.sh").replace("\nmain \"$@\"", "\nsecret_logins");
    fs::write(job.home.path().join("logins.sh"), script).unwrap();
    job.shell("pi secret create hub --docker-username=bob --docker-password=token-12345678").succeeded();

    for host in ["docker.io", "index.docker.io", "registry-1.docker.io"] {
        let variables = format!("SECRET=hub IMAGE={host}/team/app:v1 STATE=- GITEA_USER=- GITEA_NETRC=-");
        assert_eq!(job.shell(&format!("{variables} bash logins.sh")).json()["ending"], "12345678");
    }
}

/// Makes Gitea's tokens look like GitLab's deploy tokens. Gitea ignores a token's username.
const WITHOUT_ENDINGS: &str = r#"
registry_token_ending() { gitea_token "$1" name | sed 's/^/? user-/'; }
main "$@"
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_adapted_job_works_with_tokens_that_show_no_ending_and_have_a_username_each() {
    let Some(job) = Job::set_up("gitea-adapted").await else { return };
    let script = read("deploy/rotate-gitea-token.sh").replace("\nmain \"$@\"\n", WITHOUT_ENDINGS);
    fs::write(job.home.path().join("adapted"), script).unwrap();
    job.shell("cat adapted >~/rotation/rotate-gitea-token.sh").succeeded();
    job.shell(&format!("{} --docker-username=user-first", job.replacement_by_hand("first", "read:package")))
        .succeeded();
    job.gitea.revoke_token(&job.team.user, "pulls");

    job.assert_refuses(UNRELATED, &["does not have the token that you named"]);
    job.shell("sh ~/rotation/run first").succeeded();

    // The answer to a creation is lost. In the next run, a secret gets the old token back.
    let lost = r#"if [[ $* == *--data* ]]; then command "$@" >/dev/null; return 28; fi; command "$@""#;
    job.run_replacing("curl", lost).exits(Exit::Error);
    job.run_replacing("sleep", &format!("command pi secret rollback copy -n ci -r {EU}"))
        .reports("eu-west1: ci/copy")
        .exits(Exit::Error);
    job.shell(&filled(&block_with("secret update NAME"), "copy", HOST)).succeeded();
    job.run().succeeded();

    let current = job.state("current-name").unwrap();
    assert_eq!(job.gitea.token_names(&job.team.user), [&current, UNRELATED]);
    let payload = job.shell("pi secret get regcred --reveal").json();
    assert_eq!(payload["auths"][job.gitea.address()]["username"], format!("user-{current}"));
    assert_eq!(files_below(&job.home.path().join("rotation/state")).len(), 3, "one ending is kept");
    job.assert_pulls_work();
}
