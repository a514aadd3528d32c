//! `deploy` with a cluster file that lacks an issuer.

use pi_e2e::generated::ONE_NODE;
use pi_e2e::ssh::Machines;
use pi_e2e::tokens::add_issuer_with_key_file;
use pi_e2e::{Exit, US, assert_has};

use super::{assert_changes_nothing, form, run};

#[tokio::test]
async fn an_issuer_is_removed_only_after_its_credentials_were_disabled() {
    let Some(machines) = Machines::start().await else { return };
    let (cluster, pi) = (&machines.cluster, machines.cluster.operator());
    cluster.write_file(ONE_NODE).unwrap();
    add_issuer_with_key_file(&cluster.path("cluster.toml"));
    form(&machines).await;
    for name in ["acme", "zeta"] {
        let options = format!("--tenant {name} --role pull --issuer ci --claim sub=job -r {US}");
        pi.line(&format!("credential create job {options}"), Exit::Success).await;
    }

    cluster.write_file(ONE_NODE).unwrap();
    assert_changes_nothing(&machines, "deploy --dry-run", Exit::Error).await;
    let refusal = assert_changes_nothing(&machines, "deploy", Exit::Error).await;
    assert_has(&refusal, &["issuer(s) ci", "acme:job", "zeta:job"]);

    let advice = refusal.split('`').find_map(|it| it.strip_prefix("pi --config config ")).unwrap();
    pi.line(advice, Exit::Success).await;
    run(&machines, "deploy", Exit::Success).await;

    // Adding an issuer is never refused, whatever credentials name it.
    pi.line(&format!("credential enable acme:job -r {US}"), Exit::Success).await;
    add_issuer_with_key_file(&cluster.path("cluster.toml"));
    run(&machines, "deploy", Exit::Success).await;
}
