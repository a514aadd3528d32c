//! The examples of every command. The reference and the man pages show them with their output, and
//! `--help` shows only the command lines.

/// The terminal session for the command at `path`, which is its full name without `pi`.
pub(crate) fn session(path: &str) -> Option<&'static str> {
    let (_, session) = SESSIONS.iter().find(|(command, _)| *command == path)?;
    Some(session.trim_start())
}

/// The command lines of [`session`], without their prompt. One may span several lines.
pub(crate) fn commands(path: &str) -> Vec<String> {
    let mut commands: Vec<String> = Vec::new();
    for line in session(path).unwrap_or_default().lines() {
        let unfinished = commands.last_mut().filter(|command| command.ends_with('\\'));
        if let Some(command) = unfinished {
            command.push('\n');
            command.push_str(line);
        } else if let Some(command) = line.strip_prefix("$ ") {
            commands.push(command.to_owned());
        }
    }
    commands
}

/// Command lines start with `$ `, and continue after a backslash. All other lines are output.
const SESSIONS: &[(&str, &str)] = &[
    (
        "secret",
        r"
$ pi secret list
$ pi secret describe my-secret",
    ),
    (
        "secret create",
        r"
$ pi secret create my-secret --docker-server=registry.example.com \
    --docker-username=bob --docker-password-stdin < password
secret/my-secret created
$ pi secret create gcr --docker-server=https://gcr.io \
    --docker-username=_json_key --docker-password-file=key.json
secret/gcr created
$ pi secret create quay --from-docker-config --docker-server=quay.io
secret/quay created",
    ),
    (
        "secret delete",
        r#"
$ pi secret delete my-secret --region us-central1,eu-west1
us-central1: secret "my-secret" deleted
eu-west1: secret "my-secret" deleted"#,
    ),
    ("secret describe", "$ pi secret describe my-secret"),
    (
        "secret get",
        r#"
$ pi secret get my-secret --reveal
{"auths":{"registry.example.com":{"username":"bob",…"#,
    ),
    ("secret history", "$ pi secret history my-secret"),
    (
        "secret list",
        r"
$ pi secret list
NAME        TYPE                             DATA   AGE   REGISTRIES             EXPIRES
my-secret   kubernetes.io/dockerconfigjson   1      5s    registry.example.com   <unknown>",
    ),
    (
        "secret import",
        r"
$ kubectl get secrets -n prod -o json | pi secret import -f -
prod: secret/my-secret created",
    ),
    (
        "secret readers",
        r"
$ pi secret readers my-secret
READER       ACCESS KEY   METHOD   GENERATION   PAYLOAD   LAST READ
kubelet/m1   <none>       Access   2            current   5s ago",
    ),
    (
        "secret rollback",
        r"
$ pi secret rollback my-secret
secret/my-secret rolled back to revision 41
$ pi secret rollback my-secret --to-revision 37
secret/my-secret rolled back to revision 37",
    ),
    (
        "secret update",
        r"
$ pi secret update my-secret --docker-server=registry.example.com \
    --docker-password-stdin --verify < password
secret/my-secret updated",
    ),
    (
        "secret verify",
        r"
$ pi secret verify my-secret
registry.example.com: the login works
$ pi secret verify my-secret --image registry.example.com/team/app:1.2
registry.example.com: the login can pull registry.example.com/team/app",
    ),
    ("secret watch", "$ pi secret watch -o json"),
    (
        "pod",
        r"
$ pi pod list
$ pi pod describe foo",
    ),
    (
        "pod create",
        r"
$ pi pod create foo --image=registry.example.com/team/app:v1 \
    --image-pull-secrets=my-secret
pod/foo created
$ pi pod create job --image=busybox -- sh -c 'echo hello'
pod/job created",
    ),
    (
        "pod delete",
        r#"
$ pi pod delete foo
pod "foo" deleted"#,
    ),
    ("pod describe", "$ pi pod describe foo"),
    ("pod get", "$ pi pod get foo -o yaml"),
    (
        "pod list",
        r"
$ pi pod list
NAME   READY   STATUS    RESTARTS   AGE
foo    0/1     Pending   0          5s",
    ),
    (
        "pod watch",
        r"
$ pi pod watch --once
EVENT     NAME                            READY   STATUS                 NODE
ADDED     foo                             0/1     Pending                <none>",
    ),
    (
        "create",
        r"
$ pi create -f secrets.yaml
secret/my-secret created",
    ),
    (
        "create pod",
        r"
$ pi create pod job --image=busybox -- sh -c 'echo hello'
pod/job created",
    ),
    ("create secret", "$ pi create secret docker-registry my-secret --from-docker-config"),
    (
        "create secret docker-registry",
        r"
$ pi create secret docker-registry my-secret --docker-username=bob \
    --docker-server=registry.example.com --docker-password-stdin < password
secret/my-secret created
$ pi create secret docker-registry my-secret --dry-run=client -o yaml \
    --from-file=.dockerconfigjson=config.json",
    ),
    (
        "create secret generic",
        r"
$ pi create secret generic regcred --type=kubernetes.io/dockerconfigjson \
    --from-file=.dockerconfigjson=config.json",
    ),
    (
        "apply",
        r"
$ pi apply -f secrets/
secret/my-secret unchanged
$ pi apply -f access.yaml -r us-central1
credential/acme:ci created
quota/acme configured",
    ),
    ("diff", "$ pi diff -f access.yaml --all-regions"),
    (
        "get",
        r"
$ pi get pods -A
$ pi get secrets/my-secret -o yaml
$ pi get tenants
$ pi get credentials -o yaml > access.yaml",
    ),
    ("describe", "$ pi describe secrets my-secret"),
    (
        "delete",
        r#"
$ pi delete secrets/a secrets/b
secret "a" deleted
secret "b" deleted"#,
    ),
    (
        "label",
        r"
$ pi label secrets my-secret team=web tier-
secret/my-secret labeled",
    ),
    ("region", "$ pi region list"),
    (
        "region list",
        r"
$ pi region list
NAME          AVAILABLE
eu-west1      true
us-central1   true",
    ),
    (
        "info",
        r"
$ pi info
Region:     us-central1
Tenant:     acme
Resources:  pod: 1/20, secret: 3/8",
    ),
    ("credential", "$ pi credential list --tenant acme"),
    (
        "credential create",
        r"
$ pi credential create alice --tenant acme --role admin --output alice.yaml
us-central1: credential/PIAK… created
eu-west1: credential/PIAK… created
$ pi credential create builds --tenant acme --role pull \
    --namespaces dev,test --expires 90d > builds.yaml
$ pi credential create app --tenant acme --role pull \
    --issuer github --claim repository_id=123 > pi.yaml
$ pi credential create m1 --kubelet m1.example.com -r us-central1 > m1.yaml
$ pi credential create root --operator --offline \
    --output root.yaml >> pi-region.toml",
    ),
    (
        "credential delete",
        r"
$ pi credential delete PIAK…
us-central1: credential/PIAK… deleted
eu-west1: credential/PIAK… deleted",
    ),
    (
        "credential disable",
        r"
$ pi credential disable acme:ci
us-central1: credential/acme:ci disabled
eu-west1: credential/acme:ci disabled
$ pi credential disable PIAK… -r eu-west1
credential/PIAK… disabled",
    ),
    (
        "credential enable",
        r"
$ pi credential enable PIAK… -r eu-west1
credential/PIAK… enabled",
    ),
    ("credential export", "$ pi credential export acme:ci > pi.yaml"),
    (
        "credential list",
        r"
$ pi credential list --tenant acme
ACCESS KEY   PRINCIPAL   FOR           ROLES   STATUS    REGIONS   AGE
PIAK…        alice       tenant/acme   admin   enabled   all       5s",
    ),
    (
        "credential set-roles",
        r"
$ pi credential set-roles PIAK… --role read,access
us-central1: credential/PIAK… has roles read,access
eu-west1: credential/PIAK… has roles read,access",
    ),
    ("auth", "$ pi auth whoami"),
    ("auth token", "$ export TOKEN=$(pi auth token -r us-central1)"),
    ("auth whoami", "$ pi auth whoami"),
    ("machine", "$ pi machine list -r us-central1"),
    (
        "machine delete",
        r#"
$ pi machine delete m2
machine "m2" deleted
note: 9 pods from the deleted machine are waiting to be rescheduled"#,
    ),
    (
        "machine list",
        r"
$ pi machine list
NAME   STATUS           PODS     VERSION   AGE   LABELS
m1     Ready            12/110   0.5.0     40d   disk=ssd
m2     Silent for 17m   9/110    0.5.0     40d   <none>",
    ),
    ("cluster", "$ pi cluster status --all-regions"),
    (
        "cluster add-node",
        r"
$ pi cluster add-node -r us-central1
node/4 given out
Next steps:
…
$ pi cluster add-node 4 --address node4.example.com:7102 -r us-central1
…
node/4 added",
    ),
    (
        "cluster apply",
        r"
$ pi cluster apply -f cluster.toml --dry-run
node/4 would replace node/2 (dry run)",
    ),
    ("cluster backup", "$ pi cluster backup -r us-central1 --output us.pibackup"),
    (
        "cluster drain",
        r"
$ pi cluster drain 1 -r us-central1
node/1 drained; node/3 leads",
    ),
    (
        "cluster form",
        r"
$ pi cluster form -f cluster.toml
region/us-central1 formed
$ pi cluster form -r us-central1 \
    --node 1=n1.example.com:7102,n1.example.com:7101 \
    --node 2=n2.example.com:7102,n2.example.com:7101 \
    --node 3=n3.example.com:7102,n3.example.com:7101
region/us-central1 formed",
    ),
    (
        "cluster history",
        r"
$ pi cluster history on -r us-central1
history is on
$ pi cluster history off --dry-run -r us-central1
history would be turned off, which erases 5 earlier payload(s) of 3 secret(s) …",
    ),
    ("cluster keys", "$ pi cluster keys --region us-central1"),
    (
        "cluster move-node",
        r"
$ pi cluster move-node 2 --address 10.1.0.2:7102 -r us-central1
node/2 moved to 10.1.0.2:7102",
    ),
    (
        "cluster remove-node",
        r"
$ pi cluster remove-node 2 -r us-central1
…
node/2 removed",
    ),
    (
        "cluster replace-node",
        r"
$ pi cluster replace-node 2 -r us-central1
node/4 given out
Next steps:
…
$ pi cluster replace-node 2 --with 4 --address n4.example.com:7102 \
    -r us-central1
…
node/2 replaced by node/4",
    ),
    ("cluster rollout", "$ pi cluster rollout -f cluster.toml"),
    (
        "cluster rotate-key",
        r"
$ pi cluster rotate-key --region us-central1
seed/5f0c1c9a8f2b4f6d9e7a3b1c2d4e6f80 active
us-central1: 112 payloads left to re-encrypt
all secrets are encrypted with the active encryption seed",
    ),
    (
        "cluster set-quota",
        r"
$ pi cluster set-quota acme --pods 50 -r us-central1
tenant/acme pod: 3/50, secret: 2/8",
    ),
    (
        "cluster status",
        r"
$ pi cluster status -r us-central1
Region us-central1: leader node 2, term 3; survives the failure of 1 node
NODE   ROLE       TERM   LAST   APPLIED   …",
    ),
    (
        "cluster transfer-leader",
        r"
$ pi cluster transfer-leader --to 3 -r us-central1
node/3 leads",
    ),
    (
        "cluster undrain",
        r"
$ pi cluster undrain 1 -r us-central1
node/1 undrained",
    ),
    ("cluster upgrade", "$ pi cluster upgrade finalize -r us-central1 --dry-run"),
    (
        "cluster upgrade finalize",
        r"
$ pi cluster upgrade finalize -r us-central1
region/us-central1 upgraded: log format 9",
    ),
    (
        "config",
        r"
$ pi config import alice.yaml
$ pi config set-context --current -n prod",
    ),
    (
        "config current-context",
        r"
$ pi config current-context
tenant",
    ),
    (
        "config delete-context",
        r"
$ pi config delete-context tenant
deleted context tenant from /home/me/.pi/config",
    ),
    (
        "config delete-credentials",
        r"
$ pi config delete-credentials acme
deleted user acme from /home/me/.pi/config",
    ),
    (
        "config get-contexts",
        r"
$ pi config get-contexts
CURRENT   OPERATOR   NAME       CLUSTER   USER       REGION        NAMESPACE
          *          operator   dev       root
*                    tenant     dev       alice      us-central1",
    ),
    (
        "config import",
        r"
$ pi config import alice.yaml
Imported context alice (the current one).",
    ),
    (
        "config set-cluster",
        r#"
$ pi config set-cluster dev --server 127.0.0.1:7400
Cluster "dev" set."#,
    ),
    (
        "config set-context",
        r#"
$ pi config set-context tenant --cluster dev --user acme
Context "tenant" created."#,
    ),
    (
        "config set-credentials",
        r#"
$ pi config set-credentials alice --access-key PIAK…
Secret key of PIAK…:
User "alice" set."#,
    ),
    (
        "config use-context",
        r#"
$ pi config use-context tenant
Switched to context "tenant"."#,
    ),
    ("config view", "$ pi config view"),
    (
        "integrate",
        r#"
$ pi integrate docker
note: add this configuration to ~/.docker/config.json for each user who runs docker; …
{
    "credHelpers": {
        "registry.example.com": "pi"
    }
}
$ pi integrate docker --write registry.example.com
$ pi integrate podman --write registry.example.com
$ pi integrate kubelet -n prod -r us-central1,eu-west1 \
    > /etc/kubernetes/credential-provider.yaml
$ pi integrate docker --check registry.example.com/team/app:v1"#,
    ),
    (
        "sync",
        r"
$ pi sync --kubeconfig ~/.kube/config --namespaces prod \
    --service-accounts default
prod: secret/my-secret created
prod: serviceaccount/default updated
…
$ pi sync --kubeconfig ~/.kube/config --namespaces '*'
$ pi sync --kubeconfig ~/.kube/config --namespaces shared:team-a,shared:team-b
$ pi sync --kubeconfig ~/.kube/config --namespaces 'shared:*' \
    --namespace-selector registry=private",
    ),
    ("completion", "$ source <(pi completion bash)"),
    (
        "version",
        r"
$ pi version
pi 0.5.0
gateway 0.5.0
region us-central1 0.5.0
All versions are compatible.",
    ),
    ("options", "$ pi options"),
];
