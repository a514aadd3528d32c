//! What `pi-region generate` and `install` write, keep and refuse.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use pi_auth::pki::{self, Ca, Description, MONITOR_NAME, Subject, Validity};
use pi_e2e::Generated;
use pi_e2e::files::files_below;
use pi_e2e::generated::{GATEWAY, THREE_NODES};

use super::{assert_fails, assert_refused, assert_succeeds, generated, install, marker};

const YEAR: Duration = Duration::from_secs(365 * 86_400);
const NODE_1: &str = "keys/regions/us-central1/1";

fn validity(path: &Path) -> Validity {
    Description::first(&fs::read_to_string(path).unwrap()).unwrap().validity
}

#[tokio::test]
async fn a_second_run_changes_no_byte_and_needs_no_ca_key() {
    let cluster = generated(THREE_NODES).await;
    cluster.operator().ok(&["config", "set-context", "mine", "--user", "root"]).await;
    cluster.operator().ok(&["config", "set-credentials", "alice", "--exec-command", "/bin/true"]).await;
    fs::rename(cluster.path("keys/ca/ca.key"), cluster.path("offline.key")).unwrap();

    let before = files_below(&cluster.path(""));
    for options in [&[][..], &["--new"]] {
        assert_eq!(cluster.generate(options).await.unwrap().out, "Nothing changed.\n");
        assert!(files_below(&cluster.path("")) == before);
    }
    for path in before.keys().filter(|path| !path.ends_with("cluster.toml")) {
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    }

    // A replacement needs the key. It changes no other node's file, and deletes no key.
    cluster.write_file("nodes = { 1 = '@1', 2 = '@2', 4 = '@4' }\nremoved = [3]").unwrap();
    fs::write(cluster.path("hosts/notes"), "not generated").unwrap();
    assert_refused(&cluster, &[], "node 4 of us-central1 needs a new certificate").await;
    assert_succeeds(&cluster.generate(&["--ca-key", "offline.key"]).await.unwrap(), "Deleted hosts/");
    let after = files_below(&cluster.path(""));
    let changed: Vec<_> =
        before.keys().filter(|path| after.get(*path) != before.get(*path)).cloned().collect();
    let targets = cluster.path("prometheus/pi-region.json");
    assert_eq!(changed, [cluster.path("cluster.toml"), cluster.bundle(GATEWAY), cluster.bundle(3), targets]);
    assert!(cluster.path("hosts/notes").exists());
}

#[tokio::test]
async fn a_missing_key_is_created_only_for_a_new_cluster_or_region() {
    let cluster = Generated::empty().unwrap();
    cluster.write_file(THREE_NODES).unwrap();
    assert_refused(&cluster, &[], "repeat the command with --new").await;

    let cluster = generated(THREE_NODES).await;
    cluster.write_file(&format!("{THREE_NODES}\n[regions.eu]\nnodes.1 = '@4'")).unwrap();
    assert_refused(&cluster, &[], "region eu has no seal key").await;
    assert_refused(&cluster, &["--new", "--format", "1"], "`--format eu/1`").await;
    assert_succeeds(&cluster.generate(&["--new"]).await.unwrap(), "node 1 of eu");
    let seal = |region: &str| cluster.path(&format!("keys/regions/{region}/seal.keys"));
    assert_ne!(fs::read(seal("eu")).unwrap(), fs::read(seal("us-central1")).unwrap());

    fs::remove_file(seal("eu")).unwrap();
    assert_refused(&cluster, &["--new"], "a new key could not decrypt its secrets").await;
    fs::remove_dir_all(cluster.path("keys/ca")).unwrap();
    assert_refused(&cluster, &["--new"], "the cluster's servers trust that CA").await;

    // A clone of the Git repository.
    fs::remove_dir_all(cluster.path("keys")).unwrap();
    fs::create_dir(cluster.path("formed")).unwrap();
    fs::write(cluster.path("formed/eu"), "").unwrap();
    assert_refused(&cluster, &["--new"], "formed/eu records that region eu exists").await;
}

