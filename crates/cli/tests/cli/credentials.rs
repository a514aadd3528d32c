//! Tests of `pi credential` against the fake gateway, including outages and retries.

use std::os::unix::fs::PermissionsExt;

use pi_test_support::{CommandOutput, Exit};

use crate::fake::Fake;
use crate::home::{Home, WARNING, client_of};

/// Starts `eu-west1` and `us-central1` and configures an operator context. The current context
/// belongs to a tenant without permission to manage credentials.
fn operator(down: &[&str]) -> (Home, Fake) {
    operator_of(Fake::start(&["eu-west1", "us-central1"], down))
}

fn operator_of(fake: Fake) -> (Home, Fake) {
    let home = Home::new();
    let config = format!(
        "kind: Config\nclusters:\n- name: dev\n  cluster:\n    server: {}\n    insecure-plaintext: true\ncontexts:\n- name: tenant\n  context:\n    \
         cluster: dev\n    user: tenant\n    region: us-central1\n- name: operator\n  context:\n    cluster: dev\n    \
         user: operator\n    region: us-central1\ncurrent-context: tenant\noperator-context: operator\nusers:\n- name: tenant\n  \
         user:\n    insecure-tenant: acme\n- name: operator\n  user:\n    insecure-operator: ops\n",
        fake.address
    );
    home.file(".pi/config", &config, 0o600);
    (home, fake)
}

/// Returns a field of the YAML that `pi credential create` writes.
fn field<'a>(yaml: &'a str, key: &str) -> &'a str {
    let line = yaml.lines().find_map(|it| it.strip_prefix(&format!("{key}: ")));
    line.unwrap_or_else(|| panic!("no {key} in {yaml}"))
}

#[test]
fn create_registers_in_all_regions_and_writes_a_private_key_file() {
    let (home, fake) = operator(&[]);
    let ran = home.pi(&["credential", "create", "alice", "--tenant=acme", "--role=admin", "--output=a.yaml"]);
    let file = home.path("a.yaml");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let yaml = std::fs::read_to_string(&file).unwrap();
    let key = field(&yaml, "access-key");
    assert_eq!(
        ran.sorted(),
        [format!("eu-west1: credential/{key} created"), format!("us-central1: credential/{key} created")]
    );
    assert_eq!(
        (ran.code, ran.err.as_str()),
        (
            Exit::Success,
            "note: the credential file has no default region, so commands that use it need -r REGION\n\
             note: tenant \"acme\" is new in eu-west1, us-central1. To see all tenants: `pi get tenants`\n"
        )
    );
    let secret_key = pi_auth::SecretKey::parse(field(&yaml, "secret-key")).unwrap();
    for (region, stored) in fake.credentials.lock().unwrap().iter() {
        let expected = secret_key.public_key();
        assert_eq!(stored[key].public_key, expected.as_bytes(), "{region} stores the public key");
    }
    // An existing file is never overwritten, because it may be the only copy of another key.
    home.pi(&["credential", "create", "bob", "--operator", "--output=a.yaml"])
        .fails(Exit::Error, "error: error writing a.yaml: file exists");

    home.pi(&["config", "set-credentials", "alice", "--from-file=a.yaml"]).prints("User \"alice\" set.\n");
    let raw = home.pi(&["config", "view", "--raw"]);
    assert!(raw.out.contains(field(&yaml, "secret-key")), "{}", raw.out);
}

#[test]
fn offline_and_resume_give_a_registered_file_with_only_the_fields_of_a_credential() {
    let (home, fake) = operator(&[]);
    let create = ["credential", "create", "alice", "--tenant=acme", "--role=admin"];
    home.pi(&[&create[..], &["--offline", "--output=a.yaml"]].concat()).prints("");
    home.pi(&["credential", "create", "--resume=a.yaml"]).succeeded();

    let yaml = home.read("a.yaml");
    let names: Vec<&str> = yaml.lines().map(|line| line.split(':').next().unwrap()).collect();
    assert_eq!(names, ["kind", "access-key", "secret-key", "principal", "tenant", "roles"]);

    let regions = fake.credentials.lock().unwrap();
    assert_eq!(regions.values().filter(|stored| stored.contains_key(field(&yaml, "access-key"))).count(), 2);
}

