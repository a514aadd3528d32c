//! Parses and evaluates label selectors.
//!
//! The grammar, its edge cases (`a in ()`, `(,x)`) and the error texts follow Kubernetes, so `-l`
//! behaves as in kubectl. `>` and `<` are refused explicitly, because secrets have no ordered
//! labels.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::invalid::{check_size, quoted};
use crate::{Invalid, Labels, kubernetes, limits};

/// Selects the objects whose labels meet every requirement. The default selects everything.
///
/// `Display` writes a canonical form that parses to the same selector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Selector(Vec<Requirement>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Requirement {
    key: String,
    test: Test,
}

/// The condition on one label.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Test {
    Exists,
    Absent,
    In(BTreeSet<String>),
    /// Also matches if the label is absent, as in Kubernetes.
    NotIn(BTreeSet<String>),
}

impl Selector {
    /// Whether these labels meet every requirement.
    pub fn matches(&self, labels: &Labels) -> bool {
        self.0.iter().all(|requirement| {
            let value = labels.get(&requirement.key);
            match &requirement.test {
                Test::Exists => value.is_some(),
                Test::Absent => value.is_none(),
                Test::In(values) => value.is_some_and(|value| values.contains(value)),
                Test::NotIn(values) => value.is_none_or(|value| !values.contains(value)),
            }
        })
    }

    /// Whether the selector has no requirements.
    pub fn is_everything(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromStr for Selector {
    type Err = Invalid;

    /// Parses `a=b,c==d,e!=f,g in (x,y),h notin (x),i,!j`; empty text selects everything.
    fn from_str(text: &str) -> Result<Self, Invalid> {
        check_size("label_selector", text.len(), limits::SELECTOR_BYTES_MAX)?;
        let refusal =
            |why: String| Invalid::new("label_selector", format!("unable to parse {}: {why}", quoted(text)));
        Parser { tokens: tokens(text).map_err(refusal)?, at: 0 }.selector().map_err(refusal)
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, Requirement { key, test }) in self.0.iter().enumerate() {
            if at > 0 {
                f.write_str(",")?;
            }
            match test {
                Test::Exists => f.write_str(key)?,
                Test::Absent => write!(f, "!{key}")?,
                Test::In(values) => write!(f, "{key} in ({})", list(values))?,
                Test::NotIn(values) => write!(f, "{key} notin ({})", list(values))?,
            }
        }
        Ok(())
    }
}

/// Joins the values with commas. An empty value sorts first, which gives a leading comma.
fn list(values: &BTreeSet<String>) -> String {
    values.iter().map(String::as_str).collect::<Vec<_>>().join(",")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token<'a> {
    /// A key, a value, or the operator `in` or `notin`. The position determines which.
    Word(&'a str),
    Symbol(&'a str),
    End,
}

impl fmt::Display for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Token::Word(text) | Token::Symbol(text) => write!(f, "{}", text.escape_debug()),
            Token::End => Ok(()),
        }
    }
}

const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];
const SYMBOLS: [char; 7] = ['=', '!', '(', ')', ',', '>', '<'];

fn tokens(text: &str) -> Result<Vec<Token<'_>>, String> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start_matches(SPACES);
    while let Some(first) = rest.chars().next() {
        if matches!(first, '>' | '<') {
            return Err(format!("the operator '{first}' is not supported: use '=', '!=', 'in' or 'notin'"));
        }
        let word_bytes = rest.find(|c| SPACES.contains(&c) || SYMBOLS.contains(&c)).unwrap_or(rest.len());
        let (token, bytes) = match word_bytes {
            0 if rest.starts_with("==") || rest.starts_with("!=") => (Token::Symbol(&rest[..2]), 2),
            0 => (Token::Symbol(&rest[..1]), 1),
            bytes => (Token::Word(&rest[..bytes]), bytes),
        };
        tokens.push(token);
        rest = rest[bytes..].trim_start_matches(SPACES);
    }
    Ok(tokens)
}

