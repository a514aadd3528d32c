//! Reuses the user's command line in the commands that `pi` suggests. A suggested command must use
//! the same cluster and credential, and must not reveal a password, a key or a container's
//! environment. A command for an operator keeps only the cluster.

use std::ffi::OsString;
use std::sync::LazyLock;

use parking_lot::{Mutex, MutexGuard};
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

/// Options that select the cluster and credential.
const CONNECTION: [KnownOption; 8] = [
    KnownOption::with_value("--config", None),
    KnownOption::with_value("--context", None),
    KnownOption::with_value("--server", Some('s')),
    KnownOption::with_value("--user", Some('u')),
    KnownOption::with_value("--access-key", Some('e')),
    KnownOption::with_value("--cluster-name", None),
    KnownOption::with_value("--certificate-authority", None),
    KnownOption::flag("--insecure-plaintext"),
];
/// Options that are omitted with their values: secrets, and options that the retry hint adds
/// itself.
const OMITTED: [KnownOption; 6] = [
    KnownOption::with_value("--docker-password", None),
    KnownOption::with_value("--secret-key", Some('k')),
    KnownOption::with_value("--token", None),
    KnownOption::with_value("--region", Some('r')),
    KnownOption::with_value("--request-id", None),
    KnownOption::flag("--all-regions"),
];
/// Options with container arguments or variables, which may be secret. A command line that has one
/// is never shown.
const CONTAINER: [&str; 2] = ["--", "--env"];
/// Short flags without a value, which can be combined with another option: `-As ADDRESS`.
const SWITCHES: &str = "Awyh";

/// The connection options on this process's command line, such as `--context staging`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Connection {
    all: String,
    /// Only `--config`, for `pi config …`, which would write the other options to the file.
    config: String,
    /// `--server` with the cluster's address, once it is known. It replaces `all` in a command for
    /// an operator, who has another credential.
    server: Option<String>,
}

fn typed_connection() -> MutexGuard<'static, Connection> {
    static TYPED: LazyLock<Mutex<Connection>> = LazyLock::new(Mutex::default);
    TYPED.lock()
}

/// Stores the connection options for [`with_connection`]. Returns the command line without secrets,
/// or `None` if it is not safe to show.
pub(crate) fn remember(args: &[OsString]) -> Option<String> {
    let words: Vec<String> = args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    let parts = parts(&words);
    *typed_connection() = connection(&parts);
    command(&parts)
}

/// Stores the addresses of the cluster that the command line has selected.
pub(crate) fn remember_servers(servers: &[String]) {
    typed_connection().server = Some(format!("--server {}", shell_word(&servers.join(","))));
}

/// Omits `--config` from suggested `pi config` commands, because they cannot use that file.
pub(crate) fn forget_config() {
    typed_connection().config.clear();
}

/// Adds the connection options to each `pi` command in `text` that is quoted or starts an indented
/// line.
pub(crate) fn with_connection(text: &str) -> String {
    add(&typed_connection(), text)
}

fn add(connection: &Connection, text: &str) -> String {
    let mut whole = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("pi ") {
        whole.push_str(before);
        let options = match after {
            _ if !begins_command(&whole) || after.starts_with("--config") => "",
            _ if after.starts_with("config ") => &connection.config,
            _ if is_for_operator(&whole) && !connection.all.is_empty() => {
                connection.server.as_ref().unwrap_or(&connection.all)
            }
            _ => &connection.all,
        };
        // A command in single quotes cannot contain a quoted option, so it gets backticks.
        if options.contains('\'')
            && whole.ends_with('\'')
            && let Some((command, later)) = after.split_once('\'')
        {
            whole.pop();
            whole.push_str(&format!("`pi {options} {command}`"));
            rest = later;
            continue;
        }

        whole.push_str("pi ");
        if !options.is_empty() {
            whole.push_str(options);
            whole.push(' ');
        }
        rest = after;
    }
    whole + rest
}

fn begins_command(before: &str) -> bool {
    let is_indented = |(_, line): (&str, &str)| line.len() > 1 && line.trim().is_empty();
    // Within a command in backticks, a quote begins an argument, such as the context `'pi eu'`.
    let is_in_backticks = before.matches('`').count() % 2 == 1;
    let is_quoted = before.ends_with('`') || (before.ends_with(['\'', '"']) && !is_in_backticks);
    is_quoted || before.rsplit_once('\n').is_some_and(is_indented)
}

