//! Ordinary mistakes whose messages suggest commands. They run in order, as the admin of `$TENANT`
//! whose configuration also has an operator's context. Standard input is always a password.

use pi_e2e::Exit;

/// Creates the files and secrets that the mistakes need.
pub const SETUP: &str = r#"set -e
echo '{"auths":{"r.example.com":{"username":"bob","password":"s3cret"}}}' >login.json
sed s/s3cret/null/ login.json >null.json
pi secret create db --from-file=login.json
pi secret create far --from-file=login.json -r eu-west1
pi pod create web --image=r.example.com/web

create="pi credential create --tenant $TENANT"
$create alice --role admin,manage -r us-central1 --output alice.yaml
$create anywhere --role read,write --output anywhere.yaml
$create gone --role read -r us-central1 --output gone.yaml
$create bare --role read --offline --output bare.yaml
pi credential delete $(sed -n 's/^access-key: //p' gone.yaml)

copies() { text=$(cat); for n in $(seq $1); do echo "$text" | sed s/copy/copy$n/; echo ---; done; }
pi secret create copy --from-file=login.json --dry-run=client -o yaml | copies 12 >secrets.yaml
pi pod create copy --image=r.example.com/web --dry-run=client -o yaml | copies 21 >pods.yaml

pi secret get far --reveal -o yaml -r eu-west1 >regions.yaml && echo --- >>regions.yaml
pi secret create far --docker-server=r.example.com --docker-username=eve --docker-password=s3cret \
    --dry-run=client -o yaml | sed 's/^metadata:/&\n  region: asia-east1/' >>regions.yaml

mkdir login && cp login.json login/config.json
echo '{"auths":{"r.example.com":{}},"credsStore":"absent"}' >desktop.json
sed -n 's/^ *server: /SERVER=/p; s/^ *certificate-authority: /CA=/p' .pi/config >values
sed -n 's/^access-key: /ACCESS=/p; s/^secret-key: /SECRET=/p' alice.yaml >>values
"#;

/// Values for the placeholders that a user fills in.
const PLACEHOLDERS: [(&str, &str); 3] = [("NAME", "db"), ("REGION", "us-central1"), ("USER", "bob")];

/// A command line, and what it must print.
pub struct Mistake {
    pub line: &'static str,
    /// The exit code. A slip that succeeds with a warning has 0.
    pub code: Exit,
    /// A part of the message.
    pub cause: &'static str,
    /// Shell commands that precede the line and each suggested command.
    pub environment: &'static str,
    /// Whether the line succeeds after the suggested commands.
    pub is_repaired: bool,
    /// Take precedence over [`PLACEHOLDERS`].
    placeholders: &'static [(&'static str, &'static str)],
}

const fn mistake(line: &'static str, code: Exit, cause: &'static str) -> Mistake {
    Mistake { line, code, cause, environment: "", is_repaired: false, placeholders: &[] }
}

impl Mistake {
    const fn repaired(self) -> Self {
        Self { is_repaired: true, ..self }
    }

    const fn after(self, environment: &'static str) -> Self {
        Self { environment, ..self }
    }

    const fn with(self, placeholders: &'static [(&'static str, &'static str)]) -> Self {
        Self { placeholders, ..self }
    }

    /// Fills in the placeholders of a suggested command.
    pub fn fill(&self, command: &str) -> String {
        let all = self.placeholders.iter().chain(&PLACEHOLDERS);
        all.fold(command.to_owned(), |text, (placeholder, value)| text.replace(placeholder, value))
    }
}

/// A configuration that a mistake may change.
const COPY: &str = "[ -e copy ] || cp .pi/config copy; export PI_CONFIG=copy";