#[test]
fn without_a_file_stdout_has_only_the_keys() {
    let (home, _) = operator(&[]);
    let ran =
        home.pi(&["credential", "create", "ci", "--tenant=acme", "--role=read,write", "-r", "eu-west1"]);
    let key = field(&ran.out, "access-key");
    assert!(ran.err.starts_with(&format!("credential/{key} created\n")), "{}", ran.err);
    assert_eq!((field(&ran.out, "roles"), field(&ran.out, "principal")), ("write,read", "ci"));
    assert!(!ran.err.contains("pisk_"));
    // The printed output is valid input for `--resume`.
    home.file("saved.yaml", &ran.out, 0o600);
    let resumed = home.pi(&["credential", "create", "--resume=saved.yaml"]);
    assert_eq!(resumed.sorted().len(), 2, "{resumed:?}");
}

#[test]
fn resume_registers_in_a_recovered_region_and_is_idempotent() {
    let (home, fake) = operator(&["eu-west1"]);
    let create = ["credential", "create", "alice", "--tenant=acme", "--role=admin", "--output=a.yaml"];
    let ran = home.pi(&[&create[..], &["--request-timeout=60s"]].concat());
    ran.exits(Exit::Partial);
    assert!(ran.out.starts_with("us-central1: credential/PIAK"), "{}", ran.out);
    assert!(ran.err.contains("error: eu-west1: ") && ran.err.contains("no leader"), "{}", ran.err);
    ran.reports("`pi credential create --resume a.yaml`");
    let list = home.pi(&["credential", "list", "--request-timeout=60s"]);
    list.exits(Exit::Partial);

    fake.up("eu-west1");
    let list = home.pi(&["credential", "list"]);
    assert!(
        list.code == Exit::Success && list.out.contains(" us-central1 "),
        "only one region has it: {list:?}"
    );
    let resume = ["credential", "create", "--resume=a.yaml"];
    for _ in 0..2 {
        let ran = home.pi(&resume);
        assert_eq!((ran.code, ran.sorted().len()), (Exit::Success, 2), "{ran:?}");
    }
    let list = home.pi(&["credential", "list", "--no-headers"]);
    let columns: Vec<&str> = list.out.split_whitespace().collect();
    assert_eq!(columns[1..6], ["alice", "tenant/acme", "admin", "enabled", "all"], "{list:?}");
}

#[test]
fn the_advice_to_resume_keeps_the_chosen_regions() {
    let (home, _fake) = operator_of(Fake::start(&["a", "b", "c"], &["b"]));
    home.run("credential create bob --operator --output=b.yaml -r a,b --request-timeout=60s")
        .reports("`pi credential create --resume b.yaml -r a,b`");
}

#[test]
fn enabling_an_expired_credential_warns() {
    let (home, _fake) = operator(&[]);
    let made =
        home.run("credential create ci --tenant=acme --role=pull --expires=2999-01-01T00:00:00Z -r eu-west1");
    home.file("ci.yaml", &made.out.replace("2999-01-01", "2020-01-01"), 0o600);
    home.run("credential create --resume=ci.yaml -r us-central1").succeeded();

    let enable = |region| home.run(&format!("credential enable ci -r {region}"));
    enable("us-central1").prints("credential/acme:ci enabled\n").reports("expired at 2020-01-01T00:00:00Z");
    assert_eq!(enable("eu-west1").err, "");
}

