//! Parses JSONPath templates. It refuses a filter that the parent module cannot evaluate, which
//! would otherwise match nothing.

use serde_json::Value;

use super::{Comparison, Part, Path, Step, Template};

/// Maximum nesting of ranges and filters. Parsing and evaluating them is recursive.
const DEPTH_MAX: usize = 32;
/// Maximum number of `..` in a path and the paths around it. Each one multiplies the matches.
const DESCENTS_MAX: usize = 6;

impl Template {
    /// Parses a template. Text without braces is a single path, as in kubectl's `--sort-by`.
    pub(crate) fn parse(text: &str) -> Result<Template, String> {
        if !text.contains('{') {
            let text = text.trim();
            // The leading dot is optional, as in kubectl's `--sort-by`.
            let begins_with_field = text.starts_with(|c: char| c.is_ascii_alphabetic());
            let text = if begins_with_field { format!(".{text}") } else { text.to_owned() };
            let mut reader = Reader::new(&text);
            let path = reader.path(&mut Scope::default())?;
            return match reader.peek() {
                None => Ok(reader.into_template(vec![Part::Path(path)])),
                Some(c) => Err(format!("unexpected {c:?} after the path")),
            };
        }

        let mut reader = Reader::new(text);
        let parts = reader.parts(Scope::default())?;
        Ok(reader.into_template(parts))
    }
}

/// What surrounds the text that is being parsed.
#[derive(Clone, Copy, Default)]
struct Scope {
    /// The number of ranges and filters.
    depth: usize,
    /// The number of `..`.
    descents: usize,
    in_filter: bool,
}

impl Scope {
    fn nested(self) -> Result<Scope, String> {
        if self.depth == DEPTH_MAX {
            return Err(format!("ranges and filters are nested too deeply (limit {DEPTH_MAX} levels)"));
        }
        Ok(Scope { depth: self.depth + 1, ..self })
    }

    fn descended(self) -> Result<Scope, String> {
        if self.descents == DESCENTS_MAX {
            return Err(format!("too many `..` are nested (limit {DESCENTS_MAX}). Name the fields instead"));
        }
        Ok(Scope { descents: self.descents + 1, ..self })
    }
}

struct Reader<'t> {
    rest: std::iter::Peekable<std::str::Chars<'t>>,
    dotted_values: Vec<String>,
}

impl<'t> Reader<'t> {
    fn new(text: &'t str) -> Self {
        Self { rest: text.chars().peekable(), dotted_values: Vec::new() }
    }

    fn into_template(self, parts: Vec<Part>) -> Template {
        Template { parts, dotted_values: self.dotted_values }
    }

    fn peek(&mut self) -> Option<char> {
        self.rest.peek().copied()
    }

    fn take(&mut self, wanted: char) -> bool {
        self.rest.next_if_eq(&wanted).is_some()
    }

    fn expect(&mut self, wanted: char) -> Result<(), String> {
        match self.rest.next() {
            Some(c) if c == wanted => Ok(()),
            Some(c) => Err(format!("expected {wanted:?}, found {c:?}")),
            None => Err(format!("expected {wanted:?}, found the end of the template")),
        }
    }

    fn skip_whitespace(&mut self) {
        while self.rest.next_if(|c| c.is_whitespace()).is_some() {}
    }

