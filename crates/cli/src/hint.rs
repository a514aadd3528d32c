//! Reuses the user's command line in the commands that `pi` suggests. A suggested command must use
//! the same cluster and credential, and must not reveal a password, a key or a container's
//! environment. A command for an operator keeps only the cluster.
//!
//! An option is *secret* if its value has the type [`Hidden`].

use std::any::TypeId;
use std::cell::{OnceCell, RefCell};

use clap::{Arg, Command};
use pi_client::Hidden;
use pi_types::terminal::shell_word;

/// An option that gets special treatment in a suggested command.
struct KnownOption {
    long: &'static str,
    short: Option<char>,
    takes_value: bool,
}

impl KnownOption {
    const fn with_value(long: &'static str, short: Option<char>) -> Self {
        Self { long, short, takes_value: true }
    }

    const fn flag(long: &'static str) -> Self {
        Self { long, short: None, takes_value: false }
    }

    fn matches(&self, word: &Word<'_>) -> bool {
        self.long == word.long || (word.short.is_some() && self.short == word.short)
    }
}

const REGION: KnownOption = KnownOption::with_value("--region", Some('r'));
const SERVER: KnownOption = KnownOption::with_value("--server", Some('s'));
const ALL_REGIONS: KnownOption = KnownOption::flag("--all-regions");

/// Options that select the cluster and credential.
const CONNECTION: [KnownOption; 8] = [
    KnownOption::with_value("--config", None),
    KnownOption::with_value("--context", None),
    SERVER,
    KnownOption::with_value("--user", Some('u')),
    KnownOption::with_value("--access-key", Some('e')),
    KnownOption::with_value("--cluster-name", None),
    KnownOption::with_value("--certificate-authority", None),
    KnownOption::flag("--insecure-plaintext"),
];
/// Options that are omitted with their values, because the retry hint adds them itself.
const OMITTED: [KnownOption; 3] = [REGION, KnownOption::with_value("--request-id", None), ALL_REGIONS];
/// The secret options without which a command does the same, because `pi` can get their values in
/// another way. A command line with any other secret option is never shown.
const REPLACEABLE: [&str; 2] = ["docker-password", "secret-key"];
/// Short flags without a value, which can be combined with another option: `-As ADDRESS`.
const SWITCHES: &str = "Awyh";

/// The groups of commands that a message may pass on to an operator.
const OPERATOR_GROUPS: [&str; 2] = ["cluster", "credential"];

/// Who runs the `pi cluster` and `pi credential` commands that a message suggests.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Audience {
    User,
    /// An operator uses the same cluster, but another credential.
    Operator,
}

/// Advice whose command gets a line of its own.
#[derive(Debug)]
pub(crate) struct Hint {
    pub text: &'static str,
    pub command: String,
}

/// The parts of this process's command line that suggested commands reuse.
#[derive(Clone, Debug, Default)]
pub(crate) struct CommandLine {
    /// The command without secrets and connection options. `None` if it is not safe to show.
    pub command: Option<String>,
    /// The connection options, such as `--context staging`.
    connection: String,
    /// The connection options without `--server`.
    login: String,
    /// The `--config` option alone, for `pi config …`, which would store the other options.
    config: RefCell<String>,
    /// `--server` with the cluster's address, once it is known.
    server: OnceCell<String>,
}

impl CommandLine {
    /// `words` are the arguments after the program's name, and `root` defines all commands.
    pub(crate) fn new(words: &[String], root: &Command) -> Self {
        let parts = parts(words, root);
        let shown = |matches: &dyn Fn(&&Part<'_>) -> bool| {
            let words = parts.iter().filter(matches).flat_map(|part| &part.words);
            words.map(|word| format!(" {}", shell_word(word))).collect::<String>()
        };

        let is_safe = parts.iter().all(|part| part.kind != OptionKind::Unsafe);
        Self {
            command: is_safe.then(|| format!("pi{}", shown(&|part| part.kind == OptionKind::Other))),
            connection: shown(&|part| part.kind == OptionKind::Connection),
            login: shown(&|part| {
                part.kind == OptionKind::Connection && !SERVER.matches(&Word::parse(part.words[0]))
            }),
            config: shown(&|part| Word::parse(part.words[0]).long == "--config").into(),
            server: OnceCell::new(),
        }
    }

    /// A copy whose suggested commands also have `--config` with this file.
    pub(crate) fn with_config(&self, path: &str) -> Self {
        let option = format!(" --config {}", shell_word(path));
        let connection = format!("{option}{}", self.connection);
        let login = format!("{option}{}", self.login);
        Self {
            command: self.command.clone(),
            connection,
            login,
            config: option.into(),
            server: OnceCell::new(),
        }
    }