#[tokio::test]
async fn an_incomplete_import_is_ignored_by_git_and_gets_no_new_seal_key() {
    let cluster = Generated::empty().unwrap();
    cluster.write_file(THREE_NODES).unwrap();
    pki::create_ca(&cluster.path("old/ca"), &"pi".parse().unwrap(), SystemTime::now()).unwrap();

    let refusal = "lacks the seal key of region us-central1.";
    assert_fails(&cluster.generate(&["--import", "old"]).await.unwrap(), refusal);
    assert!(!cluster.path("keys").exists());
    assert!(fs::read_to_string(cluster.path(".gitignore")).unwrap().contains("/keys/\n"));
}

#[tokio::test]
async fn git_ignores_the_keys_and_tokens_that_the_cluster_file_names() {
    let cluster = generated(THREE_NODES).await;
    let ignored = || fs::read_to_string(cluster.path(".gitignore")).unwrap();
    let before = ignored();
    assert!(before.contains("\n*.key\n"), "`pi-region cert` writes keys to any directory: {before}");
    for name in ["token[1]", "user.crt", "user.key"] {
        fs::write(cluster.path(name), "text").unwrap();
    }

    let settings = "issuers = [{ name = 'k', kind = 'kubernetes', url = 'https://k', token_file = './token[1]' }]\n\
         [gateway_settings]\ntls = { user_certificate = 'user.crt', user_key = 'user.key' }";
    cluster.write_file(&format!("{THREE_NODES}\n{settings}")).unwrap();
    assert_refused(&cluster, &[], "key `user_certificate` of tls: user.crt: contains no valid PEM").await;
    for kind in ["crt", "key"] {
        fs::copy(cluster.path(&format!("{NODE_1}.{kind}")), cluster.path(&format!("user.{kind}"))).unwrap();
    }
    for output in ["Wrote hosts/", "Nothing changed"] {
        assert_succeeds(&cluster.generate(&[]).await.unwrap(), output);
        assert_eq!(ignored(), format!("{before}/token\\[1]\n/user.key\n"));
    }
}

#[tokio::test]
async fn a_mistake_in_the_settings_is_found_before_anything_is_written() {
    let cluster = Generated::empty().unwrap();
    let issuer = "[[regions.us-central1.issuers]]\nname = 'ci'\nkind = 'other'";
    for (mistake, expected) in [
        ("settings.limits.watches = 1", "cluster.toml, node 1 of us-central1: key `limits.watches`: unknown"),
        ("settings.raft.heartbeat_ms = 1", "key `raft.heartbeat_ms`: found 1, expected 10 to 10000"),
        ("settings.node_id = 7", "key `node_id`: this setting is generated"),
        ("settings.seal = 7", "key `seal`: invalid type: integer"),
        ("settings.seal = { provider = 'kms-v2', endpoint = '/run/kms.sock' }", "key `seal.endpoint`: found"),
        ("[gateway_settings]\nlimits.connection_max = 1", "key `limits.connection_max`: unknown"),
        (&format!("{issuer}\nurl = 'http://a'"), "needs a URL that starts with https://"),
        (&format!("{issuer}\nurl = 'https://a'\nca = 'typo.crt'"), "key `ca` of issuer-ci: cannot read"),
        (
            &format!("{issuer}\nkeys_file = 'cluster.toml'\nurl = 'https://a'").replace("other", "github"),
            "invalid key set",
        ),
        ("settings.monitor.token_file = 'cluster.toml'", "expected one token per line"),
        (
            "[regions.eu]\nnodes.1 = { host = '@1', client_port = 1, raft_port = 2, monitor_port = 3 }",
            "two nodes",
        ),
    ] {
        cluster.write_file(&format!("{THREE_NODES}\n{mistake}")).unwrap();
        assert_refused(&cluster, &["--new"], expected).await;
    }
}

