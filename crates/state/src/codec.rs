//! Encodes and decodes stored records.
//!
//! A record is a CBOR array with numbered fields. A number is never reused, a new field is
//! optional, and decoders skip unknown numbers. So nodes of two consecutive versions can read each
//! other's state during an upgrade. The types of `pi-types` validate themselves when decoded.

use minicbor::{Decode, Decoder, Encode};

/// A type that can be stored, and read back without borrowing from the bytes.
pub(crate) trait Record: Encode<()> + for<'b> Decode<'b, ()> {}

impl<T: Encode<()> + for<'b> Decode<'b, ()>> Record for T {}

pub(crate) fn encode(record: &impl Encode<()>) -> Vec<u8> {
    // The size in memory is a cheap estimate of the encoded size.
    let mut value = Vec::with_capacity(size_of_val(record));
    append(record, &mut value);
    value
}

pub(crate) fn append(record: &impl Encode<()>, value: &mut Vec<u8>) {
    minicbor::encode(record, value).expect("encoding a record into a Vec cannot fail");
}

/// Returns `None` if the record is invalid or followed by more bytes.
pub(crate) fn decode<'b, T: Decode<'b, ()>>(value: &'b [u8]) -> Option<T> {
    let mut decoder = Decoder::new(value);
    let decoded = decoder.decode().ok()?;
    (decoder.position() == value.len()).then_some(decoded)
}

/// Stores a field as an `Option`, with `None` for its default value. A record that does not use
/// the field then has the bytes that it had before the field existed.
///
/// A field selects this with `#[cbor(with = "codec::optional", has_nil)]`. minicbor then calls
/// `nil` for the value of an absent field, and `is_nil` to learn whether it may omit the field.
pub(crate) mod optional {
    use minicbor::encode::{Error, Write};
    use minicbor::{Decode, Decoder, Encode, Encoder};

    pub(crate) fn encode<C, T: Encode<C> + Default + PartialEq, W: Write>(
        value: &T,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), Error<W::Error>> {
        (!is_nil(value)).then_some(value).encode(encoder, context)
    }

    pub(crate) fn decode<'b, C, T: Decode<'b, C> + Default>(
        decoder: &mut Decoder<'b>,
        context: &mut C,
    ) -> Result<T, minicbor::decode::Error> {
        Option::decode(decoder, context).map(Option::unwrap_or_default)
    }

    pub(crate) fn nil<T: Default>() -> Option<T> {
        Some(T::default())
    }

    pub(crate) fn is_nil<T: Default + PartialEq>(value: &T) -> bool {
        *value == T::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Encode, Decode)]
    struct OldRecord {
        #[n(0)]
        number: u64,
        #[n(1)]
        text: Option<String>,
    }

    #[derive(Debug, PartialEq, Encode, Decode)]
    struct NewRecord {
        #[n(0)]
        number: u64,
        #[n(1)]
        text: Option<String>,
        #[n(2)]
        more: Option<Vec<u64>>,
    }

    #[test]
    fn unknown_fields_are_skipped_and_missing_fields_are_none() {
        let new = NewRecord { number: 7, text: None, more: Some(vec![1, 2]) };
        let read: OldRecord = decode(&encode(&new)).unwrap();
        assert_eq!(read, OldRecord { number: 7, text: None });
        let old = OldRecord { number: 8, text: Some("t".to_owned()) };
        let read: NewRecord = decode(&encode(&old)).unwrap();
        assert_eq!(read, NewRecord { number: 8, text: Some("t".to_owned()), more: None });
    }

    #[test]
    fn truncated_records_and_trailing_bytes_are_corrupt() {
        let value = encode(&OldRecord { number: 1_000, text: Some("text".to_owned()) });
        for len in 0..value.len() {
            assert!(decode::<OldRecord>(&value[..len]).is_none(), "{len} bytes");
        }
        let longer = [value.as_slice(), &[0x00]].concat();
        let table = crate::keys::Table::<(), OldRecord>::new(0x02, "a record does not decode");
        let error = table.decode(&[0x02, 0xff], &longer).unwrap_err();
        assert_eq!(error.to_string(), "corrupt state at key 02ff: a record does not decode");
    }
}
