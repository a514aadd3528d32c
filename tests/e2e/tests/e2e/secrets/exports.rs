//! Which region takes which document of an input, and in which order it receives them.

use pi_e2e::shell::{Shell, with_cluster};
use pi_e2e::{CommandOutput, EU, Exit, US, assert_has};

use super::phrases::WARNING;

/// Ends with the option for the password.
const LOGIN: &str = "--docker-server=127.0.0.1:1 --docker-username=bob --docker-password";
/// Ends with the image's tag. No machine has this label, so nothing is pulled.
const POD: &str = "--node-selector=pool=none --image=127.0.0.1:1/app";
const DELETE_SECRETS: &str = "pi delete secrets --all --all-regions";
/// Prints the input as if its documents of [`EU`] had been exported from a third region.
const WITHOUT_EU: &str = "sed 's/region: eu-west1/region: far away/' export.yaml";
/// Lists both regions. Unlike `--all-regions`, that asks for copies.
const IN_BOTH: &str = "-r us-central1,eu-west1";

#[track_caller]
fn ok(shell: &Shell, line: &str) -> String {
    shell.execute(line).succeeded()
}

/// Stores the secret `db` with these passwords in [`US`] and [`EU`], and exports both.
fn export_secret(shell: &Shell, passwords: [&str; 2]) {
    for (region, password) in [US, EU].into_iter().zip(passwords) {
        ok(shell, &format!("pi secret create db {LOGIN}={password} -r {region}"));
    }
    ok(shell, &format!("pi get secret db -r {US},{EU} --reveal -o yaml >export.yaml"));
}

/// The passwords of `db` in [`US`] and [`EU`].
fn passwords(shell: &Shell) -> [String; 2] {
    [US, EU].map(|region| {
        let payload = ok(shell, &format!("pi get secret db --reveal -r {region}"));
        let payload: serde_json::Value = serde_json::from_str(&payload).unwrap();
        payload["auths"]["127.0.0.1:1"]["password"].as_str().unwrap().to_owned()
    })
}

/// Asserts a success with so many lines of output, and without a warning.
#[track_caller]
fn assert_quiet(ran: &CommandOutput, lines: usize) {
    ran.succeeded();
    assert!(ran.out.lines().count() == lines && !ran.err.contains(WARNING), "{ran:#?}");
}

#[tokio::test]
async fn each_region_takes_only_its_own_secret() {
    with_cluster(|shell| {
        export_secret(shell, ["for-us", "for-eu"]);

        for command in ["apply", "replace", "replace --force", "secret import", "replace --dry-run=server"] {
            for (regions, lines) in [("--all-regions", 2), ("-r eu-west1", 1), ("-r us-central1", 1), ("", 1)]
            {
                assert_quiet(&shell.execute(&format!("pi {command} -f export.yaml {regions}")), lines);
                assert_eq!(passwords(shell), ["for-us", "for-eu"], "{command} {regions}");
            }
        }

        for command in ["create", "apply", "replace --force", "secret import"] {
            ok(shell, DELETE_SECRETS);
            for option in ["--dry-run=server", ""] {
                assert_quiet(
                    &shell.execute(&format!("pi {command} -f export.yaml --all-regions {option}")),
                    2,
                );
            }
            assert_eq!(passwords(shell), ["for-us", "for-eu"], "{command}");
        }

        assert_quiet(&shell.execute("pi apply -f export.yaml -r eu-west1 --dry-run=client"), 2);
    })
    .await;
}