#[tokio::test]
async fn issuers_and_settings_reach_the_node_with_their_files() {
    let cluster = generated(THREE_NODES).await;
    assert_succeeds(&install(&cluster, 1, &[]).await, "formatted, installed");
    assert_succeeds(&install(&cluster, 1, &[]).await, ": unchanged");

    fs::write(cluster.path("token"), "a-token").unwrap();
    let region = "nodes.1 = { host = '@1', settings.limits.watches_max = 7 }\n\
         settings = { limits = { watches_max = 5, drain_ms = 9 }, log.level = 'debug', backup.dir = '' }\n\
         issuers = [{ name = 'k', kind = 'kubernetes', url = 'https://k', token_file = 'token', ca = '/k.crt' }]";
    cluster.write_file(region).unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
    let restart = "needs a restart for backup.dir, limits.drain_ms, limits.watches_max.";
    assert_succeeds(&install(&cluster, 1, &[]).await, restart);

    let path = cluster.root(1).join("etc/pi-region.toml").display().to_string();
    let dumped = cluster.pi_region(&["serve", "--config", &path, "--dump-config"]).await.unwrap();
    let config: toml::Table = dumped.out.parse().unwrap();
    let issuer = &config["issuers"][0];
    assert_eq!(fs::read_to_string(issuer["token_file"].as_str().unwrap()).unwrap(), "a-token");
    assert_eq!(issuer["ca"].as_str(), Some("/k.crt"));
    assert_eq!(config["limits"]["watches_max"].as_integer(), Some(7));
    assert_eq!(config["limits"]["drain_ms"].as_integer(), Some(9));
}

#[tokio::test]
async fn install_warns_if_a_server_loses_a_region_or_an_issuer() {
    let issuers = "issuers = [{ name = 'k', kind = 'kubernetes', url = 'https://k' }]";
    let cluster = generated(&format!("{THREE_NODES}\n{issuers}\n[regions.eu]\nnodes.1 = '@4'")).await;
    assert_eq!(install(&cluster, GATEWAY, &[]).await.err, "");
    assert_eq!(install(&cluster, 1, &[]).await.err, "");

    cluster.write_file(THREE_NODES).unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
    assert_succeeds(&install(&cluster, GATEWAY, &[]).await, "the file no longer has region eu.");
    assert_succeeds(&install(&cluster, 1, &[]).await, "the file no longer has issuer k.");
}

#[tokio::test]
async fn install_warns_if_a_gateway_loses_all_addresses_of_a_region() {
    let cluster = generated(THREE_NODES).await;
    assert_eq!(install(&cluster, GATEWAY, &[]).await.err, "");

    cluster.write_file(r#"nodes = { 5 = "@5", 6 = "@6", 7 = "@7" }"#).unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
    assert_succeeds(&install(&cluster, GATEWAY, &[]).await, "replaces all addresses of region us-central1");
}

#[tokio::test]
async fn in_the_ninth_year_a_renewal_ends_with_the_ca_and_keeps_the_key() {
    let cluster = Generated::empty().unwrap();
    cluster.write_file(THREE_NODES).unwrap();
    let now = SystemTime::now();
    let ca: Ca = pki::create_ca(&cluster.path("keys/ca"), &"pi".parse().unwrap(), now - 9 * YEAR).unwrap();
    assert_succeeds(&cluster.generate(&["--new"]).await.unwrap(), "warning: the CA expires on");

    // Node 1 gets a certificate of which more than half has passed.
    let (certificate, key) = (cluster.path(&format!("{NODE_1}.crt")), cluster.path(&format!("{NODE_1}.key")));
    let key_pem = fs::read_to_string(&key).unwrap();
    let node = "pi://pi/region/us-central1/node/1".parse().unwrap();
    let aged = Validity { not_before: now - 4 * YEAR, not_after: now + YEAR / 2 };
    let issued = Subject::Peer(&node, &[MONITOR_NAME.to_owned()]).issue(&ca, Some(&key_pem), aged).unwrap();
    fs::write(&certificate, &issued.certificate_pem).unwrap();

    fs::rename(cluster.path("keys/ca/ca.key"), cluster.path("offline.key")).unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "warning: certificates are due for renewal");
    fs::copy(cluster.bundle(1), cluster.path("old")).unwrap();
    let renewed = cluster.generate(&["--ca-key", "offline.key"]).await.unwrap();
    assert_eq!(renewed.out.matches("Issued").count(), 1, "{renewed:#?}");
    assert_eq!(validity(&certificate).not_after, validity(&cluster.path("keys/ca/ca.crt")).not_after);
    assert_eq!(fs::read_to_string(&key).unwrap(), key_pem);
    assert_succeeds(&cluster.generate(&["--ca-key", "offline.key"]).await.unwrap(), "Nothing changed");

    assert_succeeds(&install(&cluster, 1, &[]).await, "installed");
    assert_succeeds(&cluster.install(1, &cluster.path("old"), &[]).await.unwrap(), "expiry moves from");
}

