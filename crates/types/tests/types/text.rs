//! Text in the encodings in which editors and shells save it.

use pi_types::text::{self, NotText};

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}

fn utf32(text: &str) -> Vec<u8> {
    text.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect()
}

#[test]
fn every_usual_encoding_gives_the_same_text() {
    for expected in ["name: a\r\n", "", "{\"pässwörd\": \"日本語 🙂\"}\n"] {
        let marked = format!("\u{feff}{expected}");
        let forms = [
            expected.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(expected, u16::to_le_bytes),
            utf16(expected, u16::to_be_bytes),
        ];
        for form in forms {
            assert_eq!(text::read(&form).as_deref().map(String::as_str), Ok(expected), "{form:x?}");
        }
    }
}

#[test]
fn other_encodings_are_refused_with_their_cause() {
    let refused = |bytes: &[u8]| text::read(bytes).err().map(|it| it.to_string()).unwrap_or_default();
    for bytes in [utf32("\u{feff}a: b"), utf32("a: b"), vec![0, 0, 0xfe, 0xff, 0, 0, 0, b'a']] {
        assert_eq!(refused(&bytes), "the text is encoded as UTF-32: save it as UTF-8");
    }
    assert_eq!(refused(b"a\nb: caf\xe9\n"), "has invalid UTF-8 in line 2, byte 7: save it as UTF-8");
    assert_eq!(refused(b"a\0b"), "line 1 contains the control character NUL: remove it");
    let half = [&utf16("\u{feff}a\n", u16::to_le_bytes)[..], &[0x3d, 0xd8]].concat();
    assert_eq!(refused(&half), "the UTF-16 text has an incomplete character in line 2: save it as UTF-8");
    assert_eq!(text::read(b"\xff\xfea").err(), Some(NotText::Utf16 { line: 1 }));
}

#[test]
fn passwords_are_trimmed_and_control_characters_refused() {
    let password = |bytes: &[u8]| text::password(bytes).map(|it| it.to_string()).map_err(|it| it.to_string());
    for bytes in [&b"pw"[..], b"pw\n", b"pw\r\n", b"\xef\xbb\xbfpw\r\n", b"\xff\xfep\0w\0\r\0\n\0", b"p\0w\0"]
    {
        assert_eq!(password(bytes).as_deref(), Ok("pw"), "{bytes:x?}");
    }
    assert_eq!(password(b"{\n\t\"a\": 1\n}\n\n").as_deref(), Ok("{\n\t\"a\": 1\n}\n"));
    for (bytes, name) in [
        (&b"pw\0"[..], "NUL"),
        (b"w\0", "NUL"),
        (b"\x1b[Apw", "ESC"),
        (b"p\x7fw", "U+007F"),
        (b"p\x08w", "U+0008"),
    ] {
        let expected = format!("line 1 contains the control character {name}: remove it");
        assert_eq!(password(bytes), Err(expected));
    }
}

#[test]
fn a_pem_file_loses_every_byte_order_mark_and_keeps_comments_in_any_encoding() {
    let decoded = |bytes: &[u8]| text::ascii_format(bytes).map(|it| it.to_vec());
    assert_eq!(decoded("\u{feff}a\n\u{feff}b".as_bytes()).unwrap(), b"a\nb");
    assert_eq!(decoded(&utf16("\u{feff}a\n", u16::to_le_bytes)).unwrap(), b"a\n");
    assert_eq!(decoded(b"# caf\xe9\na").unwrap(), b"# caf\xe9\na");
    assert_eq!(decoded(b"a\0b").unwrap(), b"a\0b");
    assert_eq!(decoded(&utf32("\u{feff}a")), Err(NotText::Utf32));
}

#[test]
fn text_without_a_mark_is_utf16_only_if_most_of_it_is_ascii() {
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        assert_eq!(*text::read(&utf16("abc中中", unit)).unwrap(), "abc中中");
        for text in ["ab中中", "abc中中中", "a中中"] {
            let refusal = text::read(&utf16(text, unit)).err();
            assert!(matches!(refusal, Some(NotText::Control { .. })), "{text}: {refusal:?}");
        }
    }
}

#[test]
fn text_without_a_mark_is_utf32_only_if_most_bytes_of_whole_units_are_nul() {
    for bytes in [&b"ab\0\0"[..], b"ab\0\0cd\0\0", b"a\0\0\0\0\0", b"\0\0\0abcde", b"\0\0\0\0\0\0abcdef"] {
        let refusal = text::read(bytes).err();
        assert!(matches!(refusal, Some(NotText::Control { .. })), "{bytes:?}: {refusal:?}");
    }
    assert_eq!(text::read(b"a\0\0\0").err(), Some(NotText::Utf32));
}

#[test]
fn damage_from_pasting_is_named_with_its_line() {
    for (damaged, hint) in [
        ("```toml\na = 1\n```\n", ". Line 1 is a Markdown code fence"),
        ("a = 1\r\n  ```\r\n", ". Line 2 is a Markdown code fence"),
        ("# a\u{a0}b\na\u{a0}= 1", ". Line 2 contains a non-breaking space"),
        ("a =\u{202f}1", ". Line 1 contains a non-breaking space"),
        ("# a\rb = 1\r", ". Line 1 has a carriage return without a line feed"),
        ("a = 1\r\r\n", ". Line 1 has a carriage return without a line feed"),
    ] {
        assert!(text::paste_hint(damaged).starts_with(hint), "{damaged:?}");
    }
    for intact in ["", "a = 1\r\nb = 2\r\n", "a = 1 # ```\u{a0}"] {
        assert_eq!(text::paste_hint(intact), "", "{intact:?}");
    }
}