#[test]
fn no_keys_are_saved_if_every_region_fails() {
    let (home, _) = operator(&[]);
    let config = home.read(".pi/config");
    let create = ["credential", "create", "alice", "--tenant=acme", "--role=admin", "--request-timeout=60s"];
    let places = [&["--output=a.yaml"][..], &["--set-credentials=alice"], &[]];
    for place in places {
        let ran = home.pi(&[&create[..], place, &["--context=tenant"]].concat());
        ran.fails(Exit::Error, "denied");
        assert!(!ran.err.contains("--resume"), "{}", ran.err);
    }
    let (all_down, _) = operator(&["eu-west1", "us-central1"]);
    for place in places {
        all_down.pi(&[&create[..], place].concat()).fails(Exit::Error, "no leader");
    }
    for home in [&home, &all_down] {
        assert!(!home.path("a.yaml").exists());
    }
    assert_eq!(home.read(".pi/config"), config);
}

#[test]
fn a_credential_is_disabled_enabled_given_other_roles_and_deleted() {
    let (home, _) = operator(&[]);
    let created = home.pi(&["credential", "create", "alice", "--tenant=acme", "--role=admin"]);
    let key = field(&created.out, "access-key");
    let both = |done: &str| {
        ["eu-west1", "us-central1"].map(|region| format!("{region}: credential/{key} {done}")).to_vec()
    };
    for (args, done) in [
        (vec!["disable", key], "disabled"),
        (vec!["enable", key], "enabled"),
        (vec!["set-roles", key, "--role=access,read"], "has roles read,access"),
    ] {
        let ran = home.pi(&[&["credential"], &args[..]].concat());
        assert_eq!(
            (ran.code, ran.sorted()),
            (Exit::Success, both(done).iter().map(String::as_str).collect())
        );
    }
    // Delete in one region, then complete the deletion by repeating it in all regions.
    home.pi(&["credential", "delete", key, "-r", "eu-west1"]).prints(&format!("credential/{key} deleted\n"));
    let ran = home.pi(&["credential", "delete", key]);
    assert_eq!(
        (ran.code, ran.sorted()),
        (
            Exit::Success,
            vec![
                format!("eu-west1: credential/{key} was not there").as_str(),
                format!("us-central1: credential/{key} deleted").as_str()
            ]
        )
    );
    let absent = home.pi(&["credential", "delete", key]);
    absent.fails(Exit::Error, &format!("error: eu-west1: credential {key:?} not found"));
    home.pi(&["credential", "disable", key]).fails(Exit::Error, "not found");
    assert_eq!(home.pi(&["credential", "list"]).err, "No credentials found.\n");
    home.pi(&["credential", "disable", "PIAKx"]).fails(Exit::Usage, "an access key must be PIAK followed by");
}

#[test]
fn list_supports_pagination_tenant_filter_and_json() {
    let (home, _) = operator(&[]);
    for (name, purpose) in [("a", "--tenant=acme"), ("b", "--tenant=zeta")] {
        home.pi(&["credential", "create", name, purpose, "--role=read"]).succeeded();
    }
    home.pi(&["credential", "create", "c", "--operator"]).succeeded();
    let kubelet = home.pi(&["credential", "create", "m1", "--kubelet=m1.example", "-r", "eu-west1"]);
    assert!(kubelet.out.contains("kubelet: m1.example\nregion: eu-west1\n"), "{}", kubelet.out);
    let list = home.pi(&["credential", "list", "--no-headers"]);
    assert_eq!(list.out.lines().count(), 4, "{}", list.out);
    let kubelet = list.out.lines().find(|it| it.contains("kubelet/m1.example")).unwrap();
    assert!(kubelet.contains("<none>   enabled   eu-west1"), "{kubelet}");
    let acme = home.pi(&["credential", "list", "--tenant=acme", "-o", "json"]);
    let json = acme.json();
    let [only] = json["credentials"].as_array().unwrap().as_slice() else { panic!("{json}") };
    assert_eq!(only["for"], "tenant/acme");
    assert_eq!(only["regions"], serde_json::json!(["eu-west1", "us-central1"]));
    assert!(!acme.out.contains("pisk_"));
}

