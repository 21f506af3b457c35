//! The expected values are what kubectl 1.33 makes of the same texts, unless a test says otherwise.

use serde_json::json;

use super::*;

fn read(text: &str) -> Value {
    body(text.as_bytes()).unwrap().value
}

#[test]
fn scalars_have_the_types_that_kubectl_gives_them() {
    for (text, value) in [
        (
            "[y, Y, n, On, oN, ~, Null, nULL]",
            json!([true, true, false, true, "oN", null, null, "nULL"]),
        ),
        (
            "[0400, 0o17, 09, 1_000, 0X1f, -0x10, -0b11, +12, 0_7]",
            json!([256, 15, 9, 1000, 31, -16, -3, 12, 7]),
        ),
        (
            "[1.0, 1.10, 1e3, .5, 1., 1_0.5, +.5, 1e21]",
            json!([1, 1.1, 1000, 0.5, 1, 10.5, 0.5, 1e21]),
        ),
        (
            "[!!str 1, !!int '2', !!binary YQ==, !x 3, '4']",
            json!(["1", 2, "a", "3", "4"]),
        ),
    ] {
        assert_eq!(read(text), value, "{text}");
    }
    for text in [
        "1234e567",
        "2001-01-01",
        "1:30",
        "._5",
        "_1",
        "0x",
        "0x+1",
        "inf",
        "-inf",
        "nan",
    ] {
        assert_eq!(read(&format!("a: {text}")), json!({"a": text}));
    }
}

#[test]
fn merged_keys_replace_those_above_and_are_no_duplicates() {
    let text = "a: &a {k: 1, j: 1}\nb: &b {k: 2, l: 2}\nm: [{k: 0, <<: *a}, {<<: *a, k: 0}, {<<: [*a, *b]}, {'<<': 1}]";
    let document = body(text.as_bytes()).unwrap();
    let merged = json!([{"j": 1, "k": 1}, {"j": 1, "k": 0}, {"j": 1, "k": 1, "l": 2}, {"<<": 1}]);
    assert_eq!(document.value["m"], merged);
    assert!(document.duplicates.is_empty());
    assert_eq!(
        read("[&a 1, &b [*a, &c {d: *a}], *b, *c]"),
        json!([1, [1, {"d": 1}], [1, {"d": 1}], {"d": 1}])
    );
}

#[test]
fn a_file_reads_the_same_however_it_was_saved() {
    let clean = "é: |\n  x\nb:\n";
    let windows = clean.replace('\n', "\r\n");
    let utf16 = |bytes: fn(u16) -> [u8; 2]| {
        format!("\u{feff}{windows}")
            .encode_utf16()
            .flat_map(bytes)
            .collect()
    };
    let variants: [Vec<u8>; 6] = [
        format!("\u{feff}{windows}").into(),
        format!("# head\n---\n\u{feff}{clean}---\n").into(),
        format!("---\n---\n{clean}...\n--- # nothing").into(),
        format!("%YAML 1.1\n---\n{clean}").into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ];
    for bytes in variants {
        assert_eq!(
            body(&bytes).unwrap().value,
            json!({"é": "x\n", "b": null}),
            "{bytes:?}"
        );
    }
    assert_eq!(read("a: |\n  x\n  y"), json!({"a": "x\ny"}));
}

/// kubectl has no such reading, and turns these keys into `true` and `8`.
#[test]
fn keys_always_keep_their_text_and_values_do_on_request() {
    assert_eq!(
        read("{on: 1, 010: 2, null: 3}"),
        json!({"on": 1, "010": 2, "null": 3})
    );
    let document = file("[1.10, no, 007, .inf, ~]", Scalars::Text).unwrap();
    assert_eq!(document.value, json!(["1.10", "no", "007", ".inf", null]));
}

#[test]
fn each_document_of_a_file_is_read_up_to_the_first_error() {
    let text = "# head\n---\na: |\n  ---\n--- # empty\n--- {b: 1}\n---\nc: ]\n---\nd: 1";
    let mut documents = documents(text, Scalars::Typed);
    let error = documents.pop().unwrap().unwrap_err().to_string();
    assert!(error.starts_with("line 8, column 4: "), "{error}");
    let values: Value = documents
        .into_iter()
        .map(|document| document.unwrap().value)
        .collect();
    assert_eq!(values, json!([{"a": "---\n"}, null, {"b": 1}]));
}

#[test]
fn an_error_names_its_place_and_its_cause() {
    for (text, message) in [
        (&b"a: 1\n---\nb: 2\n"[..], "a second document"),
        (
            b"a: 1\nb: .nan\n",
            "line 2, column 4: JSON has no such number",
        ),
        (b"a: {{ .Values.a }}", "put quotes around"),
        (b"a: &a [*a]", "inside its own anchor"),
        (b"a: {<<: 1}", "`<<` needs a mapping"),
        (b"a: caf\xe9", "save it as UTF-8"),
    ] {
        let error = body(text).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
    let document = body(b"a:\n  foo: 1\n  foo: 2\n").unwrap();
    assert_eq!(document.value, json!({"a": {"foo": 2}}));
    assert_eq!(document.duplicates, ["a.foo"]);
    assert_eq!(
        document.duplicate_lines,
        [r#"line 3: key "foo" already set in map"#]
    );
}

#[test]
fn an_operators_file_may_be_large_but_not_endless() {
    let long = format!("[{}]", "1,".repeat(2 * VALUES_MAX));
    assert!(body(long.as_bytes()).is_err() && file(&long, Scalars::Typed).is_ok());
    assert!(file(&"- ".repeat(200), Scalars::Typed).is_err());
    let levels = (1..30).map(|level| format!("&a{level} [*a{0}, *a{0}]", level - 1));
    let doubling = format!("[&a0 1, {}]", levels.collect::<Vec<_>>().join(", "));
    let error = file(&doubling, Scalars::Typed).unwrap_err().to_string();
    assert!(error.contains("aliases repeat too much"), "{error}");
}
