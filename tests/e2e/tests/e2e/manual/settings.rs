//! Generates `docs/reference/config.md` from the servers' code and checks that it is current.
//!
//! A setting's description and type come from its struct field, its default from `--dump-config`,
//! and its range from the error for an invalid value. `UPDATE_GOLDENFILES=1` rewrites the page.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use pi_e2e::Exit;
use pi_e2e::command::{execute, program};
use pi_e2e::files::{read, root};
use toml::{Table, Value};

const PAGE: &str = "docs/reference/config.md";
const INTRODUCTION: &str = "\
# Settings of the servers

<!-- Written by a test, `UPDATE_GOLDENFILES=1 cargo xtask test settings::`, from the code. Do not edit. -->

In a [cluster file](cluster-file.md), these keys go into `settings` and `gateway_settings`.
Each server reads one TOML file, `--config FILE`. Commented examples are in `deploy/config`.
Environment variables (`PI_GATEWAY_LIMITS__DRAIN_MS=500`) override the file, and
`--set limits.drain_ms=500` overrides both. `--dump-config` prints the effective configuration.
A server does not start if a key is unknown or a value is invalid. It reports all problems together.

A required setting in an optional section is required only if that section is present. Changes need
a restart, with these exceptions: certificate files other than `pull.registry_ca` are reloaded when
they change, and SIGHUP applies `log.level`, a node's `issuers`, and a gateway's `regions` and
`proxy_protocol_from`.
";
/// Types that are strings in TOML.
const TEXTS: [&str; 13] = [
    "ClusterName",
    "Format",
    "InsecurePolicy",
    "IssuerKind",
    "IssuerName",
    "NameMode",
    "NodeName",
    "Provider",
    "ReadyNeeds",
    "Reflection",
    "RegionName",
    "SocketAddr",
    "String",
];
/// Values that provoke range errors: the 32-bit and 64-bit maxima, and two small numbers.
const WRONG_NUMBERS: [&str; 4] = ["4294967295", "9223372036854775807", "0", "1"];
const WRONG_TEXT: &str = "?";

/// A server, with the `(section, file, struct)` of each part of its configuration.
struct Program {
    name: &'static str,
    arguments: &'static [&'static str],
    /// A configuration with only the required settings.
    minimal: &'static str,
    sections: &'static [(&'static str, &'static str, &'static str)],
}

const PROGRAMS: [Program; 3] = [
    Program {
        name: "pi-region",
        arguments: &["serve"],
        minimal: r#"
            cluster = "pi"
            region = "us-central1"
            node_id = 1
            data_dir = "/var/lib/pi-region"
            client_listen = "127.0.0.1:7101"
            raft_listen = "127.0.0.1:7102"
            tls = { ca = "/ca.crt", certificate = "/node.crt", key = "/node.key" }
            issuers = [{ name = "ci", kind = "other", url = "https://ci.example" }]
            seal = { provider = "key-file", path = "/seal.keys" }
        "#,
        sections: &[
            ("", "crates/node/src/config.rs", "Config"),
            ("tls", "crates/net/src/config.rs", "Files"),
            ("operator", "crates/node/src/config.rs", "OperatorKey"),
            ("issuers", "crates/node/src/core/issuers/config.rs", "Issuer"),
            ("seal", "crates/seal/src/config.rs", "Config"),
            ("raft", "crates/node/src/config.rs", "Raft"),
            ("limits", "crates/node/src/config.rs", "Limits"),
            ("disk", "crates/node/src/disk.rs", "Config"),
            ("audit", "crates/node/src/audit/config.rs", "Config"),
            ("backup", "crates/node/src/operations/backup/schedule.rs", "Config"),
            ("traces", "crates/net/src/trace.rs", "Config"),
            ("log", "crates/runtime/src/telemetry.rs", "Log"),
            ("monitor", "crates/net/src/monitor/config.rs", "Config"),
        ],
    },
    Program {
        name: "pi-gateway",
        arguments: &[],
        minimal: r#"
            listen = "127.0.0.1:7100"
            regions = [{ name = "us-central1", seeds = ["127.0.0.1:7101"] }]
            tls = { ca = "/ca.crt", certificate = "/gateway.crt", key = "/gateway.key" }
        "#,
        sections: &[
            ("", "crates/gateway/src/config.rs", "Config"),
            ("tls", "crates/gateway/src/config.rs", "Tls"),
            ("regions", "crates/gateway/src/config.rs", "Region"),
            ("limits", "crates/gateway/src/config.rs", "Limits"),
            ("nodes", "crates/gateway/src/config.rs", "Nodes"),
            ("traces", "crates/net/src/trace.rs", "Config"),
            ("log", "crates/runtime/src/telemetry.rs", "Log"),
            ("monitor", "crates/net/src/monitor/config.rs", "Config"),
        ],
    },
    Program {
        name: "pi-kubelet",
        arguments: &[],
        minimal: r#"
            cluster = "pi"
            region = "us-central1"
            node_name = "m1"
            gateways = ["127.0.0.1:7100"]
            data_dir = "/var/lib/pi-kubelet"
            credential = "/m1.yaml"
            ca = "/ca.crt"
        "#,
        sections: &[
            ("", "crates/kubelet/src/config.rs", "Config"),
            ("secrets", "crates/kubelet/src/config.rs", "Secrets"),
            ("pull", "crates/kubelet/src/config.rs", "Pull"),
            ("log", "crates/runtime/src/telemetry.rs", "Log"),
            ("monitor", "crates/net/src/monitor/config.rs", "Config"),
        ],
    },
];

