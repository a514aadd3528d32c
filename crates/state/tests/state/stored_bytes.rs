//! Compares the stored form of every key, record and enum variant with the files beside this one.
//!
//! Replicas of different versions must write equal bytes, so existing lines must never change.
//! To cover something new, append a sample and run with `UPDATE_GOLDENFILES=1`.

mod answers;
mod clocks;
mod history;
mod versions;

#[test]
fn a_log_writes_the_same_bytes_as_in_earlier_versions() {
    let history = history::run();
    // 0x04 and 0x06 are retired.
    let ordinals = (0x01..=0x16).filter(|ordinal| ![0x04, 0x06].contains(ordinal));
    assert_eq!(history.ordinals, ordinals.collect());
    assert_golden("history.txt", &history.lines);
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn assert_golden(file: &str, lines: &[String]) {
    let path = std::env::var("CARGO_MANIFEST_DIR").unwrap() + "/tests/state/stored_bytes/" + file;
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, lines.join("\n") + "\n").unwrap();
    }
    let golden = std::fs::read_to_string(path).unwrap();
    for (number, (line, expected)) in (1..).zip(lines.iter().zip(golden.lines())) {
        assert_eq!(line, expected, "{file}:{number}");
    }
    assert_eq!(lines.len(), golden.lines().count(), "{file}");
}

/// The name of an enum's variant.
fn variant(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphabetic).collect()
}