    /// Parses to the end of the input or, inside a range, to its `{end}`.
    fn parts(&mut self, scope: Scope) -> Result<Vec<Part>, String> {
        let in_range = scope.depth > 0;
        let mut parts = Vec::new();
        let mut literal = String::new();
        loop {
            match self.rest.next() {
                None if in_range => return Err("{range …} has no matching {end}".to_owned()),
                Some('{') => {}
                Some(c) => {
                    literal.push(c);
                    continue;
                }
                None => {
                    parts.push(Part::Text(literal));
                    return Ok(parts);
                }
            }
            parts.push(Part::Text(std::mem::take(&mut literal)));
            self.skip_whitespace();
            // A `..` counts only for its own path, and for the body of its range.
            let mut scope = scope;
            let part = match self.peek() {
                Some(quote @ ('"' | '\'')) => Part::Text(self.quoted(quote)?),
                Some(c) if c.is_alphabetic() => match self.word().as_str() {
                    "range" => {
                        self.skip_whitespace();
                        let path = self.path(&mut scope)?;
                        self.skip_whitespace();
                        self.expect('}')?;
                        parts.push(Part::Range(path, self.parts(scope.nested()?)?));
                        continue;
                    }
                    "end" if in_range => {
                        self.skip_whitespace();
                        self.expect('}')?;
                        return Ok(parts);
                    }
                    "end" => return Err("{end} has no matching {range …}".to_owned()),
                    field => {
                        let path = self.path(&mut scope)?;
                        let mut steps = vec![Step::Field(field.to_owned())];
                        steps.extend(path.steps);
                        Part::Path(Path { from_root: false, steps })
                    }
                },
                _ => Part::Path(self.path(&mut scope)?),
            };
            self.skip_whitespace();
            self.expect('}')?;
            parts.push(part);
        }
    }

    fn word(&mut self) -> String {
        let mut word = String::new();
        while let Some(c) = self.rest.next_if(|c| c.is_alphanumeric() || matches!(c, '_' | '-')) {
            word.push(c);
        }
        word
    }

    fn quoted(&mut self, quote: char) -> Result<String, String> {
        self.expect(quote)?;
        let mut text = String::new();
        loop {
            match self.rest.next() {
                Some('\\') => text.push(match self.rest.next() {
                    Some('n') => '\n',
                    Some('t') => '\t',
                    Some('r') => '\r',
                    Some(c) => c,
                    None => return Err("the template ends with a backslash".to_owned()),
                }),
                Some(c) if c == quote => return Ok(text),
                Some(c) => text.push(c),
                None => return Err(format!("a quoted string has no closing {quote}")),
            }
        }
    }

    /// Parses a path, and counts its `..` in `scope`.
    fn path(&mut self, scope: &mut Scope) -> Result<Path, String> {
        let from_root = self.take('$');
        if !from_root {
            self.take('@');
        }

        let mut steps = Vec::new();
        loop {
            match self.peek() {
                Some('.') => {
                    self.take('.');
                    if self.take('.') {
                        *scope = scope.descended()?;
                        steps.push(Step::Descendants);
                    }
                    match self.peek() {
                        Some('*') => {
                            self.take('*');
                            steps.push(Step::All);
                        }
                        Some('[') => {}
                        _ => {
                            let field = self.field(*scope);
                            // `{.}` is the object itself.
                            if !field.is_empty() {
                                steps.push(Step::Field(field));
                            }
                        }
                    }
                }
                Some('[') => {
                    self.take('[');
                    steps.push(self.brackets(*scope)?);
                }
                _ => return Ok(Path { from_root, steps }),
            }
        }
    }

    /// Parses a field name. A backslash escapes the next character.
    fn field(&mut self, scope: Scope) -> String {
        let mut field = String::new();
        loop {
            let ends = |c: &char| c.is_whitespace() || ".[]{}()=!<>,'\"".contains(*c);
            // An operator such as `&&` or `^=` must not pass for a part of the name.
            let is_operator = |c: &char| scope.in_filter && !field.is_empty() && "&|^~$*+%".contains(*c);
            match self.rest.next_if(|c| !ends(c) && !is_operator(c)) {
                Some('\\') => field.extend(self.rest.next()),
                Some(c) => field.push(c),
                None => return field,
            }
        }
    }

    fn brackets(&mut self, scope: Scope) -> Result<Step, String> {
        self.skip_whitespace();
        let step = match self.peek() {
            Some('*') => {
                self.take('*');
                Step::All
            }
            Some(quote @ ('"' | '\'')) => Step::Field(self.quoted(quote)?),
            Some('?') => self.filter(Scope { in_filter: true, ..scope.nested()? })?,
            _ => {
                let first = self.number()?;
                if self.take(':') {
                    Step::Slice(first, self.number()?)
                } else {
                    let mut indexes =
                        vec![first.ok_or(
                            "square brackets must contain an index, a quoted name, '*' or a filter",
                        )?];
                    while self.take(',') {
                        indexes.push(self.number()?.ok_or("expected an index after the comma")?);
                    }
                    Step::Indexes(indexes)
                }
            }
        };

        self.skip_whitespace();
        self.expect(']')?;
        Ok(step)
    }

