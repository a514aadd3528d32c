//! Generates `docs/reference/cli.md` from the clap definition. A test checks that the file is up to
//! date. To regenerate it: `pi internal-docs > docs/reference/cli.md`.

use clap::{Arg, Command, CommandFactory};

use crate::args::{Cli, examples};

/// The width of Markdown prose in this project.
const COLUMNS_MAX: usize = 100;

const INTRODUCTION: &str = "\
# `pi`: the command line

<!-- Written by `pi internal-docs > docs/reference/cli.md`; checked by a test. Do not edit. -->

Data goes to standard output. Notes, warnings and errors go to standard error. `pi COMMAND --help`
shows the help of a command, and `pi options` shows the global options.

| Exit code | Meaning |
|---|---|
| 0 | success |
| 1 | error; nothing was changed |
| 2 | invalid usage; no change was attempted |
| 3 | partial success: the command failed for some regions or objects, which are listed on standard error |
| 4 | `pi cluster status` found a failure alarm |
| 5 | outcome unknown: the request timed out or was interrupted. The error message shows how to complete the change |
| 6 | `pi cluster status` found only warnings. With `--ignore-warnings`, it exits with 0 instead |
| 7 | `pi diff` found differences |

Secrets are regional. `--region a,b` and `--all-regions` run a command in each region independently
and in parallel. Each output line then starts with its region:
`us-central1: secret/my-secret created`.

## Where values come from

For each setting, an option overrides the environment, which overrides the configuration file. The
file is `~/.pi/config`, unless `--config` or `PI_CONFIG` is set.

As in a kubeconfig file, the context selects one entry of `clusters` and one entry of `users`.

| Option | Environment variable | Key in the configuration file |
|---|---|---|
| `--server` | `PI_SERVER` | `clusters[].cluster.server` |
| `--certificate-authority` | `PI_CERTIFICATE_AUTHORITY` | `clusters[].cluster.certificate-authority` |
| `--insecure-plaintext` | `PI_INSECURE_PLAINTEXT=true` | `clusters[].cluster.insecure-plaintext` |
| (no option) | `PI_PROXY` | `clusters[].cluster.proxy-url` |
| `--cluster-name` | `PI_CLUSTER_NAME` | `clusters[].cluster.cluster-name`. If it is not set, `pi` asks the gateway for the name |
| `--region` | `PI_REGION` | `contexts[].context.region`. If it is not set, `pi` uses `users[].user.region` |
| `--namespace` | `PI_NAMESPACE` | `contexts[].context.namespace`. If it is not set, `pi` uses the namespace `default` |
| `--user` | `PI_USER` | `contexts[].context.user` |
| `--context` | `PI_CONTEXT` | `current-context`. The commands `pi cluster`, `pi credential` and `pi machine` prefer `operator-context` if it is set |
| `--access-key`, `--secret-key` | `PI_ACCESS_KEY`, `PI_SECRET_KEY` | `users[].user.access-key`, `users[].user.secret-key` |
| (no option) | `PI_TOKEN` | `users[].user.token`. Development clusters also accept `insecure-tenant` or `insecure-operator` instead of a token |
| (no option) | (no variable) | `users[].user.exec` and `users[].user.audience`, for [single sign-on](../operating/single-sign-on.md) |

If you pass `--access-key` or `--secret-key`, `pi` ignores any configured token. If you pass
`--user` or `--context`, `pi` ignores `PI_TOKEN`, `PI_ACCESS_KEY` and `PI_SECRET_KEY`.

## Authentication

An **API credential** consists of a public access key and a secret key. The secret key is never
sent: `pi` uses it to sign a token for each region. A token is valid for at most five minutes. An
operator creates a credential file with `pi credential create`, and the user imports that file:

```console
$ pi config import alice.yaml               # or, for one command: pi --config alice.yaml …
```

A credential file contains the access key, the secret key, the gateway's address and the CA
certificate. Instead of importing the file, you can configure these settings by hand:

```console
$ pi config set-cluster prod --server pi.example.com:7100 --certificate-authority ca.crt
$ pi config set-credentials alice --from-file alice.yaml
$ pi config set-context prod --cluster prod --user alice --region us-central1
```

Each token contains the name of the cluster. `pi` asks the gateway for this name, unless you set
`cluster-name`. The name of the entry under `clusters` in your configuration file need not match.

To connect without authentication, replace the keys in a `users` entry with
`insecure-tenant: <tenant>` or `insecure-operator: <name>`. This works only with a development
cluster on the same machine. The cluster must allow unauthenticated access.

`pi` writes the configuration file with mode 0600, and rejects a file that other users can read.

