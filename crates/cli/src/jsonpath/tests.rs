//! Examples of templates, with their output or their error.

mod properties;

use serde_json::json;

use super::*;

fn rendered(template: &str) -> String {
    let object = json!({
        "kind": "List",
        "items": [
            {"metadata": {"name": "a", "labels": {"team": "x"}}, "size": 94,
             "data": {".dockerconfigjson": "e30="}},
            {"metadata": {"name": "b", "labels": {"team": "y"}}, "size": 1_000},
        ],
    });
    Template::parse(template).unwrap_or_else(|why| panic!("{template}: {why}")).render(&object)
}

/// The expected values are kubectl's output.
#[test]
fn template_output_matches_kubectl() {
    for (template, expected) in [
        ("{.kind}", "List"),
        ("{$.kind}", "List"),
        ("{kind}", "List"),
        ("{.items[*].metadata.name}", "a b"),
        ("{.items[0].data.\\.dockerconfigjson}", "e30="),
        ("{.items[0].data['.dockerconfigjson']}", "e30="),
        ("{.items[-1].metadata.name}", "b"),
        ("{.items[0:1].metadata.name}", "a"),
        ("{.items[1,0].size}", "1000 94"),
        ("{..name}", "a b"),
        ("{.items[0].metadata.labels}", "{\"team\":\"x\"}"),
        ("{range .items[*]}{.metadata.name}={.size}{\"\\n\"}{end}", "a=94\nb=1000\n"),
        ("{range .items[*]}{.metadata.name} of {$.kind}, {end}", "a of List, b of List, "),
        ("{.items[?(@.metadata.labels.team==\"y\")].metadata.name}", "b"),
        ("{.items[?(@.size>100)].metadata.name}", "b"),
        ("{.items[?(@.data)].metadata.name}", "a"),
        ("{.missing.field}", ""),
        ("name: {.items[0].metadata.name}", "name: a"),
        (".items[1].metadata.name", "b"),
    ] {
        assert_eq!(rendered(template), expected, "{template}");
    }
}

#[test]
fn invalid_templates_are_explained() {
    for (template, expected) in [
        ("{.kind", "expected '}'"),
        ("{range .items[*]}{.x}", "no matching {end}"),
        ("{end}", "no matching {range"),
        ("{.items[}", "square brackets must contain an index"),
        ("{.items[0}", "expected ']'"),
        ("{\"a}", "no closing"),
    ] {
        let why = Template::parse(template).unwrap_err();
        assert!(why.contains(expected), "{template}: {why}");
    }
}

#[test]
fn fields_are_found_wherever_a_template_names_them() {
    let names = |template: &str| Template::parse(template).unwrap().names_outside("data", &["metadata"]);
    assert!(names("{.data}") && names("{range .items[*]}{.data['.dockerconfigjson']}{end}"));
    assert!(!names("{.metadata.name} data") && !names("{.metadata.labels.data}"));
    assert!(!names("{range .items[*].metadata}{.labels.data}{end}"));
    assert!(names("{.items[?(@.metadata.name)].data}") && !names("{.items[?(@.metadata.data)]}"));
}

/// The names of the items that `condition` selects.
fn selected(condition: &str) -> Result<String, String> {
    let list = json!([
        {"name": "a", "secrets": ["first", "depot"], "sizes": [1, 20], "id": "", "note": "<none>"},
        {"name": "b", "secrets": ["depot"], "sizes": [5], "id": "r.test:5000/app@sha256:0a", "$ref": true},
        {"name": "c", "secrets": ["other"], "sizes": ["5"], "note": "a&&b", "a+b": "--level=2"},
        {"name": "d", "secrets": [], "note": "./run"},
    ]);
    Ok(Template::parse(&format!("{{[?({condition})].name}}"))?.render(&list))
}

#[test]
fn a_comparison_holds_for_any_value_but_inequality_for_all() {
    for (condition, expected) in [
        ("@.secrets[*]=='depot'", "a b"),
        ("@.secrets[*]!='depot'", "c"),
        ("@.secrets[*]", "a b c"),
        ("@.sizes[*]>=6", "a"),
        ("@.sizes[*]>6", "a"),
        ("@.sizes[*]<2", "a"),
        ("@.sizes[*]<=5", "a b c"),
        ("@.absent!='x'", ""),
    ] {
        assert_eq!(selected(condition).as_deref(), Ok(expected), "{condition}");
    }
}

