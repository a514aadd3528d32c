//! Public certificates in the forms in which companies get them. The real `openssl` creates the
//! files, and runs the commands that the messages and the manual advise.

use std::fs;
use std::process::Command;

use pi_auth::pki::MONITOR_NAME;
use pi_e2e::command::succeed;
use pi_e2e::generated::{GATEWAY, ONE_NODE};
use pi_e2e::{Exit, Generated, assert_has, eventually};

use super::{assert_fails, assert_succeeds, generated, install};

const PUBLIC: &str = "[gateway_settings.tls]\nuser_certificate = 'user.crt'\nuser_key = 'keys/user.key'";
/// How messages link the manual's table of `openssl` commands.
const TABLE: &str = "reference/files.md#certificates-and-keys";

/// `sign NAME ISSUER FIRST_DAY LAST_DAY [OPTION…]` prints a certificate for the key `NAME.key`. The
/// days count from today. `utf16 FILE` prints a file as PowerShell saves it.
const FUNCTIONS: &str = r#"
sign() {
    kind=authority; [ $1 != leaf ] || kind=leaf
    day() { date -u -d "$1 days" +%Y%m%d%H%M%SZ; }
    : >index; name=$1 issuer=$2 from=$(day $3) to=$(day $4); shift 4
    openssl req -new -key $name.key -subj /CN=$name -out request
    openssl ca -batch -notext -config ca.cnf -extensions $kind -in request -cert $issuer.crt \
        -keyfile $issuer.key -startdate $from -enddate $to "$@"
}
utf16() { printf '\377\376'; iconv -t UTF-16LE $1; }
"#;

/// Runs a script in the operator's directory. Without a terminal, `openssl` reads a passphrase from
/// its input.
fn sh(cluster: &Generated, script: &str) -> String {
    let mut command = Command::new("setsid");
    command.args(["--wait", "sh", "-ec", &format!("{FUNCTIONS}{script}")]);
    succeed(command.current_dir(cluster.path("")))
}

/// A cluster whose `config` trusts `root`, with the chain `leaf`, `middle` in `user.crt`.
async fn with_public_certificate() -> Generated {
    let cluster = generated(ONE_NODE).await;
    let settings = format!(
        "[ca]\ndefault_ca = ca\ndatabase = index\nnew_certs_dir = .\nrand_serial = yes\ndefault_md = sha256\n\
         policy = any\n[any]\ncommonName = supplied\n[authority]\nbasicConstraints = CA:TRUE\n\
         [leaf]\nsubjectAltName = IP:{}\n",
        cluster.host(GATEWAY)
    );
    fs::write(cluster.path("ca.cnf"), settings).unwrap();
    sh(
        &cluster,
        "for name in old root; do openssl ecparam -genkey -name prime256v1 -out $name.key; done
        for name in middle leaf; do openssl genrsa -out $name.key 2048; done
        for name in old root; do openssl req -x509 -key $name.key -subj /CN=$name -days 3000 -out $name.crt; done
        sign middle root -1 1000 >middle.crt; sign leaf middle -1 300 >leaf.crt
        cat leaf.crt middle.crt >chain.crt; cp chain.crt user.crt; cp leaf.key keys/user.key
        cat keys/ca/ca.crt root.crt >trusted.crt",
    );
    cluster.write_file(&format!("{ONE_NODE}\n{PUBLIC}")).unwrap();
    assert_eq!(trust(&cluster).await, "");
    assert_accepted(&cluster, "plain PEM").await;
    cluster
}

/// Makes `config` use `trusted.crt`, and returns the warnings.
async fn trust(cluster: &Generated) -> String {
    let file = cluster.path("trusted.crt").display().to_string();
    cluster.operator().ok(&["config", "set-cluster", "pi", "--certificate-authority", &file]).await.err
}

async fn assert_accepted(cluster: &Generated, case: &str) {
    let ran = cluster.generate(&[]).await.unwrap();
    assert!(ran.code == Exit::Success && ran.err.is_empty(), "{case}: {ran:#?}");
}

/// The `openssl` command in a message.
fn advice(message: &str) -> &str {
    let command = message.split('`').find(|part| part.starts_with("openssl "));
    command.unwrap_or_else(|| panic!("no advice: {message}"))
}

/// The command for `file` in the row of the manual's table that begins with `holds`.
fn conversion(holds: &str, file: &str) -> String {
    let page = include_str!("../../../../../../docs/reference/files.md");
    let row = page.lines().find(|line| line.starts_with(&format!("| {holds}")));
    advice(row.unwrap_or_else(|| panic!("no row for {holds}"))).replace("FILE", file)
}