/// Whether the sentence before a command passes that command on to an operator.
fn is_for_operator(before: &str) -> bool {
    let sentence = before.rsplit(". ").next().unwrap_or_default().to_lowercase();
    ["ask an operator", "an operator can", "an operator runs"].iter().any(|phrase| sentence.contains(phrase))
}

/// How an option is treated in a suggested command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OptionKind {
    Connection,
    Omitted,
    Container,
    Other,
}

/// A word, or an option with its value.
struct Part<'a> {
    kind: OptionKind,
    words: Vec<&'a str>,
}

/// Groups the words of a command line, so that an option stays with its value.
fn parts(words: &[String]) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    let mut words = words.iter().map(String::as_str);
    while let Some(text) = words.next() {
        let word = Word::parse(text);
        let (kind, takes_value) = word.classify();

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

    /// Returns how the option is treated, and whether it takes a value.
    fn classify(&self) -> (OptionKind, bool) {
        if let Some(option) = CONNECTION.iter().find(|option| option.matches(self)) {
            (OptionKind::Connection, option.takes_value)
        } else if let Some(option) = OMITTED.iter().find(|option| option.matches(self)) {
            (OptionKind::Omitted, option.takes_value)
        } else if CONTAINER.contains(&self.long) {
            (OptionKind::Container, false)
        } else {
            (OptionKind::Other, false)
        }
    }
}

fn connection(parts: &[Part<'_>]) -> Connection {
    let shown = |matches: &dyn Fn(&&Part<'_>) -> bool| {
        let words = parts.iter().filter(matches).flat_map(|part| &part.words);
        words.map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
    };
    Connection {
        all: shown(&|part| part.kind == OptionKind::Connection),
        config: shown(&|part| part.words[0].split('=').next() == Some("--config")),
        server: None,
    }
}

fn command(parts: &[Part<'_>]) -> Option<String> {
    if parts.iter().any(|part| part.kind == OptionKind::Container) {
        return None;
    }
    // `with_connection` adds the connection options when the command is printed.
    let words = parts.iter().filter(|part| part.kind == OptionKind::Other).flat_map(|part| &part.words);
    Some(words.fold("pi".to_owned(), |shown, word| shown + " " + &shell_word(word)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &[&str]) -> Vec<String> {
        line.iter().map(|it| (*it).to_owned()).collect()
    }

    #[test]
    fn a_command_is_shown_without_secrets_regions_and_request_id() {
        let shown = |line: &[&str]| command(&parts(&words(line)));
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
        let known = |line: &[&str]| Connection {
            server: Some("--server g:1".to_owned()),
            ..connection(&parts(&words(line)))
        };
        let text = "Delete one, or ask an operator: `pi cluster set-quota a`. To list them: `pi secret list`";
        assert_eq!(
            add(&known(&["--config=alice.yaml"]), text),
            "Delete one, or ask an operator: `pi --server g:1 cluster set-quota a`. To list them: `pi \
             --config=alice.yaml secret list`"
        );
        assert_eq!(add(&known(&[]), text), text);
    }

    #[test]
    fn suggested_commands_act_on_the_same_cluster() {
        let connection = |line: &[&str]| connection(&parts(&words(line)));
        let typed =
            ["--context", "staging", "delete", "pod", "x", "-sg:1", "--insecure-plaintext", "-n", "a"];
        assert_eq!(connection(&typed).all, "--context staging -sg:1 --insecure-plaintext");
        // A password may look like an option.
        assert_eq!(connection(&["secret", "create", "--docker-password", "-ucanary"]), Connection::default());
        assert_eq!(connection(&["pod", "create", "x", "--", "cat", "-s", "canary"]), Connection::default());

        let typed = connection(&["--config=c", "-s", "g:1", "get", "pods"]);
        let text = "taken. Delete it: `pi pod delete x -r eu`, see 'pi config view' or 'pi --config d …', or run\n   pi get pods";
        assert_eq!(
            add(&typed, text),
            "taken. Delete it: `pi --config=c -s g:1 pod delete x -r eu`, see 'pi --config=c config view' or \
             'pi --config d …', or run\n   pi --config=c -s g:1 get pods"
        );
        assert_eq!(add(&Connection::default(), text), text);
        assert_eq!(
            add(&typed, "`pi config use-context 'pi eu'`"),
            "`pi --config=c config use-context 'pi eu'`"
        );
        let spaced = connection(&["--context", "a b"]);
        assert_eq!(add(&spaced, "see 'pi region list' now"), "see `pi --context 'a b' region list` now");
        assert_eq!(add(&typed, "the pi command"), "the pi command");
    }
}
