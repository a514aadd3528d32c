//! kubectl's JSONPath templates: `-o jsonpath='{.data.\.dockerconfigjson}'` and `--sort-by`.
//!
//! Supports fields, quoted fields, indexes, slices, index lists, `*`, `..`, filters with one
//! comparison, literal text and `range … end`. As in kubectl, a path without a match prints
//! nothing.

use serde_json::Value;

/// A parsed template.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug, Clone, PartialEq)]
enum Part {
    Text(String),
    Path(Path),
    Range(Path, Vec<Part>),
}

#[derive(Debug, Clone, PartialEq)]
struct Path {
    /// The path starts at the root (`$`), even inside a range.
    from_root: bool,
    steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq)]
enum Step {
    Field(String),
    /// Recursive descent (`..`), including the current value.
    Descendants,
    All,
    Indexes(Vec<i64>),
    Slice(Option<i64>, Option<i64>),
    Filter(Path, Option<(Comparison, Value)>),
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Template {
    /// Parses a template. Text without braces is a single path, as in kubectl's `--sort-by`.
    pub(crate) fn parse(text: &str) -> Result<Template, String> {
        if !text.contains('{') {
            let text = text.trim();
            // The leading dot is optional, as in kubectl's `--sort-by`.
            let begins_with_field = text.starts_with(|c: char| c.is_ascii_alphabetic());
            let text = if begins_with_field { format!(".{text}") } else { text.to_owned() };
            let mut reader = Reader::new(&text);
            let path = reader.path()?;
            return match reader.peek() {
                None => Ok(Template(vec![Part::Path(path)])),
                Some(c) => Err(format!("unexpected {c:?} after the path")),
            };
        }

        let mut reader = Reader::new(text);
        let parts = reader.parts(false)?;
        Ok(Template(parts))
    }

    /// Whether a path refers to `field`, other than below one of the fields in `parents`.
    pub(crate) fn names_outside(&self, field: &str, parents: &[&str]) -> bool {
        Search { field, parents }.in_parts(&self.0)
    }

    pub(crate) fn render(&self, root: &Value) -> String {
        let mut text = String::new();
        render(&self.0, root, root, &mut text);
        text
    }

    /// Whether the template is one path into the object, without text or ranges.
    pub(crate) fn is_one_path(&self) -> bool {
        let mut parts = self.0.iter().filter(|part| !matches!(part, Part::Text(text) if text.is_empty()));
        matches!((parts.next(), parts.next()), (Some(Part::Path(path)), None) if !path.steps.is_empty())
    }

    /// The values that the paths outside of ranges match.
    pub(crate) fn values<'v>(&self, root: &'v Value) -> impl Iterator<Item = &'v Value> {
        self.0.iter().flat_map(move |part| match part {
            Part::Path(path) => path.find(root, root),
            Part::Text(_) | Part::Range(..) => Vec::new(),
        })
    }

    /// Returns the first matching value, which is the sort key for `--sort-by`.
    pub(crate) fn first<'v>(&self, root: &'v Value) -> Option<&'v Value> {
        self.values(root).next()
    }
}

/// The arguments of [`Template::names_outside`].
struct Search<'a> {
    field: &'a str,
    parents: &'a [&'a str],
}

impl Search<'_> {
    fn in_parts(&self, parts: &[Part]) -> bool {
        parts.iter().any(|part| match part {
            Part::Text(_) => false,
            Part::Path(path) => self.in_path(path) == Some(true),
            Part::Range(path, parts) => self.in_path(path).unwrap_or_else(|| self.in_parts(parts)),
        })
    }

    /// `None` if the path reaches neither the field nor a parent.
    fn in_path(&self, path: &Path) -> Option<bool> {
        path.steps.iter().find_map(|step| match step {
            Step::Field(name) if name == self.field => Some(true),
            Step::Field(name) if self.parents.contains(&name.as_str()) => Some(false),
            Step::Filter(path, _) => self.in_path(path).filter(|is_found| *is_found),
            _ => None,
        })
    }
}

fn render(parts: &[Part], root: &Value, at: &Value, text: &mut String) {
    for part in parts {
        match part {
            Part::Text(literal) => text.push_str(literal),
            Part::Path(path) => {
                let found: Vec<String> = path.find(root, at).into_iter().map(to_text).collect();
                text.push_str(&found.join(" "));
            }
            Part::Range(path, parts) => {
                for item in path.find(root, at) {
                    render(parts, root, item, text);
                }
            }
        }
    }
}

/// Formats a string without quotes, null as empty, and other values as JSON.
pub(crate) fn to_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

impl Path {
    fn find<'v>(&self, root: &'v Value, at: &'v Value) -> Vec<&'v Value> {
        let mut found = vec![if self.from_root { root } else { at }];
        for step in &self.steps {
            found = found.into_iter().flat_map(|value| step.of(root, value)).collect();
        }
        found
    }
}