#[tokio::test]
async fn a_new_config_uses_the_committed_cas_unless_they_are_outdated() {
    let cluster = with_public_certificate().await;
    sh(&cluster, "rm config; cp leaf.crt user.crt");
    assert_has(&cluster.generate(&[]).await.unwrap().err, &["clients would refuse user.crt"]);

    sh(&cluster, "rm config; cp root.crt trusted.crt");
    cluster.generate(&[]).await.unwrap().succeeded();
    assert!(!fs::read_to_string(cluster.path("config")).unwrap().contains("trusted.crt"));
}

#[tokio::test]
async fn joined_files_are_read_completely() {
    let cluster = with_public_certificate().await;
    for join in [
        r#"printf %s "$(cat $1)"; cat $2"#,
        r"for part; do printf '\357\273\277'; sed 's/$/\r/' $part; done",
        r"cat $1; printf 'Bag Attributes\n    friendlyName: Z\374rich\n'; cat $2",
        "utf16 $1; utf16 $2",
        "cat $1; sed 's/^/# /' old.crt; openssl x509 -text -in $2",
    ] {
        let files = "join leaf.crt middle.crt >user.crt; join keys/ca/ca.crt root.crt >trusted.crt";
        sh(&cluster, &format!("join() {{ {join}; }}; {files}"));
        assert_eq!(trust(&cluster).await, "", "{join}");
        assert_accepted(&cluster, join).await;

        // Other programs, such as an older gateway, can read what is installed.
        assert_succeeds(&install(&cluster, GATEWAY, &[]).await, "gateway");
        let installed = cluster.root(GATEWAY).join("etc/pi-gateway/tls.user_certificate");
        sh(&cluster, &format!("openssl verify -CAfile root.crt -untrusted {0} {0}", installed.display()));
    }
}

#[tokio::test]
async fn a_file_with_a_block_in_another_encoding_is_refused() {
    let cluster = with_public_certificate().await;
    for create in
        ["cat leaf.crt; utf16 middle.crt", "utf16 leaf.crt; cat middle.crt", "iconv -t UTF-16LE chain.crt"]
    {
        sh(&cluster, &format!("({create}) >user.crt"));
        assert_fails(&cluster.generate(&[]).await.unwrap(), "save each part as UTF-8");
    }
}

#[tokio::test]
async fn a_refusal_links_the_table_whose_command_converts_the_file() {
    const PKCS7: &str = "openssl crl2pkcs7 -nocrl -certfile chain.crt";
    const PKCS12: &str = "openssl pkcs12 -export -in chain.crt -inkey leaf.key -passout pass:made-up";
    const LOCK: &str = "openssl pkey -in leaf.key -aes256 -passout pass:made-up";
    let cluster = with_public_certificate().await;
    sh(&cluster, "cat middle.crt >>trusted.crt");

    for (file, create, holds) in [
        ("keys/user.key", LOCK, "a key with a passphrase"),
        ("keys/user.key", &format!("{LOCK} -traditional"), "a key with a passphrase"),
        ("keys/user.key", "openssl pkey -in leaf.key -outform der", "a key in binary DER"),
        ("keys/user.key", PKCS12, "a key in PKCS#12"),
        ("user.crt", PKCS12, "certificates in PKCS#12"),
        ("user.crt", "openssl x509 -in leaf.crt -outform der", "a certificate in binary DER"),
        ("user.crt", PKCS7, "PKCS#7 as text"),
        ("user.crt", &format!("{PKCS7} -outform der"), "binary PKCS#7"),
        ("user.crt", &format!("{PKCS7} | sed s/PKCS7-/CERTIFICATE-/"), "PKCS#7 as text"),
        ("user.crt", "openssl x509 -in leaf.crt -trustout -addtrust serverAuth", "a `TRUSTED"),
        ("user.crt", "sed 's/ CERT/ X509 CERT/' leaf.crt", "a `TRUSTED"),
    ] {
        sh(&cluster, &format!("{create} >{file}"));
        assert_fails(&cluster.generate(&[]).await.unwrap(), TABLE);

        let converted = if file == "user.crt" { "new.crt" } else { "new.key" };
        sh(&cluster, &format!("echo made-up | {}; mv {converted} {file}", conversion(holds, file)));
        assert_accepted(&cluster, create).await;
    }
}

#[tokio::test]
async fn the_advice_for_a_chain_in_the_wrong_order_sorts_it() {
    let cluster = with_public_certificate().await;
    sh(&cluster, "cat root.crt middle.crt leaf.crt >user.crt");
    let refused = cluster.generate(&[]).await.unwrap();
    assert_fails(&refused, "must come first");

    sh(&cluster, &format!("{}; mv new.crt user.crt", advice(&refused.err)));
    assert_accepted(&cluster, "sorted").await;
}

