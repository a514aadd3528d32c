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
        ];
        for form in forms {
            assert_eq!(text::read(&form).as_deref().map(String::as_str), Ok(expected), "{form:x?}");
        }
    }
}

#[test]
fn other_encodings_are_refused_with_their_cause() {
    let refused = |bytes: &[u8]| text::read(bytes).err().map(|it| it.to_string()).unwrap_or_default();
    let unmarked = [u16::to_le_bytes, u16::to_be_bytes].map(|unit| utf16("a: ü", unit));
    let wide = [utf32("\u{feff}a: b"), utf32("a: b"), vec![0, 0, 0xfe, 0xff, 0, 0, 0, b'a']];
    for bytes in unmarked.into_iter().chain(wide) {
        assert!(
            refused(&bytes).ends_with("If the text is in UTF-16 or UTF-32, save it as UTF-8"),
            "{bytes:x?}"
        );
    }
    let joined = [&b"a: b\n"[..], &utf16("\u{feff}c: d", u16::to_le_bytes)].concat();
    assert_eq!(refused(&joined), "has invalid UTF-8 in line 2, byte 1: save it as UTF-8");
    assert_eq!(refused(b"a\nb: caf\xe9\n"), "has invalid UTF-8 in line 2, byte 7: save it as UTF-8");
    assert!(refused(b"a\0b").starts_with("line 1 contains the control character NUL: remove it"));
    let half = [&utf16("\u{feff}a\n", u16::to_le_bytes)[..], &[0x3d, 0xd8]].concat();
    assert_eq!(refused(&half), "the UTF-16 text has an incomplete character in line 2: save it as UTF-8");
    assert_eq!(text::read(b"\xff\xfea").err(), Some(NotText::Utf16 { line: 1 }));
}

#[test]
fn lines_of_ascii_after_utf16_are_refused_instead_of_misread() {
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        for (first, appended) in
            [("pw", "\r\n"), ("pw", "\n"), ("a: b # end", "\n---\nc: d\n"), ("a: b\r\n", "---\nc: de\n")]
        {
            let joined = [&utf16(&format!("\u{feff}{first}"), unit), appended.as_bytes()].concat();
            assert_eq!(text::read(&joined).err(), Some(NotText::Appended), "{joined:x?}");
        }

        // The first of these characters contains the byte of a line feed.
        assert_eq!(text::read(&utf16("\u{feff}上海", unit)).as_deref().map(String::as_str), Ok("上海"));
    }
}

#[test]
fn passwords_are_trimmed_and_control_characters_refused() {
    let password = |bytes: &[u8]| text::password(bytes).map(|it| it.to_string()).map_err(|it| it.to_string());
    for bytes in [&b"pw"[..], b"pw\n", b"pw\r\n", b"\xef\xbb\xbfpw\r\n", b"\xff\xfep\0w\0\r\0\n\0"] {
        assert_eq!(password(bytes).as_deref(), Ok("pw"), "{bytes:x?}");
    }
    assert_eq!(password(b"{\n\t\"a\": 1\n}\n\n").as_deref(), Ok("{\n\t\"a\": 1\n}\n"));
    for (bytes, name) in [(&b"\x1b[Apw"[..], "ESC"), (b"p\x7fw", "U+007F"), (b"p\x08w", "U+0008")] {
        let expected = format!("line 1 contains the control character {name}: remove it");
        assert_eq!(password(bytes), Err(expected));
    }
    for bytes in [&b"pw\0"[..], b"p\0w\0"] {
        assert_eq!(text::password(bytes).err(), Some(NotText::Nul { line: 1 }));
    }
}

#[test]
fn a_pem_file_loses_every_byte_order_mark_and_keeps_comments_in_any_encoding() {
    let decoded = |bytes: &[u8]| text::ascii_format(bytes).map(|it| it.to_vec());
    assert_eq!(decoded("\u{feff}a\n\u{feff}b".as_bytes()).unwrap(), b"a\nb");
    assert_eq!(decoded(&utf16("\u{feff}a\n", u16::to_le_bytes)).unwrap(), b"a\n");
    assert_eq!(decoded(b"# caf\xe9\na").unwrap(), b"# caf\xe9\na");
    assert_eq!(decoded(b"a\0b").unwrap(), b"a\0b");
    assert_eq!(decoded(&utf32("\u{feff}a")), Err(NotText::Nul { line: 1 }));
}

#[test]
fn damage_from_pasting_is_named_with_its_line() {
    for (damaged, hint) in [
        ("```toml\na = 1\n```\n", ". Line 1 is a Markdown code fence"),
        ("a = 1\r\n  ```\r\n", ". Line 2 is a Markdown code fence"),
        ("# a\u{a0}b\na\u{a0}= 1", ". Line 2 contains a non-breaking space"),
        ("a\0=\0", ". Line 1 contains the control character NUL"),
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