struct Parser<'a> {
    tokens: Vec<Token<'a>>,
    at: usize,
}

impl<'a> Parser<'a> {
    fn peek(&self) -> Token<'a> {
        self.tokens.get(self.at).copied().unwrap_or(Token::End)
    }

    fn next(&mut self) -> Token<'a> {
        let token = self.peek();
        self.at += 1;
        token
    }

    /// Consumes the next token if it is this symbol.
    fn symbol(&mut self, symbol: &str) -> bool {
        let is_next = self.peek() == Token::Symbol(symbol);
        self.at += usize::from(is_next);
        is_next
    }

    /// Consumes the next token if it is a word.
    fn word(&mut self) -> Option<String> {
        let Token::Word(word) = self.peek() else { return None };
        self.at += 1;
        Some(word.to_owned())
    }

    fn expected(&self, what: &str) -> String {
        format!("found '{}', expected: {what}", self.peek())
    }

    fn selector(mut self) -> Result<Selector, String> {
        let mut requirements = Vec::new();
        let mut start = "!, identifier, or 'end of string'";
        while self.peek() != Token::End {
            if !requirements.is_empty() && !self.symbol(",") {
                return Err(self.expected("',' or 'end of string'"));
            }
            if !matches!(self.peek(), Token::Word(_) | Token::Symbol("!")) {
                return Err(self.expected(start));
            }
            requirements.push(self.requirement()?);
            start = "identifier after ','";
        }
        Ok(Selector(requirements))
    }

    fn requirement(&mut self) -> Result<Requirement, String> {
        let is_negated = self.symbol("!");
        let key = self.word().ok_or_else(|| self.expected("identifier"))?;
        kubernetes::qualified_name(&key).map_err(|why| format!("key {}: {why}", quoted(&key)))?;
        let test = match self.peek() {
            // After `!key` nothing but a comma may follow, which `selector` checks.
            _ if is_negated => Test::Absent,
            Token::End | Token::Symbol(",") => Test::Exists,
            _ => self.operation()?,
        };
        if let Test::In(values) | Test::NotIn(values) = &test {
            for value in values {
                kubernetes::label_value(value)
                    .map_err(|why| format!("value {} of key {}: {why}", quoted(value), quoted(&key)))?;
            }
        }
        Ok(Requirement { key, test })
    }

    fn operation(&mut self) -> Result<Test, String> {
        match self.next() {
            Token::Symbol("=" | "==") => Ok(Test::In(self.exact_value()?)),
            Token::Symbol("!=") => Ok(Test::NotIn(self.exact_value()?)),
            Token::Word("in") => Ok(Test::In(self.values()?)),
            Token::Word("notin") => Ok(Test::NotIn(self.values()?)),
            other => Err(format!("found '{other}', expected: '=', '!=', '==', 'in', 'notin'")),
        }
    }

    /// Parses one value. An omitted value is the empty string.
    fn exact_value(&mut self) -> Result<BTreeSet<String>, String> {
        match self.peek() {
            Token::End | Token::Symbol(",") | Token::Word(_) => Ok([self.word().unwrap_or_default()].into()),
            Token::Symbol(_) => Err(self.expected("identifier")),
        }
    }

    /// Parses `(x,y)`. An omitted value, as in `()` or `(,x)`, is the empty string.
    fn values(&mut self) -> Result<BTreeSet<String>, String> {
        if !self.symbol("(") {
            return Err(self.expected("'('"));
        }
        let mut values = BTreeSet::new();
        loop {
            if !matches!(self.peek(), Token::Word(_) | Token::Symbol("," | ")")) {
                return Err(self.expected("',', ')' or identifier"));
            }
            values.insert(self.word().unwrap_or_default());
            match self.next() {
                Token::Symbol(",") => {}
                Token::Symbol(")") => return Ok(values),
                other => return Err(format!("found '{other}', expected: ',' or ')'")),
            }
        }
    }
}