#[tokio::test]
async fn a_new_ca_replaces_the_old_one_in_three_steps() {
    let cluster = generated(THREE_NODES).await;
    pki::create_ca(&cluster.path("new"), &"pi".parse().unwrap(), SystemTime::now()).unwrap();
    let [old, new] =
        ["keys/ca/ca.crt", "new/ca.crt"].map(|name| fs::read_to_string(cluster.path(name)).unwrap());
    assert_succeeds(&install(&cluster, 1, &[]).await, "formatted");

    for (trusted, issued) in [(format!("{old}{new}"), 0), (format!("{new}{old}"), 5), (new.clone(), 0)] {
        fs::write(cluster.path("keys/ca/ca.crt"), trusted).unwrap();
        let ran = cluster.generate(&["--ca-key", "new/ca.key"]).await.unwrap();
        assert_eq!(ran.out.matches("Issued").count(), issued, "{ran:#?}");
        assert_succeeds(&install(&cluster, 1, &[]).await, "installed");
    }
    let [ca, certificate, key] = ["ca.crt", "us-central1-1.crt", "us-central1-1.key"]
        .map(|name| cluster.root(1).join("etc/pi-region").join(name));
    pi_net::Security::load(pi_net::Paths::peer(&ca, &certificate, &key)).unwrap();
    assert_eq!(fs::read_to_string(ca).unwrap(), new);
}

