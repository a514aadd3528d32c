//! Resolves unquoted YAML scalars as kubectl does, by the YAML 1.1 rules of Go's `yaml.v2`. `0400`
//! is 256 and `yes` is true. Dates, and numbers that overflow a float, are strings.

use pi_types::document::Node;
use serde_json::Number;
use zeroize::Zeroizing;

/// Resolves an unquoted value. Fails for infinity and NaN, which JSON cannot represent.
pub(super) fn value(text: &str) -> Result<Node, &'static str> {
    Ok(match read(text)? {
        Scalar::Null => Node::Null,
        Scalar::Bool(value) => Node::Bool(value),
        Scalar::Integer(number) => Node::Number(number.into()),
        Scalar::Float(number) => float(number),
        Scalar::Text => Node::String(Zeroizing::new(text.to_owned())),
    })
}

/// Converts an unquoted key as kubectl does: `yes` becomes `true` and `0400` becomes `256`.
pub(super) fn key(text: &str) -> Result<String, &'static str> {
    Ok(match read(text)? {
        Scalar::Null => return Err("invalid key: must not be empty or null"),
        Scalar::Bool(value) => value.to_string(),
        Scalar::Integer(number) => number.to_string(),
        Scalar::Float(number) => float_key(number),
        Scalar::Text => text.to_owned(),
    })
}

enum Scalar {
    Null,
    Bool(bool),
    Integer(i64),
    Float(f64),
    Text,
}

fn read(text: &str) -> Result<Scalar, &'static str> {
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => Scalar::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
            Scalar::Bool(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => {
            Scalar::Bool(false)
        }
        _ => {
            let unsigned = text.trim_prefix(['+', '-']);
            if matches!(unsigned, ".inf" | ".Inf" | ".INF") || matches!(text, ".nan" | ".NaN" | ".NAN") {
                return Err("infinity and NaN are not supported. Quote the value if it is a string");
            }
            number(text).unwrap_or(Scalar::Text)
        }
    })
}

/// Parses a number that fits a 64-bit integer or float.
fn number(text: &str) -> Option<Scalar> {
    let is_number = text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.'));
    if !is_number {
        return None;
    }

    // Underscores are allowed anywhere after the first character. In a number that starts with a
    // dot, they must be between digits.
    if text.starts_with('.') && !has_digits_around_underscores(text) {
        return None;
    }

    let plain = text.replace('_', "");
    if let Some(integer) = integer(&plain) {
        return Some(i64::try_from(integer).map_or(Scalar::Float(integer as f64), Scalar::Integer));
    }

    let number = plain.parse::<f64>().ok().filter(|number| number.is_finite() && is_decimal(&plain))?;
    Some(Scalar::Float(number))
}

fn has_digits_around_underscores(text: &str) -> bool {
    let parts: Vec<&str> = text.split('_').collect();
    let is_digit = |c: char| c.is_ascii_digit();
    parts.windows(2).all(|pair| pair[0].ends_with(is_digit) && pair[1].starts_with(is_digit))
}

/// Parses an integer with Go's prefixes: `0x`, `0o`, `0b`, and a leading `0` for octal.
fn integer(text: &str) -> Option<i128> {
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.trim_prefix('+')),
    };

    let lower = digits.to_ascii_lowercase();
    let (digits, radix) = match lower.as_bytes() {
        [b'0', b'x', ..] => (&lower[2..], 16),
        [b'0', b'o', ..] => (&lower[2..], 8),
        [b'0', b'b', ..] => (&lower[2..], 2),
        [b'0', _, ..] => (&lower[1..], 8),
        _ => (&*lower, 10),
    };

    // `from_str_radix` would accept a second sign.
    if !digits.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return None;
    }

    let size = i128::from_str_radix(digits, radix).ok()?;
    let is_signed = is_negative || text.starts_with('+');
    let fits = if is_signed { size <= 1 << 63 } else { size <= i128::from(u64::MAX) };
    fits.then_some(if is_negative { -size } else { size })
}

/// Whether the text is in decimal notation, unlike `inf` or `0x1p4`.
fn is_decimal(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte))
}

/// Converts a float as Go's JSON encoder does, which writes integral values without a fraction.
pub(super) fn float(number: f64) -> Node {
    const LIMIT: f64 = (1_u64 << 63) as f64;
    if number.fract() == 0.0 && number.abs() < LIMIT {
        return Node::Number((number as i64).into());
    }
    Number::from_f64(number).map_or(Node::Null, Node::Number)
}

/// Formats a float key as the shortest decimal that round-trips through `f32`.
fn float_key(number: f64) -> String {
    let short = number as f32;
    let written = format!("{short:e}");
    match written.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent))) if !(-4..6).contains(&exponent) => {
            let sign = if exponent < 0 { '-' } else { '+' };
            format!("{digits}e{sign}{:02}", exponent.abs())
        }
        _ => short.to_string(),
    }
}