    fn number(&mut self) -> Result<Option<i64>, String> {
        self.skip_whitespace();
        let mut digits = String::new();
        while let Some(c) = self.rest.next_if(|c| c.is_ascii_digit() || *c == '-') {
            digits.push(c);
        }
        if digits.is_empty() {
            return Ok(None);
        }
        digits.parse().map(Some).map_err(|_| format!("{digits} is not a valid index"))
    }

    /// Parses `?(PATH)` or `?(PATH OPERATOR VALUE)`.
    fn filter(&mut self, mut scope: Scope) -> Result<Step, String> {
        self.expect('?')?;
        self.expect('(')?;
        self.skip_whitespace();
        if self.peek() == Some(')') {
            return Err(unsupported("an empty condition"));
        }

        let path = self.path(&mut scope)?;
        self.skip_whitespace();
        let comparison = match self.comparison()? {
            Some(comparison) => Some((comparison, self.literal()?)),
            None => None,
        };

        self.skip_whitespace();
        if self.peek().is_some_and(|c| !")]}".contains(c)) {
            return Err(unsupported(&self.unquoted()));
        }
        self.expect(')')?;
        Ok(Step::Filter(path, comparison))
    }

    fn comparison(&mut self) -> Result<Option<Comparison>, String> {
        let mut operator = String::from_iter(self.rest.next_if(|c| "=!<>".contains(*c)));
        // The value may begin with `<` or `!` only after a complete operator, as in `==<none>`.
        while let Some(c) =
            self.rest.next_if(|c| "=~".contains(*c) || (operator.len() == 1 && "!<>".contains(*c)))
        {
            operator.push(c);
        }

        Ok(Some(match operator.as_str() {
            "" => return Ok(None),
            "=" | "==" => Comparison::Equal,
            "!=" => Comparison::NotEqual,
            "<" => Comparison::Less,
            "<=" => Comparison::LessOrEqual,
            ">" => Comparison::Greater,
            ">=" => Comparison::GreaterOrEqual,
            other => return Err(unsupported(other)),
        }))
    }

    /// Parses a filter's value: quoted text, JSON, or a word whose quotes a shell has removed.
    fn literal(&mut self) -> Result<Value, String> {
        self.skip_whitespace();
        if let Some(quote @ ('"' | '\'')) = self.peek() {
            return self.quoted(quote).map(Value::String);
        }

        let word = self.unquoted();
        match serde_json::from_str(&word) {
            Ok(value) => Ok(value),
            Err(_) if is_expression(&word) => Err(unsupported(&word)),
            Err(_) => {
                if word.starts_with('.') {
                    self.dotted_values.push(word.clone());
                }
                Ok(Value::String(word))
            }
        }
    }

    /// Reads up to the next space or the end of the filter.
    fn unquoted(&mut self) -> String {
        std::iter::from_fn(|| self.rest.next_if(|c| !c.is_whitespace() && *c != ')')).collect()
    }
}

/// Whether an unquoted value has a path, a second condition, or another language's quotes. As text,
/// such a value would match nothing.
fn is_expression(word: &str) -> bool {
    matches!(word, "@" | "$")
        || ["@.", "@[", "$.", "$[", "&&", "||"].iter().any(|part| word.contains(part))
        || ["\\\"", "\\'", "['", "`", "“", "‘"].iter().any(|quote| word.starts_with(quote))
}

/// The error for a `part` of a filter that Pi cannot evaluate.
fn unsupported(part: &str) -> String {
    format!(
        "cannot evaluate {part} in a filter. A filter has one path, and may compare it with one value by ==, \
         !=, <, <=, > or >=, as in [?(@.name==\"web\")]. If the value is text, put it in quotes. For \
         other conditions, use `-o json` and jq"
    )
}
