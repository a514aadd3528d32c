//! Builds a [`Node`] tree from JSON, with kubectl's numbers and within a [`Budget`].

use std::fmt;

use pi_types::document::Node;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::budget::{Budget, small_list};
use super::scalar;

/// Reads one value, and counts it and its parts.
pub(super) struct Counted<'a>(pub &'a mut Budget);

impl<'de> DeserializeSeed<'de> for Counted<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        self.0.count_value().map_err(D::Error::custom)?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Counted<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Bool(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Node, E> {
        Ok(Node::Number(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Node, E> {
        Ok(i64::try_from(number).map_or_else(|_| scalar::float(number as f64), |it| Node::Number(it.into())))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Node, E> {
        Ok(scalar::float(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Node, E> {
        Ok(Node::String(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut items = small_list();
        while let Some(item) = access.next_element_seed(Counted(self.0))? {
            items.push(item);
        }
        Ok(Node::Seq(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut entries = small_list();
        while let Some(key) = access.next_key::<String>()? {
            entries.push((key.into(), access.next_value_seed(Counted(self.0))?));
        }
        Ok(Node::Map(entries))
    }
}