#[test]
fn a_credential_for_pulls_never_gets_its_order_of_regions_from_the_alphabet() {
    let fake = Fake::start(&["eu-west1", "us-central1"], &[]);
    let home = client_of(&fake).var("PI_TOKEN", "insecure-operator:ops");
    let create = |options: &str| home.run(&format!("credential create ci --tenant=acme {options}"));

    for options in ["--role=pull", "--role=read,access", "--role=pull --all-regions"] {
        create(options).fails(Exit::Usage, "-r FIRST,SECOND");
    }
    assert!(fake.credentials.lock().unwrap().values().all(|stored| stored.is_empty()));

    assert!(create("--role=pull -r us-central1,eu-west1").out.contains("region: us-central1,eu-west1\n"));
    for options in ["--role=read", "--role=admin"] {
        create(options).succeeded();
    }
}

#[test]
fn operator_commands_default_to_the_operator_context() {
    let (home, _) = operator(&[]);
    home.pi(&["credential", "list"]).succeeded();
    home.pi(&["credential", "list", "--context=tenant"]).fails(Exit::Error, "denied");
    assert_eq!(home.pi(&["secret", "list"]).code, Exit::Success, "other commands use the current context");
}

#[test]
fn a_new_credential_can_go_straight_into_the_configuration() {
    let (home, _) = operator(&[]);
    let ran = home.pi(&["credential", "create", "bob", "--operator", "--set-credentials=bob"]);
    assert!(ran.code == Exit::Success && !ran.out.contains("pisk_"), "{ran:?}");
    let raw = home.pi(&["config", "view", "--raw"]);
    assert!(raw.out.contains("- name: bob\n  user:\n    access-key: PIAK"), "{}", raw.out);
}

#[test]
fn a_credential_of_one_region_is_changed_without_an_error() {
    let (home, _) = operator(&[]);
    let create = ["credential", "create", "ci", "--tenant=acme", "--role=read", "-r", "us-central1"];
    let created = home.pi(&create);
    let key = field(&created.out, "access-key");

    for change in [&["disable", key][..], &["enable", key], &["set-roles", key, "--role=read,pull"]] {
        let ran = home.pi(&[&["credential"], change].concat());
        assert_eq!((ran.code, ran.err.as_str()), (Exit::Success, ""), "{change:?}");
        assert!(ran.out.ends_with(&format!("eu-west1: credential/{key} was not there\n")), "{ran:?}");
    }
}

#[test]
fn a_region_that_is_down_still_fails_a_revocation() {
    let (home, _) = operator(&["eu-west1"]);
    let create = ["credential", "create", "ci", "--tenant=acme", "--role=read", "-r", "us-central1"];
    let created = home.pi(&create);
    let ran = home.pi(&["credential", "disable", field(&created.out, "access-key"), "--request-timeout=60s"]);
    ran.exits(Exit::Partial);
}

#[test]
fn a_new_tenant_is_reported() {
    let (home, _) = operator(&[]);
    let create = |tenant| home.pi(&["credential", "create", "ci", "--tenant", tenant, "--role=read"]).err;

    for (tenant, is_new) in [("acme", true), ("acme", false), ("zeta", true)] {
        let printed = create(tenant);
        assert_eq!(printed.contains(&format!("note: tenant \"{tenant}\" is new")), is_new, "{printed}");
    }
}