impl Step {
    fn of<'v>(&self, root: &'v Value, value: &'v Value) -> Vec<&'v Value> {
        let items = value.as_array().map(Vec::as_slice).unwrap_or_default();
        match self {
            Step::Field(name) => value.get(name).into_iter().collect(),
            Step::Descendants => descendants(value),
            Step::All => children(value).collect(),
            Step::Indexes(indexes) => {
                indexes.iter().filter_map(|index| items.get(position(*index, items.len())?)).collect()
            }
            Step::Slice(from, to) => {
                let bound = |index: Option<i64>, default| match index {
                    None => default,
                    Some(index) => position(index, items.len()).unwrap_or(0).min(items.len()),
                };
                let from = bound(*from, 0);
                let to = bound(*to, items.len());
                items.get(from..to).unwrap_or_default().iter().collect()
            }
            Step::Filter(path, comparison) => {
                let holds = |item: &&Value| {
                    let found = path.find(root, item).into_iter().next();
                    match (found, comparison) {
                        (found, None) => found.is_some(),
                        (Some(found), Some((comparison, wanted))) => comparison.holds(found, wanted),
                        (None, Some(_)) => false,
                    }
                };
                items.iter().filter(holds).collect()
            }
        }
    }
}

fn children(value: &Value) -> Box<dyn Iterator<Item = &Value> + '_> {
    match value {
        Value::Array(items) => Box::new(items.iter()),
        Value::Object(fields) => Box::new(fields.values()),
        _ => Box::new(std::iter::empty()),
    }
}

fn descendants(value: &Value) -> Vec<&Value> {
    std::iter::once(value).chain(children(value).flat_map(descendants)).collect()
}

/// A negative index counts from the end.
fn position(index: i64, len: usize) -> Option<usize> {
    match usize::try_from(index) {
        Ok(index) => Some(index),
        Err(_) => len.checked_sub(usize::try_from(index.unsigned_abs()).ok()?),
    }
}

impl Comparison {
    fn holds(self, found: &Value, wanted: &Value) -> bool {
        let order = compare(found, wanted);
        match self {
            Comparison::Equal => order.is_eq(),
            Comparison::NotEqual => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        }
    }
}

/// Compares numbers numerically and other values as text.
pub(crate) fn compare(a: &Value, b: &Value) -> std::cmp::Ordering {
    match (a.as_f64(), b.as_f64()) {
        (Some(a), Some(b)) => a.total_cmp(&b),
        _ => to_text(a).cmp(&to_text(b)),
    }
}

struct Reader<'t> {
    rest: std::iter::Peekable<std::str::Chars<'t>>,
}