#[tokio::test]
async fn generate_warns_of_a_chain_that_the_configured_cas_refuse() {
    let cluster = with_public_certificate().await;
    let warning = async |script: &str, cause: &str| {
        sh(&cluster, script);
        let ran = cluster.generate(&[]).await.unwrap();
        assert_succeeds(&ran, "warning: clients would refuse user.crt");
        assert_has(&ran.err, &[cause]);
        ran.err
    };
    warning("cp leaf.crt user.crt", "lacks an intermediate certificate").await;
    warning("(cat leaf.crt; openssl x509 -in middle.crt -outform der) >user.crt", "user.crt is skipped")
        .await;

    let weak = warning("sign leaf middle -1 300 -md sha1 | cat - middle.crt >user.crt", "SHA-1").await;
    sh(&cluster, &advice(&weak).replace("FILE", "user.crt").replace("KEY", "leaf.key"));
    let sign = "openssl x509 -req -in new.csr -CA middle.crt -CAkey middle.key -copy_extensions copy";
    sh(&cluster, &format!("{sign} | cat - middle.crt >user.crt"));
    assert_accepted(&cluster, "signed again").await;

    let create = "openssl req -x509 -key leaf.key -subj /CN=pi | tee user.crt >>trusted.crt";
    let command =
        advice(&warning(create, "self-signed").await).replace("KEY", "leaf.key").replace("HOST", "pi");
    sh(&cluster, &format!("{command}; tee user.crt <new.crt >>trusted.crt"));
    assert_accepted(&cluster, "self-signed, but no CA").await;

    // The cluster's own CA cannot judge a public certificate.
    sh(&cluster, "cp leaf.crt user.crt; cp keys/ca/ca.crt trusted.crt");
    assert_accepted(&cluster, "no outside CA").await;
}

#[tokio::test]
async fn a_root_that_clients_would_skip_is_named() {
    let cluster = with_public_certificate().await;
    for (create, holds) in [
        ("openssl x509 -in root.crt -outform der", "a certificate in binary DER"),
        ("openssl x509 -in root.crt -trustout -addtrust serverAuth", "a `TRUSTED"),
        ("openssl crl2pkcs7 -nocrl -certfile root.crt", "PKCS#7 as text"),
    ] {
        sh(&cluster, &format!("{create} >part; cat keys/ca/ca.crt part >trusted.crt"));
        assert_has(&trust(&cluster).await, &["trusted.crt is skipped", TABLE]);
        assert_succeeds(&cluster.generate(&[]).await.unwrap(), "clients would refuse user.crt");

        let convert = conversion(holds, "part");
        sh(&cluster, &format!("{convert}; cat keys/ca/ca.crt new.crt >trusted.crt"));
        assert_eq!(trust(&cluster).await, "");
        assert_accepted(&cluster, create).await;
    }

    for damage in ["s/^/  /", "/END/d"] {
        sh(&cluster, &format!("sed '{damage}' root.crt | cat keys/ca/ca.crt - >trusted.crt"));
        assert_has(&trust(&cluster).await, &["trusted.crt is skipped", TABLE]);
    }
}

#[tokio::test]
async fn deploy_stops_if_it_cannot_read_the_configured_ca_file() {
    let cluster = with_public_certificate().await;
    for (script, cause) in
        [("openssl x509 -in root.crt -outform der -out trusted.crt", TABLE), ("rm trusted.crt", "cannot")]
    {
        sh(&cluster, script);
        let line = format!("cluster deploy --dry-run --wait 1s -f {}", cluster.file());
        let printed = cluster.operator().line(&line, Exit::Error).await;
        assert_has(&printed, &["cannot use the CA file", "trusted.crt", cause]);
    }
}