#[test]
fn a_namespace_option_is_refused_unless_the_credential_has_exactly_that_namespace() {
    let (home, fake) = operator(&[]);
    let create = "credential create ci --tenant=acme --role=pull";
    home.run(&format!("{create} --offline --output=all.yaml")).succeeded();

    for line in [
        format!("{create} -n dev"),
        format!("{create} -n dev --namespaces dev,prod"),
        format!("{create} -n dev --offline --output=new.yaml"),
        "credential create --resume all.yaml -n dev".to_owned(),
    ] {
        home.run(&line).fails(Exit::Usage, "--namespaces");
    }
    assert!(fake.credentials.lock().unwrap().values().all(|stored| stored.is_empty()));
    assert!(!home.path("new.yaml").exists());

    home.run(&format!("{create} -n dev --namespaces dev")).succeeded();
    home.var("PI_NAMESPACE", "dev").run(create).succeeded();
}

#[test]
fn a_format_is_not_taken_for_the_name_of_a_file() {
    let (home, _) = operator(&[]);
    let create = ["credential", "create", "ci", "--operator", "-o"];
    for command in [&create[..], &["cluster", "backup", "--output"]] {
        for word in ["json", "yaml", "-"] {
            home.pi(&[command, &[word]].concat()).fails(Exit::Usage, "expected the name of a file");
            assert!(!home.path(word).exists());
        }
    }

    home.pi(&[&create[..], &["./json"]].concat()).succeeded();
    assert!(home.path("json").exists());
}

#[test]
fn lost_roles_are_pointed_out() {
    let (home, _) = operator(&[]);
    let create = |more| home.pi(&["credential", "create", "ci", "--tenant=acme", "--role=read,write", more]);

    let created = create("--all-regions");
    let key = field(&created.out, "access-key");
    let set = |roles| home.pi(&["credential", "set-roles", key, "--role", roles]).err;
    let lost = set("read,pull");
    assert!(lost.contains("lost the role(s) write,") && lost.lines().count() == 1, "{lost}");
    assert!(lost.contains("--role write,read -r eu-west1,us-central1`"), "{lost}");
    assert_eq!(set("admin"), "");
}

/// Creates a credential with a secret key, and returns its access key.
fn create(home: &Home, name: &str, options: &[&str]) -> String {
    let ran = home.pi(&[&["credential", "create", name, "--role=read"], options].concat());
    field(&ran.out, "access-key").to_owned()
}

/// The access keys that are disabled in any region.
fn disabled(fake: &Fake) -> Vec<String> {
    let regions = fake.credentials.lock().unwrap();
    let all = regions.values().flat_map(|stored| stored.values());
    let keys = all.filter(|it| it.disabled).map(|it| it.access_key_id.clone());
    std::collections::BTreeSet::from_iter(keys).into_iter().collect()
}

#[test]
fn an_unknown_name_does_not_keep_the_other_credentials_enabled() {
    let (home, fake) = operator(&[]);
    let key = create(&home, "leaked", &["--tenant=acme"]);

    let ran = home.pi(&["credential", "disable", "acme:typo", "acme:leaked"]);
    ran.exits(Exit::Partial).reports("\"acme:typo\" not found");
    assert_eq!(disabled(&fake), [key]);
}

/// The region answers for the held credentials only once it has a request for each of them.
#[test]
fn many_credentials_are_disabled_together_and_printed_in_order() {
    let (home, fake) = operator_of(Fake::start(&["us-central1"], &[]));
    let names = ["first", "held-c", "held-b", "held-a", "last"];
    for name in names {
        create(&home, name, &["--tenant=acme"]);
    }

    *fake.barrier.lock().unwrap() = Some(std::sync::Arc::new(tokio::sync::Barrier::new(3)));
    let out = home.run(&format!("credential disable {} --request-timeout=60s", names.join(" "))).succeeded();
    let printed = out.lines().map(|line| line.split_once("credential/").unwrap().1);
    assert_eq!(Vec::from_iter(printed), names.map(|name| format!("acme:{name} disabled")));
}