/// A field of a struct of settings.
struct Field {
    name: String,
    /// The type, without a surrounding `Option`.
    kind: String,
    meaning: String,
    has_default: bool,
}

/// The fields of a struct, in order.
fn fields(file: &str, name: &str) -> Vec<Field> {
    let source = read(file);
    let (before, body) = source
        .split_once(&format!("\npub struct {name} {{\n"))
        .unwrap_or_else(|| panic!("{file} has no struct {name}"));
    let attributes = before.lines().rev().take_while(|line| line.starts_with("#["));
    let all_have_defaults =
        attributes.filter(|line| line.contains("serde(")).any(|line| line.contains("default"));
    let (mut fields, mut meaning, mut has_default) = (Vec::new(), Vec::new(), all_have_defaults);
    for line in body.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            meaning.push(text);
        } else if line.starts_with("#[") {
            has_default |= line.contains("default");
        } else if let Some((name, kind)) = line.strip_prefix("pub ").and_then(|field| field.split_once(": "))
        {
            let kind = kind.trim_end_matches(',');
            let kind = kind.strip_circumfix("Option<", '>').unwrap_or(kind);
            let kind = kind.rsplit("::").next().unwrap_or(kind);
            let (name, kind) = (name.to_owned(), kind.to_owned());
            fields.push(Field { name, kind, meaning: std::mem::take(&mut meaning).join(" "), has_default });
            has_default = all_have_defaults;
        }
    }
    fields
}

/// A setting's value. An empty `section` means the top level.
fn of<'a>(settings: &'a Table, section: &str, name: &str) -> Option<&'a Value> {
    if section.is_empty() { settings.get(name) } else { settings.get(section)?.get(name) }
}

impl Program {
    /// Runs `--dump-config` with an optional `--set`. Returns stdout, or stderr on failure.
    fn dump_config(&self, config: &Path, set: Option<(&str, &str)>) -> Result<String, String> {
        let mut command = program(self.name);
        command.args(self.arguments).arg("--config").arg(config).arg("--dump-config");
        if let Some((key, value)) = set {
            command.arg("--set").arg(format!("{key}={value}"));
        }
        let ran = execute(&mut command);
        if ran.code == Exit::Success { Ok(ran.out) } else { Err(ran.err) }
    }