#[tokio::test]
async fn a_region_without_a_document_gets_none_of_several_passwords() {
    with_cluster(|shell| {
        export_secret(shell, ["for-us", "for-eu"]);
        ok(shell, &format!("pi secret create other {LOGIN}=other --dry-run -o yaml >other.yaml"));
        ok(shell, DELETE_SECRETS);

        for command in ["create", "apply", "replace", "replace --force", "secret import"] {
            let ran = shell.execute(&format!("{WITHOUT_EU} | pi {command} -f other.yaml -f - {IN_BOTH}"));
            assert_eq!((ran.code, ran.out.as_str()), (Exit::Error, ""), "{ran:#?}");
            assert_has(&ran.err, &["but not for eu-west1", "payloads differ", "Nothing was changed"]);
            assert_has(&ran.err, &["`pi get secret db --reveal -o yaml -n default -r "]);
            assert!(!ran.err.contains("for-us") && !ran.err.contains("-r far away"), "{ran:#?}");
            assert_eq!(ok(shell, "pi get secrets --all-regions -o name"), "");
        }

        // A document without a region is every region's own.
        ok(shell, &format!("pi secret create db {LOGIN}=for-all --dry-run -o yaml >all.yaml"));
        let apply = format!("{WITHOUT_EU} | pi apply -f all.yaml -f -");
        shell.execute(&format!("{apply} {IN_BOTH}")).fails(Exit::Error, "both define");
        ok(shell, &format!("{apply} -r {EU}"));
        assert!(ok(shell, &format!("pi get secret db --reveal -r {EU}")).contains("for-all"));
    })
    .await;
}

#[tokio::test]
async fn equal_documents_and_the_export_of_one_region_are_copied() {
    with_cluster(|shell| {
        export_secret(shell, ["same", "same"]);
        for command in ["create", "apply", "replace --force", "secret import"] {
            ok(shell, DELETE_SECRETS);
            assert_quiet(&shell.execute(&format!("{WITHOUT_EU} | pi {command} -f - {IN_BOTH}")), 2);
            assert_eq!(passwords(shell), ["same", "same"], "{command}");
        }

        ok(shell, &format!("pi secret update db {LOGIN}=newer -r {US}"));
        ok(shell, &format!("pi get secret db --reveal -o yaml -r {US} | pi replace -f - -r {EU}"));
        assert_eq!(passwords(shell), ["newer", "newer"]);
    })
    .await;
}

#[tokio::test]
async fn a_filtered_export_acts_only_where_the_filter_found_an_object() {
    with_cluster(|shell| {
        let names = || ok(shell, "pi get secrets --all-regions -o name");
        let filtered = |command: &str| {
            shell
                .execute(&format!("pi get secrets -l old --all-regions --reveal -o yaml | pi {command} -f -"))
        };
        export_secret(shell, ["for-us", "for-eu"]);
        ok(shell, &format!("pi label secret db old=yes -r {US}"));

        // An export of one region may be meant as a copy.
        for command in ["delete", "apply", "replace --force"] {
            filtered(&format!("{command} --all-regions")).fails(Exit::Usage, "would act in eu-west1");
        }

        ok(shell, &format!("pi secret create only-eu {LOGIN}=pw -l old=yes -r {EU}"));
        let before = names();
        assert_quiet(&filtered("apply --all-regions"), 2);
        filtered("apply").prints("secret/db unchanged\n").reports("skipped secret \"only-eu\"");
        assert_eq!((names(), passwords(shell)), (before, ["for-us", "for-eu"].map(String::from)));

        assert_quiet(&filtered("delete --all-regions"), 2);
        assert_eq!(names(), "eu-west1: secret/db\n");
    })
    .await;
}

#[tokio::test]
async fn a_pod_with_a_misspelt_field_stops_all_documents_unless_it_is_stored() {
    with_cluster(|shell| {
        ok(shell, &format!("pi secret create db {LOGIN}=pw --dry-run -o yaml >db.yaml"));
        ok(shell, &format!("pi run web {POD}:v1 --dry-run=client -o yaml >web.yaml"));
        let apply = |field: &str| {
            shell.execute(&format!("sed 's/^spec:/&\\n  {field}/' web.yaml | pi apply -f db.yaml -f -"))
        };

        apply("imagePullSecret: []").fails(Exit::Error, "did you mean imagePullSecrets?");
        apply("nodeName: m1").fails(Exit::Error, "use nodeSelector");
        assert_eq!(ok(shell, "pi get secrets -o name; pi get pods -o name"), "");

        ok(shell, "pi create -f web.yaml");
        apply("nodeName: m1").prints("secret/db created\npod/web unchanged\n").reports("use nodeSelector");
    })
    .await;
}