#[test]
fn a_name_selects_a_credential_only_if_it_is_unique() {
    let (home, fake) = operator(&[]);
    let acme = create(&home, "ci", &["--tenant=acme", "-r", "us-central1"]);
    let zeta = create(&home, "ci", &["--tenant=zeta", "-r", "eu-west1"]);
    create(&home, "alice", &["--tenant=acme"]);

    // Each region has one credential of the name, but not the same one.
    let ambiguous = home.pi(&["credential", "delete", "alice", "ci"]);
    ambiguous.fails(Exit::Error, "2 credentials are named \"ci\". Nothing was changed");
    assert!(ambiguous.err.contains(&format!("{acme}   tenant/acme")) && ambiguous.err.contains(&zeta));
    home.pi(&["credential", "disable", "zeta:alice"]).fails(Exit::Error, "\"zeta:alice\" not found");
    home.pi(&["credential", "disable", "a/b"]).fails(Exit::Usage, "expected a credential's NAME");
    assert_eq!(disabled(&fake), [""; 0]);

    let ran = home.pi(&["credential", "disable", "acme:ci"]);
    assert_eq!(
        (ran.code, ran.sorted()),
        (
            Exit::Success,
            vec!["eu-west1: credential/acme:ci was not there", "us-central1: credential/acme:ci disabled"]
        )
    );
    assert_eq!(disabled(&fake), [acme]);

    home.pi(&["credential", "delete", "ci", "-r", "eu-west1"]).prints("credential/zeta:ci deleted\n");
    home.pi(&["credential", "enable", "ci"]).succeeded();
    assert_eq!(disabled(&fake), [""; 0]);
}

#[test]
fn while_a_region_is_down_a_name_can_only_be_disabled() {
    let (home, fake) = operator(&["eu-west1"]);
    let key = create(&home, "ci", &["--tenant=acme", "-r", "us-central1"]);
    home.run("credential set-roles ci --role=admin --request-timeout=60s")
        .fails(Exit::Error, "-r us-central1");

    for verb in ["disable", "delete", "delete --force"] {
        let ran = home.run(&format!("credential {verb} ci --request-timeout=60s"));
        ran.exits(Exit::Partial).reports("error: eu-west1: ");
        assert_eq!(
            (ran.out.as_str(), disabled(&fake)),
            ("us-central1: credential/acme:ci disabled\n", vec![key.clone()])
        );
        home.run("credential enable ci -r us-central1").succeeded();
    }

    fake.up("eu-west1");
    home.run("credential delete ci").succeeded();
    assert_eq!(home.run("credential list").err, "No credentials found.\n");
}

#[test]
fn a_deletion_during_an_outage_advises_disabling_and_the_advice_works() {
    let (home, fake) = operator(&[]);
    let keys = ["ci", "by-key", "in-us", "healthy"].map(|name| create(&home, name, &["--tenant=acme"]));
    assert_eq!(home.run("credential delete healthy").err, "");
    let follow = |advised: CommandOutput| {
        let command = advised.err.split('`').find(|it| it.starts_with("pi credential disable "));
        let ran = home.run(&command.unwrap_or_else(|| panic!("{advised:?}"))["pi ".len()..]);
        ran.succeeded();
    };

    fake.down("eu-west1");
    let deletions = ["ci", &keys[1], "in-us -r us-central1"];
    let [by_name, by_key, in_us] = deletions.map(|it| home.run(&format!("credential delete {it}")));
    assert_eq!([by_name.code, by_key.code, in_us.code], [Exit::Partial, Exit::Partial, Exit::Success]);

    // Without a secret key, nothing travels.
    for ran in [&by_name, &by_key] {
        ran.reports("only disables").reports("will not disable").reports("Repeat the command when");
    }
    in_us.reports("only if you run `pi credential disable` without -r");

    fake.up("eu-west1");
    follow(in_us);
    let mut revoked = keys[..3].to_vec();
    revoked.sort();
    assert_eq!(disabled(&fake), revoked);
}

