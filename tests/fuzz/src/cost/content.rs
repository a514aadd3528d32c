//! The cases for the content of requests: secrets, images, pods, selectors and credentials.

use std::collections::BTreeMap;
use std::hint::black_box;

use pi_types::credential::{RawRestrictions, Restrictions};
use pi_types::docker_config::{Age, Catalog, ImageName, Offer, Personal, Summary, drop_revealing};
use pi_types::limits::{
    ANNOTATIONS_MAX, CREDENTIAL_CLAIMS_BYTES_MAX, CREDENTIAL_CLAIMS_MAX, CREDENTIAL_NAMESPACES_MAX,
    IMAGE_NAME_BYTES_MAX, LABELS_MAX, PAYLOAD_BYTES_MAX, POD_MANIFEST_BYTES_MAX, PODS_QUOTA_DEFAULT,
    SECRETS_QUOTA_DEFAULT, SELECTOR_BYTES_MAX,
};
use pi_types::pod::Manifest;
use pi_types::{Annotations, Labels, Payload, Selector};

use super::{Case, Work};

/// The limit of annotations, without the space for their keys.
const ANNOTATION_VALUES_BYTES: usize = 4_000;

/// The template of a payload that repeats an entry.
macro_rules! payload {
    () => {
        payload!(
            "registry-#.example.com",
            r#""username":"robot","password":"Zq#8Lm2xV0pT7cRw4KdY9sHn3BfJ6gEa""#
        )
    };
    ($key:literal) => {
        payload!($key, r#""auth":"YTpi""#)
    };
    ($key:literal, $login:literal) => {
        concat!(r#"{"auths":{<""#, $key, r#"":{"#, $login, r#"},>"r.io":{"auth":"YTpi"}}}"#)
    };
}

/// The template of a pod with these further fields in its container.
macro_rules! pod {
    ($fields:literal) => {
        concat!(
            r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p"},"#,
            r#""spec":{"containers":[{"name":"c","image":"a","#,
            $fields,
            "}]}}"
        )
    };
}

pub(super) static CASES: [Case; 6] = [
    Case {
        name: "secret",
        limits: &[PAYLOAD_BYTES_MAX, ANNOTATION_VALUES_BYTES],
        prepare: secret,
        templates: &[
            concat!(payload!(), "|<The team web pulls its images with this login. >"),
            concat!(payload!("A#:443/v1", r#""username":" a#""#), "|<a# >"),
            concat!(payload!("#", r#""password":"aa#aa""#), r"|\\\\\\\\%25252541'\''\''<a>"),
            concat!(payload!("#", r#""password":"a#""#), r"|\\\\\\\\%25252541'\''\''<a#>"),
            concat!(payload!("#"), "|\\\\\\\\\\\\\\\\%25252541'\\''\\''<YWFh\n>"),
            concat!(payload!("#"), "|<\\\\\\\\\\\\\\\\%25252541'\\''\\'' \nV1ZkR2FBPT0 ~>"),
        ],
        words: &[
            b"\\\\",
            b"%25",
            b"%",
            b"'\\''",
            b"\n",
            b"~",
            b" YWFh",
            b"\\u005c",
            b"\"\":{},",
            b"\xc5\xbf",
        ],
    },
    Case {
        name: "overlaps",
        limits: &[PAYLOAD_BYTES_MAX; 2],
        prepare: overlaps,
        templates: &[
            concat!(payload!("old-#.example.com"), "|", payload!()),
            concat!(payload!("*a#*.*"), "|", payload!("*b#*.*")),
            concat!(payload!("q.io/a#"), "|", payload!("q.io/b#")),
            concat!(payload!("*aaaaaaaaaaaaaaab#*.*"), "|", payload!("aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa#.a")),
        ],
        words: ADDRESS_WORDS,
    },
    Case {
        name: "image",
        limits: &[PAYLOAD_BYTES_MAX, ANNOTATION_VALUES_BYTES, IMAGE_NAME_BYTES_MAX],
        prepare: image,
        templates: &[
            concat!(payload!(), "|registry-1.example.com|registry-1.example.com/<team/>app"),
            concat!(payload!("r.io/#"), "|<a,>|r.io"),
            concat!(payload!("*aaaaaaaaaaaaaaaaaaaaaaaaaaaaaab#*.*"), "||<a>.io/a"),
            concat!(
                payload!("*#*.*"),
                "||aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.io"
            ),
        ],
        words: ADDRESS_WORDS,
    },
    Case {
        name: "pod",
        limits: &[POD_MANIFEST_BYTES_MAX],
        prepare: pod,
        templates: &[
            pod!(r#""env":[<{"name":"SETTING_#","value":"https://service-#.example.com"},>{}]"#),
            pod!(r#"<"unknownField#":0,>"tty":0"#),
            pod!(r#""args":[<[[[[[[[[[[[[[[[[]]]]]]]]]]]]]]]],>0]"#),
            pod!(r#""args":[<{"":{"":{"":{"":{"":0}}}}},>0]"#),
        ],
        words: &[b"[]", b"{}", b"\"\":", b"0,", b"1e9", b"\\u0001", b"\"#\":0,"],
    },
    Case {
        name: "selector",
        limits: &[SELECTOR_BYTES_MAX; 2],
        prepare: selector,
        templates: &[
            "app.kubernetes.io/name in (<frontend-#,>web)|<example.com/label-#=value,>a=b",
            "<!b,>a|<a#=,>a=b",
            "<b!=,>a|<a#=,>a=b",
        ],
        words: &[b",", b"!", b"!=", b" notin (", b")", b"a.b/", b"#"],
    },
    Case {
        name: "credential",
        limits: &[CREDENTIAL_CLAIMS_BYTES_MAX; 2],
        prepare: credential,
        templates: &["<team-#,>prod|<claim_#=some-value,>sub=a"],
        words: &[b",", b"=", b"#", b"aaaaaaaa"],
    },
];

const ADDRESS_WORDS: &[&[u8]] =
    &[b"*", b".*", b"[a-z]", b"aaaa", b"/a", b":1", b"%41", b"https://", b"#", b","];

/// Up to `count` pairs of a list such as `a=b,c=d`.
fn pairs(list: &str, count: usize) -> BTreeMap<String, String> {
    let pairs = list.split(',').filter_map(|pair| pair.split_once('='));
    pairs.take(count).map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn age(number: u32) -> Age {
    Age { create_time_ms: number.into(), name: format!("s{number}").parse().expect("a name") }
}

/// A payload, and annotations that are separated by `~`.
fn secret(fields: Vec<String>) -> Work {
    let values = fields[1].splitn(ANNOTATIONS_MAX, '~').enumerate();
    let annotations: BTreeMap<_, _> =
        values.map(|(at, value)| (format!("a{at}"), value.to_owned())).collect();
    Box::new(move || {
        let Ok(payload) = Payload::new(fields[0].clone().into()) else { return false };
        let Ok(annotations) = Annotations::from_map(annotations.clone()) else { return false };
        black_box(drop_revealing(&mut annotations.into(), payload.expose()));
        true
    })
}

/// The payload of the stored secrets, which fill the default quota, and that of an update.
fn overlaps(fields: Vec<String>) -> Work {
    let mut catalog = Catalog::default();
    for number in 0..SECRETS_QUOTA_DEFAULT {
        // Each secret gets other registries.
        let stored = fields[0].replace(r#"":{"auth"#, &format!(r#"/{number}":{{"auth"#));
        catalog.insert(age(number), Some(&Summary::of(stored.as_bytes())), &Personal::default());
    }
    let old = Summary::of(fields[0].as_bytes());
    Box::new(move || {
        let Ok(payload) = Payload::new(fields[1].clone().into()) else { return false };
        black_box(catalog.overlaps(&age(0), &payload.summary().registries_not_in(&old)).take(3).count());
        true
    })
}

/// One stored payload, its list of personal logins, and the image.
fn image(fields: Vec<String>) -> Work {
    let Ok(payload) = Payload::new(fields[0].clone().into()) else { return Box::new(|| false) };
    let mut catalog = Catalog::default();
    catalog.insert(age(0), Some(&payload.summary()), &Personal::default());
    Box::new(move || {
        let Ok(image) = fields[2].parse::<ImageName>() else { return false };
        black_box(catalog.candidates(&image));
        black_box(Offer::of(payload.expose(), &Personal::parse(&fields[1]), &age(0), &image, 0));
        true
    })
}

fn pod(fields: Vec<String>) -> Work {
    Box::new(move || Manifest::parse(fields[0].as_bytes()).is_ok())
}

/// A selector, and the labels of the objects that fill the larger default quota. Reading an object
/// checks its labels, as writing it does.
fn selector(fields: Vec<String>) -> Work {
    let labels = pairs(&fields[1], LABELS_MAX);
    Box::new(move || {
        let Ok(selector) = fields[0].parse::<Selector>() else { return false };
        let read = |_| Labels::from_map(labels.clone()).map(|it| black_box(selector.matches(&it))).is_ok();
        (0..PODS_QUOTA_DEFAULT).all(read)
    })
}

/// The namespaces and the claims of a credential.
fn credential(fields: Vec<String>) -> Work {
    let raw = RawRestrictions {
        namespaces: fields[0].split(',').take(CREDENTIAL_NAMESPACES_MAX).map(str::to_owned).collect(),
        issuer: Some("ci".to_owned()),
        claims: pairs(&fields[1], CREDENTIAL_CLAIMS_MAX),
        ..Default::default()
    };
    Box::new(move || Restrictions::try_from(raw.clone()).is_ok())
}
