//! The command lines, values and files with which the options are tried. An entry that starts with
//! a command applies to the lines that start with it.

/// At least one line for each command, and one for each mode that uses other options.
pub const LINES: &[&str] = &[
    "secret create db --from-file=config.json",
    "secret create db --docker-server=*.example.com --docker-username=bob --docker-password=a",
    "secret import --filename=secret.yaml",
    "secret get db",
    "secret list",
    "secret list --watch",
    "secret list --deleted",
    "secret describe",
    "secret update db --labels=a=b --clear-labels",
    "secret rotate db --docker-server=*.example.com --docker-password=a",
    "secret outdated db",
    "secret delete db",
    "secret delete --all --all-namespaces",
    "secret history db",
    "secret rollback db",
    "secret verify db",
    "secret compare db",
    "secret compare --all",
    "secret copy db --from=us --region=eu",
    "secret readers db",
    "secret audit db",
    "secret watch",
    "pod create web --image=web",
    "pod get web",
    "pod list",
    "pod describe",
    "pod delete web",
    "pod watch",
    "create --filename=secret.yaml",
    "create secret docker-registry db --from-file=config.json",
    "create secret generic db --type=kubernetes.io/dockerconfigjson --from-file=config.json",
    "create pod web --image=web",
    "create namespace shop",
    "run web --image=web serve",
    "wait secrets db --for=create",
    "replace --filename=secret.yaml",
    "apply --filename=secret.yaml",
    "apply --filename=quota.yaml",
    "diff --filename=quota.yaml",
    "get secrets",
    "get pods --watch",
    "get tenants",
    "describe secrets",
    "delete pods web",
    "delete --filename=secret.yaml",
    "label secrets db a=b",
    "region list",
    "info",
    "credential create ci --tenant=acme --role=read",
    "credential create ci --tenant=acme --role=read --offline --output=new",
    "credential list",
    "credential copy ci --from=us --region=eu",
    "credential disable ci",
    "credential enable ci",
    "credential set-roles ci --role=read",
    "credential delete ci",
    "credential export ci",
    "auth whoami",
    "auth token",
    "machine list",
    "machine delete m1",
    "cluster status",
    "cluster form --node=1=a:1,a:2",
    "cluster add-node",
    "cluster add-node 4",
    "cluster replace-node 1 --with=4",
    "cluster remove-node 1",
    "cluster move-node 1 --address=a:1",
    "cluster transfer-leader",
    "cluster drain 1",
    "cluster undrain 1",
    "cluster upgrade finalize",
    "cluster backup --output=new",
    "cluster keys",
    "cluster rotate-key",
    "cluster set-quota acme --secrets=9",
    "cluster logins registry.example.com",
    "cluster history",
    "cluster history off --yes",
    "config set-credentials new --token=t",
    "config set-credentials new --exec-command=login",
    "config set-cluster tls --cluster-name=new",
    "config import other",
    "config set-context main",
    "config use-context tls",
    "config get-contexts",
    "config current-context",
    "config delete-credentials other",
    "config delete-context tls",
    "config view",
    "integrate docker",
    "integrate podman",
    "integrate kubelet",
    "integrate kubernetes",
    "version",
    "version --client",
];