#[tokio::test]
async fn each_region_takes_only_its_own_pod() {
    with_cluster(|shell| {
        let images = || {
            let template = "jsonpath={.spec.containers[0].image}";
            [US, EU].map(|region| ok(shell, &format!("pi get pod web -o {template} -r {region}")))
        };
        ok(shell, &format!("pi run web {POD}:us -r {US} && pi run web {POD}:eu -r {EU}"));
        ok(shell, "pi get pod web --all-regions -o yaml >export.yaml");

        assert_quiet(&shell.execute("pi apply -f export.yaml --all-regions"), 2);
        assert_quiet(&shell.execute("pi replace --force -f export.yaml --all-regions"), 4);
        assert_quiet(&shell.execute("pi replace --force -f export.yaml"), 2);
        assert_eq!(images(), ["127.0.0.1:1/app:us", "127.0.0.1:1/app:eu"]);

        let ran = shell.execute(&format!("{WITHOUT_EU} | pi replace --force -f - {IN_BOTH}"));
        ran.exits(Exit::Error);
        assert!(ran.out.is_empty() && ran.err.contains("specs differ"), "{ran:#?}");

        // The metadata of these two documents differs, but their `spec` does not.
        ok(shell, &format!("{WITHOUT_EU} | sed s/app:eu/app:us/ | pi replace --force -f - -r {EU}"));
        assert_eq!(images(), ["127.0.0.1:1/app:us", "127.0.0.1:1/app:us"]);
    })
    .await;
}

#[tokio::test]
async fn delete_and_wait_take_each_object_of_an_export_once() {
    with_cluster(|shell| {
        export_secret(shell, ["for-us", "for-eu"]);
        ok(shell, &format!("pi run web {POD}:v1 --all-regions"));
        ok(shell, "pi get pod web --all-regions -o yaml >pods.yaml");
        let inputs = "-f export.yaml -f pods.yaml";

        for (regions, lines) in [("--all-regions", 4), ("-r eu-west1", 2)] {
            for command in ["wait --for=create", "delete --dry-run=client", "delete --dry-run=server"] {
                assert_quiet(&shell.execute(&format!("pi {command} {inputs} {regions}")), lines);
            }
        }
        assert_quiet(&shell.execute(&format!("pi delete {inputs} --all-regions")), 4);
        assert_eq!(ok(shell, "pi get secrets --all-regions -o name; pi get pods --all-regions -o name"), "");

        // As in kubectl, a document that is given twice is deleted twice.
        ok(shell, &format!("pi secret create db {LOGIN}=pw -o yaml >one.yaml"));
        shell.execute("cat one.yaml | pi delete -f one.yaml -f -").exits(Exit::Partial).reports("not found");
    })
    .await;
}

#[tokio::test]
async fn secrets_are_stored_before_pods_and_reported_in_the_order_of_the_documents() {
    with_cluster(|shell| {
        let inputs = "-f web.yaml -f z.yaml -f job.yaml -f a.yaml";
        for (round, command) in ["create", "apply", "replace --force"].into_iter().enumerate() {
            ok(shell, "pi delete pods --all");
            for pod in ["web", "job"] {
                ok(shell, &format!("pi run {pod} {POD}:v1 --dry-run=client -o yaml >{pod}.yaml"));
            }
            for secret in ["z", "a"] {
                ok(
                    shell,
                    &format!("pi secret create {secret} {LOGIN}={round} --dry-run -o yaml >{secret}.yaml"),
                );
            }

            let printed = ok(shell, &format!("pi {command} {inputs} -o json"));
            let list: serde_json::Value = serde_json::from_str(&printed).unwrap();
            let metadata = list["items"].as_array().unwrap().iter().map(|item| &item["metadata"]);
            let mut written = Vec::from_iter(metadata.map(|it| {
                (
                    it["name"].as_str().unwrap(),
                    it["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap(),
                )
            }));
            let names = |written: &[(&str, u64)]| Vec::from_iter(written.iter().map(|it| it.0.to_owned()));

            assert_eq!(names(&written), ["web", "z", "job", "a"], "{command}");
            written.sort_by_key(|(_, revision)| *revision);
            assert_eq!(names(&written), ["z", "a", "web", "job"], "{command}");
        }

        let lines = "pod \"web\" deleted\npod/web replaced\nsecret/z replaced\n\
                     pod \"job\" deleted\npod/job replaced\nsecret/a replaced\n";
        assert_eq!(ok(shell, &format!("pi replace --force {inputs}")), lines);
    })
    .await;
}