#[test]
fn a_region_that_is_older_or_down_does_not_stop_a_manifest_in_the_others() {
    let (home, _) = operator_of(Fake::start(&["down", "older", "us-central1"], &["down"]));
    let quota = "apiVersion: secrets.pi/v1\nkind: Quota\nmetadata: {name: acme}\nspec: {secrets: 50}\n";
    home.file("quota.yaml", quota, 0o644);

    for command in ["apply", "diff"] {
        let ran = home.pi(&[command, "-f", "quota.yaml", "--all-regions", "--request-timeout=60s"]);
        ran.exits(Exit::Partial);
        assert!(ran.out.contains("us-central1") && !ran.out.contains("older"), "{ran:?}");
        assert!(
            ran.err.contains("error: down: ") && ran.err.contains("older: the region runs an older release")
        );
    }
    home.pi(&["apply", "-f", "quota.yaml", "-r", "older"]).fails(Exit::Error, "an older release");
    home.pi(&["diff", "-f", "quota.yaml", "-r", "older"]).fails(Exit::Error, "an older release");
}

/// Runs `pi` as the shell does for `LINE >NAME`, with an existing file of this mode.
fn redirected(home: &Home, line: &str, name: &str, mode: u32) -> CommandOutput {
    let file = std::fs::File::create(home.file(name, "", mode)).unwrap();
    home.command().args(line.split(' ')).stdout(file).output().unwrap().into()
}

#[test]
fn a_file_that_a_key_is_redirected_to_becomes_private() {
    let (home, _) = operator(&[]);
    let mode_after = |line: &str, mode| {
        let ran = redirected(&home, line, "out.yaml", mode);
        assert!(ran.code == Exit::Success && !ran.err.contains(WARNING), "{ran:?}");
        std::fs::metadata(home.path("out.yaml")).unwrap().permissions().mode() & 0o777
    };

    let create = "credential create ci --tenant=acme --role=pull";
    assert_eq!(mode_after(&format!("{create} --issuer=ci --claim=sub=job"), 0o644), 0o644);
    assert_eq!(mode_after(create, 0o644), 0o600);

    home.pi(&["config", "set-credentials", "ci", "--from-file=out.yaml"]).prints("User \"ci\" set.\n");
    assert_eq!(mode_after("config view --raw", 0o640), 0o600);
    assert_eq!(mode_after("config view", 0o644), 0o644);
}

#[test]
fn no_key_is_registered_or_written_for_a_file_that_git_tracks() {
    let (home, fake) = operator(&[]);
    let git = |line: &str| {
        let mut git = std::process::Command::new("git");
        CommandOutput::from(git.args(line.split(' ')).current_dir(home.path("")).output().unwrap())
            .succeeded()
    };
    let create = "credential create ci --tenant=acme --role=pull";
    home.run(&format!("{create} --offline --output=other.yaml")).succeeded();

    home.file("ci.yaml", "", 0o644);
    git("init");
    git("add ci.yaml .pi/config");
    std::fs::remove_file(home.path("ci.yaml")).unwrap();
    let config = home.read(".pi/config");

    for options in ["--output=ci.yaml", "--output=ci.yaml --offline", "--set-credentials=ci"] {
        home.run(&format!("{create} {options}")).fails(Exit::Error, "git rm --cached");
    }
    home.run("config set-credentials ci --from-file=other.yaml").fails(Exit::Error, "git rm --cached");
    redirected(&home, create, "ci.yaml", 0o600).fails(Exit::Error, "git rm --cached");
    assert_eq!((home.read("ci.yaml"), home.read(".pi/config")), (String::new(), config));
    assert!(fake.credentials.lock().unwrap().values().all(|stored| stored.is_empty()));

    // A change without a new key is allowed, and the advice leads to a file that Git ignores.
    home.run("config use-context operator").succeeded();
    git("rm --cached ci.yaml");
    redirected(&home, create, "ci.yaml", 0o644).succeeded();
    assert_eq!(git("check-ignore ci.yaml"), "ci.yaml\n");
}
