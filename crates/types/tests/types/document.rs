//! Tests the tree of a JSON or YAML document.

use pi_types::document::{Node, not_json};
use serde::Deserialize as _;
use serde::de::value::{Error, I128Deserializer, StringDeserializer, U128Deserializer};
use serde_json::json;

#[test]
fn an_object_shows_its_keys_in_order_and_converts_with_the_last_duplicate() {
    let node: Node = serde_json::from_str(r#"{"b": 1, "a": [-2], "b": "x"}"#).unwrap();
    assert_eq!(node.keys().collect::<Vec<_>>(), ["b", "a", "b"]);
    assert_eq!(node.get("b").unwrap().to_json(), json!(1));
    assert_eq!(node.to_json(), json!({ "b": "x", "a": [-2] }));
}

/// YAML parsers pass wide integers and owned strings.
#[test]
fn a_wide_integer_becomes_text_if_json_cannot_represent_it() {
    let signed = |number| Node::deserialize(I128Deserializer::<Error>::new(number)).map(|it| it.to_json());
    let unsigned = |number| Node::deserialize(U128Deserializer::<Error>::new(number)).map(|it| it.to_json());
    assert_eq!((signed(-7), unsigned(7)), (Ok(json!(-7)), Ok(json!(7))));
    assert_eq!(signed(i128::MIN), Ok(json!(i128::MIN.to_string())));
    assert_eq!(unsigned(u128::MAX), Ok(json!(u128::MAX.to_string())));

    let text = Node::deserialize(StringDeserializer::<Error>::new("x".to_owned())).unwrap();
    assert_eq!(text.to_json(), json!("x"));
}

#[test]
fn every_kind_of_comment_and_pasted_character_is_named() {
    for (text, cause) in [
        ("{/* a */}", "JSON does not allow comments"),
        ("{# a\n}", "JSON does not allow comments"),
        ("{\u{a0}}", "replace the non-breaking space with a normal space"),
        ("1```", "remove the Markdown code fence (```)"),
        ("{”a”: 1}", "use straight quotes instead of typographic quotes"),
    ] {
        let error = serde_json::from_str::<Node>(text).err().unwrap();
        assert_eq!(not_json(text.as_bytes(), &error), format!("not valid JSON, at line 1 column 2: {cause}"));
    }
}
