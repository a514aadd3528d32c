//! Files as people save and join them.

use rcgen::generate_simple_self_signed;

use super::*;

/// A new certificate as PEM and as DER, and its key.
fn issue() -> (String, CertificateDer<'static>, String) {
    let issued = generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    (issued.cert.pem(), issued.cert.der().clone(), issued.signing_key.serialize_pem())
}

fn parse(bytes: impl AsRef<[u8]>) -> Result<Certificates, Error> {
    certificates(Path::new("f"), bytes.as_ref())
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn joined_files_are_read_completely_and_without_a_warning() {
    let ((one, first, key), (two, second, _)) = (issue(), issue());
    let commented: String = issue().0.lines().map(|line| format!("# {line}\n")).collect();

    for file in [
        format!("{}{}", one.trim_end(), two.trim_end()).into_bytes(),
        format!("\u{feff}{one}\u{feff}{two}").replace('\n', "\r\n").into_bytes(),
        format!("{one}{two}").replace('\n', "\r").into_bytes(),
        utf16(&format!("\u{feff}{one}\u{feff}{two}")),
        [one.as_bytes(), b"friendlyName: Z\xfcrich\n", two.as_bytes()].concat(),
        format!("{one}{commented}{two}").into_bytes(),
        format!("{one}# {}{two}", issue().0).into_bytes(),
        format!("{one}{key}{two}").into_bytes(),
    ] {
        let Certificates { all, skipped } = parse(&file).unwrap();
        assert_eq!((all, skipped), (vec![first.clone(), second.clone()], None), "{}", file.escape_ascii());
    }
}

#[test]
fn a_part_that_is_no_certificate_is_skipped_and_spoils_no_other() {
    let ((good, der, key), (other, other_der, _)) = (issue(), issue());

    for part in [
        other_der.to_vec(),
        other.replace("CERTIFICATE", "TRUSTED CERTIFICATE").into_bytes(),
        key.replace("PRIVATE KEY", "CERTIFICATE").into_bytes(),
        other.replace('M', "?").into_bytes(),
        other.as_bytes()[..100].to_vec(),
    ] {
        for file in [[good.as_bytes(), &part].concat(), [&part, &b"\n"[..], good.as_bytes()].concat()] {
            let Certificates { all, skipped } = parse(&file).unwrap();
            assert_eq!(all, std::slice::from_ref(&der), "{}", file.escape_ascii());
            assert!(
                skipped.is_some_and(|it| it.starts_with("a part of f is skipped") && it.ends_with(CONVERT))
            );
        }

        let refusal = parse(&part).unwrap_err().to_string();
        assert_eq!(refusal, format!("f: contains no valid PEM block of type CERTIFICATE. {CONVERT}"));
    }
}

#[test]
fn a_block_in_another_encoding_than_its_file_is_refused() {
    let (pem, ..) = issue();
    let marked = utf16(&format!("\u{feff}{pem}"));

    for file in [utf16(&pem), [pem.as_bytes(), &marked].concat(), [&marked, pem.as_bytes()].concat()] {
        assert!(matches!(parse(file), Err(Error::Encoding(_, NotText::Mixed))));
    }
}

#[test]
fn a_key_is_found_among_other_blocks() {
    let (pem, _, key) = issue();
    let found = private_key(Path::new("f"), format!("{}{key}", &pem[..100]).as_bytes()).unwrap();
    assert_eq!(found, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap());
}
