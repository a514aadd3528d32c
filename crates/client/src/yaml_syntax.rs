//! Explains a YAML syntax error in a configuration, a credential file or a manifest.

use std::borrow::Cow;

use serde_saphyr::granit_parser::{ErrorKind, ScanError};

/// The cause of `error` in `text`, with hints for common mistakes and for what only kubectl
/// accepts. Never quotes the text, which may contain credentials.
pub fn cause(error: &ScanError, text: &str) -> Cow<'static, str> {
    let (line, column) = (error.marker().line(), error.marker().col());
    let near = text.lines().skip(line.saturating_sub(2)).take(2);
    let has = |c: char| near.clone().any(|line| line.contains(c));
    let rest = text.lines().nth(line.saturating_sub(1)).unwrap_or_default().chars().skip(column);
    let word = String::from_iter(rest.take_while(|c| !c.is_whitespace()));

    let what = match error.kind() {
        ErrorKind::TabNotAllowed | ErrorKind::TabInBlockIndentation => {
            "not valid YAML: indent with spaces, not with tabs"
        }
        _ if word.starts_with('*') && word.ends_with(':') => {
            "not valid YAML: put a space between the alias and the colon"
        }
        ErrorKind::UnknownAnchor => "an alias refers to an undefined anchor",
        ErrorKind::BomInsideDocument => "unexpected byte order mark inside the document. Remove it",
        ErrorKind::CommentNotSeparated => "not valid YAML: put a space before the comment's #",
        ErrorKind::PlainScalarStartsWithDashFlowIndicator | ErrorKind::BlockEntryInFlowCollection => {
            "not valid YAML: inside brackets, put a single - in quotes"
        }
        ErrorKind::UnknownQuotedScalarEscape => {
            "not valid YAML: this string has an unknown escape. In double quotes, write \\' as ', and a \
                 backslash as \\\\"
        }
        _ if near.clone().any(|line| line.starts_with("```")) => {
            "not valid YAML: remove the Markdown code fence (```)"
        }
        _ if has('\u{a0}') => "not valid YAML: replace the non-breaking space with a normal space",
        _ if has('\t') => "not valid YAML: indent with spaces, not with tabs",
        // The parser's own message would show the character.
        ErrorKind::UnexpectedCharacter { .. } => {
            "not valid YAML: unexpected character. Put the value in quotes"
        }
        kind => return format!("not valid YAML: {kind}").into(),
    };
    what.into()
}
