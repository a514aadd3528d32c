//! Compares two configurations setting by setting, for the plan of `pi cluster deploy`. On a
//! machine, `pi-region install` calls this. In Kubernetes, `pi` does.
//!
//! **Invariant:** a [`Change`] displays no secret. A setting names a key or a token only by its
//! file, so that leaves the login and the query of a URL, and a token pasted instead of its file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;
use toml::Table;

/// Stands for a text that may be secret.
const HIDDEN: &str = "***";

/// A setting whose value differs. Displays as "`KEY` from OLD to NEW".
pub struct Change {
    /// Such as `audit.enabled`. An entry of a list counts by its name: `issuers.ci.url`.
    pub key: String,
    old: Option<Value>,
    new: Option<Value>,
}

/// The changes between two configurations of a server, sorted by key.
pub fn changes(old: &Table, new: &Table) -> Vec<Change> {
    let json = |table| serde_json::to_value(table).expect("the keys of TOML are strings");
    changes_in_json(&json(old), &json(new))
}

/// Like [`changes`], for two objects such as a chart's values.
pub fn changes_in_json(old: &Value, new: &Value) -> Vec<Change> {
    compare("", Some(old), Some(new))
}

fn compare(key: &str, old: Option<&Value>, new: Option<&Value>) -> Vec<Change> {
    if old == new {
        return Vec::new();
    }
    let is_section = old.is_some_and(Value::is_object) || new.is_some_and(Value::is_object);
    let both = parts(old).zip(parts(new));
    let Some((old, new)) = both.filter(|(old, new)| is_section || !old.is_empty() || !new.is_empty()) else {
        return vec![Change { key: key.to_owned(), old: old.cloned(), new: new.cloned() }];
    };

    let of_part = |name: &&str| {
        let key = if key.is_empty() { (*name).to_owned() } else { format!("{key}.{name}") };
        compare(&key, old.get(name).copied(), new.get(name).copied())
    };
    old.keys().chain(new.keys()).collect::<BTreeSet<_>>().into_iter().flat_map(of_part).collect()
}

/// The settings of a section, or the entries of a list if each has a name of its own. `None` for
/// any other value, which is compared as a whole.
fn parts(value: Option<&Value>) -> Option<BTreeMap<&str, &Value>> {
    match value {
        None => Some(BTreeMap::new()),
        Some(Value::Object(section)) => Some(section.iter().map(|(name, it)| (name.as_str(), it)).collect()),
        Some(Value::Array(list)) => {
            let named = BTreeMap::from_iter(list.iter().filter_map(|it| Some((it["name"].as_str()?, it))));
            (named.len() == list.len()).then_some(named)
        }
        Some(_) => None,
    }
}

impl Change {
    /// Whether this is the setting `name`, or one inside it.
    pub fn is_in(&self, name: &str) -> bool {
        self.key.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }

    /// Whether the values are only numbers, `true` or `false`.
    pub fn has_no_text(&self) -> bool {
        self.old.iter().chain(&self.new).all(|value| value.is_number() || value.is_boolean())
    }

    /// Like the display, but shows only whether the setting has a value.
    pub fn without_values(&self) -> String {
        self.describe(|_| HIDDEN.to_owned())
    }

    fn describe(&self, show: impl Fn(&Value) -> String) -> String {
        let [old, new] = [&self.old, &self.new].map(|it| it.as_ref().map_or("unset".to_owned(), &show));
        format!("`{}` from {old} to {new}", self.key)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(|value| shown(&self.key, value)))
    }
}

/// The value of the setting `key`, without what may be secret.
fn shown(key: &str, value: &Value) -> String {
    match value {
        Value::String(path) if path.starts_with('/') => value.to_string(),
        Value::String(_) if key.ends_with("token_file") => HIDDEN.to_owned(),
        Value::String(text) => Value::from(without_login(text)).to_string(),
        Value::Array(list) => {
            format!("[{}]", Vec::from_iter(list.iter().map(|it| shown(key, it))).join(", "))
        }
        Value::Object(section) => {
            let settings = section.iter().map(|(key, it)| format!("{key} = {}", shown(key, it)));
            format!("{{ {} }}", Vec::from_iter(settings).join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

/// A URL without its login, its query and its fragment. It is not parsed, because an invalid URL
/// must not show its password either.
pub fn without_login(url: &str) -> String {
    let is_scheme = |(scheme, _): &(&str, &str)| !scheme.contains([':', '@', '?', '#']);
    let start = url.split_once("://").filter(is_scheme).map_or(0, |(scheme, _)| scheme.len() + "://".len());
    let (scheme, rest) = url.split_at(start);

    let (public, query) = rest.find(['?', '#']).map_or((rest, ""), |at| rest.split_at(at));
    // Either the password has a `?`, or the query has an `@`.
    if query.contains('@') {
        return format!("{scheme}{HIDDEN}");
    }
    let address = public.rsplit_once('@').map_or(public.to_owned(), |(_, it)| format!("{HIDDEN}@{it}"));
    let query = query.get(..1).map(|mark| format!("{mark}{HIDDEN}")).unwrap_or_default();
    format!("{scheme}{address}{query}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(old: &str, new: &str) -> Vec<String> {
        changes(&old.parse().unwrap(), &new.parse().unwrap()).iter().map(Change::to_string).collect()
    }

    #[test]
    fn each_changed_setting_has_its_old_and_its_new_value() {
        let old = "audit = { forward_to = 'stdout', keep_days = 7 }\nraft.moved = ['1=a:1']\n\
                   issuers = [{ name = 'ci', lifetime_max_s = 60 }, { name = 'old' }]";
        let new = "audit = { enabled = false, keep_days = 7 }\nraft.moved = []\nlog = {}\n\
                   issuers = [{ name = 'new' }, { name = 'ci', lifetime_max_s = 90 }]";
        let expected = [
            "`audit.enabled` from unset to false",
            "`audit.forward_to` from \"stdout\" to unset",
            "`issuers.ci.lifetime_max_s` from 60 to 90",
            "`issuers.new.name` from unset to \"new\"",
            "`issuers.old.name` from \"old\" to unset",
            "`raft.moved` from [\"1=a:1\"] to []",
        ];
        assert_eq!(lines(old, new), expected);
        assert_eq!(lines(new, new), [""; 0]);
    }

    #[test]
    fn no_login_query_or_token_is_shown() {
        for (setting, expected) in [
            ("url = 'https://a.example/realm'", r#""https://a.example/realm""#),
            ("url = 'https://me:se/cr@et@a.example/keys'", r#""https://***@a.example/keys""#),
            ("url = 'https://a.example/keys?sig=secret'", r#""https://a.example/keys?***""#),
            ("url = 'https://me:se?cret@a.example'", r#""https://***""#),
            ("url = 'me:secret://@a.example#secret'", r#""***@a.example#***""#),
            ("token_file = '/run/a@b'", r#""/run/a@b""#),
            ("token_file = 'secret'", "***"),
            ("list = [{ token_file = 'secret' }, 'secret@a']", r#"[{ token_file = *** }, "***@a"]"#),
        ] {
            let key = setting.split(' ').next().unwrap();
            assert_eq!(lines("", setting), [format!("`{key}` from unset to {expected}")]);
        }
    }
}
