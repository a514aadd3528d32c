//! Tests addresses and their patterns against the rules of Go's `net/url` and `filepath.Match`.

use pi_types::docker_config::{Address, is_image_pattern, matches_image_pattern};

#[test]
fn an_address_is_valid_if_go_parses_it() {
    let valid =
        ["r.io", "r.io:", "r.io:5000/a b", "u:p%41@r.io", "[::1]:5000", "r%25.io", "r%c3%a9.io", "é.io"];
    for address in valid {
        assert!(is_image_pattern(address), "{address:?}");
    }

    let controls = ["r.io/\u{1f}", "r.io/\u{7f}"];
    let hosts = ["r .io", "r.io:http", "[::1]5000", "[::1", "u^@r.io"];
    let escapes = ["r%41.io", "r%7e.io", "r.io/%4", "r.io/%zz", "r.io#%", "u%@r.io"];
    for address in [&controls[..], &hosts, &escapes].concat() {
        assert!(!is_image_pattern(address), "{address:?}");
    }
}

#[test]
fn escapes_are_decoded_before_the_comparison() {
    assert!(matches_image_pattern("r.io/te%61m", "r.io/team/app"));
    assert!(matches_image_pattern("r%c2%80.io", "r\u{80}.io/app"));
    assert!(!matches_image_pattern("r.io/te%62m", "r.io/team/app"));
}

#[test]
fn a_class_matches_one_of_its_characters_or_ranges() {
    for (label, matching, others) in [
        ("r[12]", &["r1", "r2"][..], &["r3", "r", "r12"][..]),
        ("r[1-3]x", &["r1x", "r2x", "r3x"], &["r0x", "r4x", "r-x", "r2"]),
        ("r[a1-3b-d]x", &["rax", "r2x", "rcx"], &["rex", "r-x"]),
        ("r[11]", &["r1"], &["r2"]),
        ("r*[12]", &["r1", "r-eu2", "r21"], &["r13"]),
        ("r[]1]", &[], &["r1", "r]"]),
        ("r[1-]", &[], &["r1", "r-"]),
        ("r[1", &[], &["r1"]),
    ] {
        let matches = |host: &&str| matches_image_pattern(&format!("{label}.io"), &format!("{host}.io/app"));
        assert!(matching.iter().all(matches) && !others.iter().any(matches), "{label}");
    }
}

#[test]
fn a_pattern_matches_only_its_own_port() {
    for (pattern, image, is_match) in [
        ("*.io:5000", "r.io:5000/app", true),
        ("*.io:5000", "r.io:5001/app", false),
        ("*.io", "r.io:5000/app", false),
        ("r.*", "r.io:5000/app", false),
        ("[::1]:5000", "[::1]:5000/app", true),
        ("[::1]:5000", "[::2]:5000/app", false),
        // Go finds no port after a class, so the port is part of the last label.
        ("r[12].io:5000", "r1.io:5000/app", false),
    ] {
        assert_eq!(matches_image_pattern(pattern, image), is_match, "{pattern} and {image}");
    }
}

#[test]
fn a_wildcard_matches_a_label_of_up_to_63_bytes() {
    let matches = |pattern: &str, bytes| matches_image_pattern(pattern, &format!("{}.io", "r".repeat(bytes)));
    assert!(matches("*.io", 63) && !matches("*.io", 64));
    assert!(matches(&format!("{}.*", "r".repeat(64)), 64));
}

#[test]
fn an_address_covers_the_images_below_it() {
    for (address, image, is_covered) in [
        ("r.io/team", "r.io/team/app", true),
        ("r.io/team", "r.io/other/app", false),
        ("oci://r.io", "r.io/app", true),
        ("*.io", "r.io/app", true),
        ("r[12].io", "r1.io/app", true),
        ("[::1]:5000", "[::1]:5000/app", true),
        ("q.io", "r.io/app", false),
    ] {
        let covers = Address::parse(address).unwrap().covers(&image.parse().unwrap());
        assert_eq!(covers, is_covered, "{address} and {image}");
    }
    assert!(Address::parse("://r.io").is_none_or(|it| !it.covers(&"r.io/app".parse().unwrap())));
}