#[tokio::test]
async fn install_refuses_a_wrong_or_damaged_file_and_changes_nothing() {
    let cluster = generated(&format!("{THREE_NODES}\n[regions.eu]\nnodes.1 = '@4'")).await;
    let other = generated(THREE_NODES).await;
    assert_succeeds(&install(&cluster, 1, &[]).await, "formatted");
    let text = fs::read_to_string(cluster.bundle(1)).unwrap();
    fs::write(cluster.path("cut"), &text[..text.len() - 1]).unwrap();
    fs::write(cluster.path("crlf"), text.replace('\n', "\r\n")).unwrap();
    fs::write(cluster.path("fenced"), format!("```toml\n{text}```\n")).unwrap();
    fs::write(cluster.path("pasted"), text.replacen("host = ", "host\u{a0}= ", 1)).unwrap();

    let before = files_below(&cluster.root(1));
    for (file, expected) in [
        (cluster.bundle(2), "the file is for node 2, which cannot use the data"),
        (cluster.bundle(4), "but the file is for region \"eu\""),
        (other.bundle(1), "this machine trusts another CA"),
        (cluster.path("cut"), "expected a complete, unchanged file"),
        (cluster.path("crlf"), "line ends were changed to CRLF"),
        (cluster.path("fenced"), "Line 1 is a Markdown code fence"),
        (cluster.path("pasted"), "Line 2 contains a non-breaking space"),
        (cluster.path("keys/root.yaml"), "expected a complete, unchanged file"),
    ] {
        let ran = cluster.install(1, &file, &["--take-over", "--replace-seal-keys"]).await.unwrap();
        assert_fails(&ran, expected);
        assert!(!ran.err.contains("PRIVATE") && !ran.err.contains("pisk_"), "{ran:#?}");
        assert!(files_below(&cluster.root(1)) == before, "files changed: {expected}");
    }

    let config = cluster.root(1).join("etc/pi-region.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + "[log]\nlevel = 'debug'\n").unwrap();
    assert_fails(&install(&cluster, 1, &[]).await, "changed by hand. The new one differs in log.level.");

    let foreign = cluster.root(2).join("var/lib/pi-region");
    fs::create_dir_all(&foreign).unwrap();
    fs::write(foreign.join("thesis"), "").unwrap();
    for options in [&["--dry-run"][..], &[]] {
        assert_fails(&install(&cluster, 2, options).await, "is not empty (it contains thesis)");
    }
    assert_eq!(marker(&cluster, 2), None);
}

#[tokio::test]
async fn the_right_file_replaces_a_swapped_one_and_a_new_data_dir_needs_the_data() {
    let cluster = generated("nodes.1 = '@1'").await;
    cluster.write_file(THREE_NODES).unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
    assert_succeeds(&cluster.install(1, &cluster.bundle(2), &[]).await.unwrap(), "formatted");
    let (old, new) = (cluster.root(1).join("var/lib/pi-region"), cluster.root(1).join("other"));
    fs::remove_dir_all(&old).unwrap();
    assert_succeeds(&install(&cluster, 1, &[]).await, "node 1 of us-central1: formatted");

    cluster.write_file(&format!("{THREE_NODES}\nsettings.data_dir = {new:?}")).unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
    assert_fails(&install(&cluster, 1, &[]).await, "nothing was changed: `data_dir` changes");
    fs::rename(old, new).unwrap();
    assert_succeeds(&install(&cluster, 1, &[]).await, "ReadWritePaths");
}

#[tokio::test]
async fn lost_keys_are_imported_only_from_nodes_that_agree() {
    let cluster = generated(THREE_NODES).await;
    fs::create_dir(cluster.path("found")).unwrap();
    for machine in [1, 2, 3, GATEWAY] {
        assert_succeeds(&install(&cluster, machine, &[]).await, "installed");
        fs::rename(cluster.root(machine).join("etc"), cluster.path(&format!("found/{machine}"))).unwrap();
    }
    let seal = || fs::read(cluster.path("keys/regions/us-central1/seal.keys")).unwrap();
    let before = seal();
    fs::rename(cluster.path("keys/root.yaml"), cluster.path("found/root.yaml")).unwrap();
    fs::remove_dir_all(cluster.path("keys")).unwrap();

    let outdated = cluster.path("found/1/pi-region/seal.keys");
    fs::write(&outdated, "other keys").unwrap();
    assert_refused(&cluster, &["--import", "found"], "missed a step of a rotation").await;
    fs::remove_file(outdated).unwrap();

    // Without the CA's key, each server needs its certificate. A refusal leaves no part of `keys`.
    for (machine, server) in [(2, "node 2 of us-central1"), (GATEWAY, "gateway")] {
        let (found, away) = (cluster.path(&format!("found/{machine}")), cluster.path("away"));
        fs::rename(&found, &away).unwrap();
        assert_refused(&cluster, &["--import", "found"], &format!("lacks the certificate of {server}")).await;
        fs::rename(away, found).unwrap();
    }
    assert_succeeds(&cluster.generate(&["--import", "found"]).await.unwrap(), "warning: Prometheus needs");
    assert!(seal() == before);
}
