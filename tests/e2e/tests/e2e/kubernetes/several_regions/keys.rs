//! Which keys each namespace gets, and the procedures that change or collect keys.

use std::fs;

use pi_e2e::files::read;
use pi_e2e::helm::{EU_GATEWAY, US_GATEWAY};
use pi_e2e::{EU, Releases, US, assert_has, in_sandbox};
use pi_test_report::markdown;

/// The shell blocks of a section of the guide that machines and Helm share.
fn blocks_of(heading: &str) -> Vec<String> {
    let guide = read("docs/operating/keys-and-certificates.md");
    markdown::texts_of(markdown::section(&guide, heading), "sh skip")
}

/// The guide's three commands that replace the CA. Each lacks the `pi cluster deploy` after it, in
/// whose place Helm's users roll out every region.
fn steps_that_replace_the_ca() -> [String; 3] {
    let blocks = blocks_of("Replacing the CA");
    [0, 1, 2]
        .map(|step| blocks[step].strip_suffix("\npi cluster deploy -f cluster.toml\n").unwrap().to_owned())
}

#[tokio::test]
async fn a_namespace_has_no_key_of_another_region() {
    let cluster = Releases::empty();
    cluster.write_file(&[(US, &[1, 2, 3]), (EU, &[1, 2, 4])]);
    cluster.ok("pi-region generate cluster.toml --new").await;
    assert_eq!(cluster.ok("pi-region generate cluster.toml").await, "Nothing changed.\n");

    for (region, gateway, ids, other) in [(US, US_GATEWAY, [1, 2, 3], EU), (EU, EU_GATEWAY, [1, 2, 4], US)] {
        let mut own = Vec::from(ids.map(|id| format!("regions/{region}/{id}.key")));
        own.extend(
            ["seal.keys", "audit-names.key", "rollout.yaml"].map(|name| format!("regions/{region}/{name}")),
        );
        own.push(format!("gateways/{gateway}.key"));

        let has = |namespace_of: &str, secret: &str| {
            let mut files = cluster.secrets(namespace_of).into_values().flatten();
            files.any(|(_, content)| String::from_utf8_lossy(&content).contains(secret))
        };
        for name in own {
            let text = fs::read_to_string(cluster.path("keys").join(&name)).unwrap();
            let secret = text.split_whitespace().max_by_key(|word| word.len()).unwrap();
            assert_eq!((has(region, secret), has(other, secret)), (true, false), "{name}");
        }

        // The Jobs' cluster file names only their own region.
        let values = cluster.values(region);
        let job_file = values["clusterFile"].as_str().unwrap();
        assert!(!job_file.contains(other) && !job_file.contains("domain"), "{job_file}");
        assert_eq!(values["otherRegions"], serde_json::json!([other]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rotation_of_the_ca_is_not_finished_while_a_region_trusts_the_old_one() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::formed(sandbox, &[1], &[1]).await;
        cluster.store(US_GATEWAY, "--all-regions", "first-password").await;
        let [add, activate, retire] = steps_that_replace_the_ca();

        cluster.ok(&add).await;
        cluster.roll_out(US).await;
        assert_has(&cluster.fails(&format!("{activate} --wait 1s")).await, &["does not trust the new CA"]);
        cluster.roll_out(EU).await;

        cluster.ok(&activate).await;
        cluster.roll_out(US).await;
        cluster.roll_out(EU).await;
        assert_has(&cluster.ok(&retire).await, &["Then repeat `pi-region rotate ca retire"]);

        for region in [EU, US] {
            let unfinished = cluster.fails(&format!("{retire} --wait 5s")).await;
            assert_has(&unfinished, &["the rotation is not finished", "trusts an old CA"]);
            cluster.roll_out(region).await;
        }
        assert_eq!(cluster.run(&retire).await.succeeded(), "No server trusts an old CA.\n");

        // A restarted gateway has only new connections.
        cluster.stop_gateway(US);
        cluster.roll_out(US).await;
        let list =
            format!("pi --config acme.yaml --certificate-authority keys/ca/ca.crt secret list -r {EU}");
        cluster.await_printed(&format!("{list} --server {US_GATEWAY}:7100"), "regcred").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_region_presents_a_public_certificate_whose_key_the_other_does_not_get() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::formed(sandbox, &[1], &[1]).await;
        let issue = format!(
            "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90'
             $new -subj /CN=public -keyout public-ca.key -out public-ca.crt
             $new -subj /CN=eu -CA public-ca.crt -CAkey public-ca.key -keyout keys/eu.key -out eu.crt \
                 -addext subjectAltName=DNS:{EU_GATEWAY} -addext basicConstraints=CA:FALSE"
        );
        cluster.ok(&issue).await;
        cluster.ok(&blocks_of("Use a public certificate")[0]).await;
        let settings = "settings.tls = { user_certificate = 'eu.crt', user_key = 'keys/eu.key' }";
        cluster.edit("region = 'eu-west1'", &format!("region = 'eu-west1', {settings}"));
        let before = cluster.secrets(US);
        cluster.ok("pi-region generate cluster.toml").await;
        assert!(cluster.secrets(US) == before, "the other region's keys have changed");
        cluster.roll_out(EU).await;

        assert!(!cluster.ok("pi cluster form -f cluster.toml").await.contains("cannot check"));
        let options = format!("--server {EU_GATEWAY}:7100 --certificate-authority public-ca.crt");
        assert_has(&cluster.ok(&format!("pi cluster keys --all-regions {options}")).await, &[US, EU]);
    })
    .await;
}

#[tokio::test]
async fn the_keys_are_imported_from_the_secrets_of_all_regions_or_not_at_all() {
    let cluster = Releases::empty();
    cluster.write_file(&[(US, &[1, 2, 3]), (EU, &[1, 2, 3])]);
    cluster.ok("pi-region generate cluster.toml --new").await;
    let before = [US, EU].map(|region| cluster.secrets(region));
    cluster.ok("mkdir found; mv keys/root.yaml found; rm -r keys config").await;

    let import = "pi-region generate cluster.toml --import found";
    for (region, secrets) in [US, EU].iter().zip(&before) {
        let seal = secrets.iter().find(|(name, _)| name.starts_with("pi-seal")).unwrap().1;
        for (name, files) in secrets {
            let program = if name.starts_with("pi-node") { "pi-region" } else { "pi-gateway" };
            let dir = cluster.path(&format!("found/{region}-{name}/{program}"));
            fs::create_dir_all(&dir).unwrap();
            files.iter().chain(seal).for_each(|(name, content)| fs::write(dir.join(name), content).unwrap());
        }
        if *region == US {
            assert_has(&cluster.fails(import).await, &["nothing was imported", EU]);
        }
    }

    cluster.ok(import).await;
    for (region, before) in [US, EU].iter().zip(&before) {
        let after = cluster.secrets(region);
        for (name, files) in
            before.iter().filter(|(name, _)| !["pi-rollout", "pi-scraper"].contains(&name.as_str()))
        {
            for (file, content) in files.iter().filter(|(file, _)| *file != "format-until") {
                assert!(after[name][file] == *content, "{file} of {name} in {region} has changed");
            }
        }
    }
}