    /// A copy whose command gives `option` the value `new` in place of `old`.
    pub(crate) fn with_value(&self, option: &str, old: &str, new: &str) -> Self {
        let apart = format!(" {option} {}", shell_word(old));
        let joined = format!(" {}", shell_word(&format!("{option}={old}")));
        let new = format!(" {option} {}", shell_word(new));
        let command =
            self.command.as_ref().map(|command| command.replace(&apart, &new).replace(&joined, &new));
        Self { command, ..self.clone() }
    }

    /// A copy that never shows the command.
    pub(crate) fn hidden(&self) -> Self {
        Self { command: None, ..self.clone() }
    }

    /// The whole command for another gateway, without its regions.
    pub(crate) fn through(&self, server: &str) -> String {
        format!("{}{} --server {}", self.command.as_deref().unwrap_or("pi …"), self.login, shell_word(server))
    }

    /// Stores the addresses of the cluster that the command line has selected.
    pub(crate) fn set_servers(&self, servers: &[String]) {
        self.server.get_or_init(|| format!(" --server {}", shell_word(&servers.join(","))));
    }

    /// Omits `--config` from suggested `pi config` commands, for a file that they cannot edit.
    pub(crate) fn forget_config(&self) {
        self.config.take();
    }

    /// Adds the connection options to a command of `pi`. Returns any other command unchanged.
    pub(crate) fn complete(&self, command: &str, audience: Audience) -> String {
        let Some(rest) = command.strip_prefix("pi ") else { return command.to_owned() };
        let group = rest.split(' ').next().unwrap_or_default();
        let is_for_operator = audience == Audience::Operator && OPERATOR_GROUPS.contains(&group);

        match (group, self.server.get()) {
            _ if group.starts_with("--config") || self.connection.is_empty() => command.to_owned(),
            ("config", _) => format!("pi{} {rest}", self.config.borrow()),
            (_, Some(server)) if is_for_operator => format!("pi{server} {rest}"),
            _ => format!("pi{} {rest}", self.connection),
        }
    }

    /// Completes each command in backticks, and changes nothing else of the text.
    pub(crate) fn complete_quoted(&self, text: &str, audience: Audience) -> String {
        let mut pieces = Vec::from_iter(text.split('`').map(str::to_owned));
        for quoted in pieces.iter_mut().skip(1).step_by(2) {
            *quoted = self.complete(quoted, audience);
        }
        pieces.join("`")
    }
}

/// Whether `--all-regions` is the last option among `words` that selects regions. clap does not
/// record the order of options that have a subcommand between them.
pub(crate) fn is_all_regions_last(words: &[String], root: &Command) -> bool {
    let mut options = parts(words, root).into_iter().map(|part| Word::parse(part.words[0]));
    let last = options.rfind(|word| REGION.matches(word) || ALL_REGIONS.matches(word));
    last.is_some_and(|word| ALL_REGIONS.matches(&word))
}

/// How an option is treated in a suggested command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OptionKind {
    Connection,
    Omitted,
    /// The command line must not be shown.
    Unsafe,
    Other,
}

/// A word, or an option with its value.
struct Part<'a> {
    kind: OptionKind,
    words: Vec<&'a str>,
}

/// The secret options of a command and of all its subcommands.
fn secret_options(command: &Command) -> Vec<&Arg> {
    let own =
        command.get_arguments().filter(|arg| arg.get_value_parser().type_id() == TypeId::of::<Hidden>());
    own.chain(command.get_subcommands().flat_map(secret_options)).collect()
}

/// Groups the words of a command line, so that an option stays with its value.
fn parts<'a>(words: &'a [String], root: &Command) -> Vec<Part<'a>> {
    let secrets = secret_options(root);
    let mut parts = Vec::new();
    let mut words = words.iter().map(String::as_str);
    while let Some(text) = words.next() {
        let word = Word::parse(text);
        let (kind, takes_value) = word.classify(&secrets);

        let value = if takes_value && !word.has_value { words.next() } else { None };
        parts.push(Part { kind, words: std::iter::once(text).chain(value).collect() });

        // The remaining words are a container's command, not options of `pi`.
        if text == "--" {
            break;
        }
    }
    parts
}

/// One word of a command line, read as an option.
struct Word<'a> {
    /// Empty unless the word is a long option.
    long: &'a str,
    short: Option<char>,
    /// The value is part of the word, as in `--user=bob` or `-ubob`.
    has_value: bool,
}

