//! Follows "A password has leaked" and "Remove a tenant". The reader knows neither the thief nor
//! the deleted secrets, and acts only on what the pages' commands print. Each step after a leak
//! runs with the role that the page names.

use pi_e2e::files::read;
use pi_e2e::{EU, Registry, TestCluster, US};
use pi_test_report::markdown;

use super::personal::{PERSONAL_LOGIN, assert_personal_login_is_not_stored};
use super::shell::Shell;
use super::{BE_PATIENT, shell_in};

/// The password is in a second namespace, and in a secret that is deleted in one region.
const LEAK: &str = r#"
store() { echo $1 | pi secret create "${@:2}" --docker-server=registry.example.com --docker-username=bob --docker-password-stdin; }
store leaked regcred --all-regions
store leaked copy -n ci -r us-central1
store leaked old -n team -r eu-west1
pi secret delete old -n team -r eu-west1
pi credential create thief --tenant acme --role access --output thief.yaml
pi --config thief.yaml secret get regcred --reveal -r eu-west1
pi credential create reader --tenant acme --role admin --output reader.yaml
pi credential create manager --tenant acme --role manage --output manager.yaml
echo new-password >new-password"#;

const CUSTOMER: &str = r#"
pi credential create dave --tenant globex --role write -r us-central1 --output dave.yaml
for name in kept gone; do
    echo theirs | pi --config dave.yaml secret create $name -n team --docker-username=dave --docker-password-stdin
done
pi --config dave.yaml secret delete gone -n team
pi credential delete globex:dave -r us-central1"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_leak_or_a_removal_no_rollback_brings_a_password_back() {
    if pi_test_report::lacks(&["jq"]) {
        return;
    }
    let registry = Registry::start(&[("bob", "new-password")]).await.unwrap();
    registry.push("team/app", "v1", 1_000).await.unwrap();
    let cluster =
        TestCluster::start("leak-guide", |spec| (spec.nodes, spec.kubelets) = (1, 0)).await.unwrap();
    let home = tempfile::tempdir().unwrap();
    let mut shell = shell_in(home.path());
    let as_operator = format!("export PI_CONFIG={:?}", cluster.dir().join("config"));
    shell.substitute("registry.example.com", registry.address());
    shell.must_run(&format!("{as_operator} SSL_CERT_FILE={:?}\n{BE_PATIENT}", registry.ca()));

    shell.must_run(LEAK);
    shell.must_run(PERSONAL_LOGIN);
    shell.must_run("export PI_CONFIG=~/reader.yaml");
    follow_leak(&mut shell);
    assert_personal_login_is_not_stored(&mut shell);

    shell.must_run(&as_operator);
    assert_eq!(shell.run("pi --config thief.yaml secret get regcred --reveal -r eu-west1").failures, [1]);
    for (name, namespace, region) in
        [("regcred", "default", US), ("regcred", "default", EU), ("copy", "ci", US), ("old", "team", EU)]
    {
        let rollback = format!("pi secret rollback {name} -n {namespace} -r {region}");
        assert_eq!(shell.run(&rollback).failures, [1], "{rollback}");
    }
    shell.must_run(r#"[ $(pi secret get copy -n ci --reveal | grep -c '"password":"new-password"') = 1 ]"#);

    shell.must_run(CUSTOMER);
    follow_removal(&mut shell);
    shell
        .must_run("pi credential create next --tenant globex --role admin -r us-central1 --output next.yaml");
    for name in ["kept", "gone"] {
        assert_eq!(shell.run(&format!("pi --config next.yaml secret rollback {name} -n team")).failures, [1]);
    }
}

fn follow_leak(shell: &mut Shell) {
    let [audit, disable, rotate, remove_file, purge, list, purge_other, purge_deleted] =
        blocks(&read("docs/leaked.md"));

    let found = shell.must_run(&audit);
    let thief = cells(&found).find(|row| row.contains(&"thief")).unwrap_or_else(|| panic!("{found}"));
    assert_eq!(
        [thief[0], thief[1], thief[2], thief[5]],
        [EU, "access_secret", "default/regcred", "127.0.0.1"]
    );
    assert!(found.contains("ci/copy") && found.contains("team/old"), "{found}");
    shell.must_run(&format!("PI_CONFIG=~/manager.yaml {}", disable.replace("ACCESS_KEY", thief[4])));

    let changed = shell.must_run(&rotate);
    shell.must_run(&remove_file);
    shell.must_run(&purge);
    for_each_updated(&changed, &purge_other, shell);

    for row in cells(&shell.must_run(&list)).filter(|row| [US, EU].contains(&row[0])) {
        shell.must_run(&filled(&purge_deleted, row[0], row[1], row[2]));
    }
}

/// Runs `block` for each of the three secrets that a rotation has listed in `printed`.
fn for_each_updated(printed: &str, block: &str, shell: &mut Shell) {
    let updated = Vec::from_iter(cells(printed).filter(|row| row.get(3) == Some(&"updated")));
    assert_eq!(updated.len(), 3, "{printed}");

    for row in updated {
        let [region, namespace] = [row[0], row[1]].map(|it| it.trim_end_matches(':'));
        shell.must_run(&filled(block, region, namespace, row[2].trim_start_matches("secret/")));
    }
}

fn follow_removal(shell: &mut Shell) {
    let page = read("docs/operating/api-credentials.md");
    let [delete, purge_deleted, finish, _in_kubernetes] = blocks(markdown::section(&page, "Remove a tenant"));

    let listed = shell.must_run(&delete);
    for row in cells(&listed).skip_while(|row| row[0] != "NAMESPACE").skip(1) {
        shell.must_run(&filled(&purge_deleted, US, row[0], row[1]));
    }
    shell.must_run(&finish);
}

/// All blocks of commands, also those with placeholders.
fn blocks<const N: usize>(text: &str) -> [String; N] {
    let blocks = markdown::blocks(text).into_iter().filter(|block| ["sh", "sh skip"].contains(&block.kind));
    Vec::from_iter(blocks.map(|block| block.text.to_owned())).try_into().unwrap()
}

fn cells(output: &str) -> impl Iterator<Item = Vec<&str>> {
    output.lines().map(|line| Vec::from_iter(line.split_whitespace())).filter(|row| !row.is_empty())
}

fn filled(block: &str, region: &str, namespace: &str, name: &str) -> String {
    block.replace("NAMESPACE", namespace).replace("NAME", name).replace("REGION", region)
}
