//! Compares a claim of any JSON type with the text that a credential requires, and describes a
//! claim's value for an error.

use std::borrow::Cow;

use serde_json::Value;

/// Longer values are cut in an error, which must fit into a response's headers.
const SHOWN_CHARS_MAX: usize = 120;
/// From this value upwards, a whole number with a decimal point may parse to another one:
/// `serde_json` reads `9007199254740991.0` as 9007199254740990.
const EXACT_FLOAT_END: f64 = 1e15;

/// The text of a string, a boolean or a number. `None` for other values, and for a number so large
/// that parsing may have rounded it, because it could then match another user's id.
pub(super) fn text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Bool(flag) => Some(flag.to_string().into()),
        Value::Number(number) if number.is_f64() => {
            number.as_f64().filter(|float| float.abs() < EXACT_FLOAT_END).map(|it| it.to_string().into())
        }
        Value::Number(integer) => Some(integer.to_string().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// The items of a list, or else the value itself.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Whether a claim has exactly this text, or is a list with such an item.
pub(super) fn matches(claim: Option<&Value>, required: &str) -> bool {
    claim.into_iter().flat_map(items).filter_map(text).any(|text| text == required)
}

/// Describes a value for the token's holder: short, and without control characters.
pub(super) fn describe(value: Option<&Value>) -> String {
    let Some(Value::Array(items)) = value else {
        return value.map_or_else(|| "missing".to_owned(), describe_item);
    };

    let mut shown = Vec::new();
    let mut bytes = 0;
    for item in items {
        if bytes >= SHOWN_CHARS_MAX {
            shown.push(format!("and {} more", items.len() - shown.len()));
            break;
        }
        let item = describe_item(item);
        bytes += item.len() + ", ".len();
        shown.push(item);
    }
    format!("[{}]", shown.join(", "))
}

fn describe_item(value: &Value) -> String {
    match (value, text(value)) {
        (Value::String(text), _) => {
            let shown: String = text.chars().take(SHOWN_CHARS_MAX).collect();
            format!("{shown:?}{}", if shown.len() < text.len() { " (shortened)" } else { "" })
        }
        (_, Some(text)) => text.chars().take(SHOWN_CHARS_MAX).collect(),
        (Value::Null, _) => "null".to_owned(),
        (Value::Number(_), _) => "a number that is too large to compare".to_owned(),
        (Value::Array(_), _) => "a nested list (which matches no value)".to_owned(),
        _ => "an object (which matches no value)".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_claim_matches_by_its_exact_text_or_that_of_an_item() {
        for (claim, required, is_match) in [
            ("true", "true", true),
            ("true", "True", false),
            ("false", "true", false),
            ("12", "12", true),
            ("12", "012", false),
            ("12.0", "12", true),
            ("-1.5", "-1.5", true),
            ("18446744073709551615", "18446744073709551615", true),
            // Parsing rounds these two numbers to the required ones.
            ("100000000000000000001", "100000000000000000000", false),
            ("9007199254740991.0", "9007199254740990", false),
            (r#"["dev", "ops"]"#, "ops", true),
            (r#"["dev", "ops"]"#, "op", false),
            (r#"["dev", "ops"]"#, "dev,ops", false),
            (r#""dev,ops""#, "ops", false),
            ("[7, true]", "true", true),
            (r#"[["ops"]]"#, "ops", false),
            (r#"{"ops": "ops"}"#, "ops", false),
            ("[]", "[]", false),
            ("null", "null", false),
        ] {
            let value = serde_json::from_str(claim).unwrap();
            assert_eq!(matches(Some(&value), required), is_match, "{claim} and {required}");
        }
        assert!(!matches(None, "missing"));
    }

    #[test]
    fn a_description_is_short_and_has_no_control_character() {
        assert_eq!(describe(Some(&json!(["a", 1, false]))), r#"["a", 1, false]"#);
        assert!(describe(Some(&json!(vec!["team"; 200]))).ends_with(r#""team", and 185 more]"#));

        let hostile = "\u{1b}\u{9b}\u{202e}".repeat(900);
        for value in [json!(hostile), json!([hostile, hostile]), json!({ "a": hostile }), json!(1e-300)] {
            let shown = describe(Some(&value));
            assert!(shown.len() < 1_000 && shown.bytes().all(|byte| matches!(byte, b' '..=b'~')), "{shown}");
        }
    }
}