/// Command, option or placeholder, and a value other than the default. The first match counts.
pub const VALUES: &[(&str, &str, &str)] = &[
    ("secret audit", "--since", "1d"),
    ("", "--request-id", REQUEST_ID),
    ("", "--config", "other"),
    ("", "--access-key", "PIAKBAAAAAAAAAAAAAAAAAAA"),
    ("", "--region", "eu"),
    ("", "REGISTRY", "r.example.org"),
    ("", "--server", "localhost:$PORT"),
    ("", "--request-timeout", "30m"),
    ("", "--dry-run", "client"),
    ("", "--docker-server", "*.example.org"),
    ("", "--expires", "2200-01-01T00:00:00Z"),
    ("", "--field-selector", "metadata.name=other"),
    ("", "--overrides", r#"{"metadata":{"name":"other"}}"#),
    ("", "POLICY", "Never"),
    ("", "PORT", "7"),
    ("", "--exec-interactive-mode", "Never"),
    ("", "--filename", "secret.yaml"),
    ("config get-contexts", "FORMAT", "name"),
    ("delete", "FORMAT", "name"),
    ("secret delete", "FORMAT", "name"),
    ("pod delete", "FORMAT", "name"),
    ("", "FORMAT", "json"),
    ("get tenants", "JSONPATH", ".status.credentials"),
    ("", "JSONPATH", ".metadata.name"),
    ("", "FILE", "other"),
    ("", "[KEY=]PATH", "config.json"),
    ("", "ADDRESS", "a:1"),
    ("", "TIME", "1s"),
    ("", "ID", "7"),
    ("", "N", "7"),
    ("", "NEW", "7"),
    ("", "REVISION", "7"),
    ("", "KEY=VALUE", "c=d"),
    ("", "NAME=VALUE", "c=d"),
    ("", "SELECTOR", "c=d"),
    ("", "ARG", "other"),
    ("", "AUDIENCE", "other"),
    ("", "CREDENTIAL", "other"),
    ("", "DIRECTORY", "other"),
    ("", "EMAIL", "other"),
    ("", "HOST:PORT", "other"),
    ("", "HOST[:PORT]", "other"),
    ("", "IMAGE", "other"),
    ("", "ISSUER", "other"),
    ("", "KEY", "other"),
    ("", "NAME", "other"),
    ("", "NAMES", "other"),
    ("", "NAMESPACE", "other"),
    ("", "NAMESPACES", "other"),
    ("", "NODE", "other"),
    ("", "PASSWORD", "other"),
    ("", "PROGRAM", "other"),
    ("", "TENANT", "other"),
    ("", "TOKEN", "other"),
    ("", "UID", "other"),
    ("", "USER", "other"),
    ("", "VERSION", "other"),
];

/// Command, option, and the words without which the option has nothing to change.
pub const COMPANIONS: &[(&str, &str, &str)] = &[
    ("", "--insecure-plaintext", "--context=tls"),
    ("delete --filename=secret.yaml", "--ignore-not-found", "--namespace=missing"),
    ("", "--ignore-not-found", "missing"),
    ("replace", "--force", "--namespace=missing"),
    ("label", "--overwrite", "team=new"),
];

/// Commands and their options whose effect this test cannot see. `*` means all.
pub const EXCUSED: &[(&str, &str)] = &[
    // These need Kubernetes or real nodes: see sync.rs, region_chart.rs and cluster_apply.rs.
    ("sync", "*"),
    ("cluster rollout", "*"),
    ("cluster apply", "*"),
    // These need machines: see machines.rs.
    ("cluster audit", "*"),
    ("cluster deploy", "*"),
    ("cluster restart", "*"),
    ("cluster restore", "*"),
    // These print a fixed text. A warning would appear in each new shell that has an alias of `pi`.
    ("completion", "*"),
    ("options", "*"),
    // These skip a question, which only a terminal gets.
    ("", "--yes"),
    ("config import", "--allow-exec"),
    // These need a registry: see verify.rs.
    ("secret verify", "--insecure-registries --token-servers"),
    ("secret rotate", "--force --registry-ca --insecure-registries --token-servers"),
    // This needs a login that looks wrong: see manifests.rs.
    ("secret update", "--force"),
    // These need a pod that changes: see wait.rs.
    ("wait", "--timeout --fail-fast"),
    // These need a second user: see the tests of `pi-cli`.
    ("secret outdated", "--old-username"),
    ("secret rotate", "--fail-if-left"),
    // These ask for what the line already does.
    ("secret get db", "--sort-by"),
    ("pod get web", "--sort-by"),
    ("secret delete --all", "--ignore-not-found"),
    ("integrate docker", "--per-registry"),
    ("secret list --watch", "--ignore-not-found"),
    ("secret list --deleted", "--ignore-not-found"),
    ("get pods --watch", "--ignore-not-found"),
    ("apply --filename=quota.yaml", "--force"),
    ("credential", "--all-regions"),
    ("cluster logins", "--all-regions"),
    ("secret audit", "--all-regions"),
    ("secret compare", "--all-regions"),
    ("secret rotate", "--all-regions"),
    ("secret outdated", "--all-regions"),
    ("version", "--all-regions"),
];

pub const REQUEST_ID: &str = "01936f4e-7c00-7abc-8def-0123456789ab";

/// The registry is a pattern, so that `--verify` has no host to contact.
pub const LOGIN: &str = r#"{"auths":{"*.example.com":{"username":"bob","password":"s3cret"}}}"#;

/// The files in the working directory. `config` is the configuration.
pub const FILES: [(&str, &str); 5] = [
    ("config", CONFIG),
    ("other", OTHER_CONFIG),
    ("config.json", LOGIN),
    ("secret.yaml", SECRET),
    ("quota.yaml", QUOTA),
];

const CONFIG: &str = "
clusters:
- {name: main, cluster: {server: '127.0.0.1:$PORT', insecure-plaintext: true}}
- {name: tls, cluster: {server: '127.0.0.1:$PORT', certificate-authority: absent}}
users:
- name: main
  user:
    access-key: PIAKAAAAAAAAAAAAAAAAAAAA
    secret-key: pisk_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA
- {name: other, user: {token: other}}
contexts:
- {name: main, context: {cluster: main, user: main, region: us}}
- {name: other, context: {cluster: tls, user: other, region: eu}}
- {name: tls, context: {cluster: tls, user: main, region: us}}
current-context: main
";

const OTHER_CONFIG: &str = "
clusters: [{name: far, cluster: {server: 'localhost:$PORT', insecure-plaintext: true}}]
users: [{name: far, user: {token: far}}]
contexts: [{name: far, context: {cluster: far, user: far, region: us}}]
current-context: far
";

const SECRET: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: db}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths":{"*.example.com":{"username":"bob","password":"s3cret"}}}'}
"#;

const QUOTA: &str = "{apiVersion: secrets.pi/v1, kind: Quota, metadata: {name: a}, spec: {secrets: 9}}";