#[tokio::test]
async fn generate_refuses_a_key_beside_a_certificate_unless_git_ignores_the_file() {
    let cluster = with_public_certificate().await;
    // A file that is also named as the key gets a rule.
    sh(&cluster, "cat leaf.key chain.crt >both.pem");
    let both = PUBLIC.replace("user.crt", "both.pem").replace("keys/user.key", "both.pem");
    cluster.write_file(&format!("{ONE_NODE}\n{both}")).unwrap();
    assert_accepted(&cluster, "one file").await;

    cluster.write_file(&format!("{ONE_NODE}\n{PUBLIC}")).unwrap();
    for repository in ["true", "git init"] {
        sh(&cluster, &format!("{repository}; cat leaf.key chain.crt >user.crt"));
        let ran = cluster.generate(&[]).await.unwrap();
        assert_fails(&ran, "user.crt contains a private key");
        let restoring = cluster.generate(&["--repair"]).await.unwrap();
        assert_succeeds(&restoring, "warning: user.crt contains a private key");
        sh(&cluster, &format!("{}; mv new.crt user.crt; mv new.key keys/user.key", advice(&ran.err)));
        assert_accepted(&cluster, "split").await;
    }

    sh(&cluster, "cat leaf.key chain.crt >keys/user.crt");
    cluster.write_file(&format!("{ONE_NODE}\n{}", PUBLIC.replace("user.crt", "keys/user.crt"))).unwrap();
    assert_accepted(&cluster, "moved").await;

    cluster.write_file(&format!("{ONE_NODE}\n{PUBLIC}")).unwrap();
    sh(&cluster, "cat leaf.key chain.crt >user.crt; echo /user.crt >>.gitignore");
    assert_accepted(&cluster, "ignored").await;
}

#[tokio::test]
async fn generate_reports_a_rule_that_it_adds_to_an_existing_gitignore() {
    const ADDED: &str = "Added the rule";

    let cluster = Generated::empty().unwrap();
    cluster.write_file(ONE_NODE).unwrap();
    assert!(!cluster.generate(&["--new"]).await.unwrap().out.contains(ADDED));

    sh(&cluster, "sed -i /pibackup/d .gitignore");
    let printed = cluster.generate(&[]).await.unwrap().out;
    assert!(printed.starts_with(&format!("{ADDED} `*.pibackup*` to .gitignore\n")), "{printed}");
    assert_eq!(cluster.generate(&[]).await.unwrap().out, "Nothing changed.\n");
}

/// The days until the gateway's metric `certificate_KIND_timestamp_seconds`, rounded.
fn days_until(cluster: &Generated, kind: &str) -> i64 {
    let script = format!(
        "end=$(curl -sS --noproxy '*' --cacert prometheus/ca.crt --cert prometheus/scraper-prometheus.crt \
            --key prometheus/scraper-prometheus.key --resolve {MONITOR_NAME}:7104:{} \
            https://{MONITOR_NAME}:7104/metrics | sed -n 's/^pi_gateway_certificate_{kind}_timestamp_seconds //p')
        printf %.0f $(( (end - $(date +%s)) / 3600 * 100 / 24 ))e-2",
        cluster.host(GATEWAY)
    );
    sh(cluster, &script).trim().parse().unwrap()
}

#[tokio::test]
async fn the_alarm_and_the_metric_cover_the_chain_that_clients_need() {
    if pi_test_report::lacks(&["curl"]) {
        return;
    }
    let mut cluster = with_public_certificate().await;
    // This intermediate is in the last tenth of its lifetime, but outlasts the leaf.
    sh(&cluster, "sign middle root -5000 400 | cat leaf.crt - >user.crt");
    cluster.roll_out(&[]).await.unwrap();
    cluster.form().await.unwrap();
    assert_eq!(days_until(&cluster, "end"), 300);
    assert_eq!(days_until(&cluster, "warning"), 270);

    // A client names the part of its CA file that it has skipped.
    sh(&cluster, "openssl x509 -in root.crt -outform der | cat keys/ca/ca.crt - >binary.crt");
    let line = format!("region list --certificate-authority {}", cluster.path("binary.crt").display());
    let printed = cluster.operator().run(&Vec::from_iter(line.split(' '))).await.unwrap().printed();
    assert_has(&printed, &["binary.crt is skipped"]);

    // Each step changes the result, which shows that the gateway has loaded the file.
    for (issuers, days) in [
        ("sign middle root -1800 -3", -3),
        ("sign middle root -1 200; sign root old -1800 -30", -30),
        ("sign middle root -1800 -3; sign middle root -1 100", 100),
        ("sign root old -1 50; cat middle.crt", 50),
        ("sign root old -1 50; cat middle.crt; sign old root -1800 -3", -3),
        ("sign middle root -1800 2", 2),
    ] {
        sh(&cluster, &format!("(cat leaf.crt; {issuers}) >user.crt"));
        cluster.roll_out(&[]).await.unwrap();
        let is_shown = || async { (days_until(&cluster, "end") == days).then_some(()) };
        eventually(&format!("{issuers}: the metric shows {days} days"), is_shown).await.unwrap();
    }

    let alarm = || async {
        let printed = cluster.operator().run(&["cluster", "status"]).await.unwrap().printed();
        printed.contains("It is \"CN=middle\" in ").then_some(printed)
    };
    let printed = eventually("the alarm names the intermediate", alarm).await.unwrap();
    assert_has(&printed, &["CERTIFICATE_ENDS", "tls.user_certificate"]);
}
