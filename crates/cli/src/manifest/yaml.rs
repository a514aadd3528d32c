//! Builds a [`Node`] tree from YAML parser events, with kubectl's rules for aliases, merge keys and
//! tags. [`super::scalar`] resolves unquoted values. Warns where a merge overwrites a value,
//! because that can remove a credential's restriction.
//!
//! Time is linear in the text, and a [`Budget`] limits the memory.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use pi_client::yaml_syntax;
use pi_types::document::{Node, Text};
use serde_json::Value;
use serde_saphyr::granit_parser::{
    ErrorKind, Event, Options, Parser, ScalarStyle, ScanError, Span, StrInput, Tag,
};
use zeroize::Zeroizing;

use super::budget::{Budget, small_list};
use super::scalar;

/// The prefix that `!!` stands for.
const CORE_TAGS: &str = "tag:yaml.org,2002:";
/// The memory of a node without its text.
const NODE_BYTES: usize = size_of::<Node>();
/// Maximum nesting with all aliases expanded, the same as for JSON. Reading, copying and dropping a
/// node are recursive, and a level takes up to 9 kB of a thread's 2 MiB in an unoptimised build.
const DEPTH_MAX: usize = 128;
const TOO_DEEP: &str = "the document is nested more than 128 levels deep";

/// An error or a warning. Line and column start at 1.
pub(super) struct Problem {
    pub(super) line: usize,
    pub(super) column: usize,
    pub(super) what: Cow<'static, str>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}: {}", self.line, self.column, self.what)
    }
}

/// The documents of a text, and the warnings about them.
pub(super) struct Parsed {
    pub(super) documents: Vec<Node>,
    pub(super) warnings: Vec<Problem>,
}

pub(super) fn read(text: &str, budget: &mut Budget) -> Result<Parsed, Problem> {
    let mut options = Options::default();
    options.set_emit_comments(false);
    let parser = Parser::new_from_str_with_options(text, options);
    let mut reader = Reader {
        text,
        parser,
        anchors: BTreeMap::new(),
        budget,
        built_bytes: 0,
        depth: 0,
        deepest: 0,
        warnings: Vec::new(),
    };

    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamEnd { .. }, _) => return Ok(Parsed { documents, warnings: reader.warnings }),
            (Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. }, _) => {}
            (event, span) => documents.push(reader.node(event, span)?),
        }
    }
}

struct Reader<'t> {
    text: &'t str,
    parser: Parser<'t, StrInput<'t>>,
    /// Anchored nodes, by the parser's anchor id.
    anchors: BTreeMap<usize, Anchored>,
    budget: &'t mut Budget,
    /// The memory of all nodes so far. Its growth while a node is read is that node's size.
    built_bytes: usize,
    /// The nesting level of the current node.
    depth: usize,
    /// The deepest level within the current node so far.
    deepest: usize,
    warnings: Vec<Problem>,
}

struct Anchored {
    node: Node,
    bytes: usize,
    /// How many levels the node has, itself included.
    levels: usize,
}

/// The entries of a mapping that is being read.
#[derive(Default)]
struct Entries {
    list: Vec<Entry>,
    /// The position of each key's first entry. Only a merge needs it, so it is filled on demand.
    positions: BTreeMap<String, usize>,
    /// How many entries of `list` are in `positions`.
    indexed: usize,
}

struct Entry {
    key: Text,
    value: Node,
    is_merged: bool,
}

impl Entries {
    /// Adds an entry that the mapping spells out. It overrides a merged one, and otherwise stays
    /// beside an equal key, which the caller refuses.
    fn add_own(&mut self, key: Text, value: Node) {
        let merged = self.positions.get(key.as_str()).copied().filter(|at| self.list[*at].is_merged);
        self.put(merged, Entry { key, value, is_merged: false });
    }

    /// Adds an entry from a `<<` merge. Returns whether it overrode one that was spelled out.
    fn add_merged(&mut self, key: Text, value: Node) -> bool {
        for (at, entry) in (self.indexed..).zip(&self.list[self.indexed..]) {
            self.positions.entry(entry.key.to_string()).or_insert(at);
        }
        let at = *self.positions.entry(key.to_string()).or_insert(self.list.len());
        let earlier = (at < self.list.len()).then_some(at);
        let overrides_own = earlier.is_some_and(|at| !self.list[at].is_merged);

        self.put(earlier, Entry { key, value, is_merged: true });
        self.indexed = self.list.len();
        overrides_own
    }

