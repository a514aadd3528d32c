//! Builds a [`Node`] tree from YAML parser events, with kubectl's rules for aliases, merge keys and
//! tags. [`super::scalar`] resolves unquoted values. Warns where such a rule changes what the
//! author probably meant.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use pi_types::document::{Node, Text};
use serde_saphyr::granit_parser::{
    ErrorKind, Event, Options, Parser, ScalarStyle, ScanError, Span, StrInput, Tag,
};
use zeroize::Zeroizing;

use super::scalar;

/// Maximum JSON size of a document's expanded aliases. Nested aliases grow exponentially.
const ALIASED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A YAML error. Line and column start at 1.
pub(super) struct ParseError {
    pub(super) line: usize,
    pub(super) column: usize,
    pub(super) what: &'static str,
}

/// Fields of a pod that hold file permissions, for which octal numbers are usual.
const OCTAL_FIELDS: [&str; 2] = ["mode", "defaultMode"];

/// A place where one of kubectl's rules changed a key or a value. Line and column start at 1.
pub(super) struct Warning {
    pub(super) line: usize,
    pub(super) column: usize,
    pub(super) what: String,
}

/// The documents of a text, and the warnings about them.
pub(super) struct Parsed {
    pub(super) documents: Vec<Node>,
    pub(super) warnings: Vec<Warning>,
}

/// Parses all documents in `text`.
pub(super) fn read(text: &str) -> Result<Parsed, ParseError> {
    let mut options = Options::default();
    options.set_emit_comments(false);
    let parser = Parser::new_from_str_with_options(text, options);
    let mut reader = Reader { text, parser, anchors: BTreeMap::new(), aliased: 0, warnings: Vec::new() };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(Parsed { documents, warnings: reader.warnings }),
            (Event::StreamStart | Event::DocumentStart(..) | Event::DocumentEnd, _) => {}
            (event, span) => documents.push(reader.node(event, span)?),
        }
    }
}

struct Reader<'t> {
    text: &'t str,
    parser: Parser<'t, StrInput<'t>>,
    /// Anchored nodes, by the parser's anchor id.
    anchors: BTreeMap<usize, Node>,
    /// The JSON size of the aliases expanded so far, in bytes.
    aliased: usize,
    warnings: Vec<Warning>,
}

/// The entries of a mapping; `true` marks those that came from a merge.
type Entries = Vec<(Text, Node, bool)>;

impl<'t> Reader<'t> {
    fn next(&mut self) -> Result<(Event<'t>, Span), ParseError> {
        match self.parser.next_event() {
            Some(Ok(event)) => Ok(event),
            Some(Err(error)) => Err(self.explained(&error)),
            None => Err(ParseError { line: 1, column: 1, what: "not valid YAML" }),
        }
    }

    fn warn(&mut self, span: Span, what: impl Into<String>) {
        self.warnings.push(Warning {
            line: span.start.line(),
            column: span.start.col() + 1,
            what: what.into(),
        });
    }

    fn node(&mut self, event: Event<'t>, span: Span) -> Result<Node, ParseError> {
        let (node, anchor) = match event {
            Event::Alias(anchor) => return self.alias(anchor, span),
            Event::Scalar(text, style, anchor, tag) => {
                let is_bare = style == ScalarStyle::Plain && tag.is_none();
                if is_bare && let Some(what) = scalar::value_warning(&text) {
                    self.warn(span, what);
                }
                (scalar_node(text, style, tag.as_deref()).map_err(|what| error_at(span, what))?, anchor)
            }
            Event::SequenceStart(_, anchor, _) => {
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        (Event::SequenceEnd, _) => break,
                        (event, span) => items.push(self.node(event, span)?),
                    }
                }
                (Node::Seq(items), anchor)
            }
            Event::MappingStart(_, anchor, _) => (self.mapping()?, anchor),
            _ => return Err(error_at(span, "not valid YAML")),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn alias(&mut self, anchor: usize, span: Span) -> Result<Node, ParseError> {
        let Some(node) = self.anchors.get(&anchor) else {
            return Err(error_at(span, "an alias stands inside of what it names"));
        };
        self.aliased += node.bytes();
        if self.aliased > ALIASED_BYTES_MAX {
            return Err(error_at(span, "the aliases stand for more than 16 MiB"));
        }
        Ok(node.clone())
    }

    fn mapping(&mut self) -> Result<Node, ParseError> {
        let mut entries = Entries::new();
        loop {
            let (event, span) = self.next()?;
            let key = match event {
                Event::MappingEnd => break,
                Event::Scalar(text, ScalarStyle::Plain, _, None) if text == "<<" => {
                    self.merge_next(&mut entries, span)?;
                    continue;
                }
                Event::Scalar(text, ScalarStyle::Plain, 0, None) => self.plain_key(&text, span)?,
                event => match self.node(event, span)? {
                    Node::String(text) => text.to_string(),
                    Node::Bool(value) => value.to_string(),
                    Node::Number(number) => number.to_string(),
                    _ => return Err(error_at(span, "a key must be text")),
                },
            };
            let value = self.value_of(&key)?;
            let key = Zeroizing::new(key);
            match entries.iter_mut().find(|(other, _, is_merged)| *is_merged && *other == key) {
                Some(entry) => *entry = (key, value, false),
                None => entries.push((key, value, false)),
            }
        }
        Ok(Node::Map(entries.into_iter().map(|(key, value, _)| (key, value)).collect()))
    }

