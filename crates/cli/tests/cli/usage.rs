//! Command lines that `pi` refuses before it contacts a region.

use pi_test_support::Exit;

use crate::home::Home;

const INCOMPLETE: &str = "error: no login specified. Use one of these:\n  \
                          --docker-server and --docker-username (prompts for the password)\n  \
                          --from-file\n  \
                          --from-docker-config\n";

#[test]
fn usage_errors_exit_with_2_and_explain_the_problem() {
    let home = Home::new();
    let cases: &[(&[&str], &str)] = &[
        (&["secret", "create", "x", "--dry-run=client"], INCOMPLETE),
        (
            &["secret", "create", "x", "--docker-username=a", "--docker-server=", "--dry-run=client"],
            "error: --docker-server must not be empty",
        ),
        (
            &["create", "secret", "docker-registry", "--docker-username=a", "--dry-run=client"],
            "error: exactly one NAME is required, got 0\nSee `pi create secret docker-registry -h` for help and examples\n",
        ),
        (&["secret", "create", "a", "b"], "error: exactly one NAME is required, got 2\n"),
        (
            &["secret", "create", "Bad_Name", "--dry-run=client"],
            "a lowercase RFC 1123 subdomain must consist of",
        ),
        (
            &["secret", "create", "x", "--dry-run=maybe"],
            "error: Invalid dry-run value (maybe). Must be \"none\", \"server\", or \"client\".\n",
        ),
        (
            &["secret", "create", "x", "--from-file=k=f", "--dry-run=client"],
            "the key must be .dockerconfigjson",
        ),
        (&["secret", "create", "x", "--from-file=f", "--docker-username=a"], "cannot be used with"),
        (&["secret", "create", "x", "--docker-password=a", "--docker-password-stdin"], "cannot be used with"),
        (&["create"], "must specify -f"),
        (&["create", "secret", "generic", "x", "--from-literal=a=b"], "only secrets of type"),
        (&["create", "pod", "x"], "--image"),
        (&["create", "pod", "X", "--image=i", "--dry-run"], "error: metadata.name: Invalid value"),
        (&["get"], "you must specify the resource type"),
        (&["get", "pods", "--reveal"], "--reveal can only be used with secrets"),
        (&["get", "pods/a", "secrets/b"], "secrets and pods cannot be shown together"),
        (
            &["get", "widgets"],
            "error: unknown type \"widgets\": expected secrets or pods. The verb get also shows events, namespaces, credentials, \
             quotas, tenants and issuers\n",
        ),
        (&["get", "secrets", "a", "-l", "x=y"], "name cannot be provided when a selector is specified"),
        (&["get", "secrets", "a", "-A"], "a resource cannot be retrieved by name across all namespaces"),
        (&["get", "secrets", "-l", "a b"], "error: "),
        (&["get", "secrets", "-o", "xml"], "xml"),
        (&["get", "secrets", "--reveal"], "--reveal requires exactly one NAME"),
        (&["get", "secrets", "x", "--reveal", "-o", "name"], "allowed formats are: json,yaml"),
        (
            &["secret", "create", "x", "--docker-username=a", "--dry-run=client"],
            "error: the password is missing, and there is no terminal",
        ),
        (
            &["delete", "secrets"],
            "error: no name was specified. Specify names, a non-empty --selector, or --all",
        ),
        (&["delete", "secret", "a", "--all"], "name cannot be provided when a selector is specified"),
        (&["secret", "update", "x"], "nothing to update"),
        (&["get", "secrets", "-r", "A_B"], "invalid region \"A_B\""),
        (&["get", "secrets", "-r", "a", "--all-regions"], "cannot be used with"),
        (&["get", "secrets", "-n", "A_B", "-r", "a"], "invalid namespace \"A_B\""),
        (&["delete", "secret", "a", "-n", "web,shared", "-r", "a"], "takes one namespace here"),
        (&["config", "set-context", "c", "-n", ",shared"], "a name before and after each comma"),
        (&["apply", "-f", "http://example.com/x.yaml"], "URLs are not supported"),
        (&["frobnicate"], "unrecognized subcommand"),
        (&["create", "tenant", "acme"], "a tenant exists as soon as a credential names it"),
        (&["tenant"], "To list the tenants: `pi get tenants`"),
        (&["namespace", "create", "prod"], "a namespace needs no creation"),
        (&["ns"], "add -n NAMESPACE to `pi secret create`"),
    ];
    for (args, expected) in cases {
        let ran = home.pi(args);
        assert_eq!(ran.code, Exit::Usage, "{args:?}: {}", ran.err);
        assert_eq!(ran.out, "", "{args:?}");
        assert!(ran.err.contains(expected), "{args:?}: expected {expected:?} in {:?}", ran.err);
    }
}

#[test]
fn a_credential_is_created_for_exactly_one_purpose() {
    let home = Home::new().var("PI_TOKEN", "insecure-operator:ops").var("PI_SERVER", "127.0.0.1:1");
    let home = home.var("PI_INSECURE_PLAINTEXT", "true");
    let create = |more: &[&str]| home.pi(&[&["credential", "create"], more].concat());
    create(&["alice"]).fails(
        Exit::Usage,
        "specify the type of credential:\n  for a tenant: --tenant TENANT --role ROLES\n",
    );
    create(&["alice", "--tenant=acme"]).fails(Exit::Usage, "--role <ROLES>");
    create(&["alice", "--tenant=acme", "--role=owner"]).fails(Exit::Usage, "The valid roles are");
    create(&["alice", "--tenant=acme", "--role=read", "--operator"])
        .fails(Exit::Usage, "cannot be used with");
    create(&["m1", "--kubelet=m1"]).fails(Exit::Usage, "--kubelet requires exactly one region");
    create(&["--operator"]).fails(Exit::Usage, "<NAME>");
    create(&["--resume=missing"]).fails(Exit::Error, "error: error reading missing: no such file");
    // The first operator is created before any region runs. `pi` prints the nodes' configuration.
    create(&["root", "--operator", "--offline"]).fails(Exit::Usage, "--offline requires --output FILE");
    let root = create(&["root", "--operator", "--offline", "--output=root.yaml"]);
    let yaml = home.read("root.yaml");
    home.file("shown.yaml", &yaml, 0o644);
    create(&["--resume=shown.yaml"]).fails(Exit::Error, "Run `chmod 600 shown.yaml`");
    let field = |key: &str| yaml.lines().find_map(|it| it.strip_prefix(key)).unwrap().to_owned();
    let public_key = pi_auth::SecretKey::parse(&field("secret-key: ")).unwrap().public_key();
    root.prints(&format!(
        "[operator]\naccess_key_id = \"{}\"\npublic_key = \"{public_key}\"\n",
        field("access-key: ")
    ));
    // No key file is written if the gateway is unreachable.
    let before = create(&["alice", "--operator", "--output=alice.yaml"]);
    before.fails(Exit::Error, "cannot connect to 127.0.0.1:1: connection refused");
    assert!(!home.path("alice.yaml").exists());
}