```yaml
apiVersion: v1
clusters:
- name: prod
  cluster:
    certificate-authority: /home/me/.pi/ca.crt
    server: pi.example.com:7100
contexts:
- name: operator
  context:
    cluster: prod
    user: root
- name: prod
  context:
    cluster: prod
    region: us-central1
    user: alice
current-context: prod
kind: Config
operator-context: operator
users:
- name: alice
  user:
    access-key: PIAK…
    secret-key: pisk_…
- name: root
  user:
    access-key: PIAK…
    secret-key: pisk_…
```

## Manifests

`create -f`, `apply -f` and `delete -f` read `v1 Secret` and `v1 Pod` objects, and `List`s of them,
in YAML or JSON. A file can contain several documents. `create -f` and `apply -f` validate all
documents before they send any.

- **Secrets** must have the type `kubernetes.io/dockerconfigjson` and the single key
  `.dockerconfigjson`, in `data` (base64) or `stringData` (text).
- **Pods** have the same fields as in Kubernetes. Pi stores them all, but uses only some.
  A field that does not exist in Kubernetes causes a warning. Pods are immutable, so `apply`
  fails if the manifest differs from the existing pod.
- Fields that a server sets (`uid`, `resourceVersion`, `creationTimestamp`, …) are ignored.
- kubectl's `last-applied-configuration` annotation is dropped, because it contains the payload.
- If the manifest has a `labels` field, `apply` replaces all of the secret's labels. Otherwise it
  keeps them. The same rule applies to `annotations`.
- Unquoted YAML follows kubectl's rules: `on` and `yes` mean `true`, and `0400` is octal. `pi` warns
  when it converts a key or value in this way.
";

/// Renders the reference as Markdown.
pub(super) fn reference() -> String {
    let root = Cli::command();
    let mut page = String::from(INTRODUCTION);
    page.push_str("\n## Global options\n\n");
    page.push_str(&options(root.get_arguments().filter(|argument| argument.is_global_set())));
    for command in root.get_subcommands().filter(|command| !command.is_hide_set()) {
        section(command, "", &mut page);
    }
    page
}

/// Appends the sections of a command and of its subcommands.
fn section(command: &Command, parent: &str, page: &mut String) {
    let path = format!("{parent} {}", command.get_name()).trim().to_owned();
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    page.push_str(&format!("\n## `pi {path}`\n\n{}", wrapped(&about)));

    let aliases: Vec<&str> = command.get_visible_aliases().collect();
    if !aliases.is_empty() {
        page.push_str(&format!("\nAlias: `{}`\n", aliases.join("`, `")));
    }

    if let Some(session) = examples::session(&path) {
        page.push_str(&format!("\n```console\n{session}\n```\n"));
    }

    let own: Vec<&Arg> = command.get_arguments().filter(|argument| !argument.is_hide_set()).collect();
    if !own.is_empty() {
        page.push('\n');
        page.push_str(&options(own.into_iter()));
    }

    for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
        section(child, &path, page);
    }
}

/// Breaks each paragraph into lines of at most [`COLUMNS_MAX`] characters.
fn wrapped(text: &str) -> String {
    let mut lines = Vec::new();
    for paragraph in text.lines() {
        let mut line = String::new();
        for word in paragraph.split_whitespace() {
            if line.chars().count() + word.chars().count() > COLUMNS_MAX {
                lines.push(std::mem::take(&mut line));
            }
            line.push_str(word);
            line.push(' ');
        }
        lines.push(line);
    }

    lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
}

fn options<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let mut table = String::from("| Option | Meaning |\n|---|---|\n");
    for argument in arguments {
        let value_names = if takes_value(argument) { argument.get_value_names() } else { None };
        let value = value_names.map(|names| names.join(" "));
        let mut spelled: Vec<String> = Vec::new();
        spelled.extend(argument.get_short().map(|letter| format!("-{letter}")));
        spelled.extend(argument.get_long().map(|name| format!("--{name}")));
        let spelled = match (spelled.is_empty(), value) {
            (true, value) => value.unwrap_or_else(|| argument.get_id().as_str().to_uppercase()),
            (false, Some(value)) if argument.is_require_equals_set() => {
                format!("{}[={value}]", spelled.join(", "))
            }
            (false, Some(value)) => format!("{} {value}", spelled.join(", ")),
            (false, None) => spelled.join(", "),
        };
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        table.push_str(&format!(
            "| `{}` | {} |\n",
            spelled.replace('|', "\\|"),
            help.replace('|', "\\|").replace('\n', " ")
        ));
    }
    table
}

fn takes_value(argument: &Arg) -> bool {
    argument.get_action().takes_values()
}