    fn put(&mut self, position: Option<usize>, entry: Entry) {
        match position {
            Some(at) => self.list[at] = entry,
            None => self.list.push(entry),
        }
    }
}

impl<'t> Reader<'t> {
    fn next(&mut self) -> Result<(Event<'t>, Span), Problem> {
        match self.parser.next_event() {
            Some(Ok(event)) => Ok(event),
            Some(Err(error)) => Err(self.explained(&error)),
            None => Err(Problem { line: 1, column: 1, what: "not valid YAML".into() }),
        }
    }

    fn node(&mut self, event: Event<'t>, span: Span) -> Result<Node, Problem> {
        self.budget.count_value().map_err(|what| problem_at(span, what))?;
        if let Event::Alias { anchor_id, .. } = event {
            return self.alias(anchor_id, span);
        }

        // Measure the node while reading it, because each alias of it costs as much again.
        let bytes_before = self.built_bytes;
        let deepest_before = std::mem::take(&mut self.deepest);
        self.depth += 1;
        self.reach(self.depth, span)?;
        let (node, anchor) = self.content(event, span)?;
        self.depth -= 1;

        // Storing an anchored node is its first copy.
        if anchor != 0 {
            let bytes = self.built_bytes - bytes_before;
            self.count_copy(bytes, span)?;
            self.anchors
                .insert(anchor, Anchored { node: node.clone(), bytes, levels: self.deepest - self.depth });
        }

        self.deepest = self.deepest.max(deepest_before);
        Ok(node)
    }

    /// Records that the document reaches this nesting level. Fails beyond [`DEPTH_MAX`].
    fn reach(&mut self, depth: usize, span: Span) -> Result<(), Problem> {
        self.deepest = self.deepest.max(depth);
        if depth > DEPTH_MAX { Err(problem_at(span, TOO_DEEP)) } else { Ok(()) }
    }

    /// Reads a node other than an alias. Returns it with its anchor, or with 0.
    fn content(&mut self, event: Event<'t>, span: Span) -> Result<(Node, usize), Problem> {
        self.built_bytes += NODE_BYTES;
        Ok(match event {
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                self.built_bytes += value.len();
                (scalar_node(value, style, tag.as_deref()).map_err(|what| problem_at(span, what))?, anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } => {
                let mut items = small_list();
                loop {
                    match self.next()? {
                        (Event::SequenceEnd { .. }, _) => break,
                        (event, span) => items.push(self.node(event, span)?),
                    }
                }
                (Node::Seq(items), anchor_id)
            }
            Event::MappingStart { anchor_id, .. } => (self.mapping()?, anchor_id),
            _ => return Err(problem_at(span, "not valid YAML")),
        })
    }

    fn alias(&mut self, anchor: usize, span: Span) -> Result<Node, Problem> {
        let Some(&Anchored { bytes, levels, .. }) = self.anchors.get(&anchor) else {
            return Err(problem_at(span, "recursive YAML aliases are not supported"));
        };
        self.count_copy(bytes, span)?;
        self.reach(self.depth + levels, span)?;
        self.built_bytes += bytes;
        Ok(self.anchors[&anchor].node.clone())
    }

    fn mapping(&mut self) -> Result<Node, Problem> {
        let mut entries = Entries { list: small_list(), ..Entries::default() };
        loop {
            let (event, span) = self.next()?;
            let key = match event {
                Event::MappingEnd { .. } => break,
                Event::Scalar { value, style, tag, .. } if is_merge_key(&value, style, tag.as_deref()) => {
                    self.merge_next(&mut entries, span)?;
                    continue;
                }
                Event::Scalar {
                    value, style: ScalarStyle::Plain { .. }, anchor_id: 0, tag: None, ..
                } => scalar::key(&value).map_err(|what| problem_at(span, what))?,
                Event::Scalar { value, anchor_id: 0, tag: None, .. } => value.into_owned(),
                event => match self.node(event, span)? {
                    Node::String(text) => text.to_string(),
                    Node::Bool(value) => value.to_string(),
                    Node::Number(number) => number.to_string(),
                    _ => return Err(problem_at(span, "a YAML key must be a string")),
                },
            };

            let (event, span) = self.next()?;
            let value = self.node(event, span)?;
            self.built_bytes += NODE_BYTES + key.len();
            entries.add_own(Zeroizing::new(key), value);
        }

        Ok(Node::Map(entries.list.into_iter().map(|entry| (entry.key, entry.value)).collect()))
    }