impl<'a> Word<'a> {
    fn parse(text: &'a str) -> Self {
        if text.starts_with("--") {
            let long = text.split_once('=').map_or(text, |(long, _)| long);
            return Self { long, short: None, has_value: long != text };
        }

        let letters = text.strip_prefix('-').unwrap_or_default();
        let mut after_switches = letters.chars().skip_while(|letter| SWITCHES.contains(*letter));
        let short = after_switches.next();
        Self { long: "", short, has_value: after_switches.next().is_some() }
    }

    fn names(&self, arg: &Arg) -> bool {
        let mut names = arg.get_all_aliases().into_iter().flatten().chain(arg.get_long());
        names.any(|name| self.long.strip_prefix("--") == Some(name))
            || (self.short.is_some() && self.short == arg.get_short())
    }

    /// Returns how the option is treated, and whether it takes a value.
    fn classify(&self, secrets: &[&Arg]) -> (OptionKind, bool) {
        if let Some(secret) = secrets.iter().find(|arg| self.names(arg)) {
            let is_replaceable = secret.get_long().is_some_and(|long| REPLACEABLE.contains(&long));
            (if is_replaceable { OptionKind::Omitted } else { OptionKind::Unsafe }, true)
        } else if let Some(option) = CONNECTION.iter().find(|option| option.matches(self)) {
            (OptionKind::Connection, option.takes_value)
        } else if let Some(option) = OMITTED.iter().find(|option| option.matches(self)) {
            (OptionKind::Omitted, option.takes_value)
        } else if self.long == "--" {
            (OptionKind::Unsafe, false)
        } else {
            (OptionKind::Other, false)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(line: &[&str]) -> CommandLine {
        let secret = |name: &'static str| Arg::new(name).long(name).value_parser(clap::value_parser!(Hidden));
        let inner = Command::new("create").args(["docker-password", "env"].map(secret));
        let root = Command::new("pi").arg(secret("secret-key").short('k')).subcommand(inner);
        CommandLine::new(&Vec::from_iter(line.iter().map(|it| (*it).to_owned())), &root)
    }

    #[test]
    fn a_command_is_shown_without_secrets_regions_and_request_id() {
        let shown = |line: &[&str]| typed(line).command;
        let create = ["secret", "create", "x", "--docker-username=robot$ci", "--docker-password"];
        assert_eq!(
            shown(&[&create[..], &["canary", "-r", "a,b"]].concat()).unwrap(),
            "pi secret create x '--docker-username=robot$ci'"
        );
        for line in [
            &["-k", "canary", "get", "secrets"][..],
            &["-kcanary", "get", "secrets"],
            &["--secret-key=canary", "get", "secrets"],
            &["get", "secrets", "-Akcanary", "--all-regions=true"],
            &["get", "secrets", "--request-id", "1", "-ra", "--region=b", "-Ak", "canary"],
        ] {
            assert_eq!(shown(line).unwrap(), "pi get secrets");
        }
        assert_eq!(shown(&["pod", "create", "x", "--", "sh", "-c", "canary"]), None);
        assert_eq!(shown(&["pod", "create", "x", "--env", "PASSWORD=canary"]), None);
    }

    #[test]
    fn a_command_for_an_operator_keeps_the_cluster_but_not_the_credential() {
        let text = "Delete one, or ask an operator: `pi cluster set-quota a`. To list them: `pi secret list`";
        let shown = |line: &[&str]| {
            let typed = typed(line);
            typed.set_servers(&["g:1".to_owned()]);
            typed.complete_quoted(text, Audience::Operator)
        };
        assert_eq!(
            shown(&["--config=alice.yaml"]),
            "Delete one, or ask an operator: `pi --server g:1 cluster set-quota a`. To list them: `pi \
             --config=alice.yaml secret list`"
        );
        assert_eq!(shown(&[]), text);
    }

    #[test]
    fn suggested_commands_act_on_the_same_cluster() {
        let line = ["--context", "a b", "delete", "pod", "x", "-sg:1", "--insecure-plaintext", "-n", "a"];
        assert_eq!(typed(&line).connection, " --context 'a b' -sg:1 --insecure-plaintext");
        // A password may look like an option.
        assert_eq!(typed(&["secret", "create", "--docker-password", "-ucanary"]).connection, "");
        assert_eq!(typed(&["pod", "create", "x", "--", "cat", "-s", "canary"]).connection, "");

        let shown = |text| typed(&["--config=c", "-sg:1", "info"]).complete_quoted(text, Audience::User);
        assert_eq!(shown("See `pi cluster keys`"), "See `pi --config=c -sg:1 cluster keys`");
        assert_eq!(shown("`pi config use-context 'pi eu'`"), "`pi --config=c config use-context 'pi eu'`");
        for text in ["`pi --config d info`", "the pi command", "context \"pi eu\"", "`a`pi eu"] {
            assert_eq!(shown(text), text);
        }
    }
}