#[test]
fn a_filter_takes_a_single_equals_sign_and_unquoted_words() {
    for (condition, expected) in [
        ("@.name='a'", "a"),
        ("@.name=a", "a"),
        (" .name == b ", "b"),
        ("@.id==r.test:5000/app@sha256:0a", "b"),
        ("@.id!=", "b"),
        ("@.note==<none>", "a"),
        ("@.note==./run", "d"),
        ("@.note=='a&&b'", "c"),
        ("@.$ref==true", "b"),
        (r"@.a\+b==--level=2", "c"),
        ("@['a+b']", "c"),
        ("@.sizes[0]==5", "b c"),
        ("@.sizes[0]>-1", "a b c"),
        ("@.secrets==[]", "d"),
        (r#"@.secrets==["depot"]"#, "b"),
        ("@.secrets[?(@=='first')]", "a"),
        ("$[0].name==a", "a b c d"),
    ] {
        assert_eq!(selected(condition).as_deref(), Ok(expected), "{condition}");
    }
}

#[test]
fn a_filter_that_cannot_be_evaluated_is_refused() {
    let operators = "=~ !~ ==~ ~= === !== <> =< => << ^= $= *= |=".split(' ');
    let values =
        r#"@.id @ $ $.kind $[0].name @['id'] .id&&.id a&&@.id a||b a,@.id==b \"a\" `a` “a” ['a']"#.split(' ');
    let others = [
        "",
        "@.name=~/^a$/",
        "@.name&&@.id",
        "@.name||@.id",
        "@.name=='a'&&@.id",
        "@.name=='a' || @.name=='b'",
        "@.name==a and @.id",
        "@.name in ['a']",
        "@.name contains 'a'",
        "@.size*2>1",
        "@.size%2==0",
        "@.secrets.length()>1",
        "length(@.secrets)>1",
        "!@.id",
        "'a'==@.name",
        "@.secrets[?(@=~/d/)]",
    ];

    let conditions = operators
        .flat_map(|operator| [format!("@.name{operator}a"), format!("@.name {operator} 'a'")])
        .chain(values.flat_map(|value| [format!("@.name=={value}"), format!("@.name != {value}")]))
        .chain(others.map(str::to_owned));
    for condition in conditions {
        let why = selected(&condition).expect_err(&condition);
        assert!(why.starts_with("cannot evaluate ") && why.contains("in quotes"), "{condition}: {why}");
    }
}

#[test]
fn only_an_unquoted_value_that_begins_with_a_dot_gets_a_warning() {
    for (template, warnings) in [
        ("{[?(@.a==.b)]}", 1),
        (".items[?(@.a != ..b)]", 1),
        ("{range [?(@.a==._b)]}{[?(@[?(@==.c)])]}{end}", 2),
        ("{[?(.a=='.b')]}", 0),
        ("{[?(@.a==b.c)]}", 0),
    ] {
        assert_eq!(Template::parse(template).unwrap().warnings().count(), warnings, "{template}");
    }
}

#[test]
fn nesting_is_limited() {
    let nested = |open: &str, close: &str, count: usize| open.repeat(count) + &close.repeat(count);
    for (open, close, limit) in [
        ("[?(@", ")]", 32),
        ("{range @}", "{end}", 32),
        ("..", "", 6),
        ("..*", "", 6),
        ("..[?(@", ")]", 6),
        ("{range ..}", "{end}", 6),
    ] {
        Template::parse(&nested(open, close, limit)).unwrap().render(&json!([[1]]));
        for count in [limit + 1, 10_000] {
            let why = Template::parse(&nested(open, close, count)).unwrap_err();
            assert!(why.contains(&format!("(limit {limit}")), "{open}: {why}");
        }
    }

    let both = format!("{}{{[?(@)]}}{}", "{range @}".repeat(32), "{end}".repeat(32));
    assert!(Template::parse(&both).is_err());
}

#[test]
fn what_follows_each_other_is_not_nested() {
    for part in ["{..name}", "{range ..name}{end}", "[?(@..name)]"] {
        assert!(Template::parse(&part.repeat(100)).is_ok(), "{part}");
    }
}

#[test]
fn sorting_puts_empty_keys_first_then_numbers_then_text() {
    for (keys, expected) in [
        (json!([16, "100m", 2, null, "1500m", 0.5, ""]), json!([null, "", 0.5, 2, 16, "100m", "1500m"])),
        (json!(["3", 2, "10", "nan", "1"]), json!(["1", 2, "3", "10", "nan"])),
        (json!(["9", "1a", "10"]), json!(["10", "1a", "9"])),
    ] {
        let mut keys = keys.as_array().unwrap().clone();
        sort(&mut keys, Value::clone);
        assert_eq!(json!(keys), expected);
    }
}