    /// Reads the value of the merge key (`<<`) at `key_span`, and merges it into `entries`. As in
    /// kubectl, merged entries override earlier keys, and later keys override merged entries. In a
    /// list of mappings, the first one wins.
    fn merge_next(&mut self, entries: &mut Entries, key_span: Span) -> Result<(), Problem> {
        let (event, span) = self.next()?;
        let mappings = match self.node(event, span)? {
            Node::Seq(items) => items,
            single => vec![single],
        };

        let mut overrides_own = false;
        for mapping in mappings.into_iter().rev() {
            let Node::Map(merged) = mapping else {
                return Err(problem_at(
                    span,
                    "the value of the YAML merge key '<<' must be an object or a list of objects",
                ));
            };
            for (key, value) in merged {
                // Nested merges move an entry once for each level.
                self.count_copy(NODE_BYTES + key.len(), span)?;
                overrides_own |= entries.add_merged(key, value);
            }
        }

        if overrides_own {
            self.warnings.push(problem_at(
                key_span,
                "the YAML merge key '<<' overwrites an earlier value, as in kubectl. To keep that value, \
                 move '<<' to the top of the object",
            ));
        }
        Ok(())
    }

    fn count_copy(&mut self, bytes: usize, span: Span) -> Result<(), Problem> {
        self.budget.count_copy(bytes).map_err(|what| problem_at(span, what))
    }

    fn explained(&self, error: &ScanError) -> Problem {
        let what = match error.kind() {
            ErrorKind::RecursionLimitExceeded => TOO_DEEP.into(),
            _ => yaml_syntax::cause(error, self.text),
        };
        Problem { line: error.marker().line(), column: error.marker().col() + 1, what }
    }
}

fn problem_at(span: Span, what: &'static str) -> Problem {
    Problem { line: span.start.line(), column: span.start.col() + 1, what: what.into() }
}

/// yq writes every merge key with its tag, as `!!merge <<`. kubectl also merges `! <<`.
fn is_merge_key(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> bool {
    text == "<<"
        && match tag {
            Some(tag) if tag.parts() == ("", "!") => true,
            Some(tag) => tag.suffix_in_namespace(CORE_TAGS).as_deref() == Some("merge"),
            None => matches!(style, ScalarStyle::Plain { .. }),
        }
}

fn scalar_node(text: Cow<'_, str>, style: ScalarStyle, tag: Option<&Tag>) -> Result<Node, &'static str> {
    let string = |text: Cow<'_, str>| Node::String(Zeroizing::new(text.into_owned()));
    let core = tag.and_then(|tag| tag.suffix_in_namespace(CORE_TAGS));
    match (tag, core.as_deref()) {
        (None, _) if matches!(style, ScalarStyle::Plain { .. }) => scalar::value(&text),
        (_, Some("binary")) => {
            let compact = Zeroizing::new(text.split_ascii_whitespace().collect::<String>());
            let bytes = base64::engine::general_purpose::STANDARD.decode(compact.as_bytes());
            let decoded = bytes.ok().and_then(|bytes| String::from_utf8(bytes).ok());
            decoded
                .map(|text| Node::String(Zeroizing::new(text)))
                .ok_or("a !!binary value must be base64-encoded UTF-8 text")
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
            if is_kind { Ok(node) } else { Err("a value does not match the type of its YAML tag") }
        }
        _ => Ok(string(text)),
    }
}

/// The documents as the JSON that Kubernetes makes of them. Fails if the text is not valid YAML, or
/// an object has a key twice. The error quotes no value.
pub(crate) fn to_json(text: &str) -> Result<Vec<Value>, String> {
    let documents = read(text, &mut Budget::default()).map_err(|error| error.to_string())?.documents;
    if let Some(key) = documents.iter().find_map(Node::duplicate_key) {
        return Err(format!("the field {key} is given twice. Remove one of the two"));
    }
    Ok(documents.iter().map(Node::to_json).collect())
}

/// Describes the first YAML syntax error and its position. `None` if the text is valid.
pub(crate) fn syntax_error(text: &str) -> Option<String> {
    Some(read(text, &mut Budget::default()).err()?.to_string())
}
