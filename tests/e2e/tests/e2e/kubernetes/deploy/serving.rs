//! The refusals that need a region which answers. Its servers run as processes beside the control
//! plane.

use pi_e2e::helm::US_GATEWAY;
use pi_e2e::tokens::add_issuer_with_key_file;
use pi_e2e::{ControlPlane, US, assert_has, in_sandbox};

use super::operator::serving_region;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serving_region_gets_no_conflicting_file_no_hold_and_no_broken_chain() {
    in_sandbox(async |sandbox| {
        let (_region, operator) = serving_region(sandbox).await;
        operator.refused("deploy --hold 1", &["serves", "`pi cluster restore -f cluster.toml -r us-central1"]).await;

        operator.edit("[1, 2, 3]", "[1, 2, 4]");
        operator.refused("deploy", &["conflicts with region us-central1", "node 3"]).await;
        // A new clone has no configuration of `pi`, and is checked all the same.
        operator.ok("mv config ~").await;
        operator.refused("deploy", &["conflicts with region us-central1"]).await;
        operator.ok("mv ~/config .").await;

        operator.edit("[1, 2, 4]", "[1, 4, 5]\nremoved = [2, 3]");
        operator.refused("deploy", &["only 1 of 3 voters"]).await;
        operator.edit("[1, 4, 5]\nremoved = [2, 3]", "[1, 2, 3]");

        let new = "openssl req -x509 -days 30 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
        let leaf = format!("-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{US_GATEWAY}");
        operator
            .ok(&format!(
                "{new} -subj /CN=root -keyout ~/root.key -out root.crt
                 {new} -subj /CN=issuer -keyout ~/issuer.key -out issuer.crt -CA root.crt -CAkey ~/root.key
                 {new} -subj /CN=leaf -keyout keys/user.key -out user.crt -CA issuer.crt -CAkey ~/issuer.key {leaf}
                 cat keys/ca/ca.crt root.crt >trusted.crt
                 pi --config config config set-cluster pi --certificate-authority trusted.crt
                 printf '[gateway_settings.tls]\\nuser_certificate = \"user.crt\"\\nuser_key = \"keys/user.key\"' >>cluster.toml"
            ))
            .await;
        operator.refused("deploy", &["clients would refuse user.crt", "intermediate"]).await;
        let complete = operator.ok("cat issuer.crt >>user.crt && deploy --dry-run").await;
        assert_has(&complete, &["secret/pi-gateway-keys would be changed"]);

        // A new clone checks the chain with the committed CAs, and refuses it without them.
        operator.ok("rm config && deploy --dry-run && mv trusted.crt ~").await;
        operator.refused("deploy", &["cannot check", "trusted.crt", "--force"]).await;
        operator.ok("deploy --dry-run --force && mv ~/trusted.crt .").await;

        let for_jobs = format!("{leaf},DNS:pi-gateway.pi.svc");
        operator.ok(&format!("{new} -subj /CN=leaf -keyout keys/user.key -out user.crt -CA root.crt -CAkey ~/root.key {for_jobs}")).await;
        operator.refused("deploy", &["which the chart's Jobs dial"]).await;
        assert_has(
            &operator.ok("deploy --dry-run --force").await,
            &[r#"--force overrides the check "Jobs' connection""#, "no later upgrade would reach a node"],
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serving_region_keeps_an_issuer_that_is_in_use() {
    in_sandbox(async |sandbox| {
        let (mut region, operator) = serving_region(sandbox).await;
        add_issuer_with_key_file(&region.path("cluster.toml"));
        region.ok("pi-region generate cluster.toml").await;
        region.roll_out(US).await;
        let create = "pi credential create job --tenant acme --role pull --issuer ci --claim sub=job";
        region.await_printed(create, " created").await;

        region.write_file(&[(US, &[1, 2, 3])]);
        let refusal = operator.refused("deploy", &["issuer(s) ci", "acme:job"]).await;
        operator.follow(&refusal, "pi --config config credential disable").await;
        operator.ok("deploy --dry-run").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_needs_new_ids_the_right_installation_and_a_confirmation() {
    in_sandbox(async |sandbox| {
        let (_region, operator) = serving_region(sandbox).await;
        operator.ok("pi --config config cluster backup --output us.pibackup").await;

        let lines = "  nodes = [4, 5, 6]\n  removed = [1, 2, 3]";
        operator.refused("restore us.pibackup --yes", &[lines]).await;

        operator.edit("nodes = [1, 2, 3]", lines);
        operator.refused("restore us.pibackup", &["the restore was not confirmed"]).await;
        let shown = operator.ok("restore us.pibackup --dry-run").await;
        assert_has(
            &shown,
            &[operator.kube.url(), "The nodes [1, 2, 3] stop", "saves a backup", "would be restored"],
        );

        // Staging has the same names and ids, but other keys.
        let staging =
            "mkdir ~/staging && cp cluster.toml ~/staging && pi-region generate ~/staging/cluster.toml --new";
        operator
            .ok(&format!("{staging} && kubectl apply --server-side -f ~/staging/us-central1/secrets.yaml"))
            .await;
        operator.refused("restore us.pibackup --yes", &["belongs to another installation"]).await;
        operator.ok("kubectl apply --server-side -f us-central1/secrets.yaml").await;

        // Another Kubernetes cluster would get a second region, while this one keeps serving.
        let other_cluster = ControlPlane::start(&[]).await.unwrap();
        other_cluster.create_namespace("pi", &[]).await.unwrap();
        for command in ["restore us.pibackup --yes", "deploy"] {
            let elsewhere = format!("KUBECONFIG={} {command}", other_cluster.kubeconfig().display());
            operator.refused(&elsewhere, &["answers with the nodes [1, 2, 3], but they do not run in"]).await;
        }
        drop(other_cluster);

        // No pod runs here, so the command ends after it has saved the region and held the node.
        let held = operator.ok("WAIT=10s restore us.pibackup --yes || echo exit $?").await;
        assert_has(&held, &["Save a new copy of keys"]);
        assert_has(
            &held,
            &["region/us-central1 saved: ", "nodes = [7, 8, 9]", "pi-node-4-0 is not ready", "exit 3"],
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_brings_back_a_replaced_ca_only_with_force() {
    in_sandbox(async |sandbox| {
        let (mut region, operator) = serving_region(sandbox).await;
        operator.ok("pi --config config cluster backup --output us.pibackup && cp -a keys config ~").await;
        region.stop(US);
        operator
            .ok("for step in add activate retire; do rotate ca $step; done
                 kubectl apply --server-side -f us-central1/secrets.yaml
                 rm -r keys && mv ~/keys ~/config .")
            .await;

        operator.edit("nodes = [1, 2, 3]", "nodes = [4, 5, 6]\nremoved = [1, 2, 3]");
        let restore = "WAIT=1s restore us.pibackup";
        operator.refused(&format!("{restore} --yes"), &["keys is outdated", "retired CA", "--force"]).await;
        assert_has(&operator.ok(&format!("{restore} --dry-run --force")).await, &["would be restored"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_saves_the_revocations_until_the_old_nodes_stop() {
    in_sandbox(async |sandbox| {
        let (_region, operator) = serving_region(sandbox).await;
        operator
            .ok("export PI_CONFIG=config
                 for name in early late; do pi credential create $name --tenant acme --role pull --output ~/$name; done
                 pi cluster backup --output us.pibackup
                 pi credential disable acme:early")
            .await;
        operator.edit("nodes = [1, 2, 3]", "nodes = [4, 5, 6]\nremoved = [1, 2, 3]\nkubernetes.gitops = true");
        let restore = "pi cluster restore -f cluster.toml -r us-central1 --chart $CHART us.pibackup --yes";

        let before = operator.versions().await;
        let unsaved = operator.run(&format!("XDG_STATE_HOME=$PWD/us.pibackup {restore}")).await;
        assert_has(&unsaved.err, &["no backup of it can be saved", "--force"]);
        assert_eq!(operator.versions().await, before);

        // The old nodes serve while the command waits for the first commit.
        let waited = operator
            .ok(&format!(
                "touch ~/log; {restore} >>~/log 2>&1 &
                 await() {{ until [ $(grep -c \"$2\" ~/log) -ge $1 ]; do kill -0 $! || exit; sleep 0.2; done; }}
                 trap 'kill $!; cat ~/log' EXIT
                 await 1 'waiting for a commit'
                 pi --config config credential delete acme:late
                 await 2 'us-central1 saved: '"
            ))
            .await;
        assert_has(&waited, &["(acme:early) comes back disabled"]);

        let saved = "--saved-dir ~/.local/state/pi/before-restore/us-central1";
        let report = operator.ok(&format!("pi-region describe amended {saved} us.pibackup </dev/null >~/copy")).await;
        assert_has(&report, &[r#""principal":"late","text":"comes back disabled""#]);

        let cut = "mkdir cut && head -c 9 us.pibackup >cut/us.pibackup && pi-region describe amended";
        let report = operator.ok(&format!("{cut} --saved-dir cut --just-saved cut/us.pibackup us.pibackup </dev/null")).await;
        assert_has(&report, &[r#""just_saved_failure":"cut/us.pibackup"#]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_waits_for_a_silent_new_node_only_if_that_could_ever_start() {
    in_sandbox(async |sandbox| {
        let (mut region, operator) = serving_region(sandbox).await;
        operator.ok("pi --config config cluster backup --output us.pibackup").await;
        region.stop(US);

        // The new ids are applied without `hold` and without their Secrets, as by an early commit.
        operator.edit("nodes = [1, 2, 3]", "nodes = [4, 5, 6]\nremoved = [1, 2, 3]");
        operator
            .ok("pi-region generate cluster.toml --backup us.pibackup
                 helm upgrade pi $CHART -n pi -f us-central1/values.yaml -f values.yaml --no-hooks")
            .await;
        let restore = "WAIT=1s restore us.pibackup --dry-run";
        assert_has(&operator.ok(restore).await, &["would be restored"]);

        operator.ok("kubectl apply --server-side -f us-central1/secrets.yaml").await;
        operator.refused(restore, &["pi-node-4-0 does not answer, and may have restored data"]).await;
    })
    .await;
}