    /// The allowed values of `key`, taken from the error for one of the `wrong` values.
    fn allowed_values(&self, config: &Path, key: &str, wrong: &[&str]) -> Option<String> {
        wrong.iter().find_map(|value| {
            let error = self.dump_config(config, Some((key, value))).err()?;
            let about = error.split_once(&format!("key `{key}`: "))?.1;
            let expected = about.lines().next()?.split_once("expected ")?.1;
            // An overflow error names only the type, not the bounds.
            (!["u32", "u64", "usize"].contains(&expected)).then(|| expected.to_owned())
        })
    }

    fn table(&self, config: &Path, defaults: &Table, at: usize) -> String {
        let (section, file, name) = self.sections[at];
        let minimal: Table = self.minimal.parse().unwrap();
        let is_list = defaults.get(section).is_some_and(Value::is_array);
        let mut table = String::from("\n| setting | values | default | description |\n|---|---|---|---|\n");
        let sections: Vec<_> = self.sections.iter().map(|(section, ..)| *section).collect();
        for Field { name, kind, meaning, has_default } in fields(file, name) {
            if section.is_empty() && sections.contains(&name.as_str()) {
                continue;
            }
            let key = if section.is_empty() { name.clone() } else { format!("{section}.{name}") };
            let (kind, wrong): (_, &[&str]) = match kind.as_str() {
                "f64" | "u32" | "u64" | "usize" => ("number", &WRONG_NUMBERS),
                "bool" => ("`true` or `false`", &[]),
                "PathBuf" => ("path", &[WRONG_TEXT]),
                "Vec<Network>" | "Vec<String>" => ("list of strings", &[]),
                "BTreeMap<String, String>" => ("table of strings", &[]),
                kind if TEXTS.contains(&kind) => ("string", &[WRONG_TEXT]),
                kind => panic!("{key} in {file} is a {kind}: is it a section, or a text?"),
            };
            let allowed_values = if is_list { None } else { self.allowed_values(config, &key, wrong) };
            let default = match of(defaults, section, &name) {
                _ if !has_default => "required".to_owned(),
                // A value that comes from the minimal file is not a default.
                Some(value) if of(&minimal, section, &name).is_none() => format!("`{value}`"),
                Some(_) | None => "–".to_owned(),
            };
            let values = allowed_values.as_deref().unwrap_or(kind);
            writeln!(table, "| `{name}` | {values} | {default} | {meaning} |").unwrap();
        }
        table
    }

    /// `written` has the page's tables, each with the first program that has it.
    fn write(&self, page: &mut String, written: &mut BTreeMap<String, &'static str>) {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("minimal.toml");
        std::fs::write(&config, self.minimal).unwrap();
        let defaults: Table = self.dump_config(&config, None).unwrap().parse().unwrap();
        let meanings = fields(self.sections[0].1, self.sections[0].2);
        write!(page, "\n## `{}`\n", self.name).unwrap();
        for (at, (section, ..)) in self.sections.iter().enumerate() {
            if let Some(field) = meanings.iter().find(|field| field.name == *section) {
                let heading = if defaults.get(*section).is_some_and(Value::is_array) {
                    format!("[[{section}]]")
                } else {
                    format!("[{section}]")
                };
                write!(page, "\n### `{heading}` of `{}`\n\n{}\n", self.name, field.meaning).unwrap();
            }

            let table = self.table(&config, &defaults, at);
            match written.get(&table) {
                Some(first) => writeln!(page, "\nSee [`{first}`](#{section}-of-{first}).").unwrap(),
                None => page.push_str(&table),
            }
            written.entry(table).or_insert(self.name);
        }
    }
}

#[test]
fn the_settings_reference_matches_the_programs() {
    let mut page = INTRODUCTION.to_owned();
    let mut written = BTreeMap::new();
    PROGRAMS.iter().for_each(|program| program.write(&mut page, &mut written));
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(root().join(PAGE), &page).unwrap();
    }
    let kept = std::fs::read_to_string(root().join(PAGE)).unwrap_or_default();
    let differs = page.lines().zip(kept.lines()).find(|(now, kept)| now != kept);
    let how = "refresh it with: UPDATE_GOLDENFILES=1 cargo xtask test settings::";
    assert!(page == kept, "{PAGE} is not what the programs take; {how}\nnow and there: {differs:#?}");
}