    fn plain_key(&mut self, text: &str, span: Span) -> Result<String, ParseError> {
        let key = scalar::key(text).map_err(|what| error_at(span, what))?;
        if key != text {
            self.warn(
                span,
                format!("the key {text} is read as {key}, as in kubectl. To keep it, write {text:?}"),
            );
        }
        Ok(key)
    }

    /// Reads the value that follows `key`.
    fn value_of(&mut self, key: &str) -> Result<Node, ParseError> {
        let (event, span) = self.next()?;
        let earlier_warnings = self.warnings.len();
        let value = self.node(event, span)?;

        if OCTAL_FIELDS.contains(&key) && matches!(value, Node::Number(_)) {
            self.warnings.truncate(earlier_warnings);
        }
        Ok(value)
    }

    /// Reads the value of the merge key at `key_span`, and merges it into `entries`.
    fn merge_next(&mut self, entries: &mut Entries, key_span: Span) -> Result<(), ParseError> {
        let count_own = |entries: &Entries| entries.iter().filter(|(.., is_merged)| !is_merged).count();
        let own_before = count_own(entries);

        let (event, span) = self.next()?;
        let merged = self.node(event, span)?;
        merge(entries, merged).map_err(|what| error_at(span, what))?;

        if count_own(entries) < own_before {
            self.warn(
                key_span,
                "<< overrides a key before it, as in kubectl. To keep that key's value, put << first",
            );
        }
        Ok(())
    }

    /// Converts a parser error, with hints for common copy-and-paste mistakes. Never quotes the
    /// input, which may contain credentials.
    fn explained(&self, error: &ScanError) -> ParseError {
        let (line, column) = (error.marker().line(), error.marker().col() + 1);
        let near = self.text.lines().skip(line.saturating_sub(2)).take(2);
        let has = |c: char| near.clone().any(|line| line.contains(c));
        let what = match error.kind() {
            ErrorKind::TabNotAllowed | ErrorKind::TabInBlockIndentation => {
                "indent with spaces, not with tabs"
            }
            ErrorKind::UnknownAnchor => "an alias names nothing that stands before it",
            ErrorKind::BomInsideDocument => "a byte-order mark stands inside of the text: remove it",
            _ if near.clone().any(|line| line.starts_with("```")) => "remove the Markdown marks ```",
            _ if has('\u{a0}') => "not valid YAML: a non-breaking space stands here, type a normal one",
            _ if has('\t') => "not valid YAML: indent with spaces, not with tabs",
            _ => "not valid YAML",
        };
        ParseError { line, column, what }
    }
}

fn error_at(span: Span, what: &'static str) -> ParseError {
    ParseError { line: span.start.line(), column: span.start.col() + 1, what }
}

fn scalar_node(text: Cow<'_, str>, style: ScalarStyle, tag: Option<&Tag>) -> Result<Node, &'static str> {
    let string = |text: Cow<'_, str>| Node::String(Zeroizing::new(text.into_owned()));
    let core = tag.and_then(|tag| tag.suffix_in_namespace("tag:yaml.org,2002:"));
    match (tag, core.as_deref()) {
        (None, _) if style == ScalarStyle::Plain => scalar::value(&text),
        (_, Some("binary")) => {
            let compact = Zeroizing::new(text.split_ascii_whitespace().collect::<String>());
            let bytes = base64::engine::general_purpose::STANDARD.decode(compact.as_bytes());
            let decoded = bytes.ok().and_then(|it| String::from_utf8(it).ok());
            decoded
                .map(|it| Node::String(Zeroizing::new(it)))
                .ok_or("a !!binary value is not the base64 of text")
        }
        (_, Some(kind @ ("null" | "bool" | "int" | "float"))) => {
            let node = scalar::value(&text)?;
            let is_kind = match &node {
                Node::Null => kind == "null",
                Node::Bool(_) => kind == "bool",
                Node::Number(number) => {
                    kind == "float" || (kind == "int" && !text.contains('.') && !number.is_f64())
                }
                _ => false,
            };
            if is_kind { Ok(node) } else { Err("a value is not of the type that its tag names") }
        }
        _ => Ok(string(text)),
    }
}

/// Applies a merge key (`<<`). As in kubectl, merged entries override earlier keys, and later keys
/// override merged entries. In a list of mappings, the first one wins.
fn merge(entries: &mut Entries, merged: Node) -> Result<(), &'static str> {
    let merged = match merged {
        Node::Map(merged) => merged,
        Node::Seq(items) => {
            for item in items.into_iter().rev() {
                match item {
                    Node::Map(_) => merge(entries, item)?,
                    _ => return Err("<< takes an object or a list of objects"),
                }
            }
            return Ok(());
        }
        _ => return Err("<< takes an object or a list of objects"),
    };
    for (key, value) in merged {
        match entries.iter_mut().find(|(other, ..)| *other == key) {
            Some(entry) => *entry = (key, value, true),
            None => entries.push((key, value, true)),
        }
    }
    Ok(())
}