pub const MISTAKES: &[Mistake] = &[
    // Commands and types.
    mistake("pi list secrets", Exit::Usage, "`pi get secrets`"),
    mistake("pi list pods", Exit::Usage, "`pi pod list`"),
    mistake("pi --help", Exit::Success, "Usage").with(&[("<COMMAND>", "secret")]),
    mistake("pi whoami", Exit::Usage, "unknown command"),
    mistake("pi create", Exit::Usage, "must specify -f FILE"),
    mistake("pi secret create", Exit::Usage, "exactly one NAME"),
    mistake("pi get nodes", Exit::Usage, "unknown type"),
    mistake("pi get regions", Exit::Usage, "unknown type"),
    mistake("pi describe tenants", Exit::Usage, "unknown type"),
    mistake("pi describe issuers", Exit::Usage, "unknown type"),
    mistake("pi describe quota", Exit::Usage, "unknown type"),
    mistake("pi get contexts", Exit::Usage, "unknown type"),
    mistake("pi describe namespaces", Exit::Usage, "unknown type"),
    mistake("pi events", Exit::Usage, "unknown command"),
    mistake("pi delete namespace unused", Exit::Usage, "cannot be deleted"),
    mistake("pi get secret db --reveal -o yaml | sed '/resourceVersion/s/[0-9][0-9]*/1/' | pi replace -f -", Exit::Error, "has been modified"),
    mistake("pi label secrets team=web", Exit::Usage, "name is required")
        .with(&[("NAME... KEY=VALUE", "db team=web")]),
    mistake("pi apply -k dir", Exit::Usage, "-f is required").with(&[("kubectl kustomize DIR", "cat app.yaml")]),
    mistake("pi logs web", Exit::Usage, "Pi runs no containers").with(&[("NAME", "web")]),
    mistake("pi annotate secret db a=b", Exit::Usage, "unknown command").with(&[("FILE", "app.yaml")]),
    // Secrets and pods that exist, or do not.
    mistake("pi secret get far", Exit::Error, "--all-regions"),
    mistake("pi pod get missing", Exit::Error, "not found"),
    mistake("pi secret create db --from-file=login.json", Exit::Error, "already exists").with(&[("FILE", "login.json")]),
    mistake("pi pod create web --image=r.example.com/web", Exit::Error, "already exists").repaired(),
    mistake("pi apply -f regions.yaml -r us-central1", Exit::Error, "for several regions"),
    mistake("pi secret update db -l team=db --expect-revision 1", Exit::Error, "has been modified"),
    mistake("pi secret create db --from-file=null.json --dry-run=client -o yaml | pi apply -f -", Exit::Error, "placeholder")
        .with(&[("FILE", "null.json")])
        .repaired(),
    mistake("pi secret update db --expires 5d >/dev/null 2>&1; pi secret update db --from-file=login.json --force", Exit::Success, "expiry date")
        .with(&[("TIME", "never")]),
    mistake("pi secret rotate db --docker-server=r.example.com --docker-password-stdin --expires never", Exit::Success, "only its date"),
    mistake("pi secret list db --deleted", Exit::Usage, "takes no name"),
    mistake("pi secret readers db", Exit::Success, "audit trail"),
    mistake("pi secret rollback far -r eu-west1", Exit::Error, "no earlier payload"),
    mistake(r#"echo '{"auths":{"q.example.com":{"auth":"YTpi"}}}' | pi secret update far -r eu-west1 --from-file=-"#, Exit::Success, "was removed"),
    mistake("pi secret create new --from-file=desktop.json", Exit::Error, "uses a credential helper")
        .after("export DOCKER_CONFIG=login PI_REGION=eu-west1"),
    // Quotas.
    mistake("pi apply -f secrets.yaml --dry-run=server -r eu-west1", Exit::Partial, "would have 14 of 8 secrets").repaired(),
    mistake("pi secret import -f secrets.yaml --dry-run", Exit::Error, "needs a quota of").repaired(),
    mistake("pi create -f pods.yaml --dry-run=server", Exit::Partial, "would have 22 of 20 pods").repaired(),
    mistake("pi --config alice.yaml secret create third --from-file=login.json", Exit::Error, "2 of 2 secrets")
        .after("[ -e full ] || pi cluster set-quota $TENANT --secrets 2 >full")
        .repaired(),
    mistake(
        "pi secret create mine --from-file=login.json --annotation secrets.pi/created-by-docker-login= \
         --dry-run=client -o yaml | pi apply -n people -r eu-west1 -f -",
        Exit::Success,
        "logout does not erase a copy in another region",
    ),
    // Credentials.
    mistake("pi credential copy --from us-central1 -r eu-west1 --tenant absent", Exit::Error, "found no credential"),
    mistake("pi --config alice.yaml secret list -r eu-west1", Exit::Error, "may exist only in us-central1")
        .repaired(),
    mistake("pi --config gone.yaml secret list", Exit::Error, "the credential was deleted"),
    mistake("pi --config anywhere.yaml secret list", Exit::Usage, "no region specified"),
    mistake("pi --config alice.yaml credential create boss --tenant $TENANT --role manage -r us-central1", Exit::Error, "permission denied"),
    mistake("pi credential disable PIAKalice", Exit::Usage, "an access key must be"),
    mistake("pi credential disable $TENANT:alicia", Exit::Error, "not found"),
    mistake("pi get credentials $TENANT:alice -o yaml", Exit::Success, "no manifest created them"),
    mistake("pi apply -f anywhere.yaml", Exit::Error, "not a manifest").with(&[("FILE", "anywhere.yaml")]),
    mistake("pi diff -f app.yaml", Exit::Usage, "only credentials and quotas").with(&[("FILE", "app.yaml")]),
    mistake("pi credential disable PIAKAAAAAAAAAAAAAAAAAAAA", Exit::Error, "no credential with this access key"),
    mistake("pi credential create ci --tenant ${TENANT}x --role read --output ci.yaml", Exit::Success, "is new"),
    mistake(
        "pi credential set-roles $(pi credential create roles --tenant $TENANT --role read 2>/dev/null | sed -n 's/^access-key: //p') --role pull",
        Exit::Success,
        "lost the role(s) read",
    ),
    mistake("pi cluster set-quota unlike-$TENANT --secrets 50", Exit::Success, "is new"),
    mistake("pi cluster remove-node 9 --dry-run", Exit::Error, "never a member"),
    mistake("pi secret list --context operator", Exit::Error, "operators cannot"),
    // The configuration.
    mistake("pi secret list", Exit::Error, "no server is configured")
        .after(". ./values; export PI_CONFIG=a PI_REGION=us-central1 PI_ACCESS_KEY=$ACCESS PI_SECRET_KEY=$SECRET")
        .with(&[("HOST:PORT", "$SERVER"), ("FILE", "$CA")])
        .repaired(),
    mistake("pi secret list", Exit::Error, "no credential is configured")
        .after(". ./values; export PI_CONFIG=b PI_REGION=us-central1 PI_SERVER=$SERVER PI_CERTIFICATE_AUTHORITY=$CA")
        .with(&[("KEY", "$ACCESS --secret-key $SECRET")])
        .repaired(),
    mistake("pi config set-cluster c --server $SERVER && pi region list", Exit::Error, "no CA certificate")
        .after(". ./values; export PI_CONFIG=c")
        .with(&[("FILE", "$CA")])
        .repaired(),
    mistake("pi secret list --cluster-name Pi_Dev", Exit::Error, "invalid cluster name").after(COPY).with(&[("NAME", "pi-dev")]),
    mistake("pi --config bare.yaml cluster status", Exit::Error, "does not contain the cluster's address").after(COPY),
    mistake("pi secret list", Exit::Error, "does not work with PI_CONFIG").after("export PI_CONFIG=bare.yaml"),
    mistake("pi config import bare.yaml", Exit::Error, "does not contain the cluster's address")
        .after(COPY)
        .with(&[("FILE", "bare.yaml")]),
    mistake("pi --config anywhere.yaml config set-context --current -r eu-west1", Exit::Usage, "is a credential file")
        .repaired(),
    mistake("pi config import alice.yaml", Exit::Success, "to use it").after(COPY),
    mistake("pi config delete-credentials tenant", Exit::Success, "To undo").after(COPY),
    mistake("pi config set-credentials db", Exit::Usage, "nothing to set").after(COPY),
    mistake("pi config use-context prod", Exit::Error, "no context exists"),
    mistake("pi secret list --context prod", Exit::Error, "has no context"),
    mistake("pi config set-context lost --user tenant && pi --context lost secret list", Exit::Usage, "no region").repaired(),
    // The plugins.
    mistake("echo other.example.com | docker-credential-pi get", Exit::Error, "has a login for")
        .after("export PI_REGION=eu-west1")
        .with(&[("NAME", "other --docker-password-stdin")])
        .repaired(),
    mistake(
        r#"echo '{"ServerURL": "r.example.com", "Username": "bob", "Secret": "x"}' | docker-credential-pi store"#,
        Exit::Error,
        "no secret is configured",
    )
    .after("[ -e docker ] || cp .pi/config docker; export PI_CONFIG=docker")
    .repaired(),
    mistake(
        "pi secret create team --from-file=login.json && echo r.example.com | docker-credential-pi erase",
        Exit::Success,
        "because it is shared",
    )
    .after("export PI_REGION=eu-west1 PI_NAMESPACE=shared PI_LOGIN_SECRET=team"),
    mistake(
        r#"pi secret create team --from-file=login.json &&
           echo '{"ServerURL": "own.example.com", "Username": "bob", "Secret": "x"}' | docker-credential-pi store &&
           echo own.example.com | docker-credential-pi erase"#,
        Exit::Success,
        "may be shared",
    )
    .after("export PI_REGION=eu-west1 PI_NAMESPACE=logout PI_LOGIN_SECRET=team"),
    // This one comes last, because its secret counts towards the quotas above.
    mistake("pi secret rollback db --all-regions", Exit::Usage, "one region at a time")
        .after("pi secret create db --from-file=login.json --all-regions >/dev/null 2>&1"),
];
