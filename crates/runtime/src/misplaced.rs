//! Recognizes the text of a file where a path is expected, as when a CI variable holds the text and
//! not the file. An error about that "path" would print a key or a payload into a log. Also hides a
//! secret key that was given in place of any other value.

use std::ops::Range;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use clap::error::ErrorKind;
use clap::{ArgMatches, Command, Parser};

/// How the first line of a private key ends in PEM.
const PEM_KEY: &str = "PRIVATE KEY-----";
/// A shorter name, such as `backups/today`, may be the base64 of a text by chance.
const BASE64_BYTES_MIN: usize = 24;
/// How the text of a secret key begins.
const KEY_PREFIX: &str = "pisk_";
/// A secret key has more characters after its prefix, and a directory such as `tropisk_hage` fewer.
const KEY_CHARACTERS_MIN: usize = 24;
/// What a message shows instead of a secret key.
const HIDDEN_KEY: &str = "<a secret key, not shown>";
/// The longest name of a file on Linux and macOS.
const NAME_BYTES_MAX: usize = 255;

/// The refusal of a file's text as a path. The message quotes no command of `pi`, which would be
/// completed with the user's `--config`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected the path of a file, but got what looks like a file's text. It is not shown, because it may \
     contain a key or a password. Save the text in a file with mode 0600, and give that file's path"
)]
pub struct TextAsPath;

/// Refuses a path that is the text of a credential, a key, a token, a payload or a manifest, plain
/// or in base64.
pub fn check_path(path: &Path) -> Result<(), TextAsPath> {
    let text = path.to_string_lossy();
    // Some options take a list of paths.
    let is_too_long = text.split(['/', ',']).any(|name| name.len() > NAME_BYTES_MAX);
    let is_text = is_too_long || is_document(&text) || is_document(&base64_decoded(&text));

    if is_text && !path.exists() { Err(TextAsPath) } else { Ok(()) }
}

/// Applies [`check_path`] to every argument of a parsed command line whose type is a path.
pub fn check_arguments(command: &Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    for arg in command.get_arguments() {
        let paths = matches.try_get_many::<PathBuf>(arg.get_id().as_str()).ok().flatten();
        if let Some(why) = paths.into_iter().flatten().find_map(|path| check_path(path).err()) {
            let name = arg.get_long().map_or_else(|| arg.to_string(), |long| format!("--{long}"));
            return Err(clap::Error::raw(ErrorKind::InvalidValue, format!("{name}: {why}\n")));
        }
    }

    let inner = matches.subcommand().and_then(|(name, inner)| Some((command.find_subcommand(name)?, inner)));
    inner.map_or(Ok(()), |(command, matches)| check_arguments(command, matches))
}

/// Like [`Parser::parse`], but no error shows a file's text that was given in place of a path.
pub fn parse_arguments<P: Parser>() -> P {
    let has_text = || std::env::args_os().any(|word| check_path(word.as_ref()).is_err());
    let mut command = P::command();
    let parsed = match command.try_get_matches_from_mut(std::env::args_os()) {
        Ok(matches) => check_arguments(&command, &matches).and_then(|()| P::from_arg_matches(&matches)),
        // PEM and YAML can begin with dashes, so clap would quote them as unknown options.
        Err(error) if error.use_stderr() && has_text() => {
            Err(clap::Error::raw(ErrorKind::InvalidValue, format!("{TextAsPath}\n")))
        }
        Err(error) => Err(error),
    };
    parsed.unwrap_or_else(|error| error.exit())
}

/// `message` with a remark in place of each secret key, which it may quote as an invalid value.
pub fn without_keys(message: &str) -> String {
    let mut shown = message.to_owned();
    while let Some(key) = first_key(&shown) {
        shown.replace_range(key, HIDDEN_KEY);
    }
    shown
}

/// Whether `text` contains a secret key or a private key, plain or in base64.
pub(crate) fn contains_key(text: &str) -> bool {
    has_key(text) || has_key(&base64_decoded(text))
}

/// A shell may have turned the line breaks of YAML into spaces.
fn is_document(text: &str) -> bool {
    let start = text.trim_start_matches([' ', '\u{feff}', '\'', '"']);
    let is_json = start.starts_with(['{', '[']) && text.contains(':');
    let is_jwt = start.starts_with("eyJ") && text.matches('.').count() >= 2;
    is_json || is_jwt || text.contains('\n') || text.contains("apiVersion:") || has_key(text)
}

fn has_key(text: &str) -> bool {
    text.contains(PEM_KEY) || first_key(text).is_some()
}

/// The place of the first secret key in `text`.
fn first_key(text: &str) -> Option<Range<usize>> {
    let is_of_key = |it: &u8| it.is_ascii_alphanumeric() || b"-_".contains(it);
    text.match_indices(KEY_PREFIX).find_map(|(start, _)| {
        let body = start + KEY_PREFIX.len();
        let characters = text[body..].bytes().take_while(is_of_key).count();
        (characters >= KEY_CHARACTERS_MIN).then_some(start..body + characters)
    })
}

/// Empty unless `text` is a text in base64. A shell may have turned its line breaks into spaces.
fn base64_decoded(text: &str) -> String {
    let bytes = STANDARD_NO_PAD.decode(text.replace([' ', '\r', '='], "")).unwrap_or_default();
    String::from_utf8(bytes).ok().filter(|text| text.len() >= BASE64_BYTES_MIN).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_files_text_is_refused_in_any_form_and_an_odd_name_is_not() {
        for text in [
            r#"{"auths":{"r.test":{"auth":"Ym9iOnB3"}}}"#,
            "apiVersion: v1\nkind: Secret\n",
            "apiVersion: v1 kind: Secret stringData:",
            "-----BEGIN EC PRIVATE KEY----- MHcCAQ -----END EC PRIVATE KEY-----",
            "eyJhbGciOiJub25lIn0.eyJzdWIiOiJib2IifQ.c2ln",
        ] {
            assert_eq!(check_path(Path::new(text)), Err(TextAsPath), "{text}");
            assert_eq!(check_path(Path::new(&STANDARD_NO_PAD.encode(text))), Err(TextAsPath), "{text}");
        }

        let list = "manifest.yaml,".repeat(20);
        for name in ["backup-{date}", "{{name}}/key", "12:00.pibackup", "YQpi", "eyJ.json", &list] {
            assert_eq!(check_path(Path::new(name)), Ok(()), "{name}");
        }
    }
}