impl<'t> Reader<'t> {
    fn new(text: &'t str) -> Self {
        Self { rest: text.chars().peekable() }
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
    fn parts(&mut self, in_range: bool) -> Result<Vec<Part>, String> {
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
            let part = match self.peek() {
                Some(quote @ ('"' | '\'')) => Part::Text(self.quoted(quote)?),
                Some(c) if c.is_alphabetic() => match self.word().as_str() {
                    "range" => {
                        self.skip_whitespace();
                        let path = self.path()?;
                        self.skip_whitespace();
                        self.expect('}')?;
                        parts.push(Part::Range(path, self.parts(true)?));
                        continue;
                    }
                    "end" if in_range => {
                        self.skip_whitespace();
                        self.expect('}')?;
                        return Ok(parts);
                    }
                    "end" => return Err("{end} has no matching {range …}".to_owned()),
                    field => {
                        let path = self.path()?;
                        let mut steps = vec![Step::Field(field.to_owned())];
                        steps.extend(path.steps);
                        Part::Path(Path { from_root: false, steps })
                    }
                },
                _ => Part::Path(self.path()?),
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

    fn path(&mut self) -> Result<Path, String> {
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
                        steps.push(Step::Descendants);
                    }
                    match self.peek() {
                        Some('*') => {
                            self.take('*');
                            steps.push(Step::All);
                        }
                        Some('[') => {}
                        _ => {
                            let field = self.field();
                            // `{.}` is the object itself.
                            if !field.is_empty() {
                                steps.push(Step::Field(field));
                            }
                        }
                    }
                }
                Some('[') => {
                    self.take('[');
                    steps.push(self.brackets()?);
                }
                _ => return Ok(Path { from_root, steps }),
            }
        }
    }

    /// Parses a field name. A backslash escapes the next character.
    fn field(&mut self) -> String {
        let mut field = String::new();
        loop {
            let ends = |c: &char| c.is_whitespace() || ".[]{}()=!<>,'\"".contains(*c);
            match self.rest.next_if(|c| !ends(c)) {
                Some('\\') => field.extend(self.rest.next()),
                Some(c) => field.push(c),
                None => return field,
            }
        }
    }

    fn brackets(&mut self) -> Result<Step, String> {
        self.skip_whitespace();
        let step = match self.peek() {
            Some('*') => {
                self.take('*');
                Step::All
            }
            Some(quote @ ('"' | '\'')) => Step::Field(self.quoted(quote)?),
            Some('?') => {
                self.take('?');
                self.expect('(')?;
                self.skip_whitespace();
                let path = self.path()?;
                self.skip_whitespace();
                let comparison = match self.comparison()? {
                    Some(comparison) => {
                        self.skip_whitespace();
                        Some((comparison, self.literal()?))
                    }
                    None => None,
                };
                self.skip_whitespace();
                self.expect(')')?;
                Step::Filter(path, comparison)
            }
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

    fn comparison(&mut self) -> Result<Option<Comparison>, String> {
        let Some(first) = self.rest.next_if(|c| "=!<>".contains(*c)) else { return Ok(None) };
        let or_equal = self.take('=');
        Ok(Some(match (first, or_equal) {
            ('=', _) => Comparison::Equal,
            ('!', true) => Comparison::NotEqual,
            ('<', false) => Comparison::Less,
            ('<', true) => Comparison::LessOrEqual,
            ('>', false) => Comparison::Greater,
            ('>', true) => Comparison::GreaterOrEqual,
            _ => return Err("expected ==, !=, <, <=, > or >=".to_owned()),
        }))
    }

    fn literal(&mut self) -> Result<Value, String> {
        match self.peek() {
            Some(quote @ ('"' | '\'')) => self.quoted(quote).map(Value::String),
            _ => {
                let mut text = String::new();
                while let Some(c) = self.rest.next_if(|c| !c.is_whitespace() && *c != ')') {
                    text.push(c);
                }
                Ok(serde_json::from_str(&text).unwrap_or(Value::String(text)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rendered(template: &str) -> String {
        let object = json!({
            "kind": "List",
            "items": [
                {"metadata": {"name": "a", "labels": {"team": "x"}}, "size": 94,
                 "data": {".dockerconfigjson": "e30="}},
                {"metadata": {"name": "b", "labels": {"team": "y"}}, "size": 1_000},
            ],
        });
        Template::parse(template).unwrap_or_else(|why| panic!("{template}: {why}")).render(&object)
    }

    /// The expected values are kubectl's output.
    #[test]
    fn template_output_matches_kubectl() {
        for (template, expected) in [
            ("{.kind}", "List"),
            ("{$.kind}", "List"),
            ("{kind}", "List"),
            ("{.items[*].metadata.name}", "a b"),
            ("{.items[0].data.\\.dockerconfigjson}", "e30="),
            ("{.items[0].data['.dockerconfigjson']}", "e30="),
            ("{.items[-1].metadata.name}", "b"),
            ("{.items[0:1].metadata.name}", "a"),
            ("{.items[1,0].size}", "1000 94"),
            ("{..name}", "a b"),
            ("{.items[0].metadata.labels}", "{\"team\":\"x\"}"),
            ("{range .items[*]}{.metadata.name}={.size}{\"\\n\"}{end}", "a=94\nb=1000\n"),
            ("{range .items[*]}{.metadata.name} of {$.kind}, {end}", "a of List, b of List, "),
            ("{.items[?(@.metadata.labels.team==\"y\")].metadata.name}", "b"),
            ("{.items[?(@.size>100)].metadata.name}", "b"),
            ("{.items[?(@.data)].metadata.name}", "a"),
            ("{.missing.field}", ""),
            ("name: {.items[0].metadata.name}", "name: a"),
            (".items[1].metadata.name", "b"),
        ] {
            assert_eq!(rendered(template), expected, "{template}");
        }
    }

    #[test]
    fn invalid_templates_are_explained() {
        for (template, expected) in [
            ("{.kind", "expected '}'"),
            ("{range .items[*]}{.x}", "no matching {end}"),
            ("{end}", "no matching {range"),
            ("{.items[}", "square brackets must contain an index"),
            ("{.items[0}", "expected ']'"),
            ("{\"a}", "no closing"),
        ] {
            let why = Template::parse(template).unwrap_err();
            assert!(why.contains(expected), "{template}: {why}");
        }
    }

    #[test]
    fn fields_are_found_wherever_a_template_names_them() {
        let names = |template: &str| Template::parse(template).unwrap().names_outside("data", &["metadata"]);
        assert!(names("{.data}") && names("{range .items[*]}{.data['.dockerconfigjson']}{end}"));
        assert!(!names("{.metadata.name} data") && !names("{.metadata.labels.data}"));
        assert!(!names("{range .items[*].metadata}{.labels.data}{end}"));
        assert!(names("{.items[?(@.metadata.name)].data}") && !names("{.items[?(@.metadata.data)]}"));
    }
}
