//! Tests the decoder with protobuf bodies that were recorded from kubectl, and with invalid bodies.

use proptest::prelude::*;
use serde_json::json;

use super::*;

/// Requests recorded from kubectl 1.33.1. Each has three lines: the command, the request body in hex, and the same
/// object as JSON.
const FIXTURES: &str = include_str!("fixtures.txt");

struct Recording {
    command: &'static str,
    body: Vec<u8>,
    object: Value,
}

fn recordings() -> Vec<Recording> {
    let lines: Vec<&str> = FIXTURES
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();
    let (line_triples, rest) = lines.as_chunks::<3>();
    assert!(rest.is_empty());
    let recording = |[command, hex, object]: &[&'static str; 3]| Recording {
        command,
        body: decode_hex(hex),
        object: serde_json::from_str(object).unwrap(),
    };
    line_triples.iter().map(recording).collect()
}

fn decode_hex(hex: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

#[test]
fn each_recorded_body_decodes_to_the_recorded_json() {
    let recordings = recordings();
    assert!(recordings.len() >= 25);
    for Recording {
        command,
        body,
        object,
    } in recordings
    {
        assert_eq!(decode(&body).as_ref(), Ok(&object), "{command}");
    }
}

#[test]
fn objects_sent_by_kubectl_pass_strict_validation() {
    for Recording {
        command, object, ..
    } in recordings()
    {
        let ty = crate::schema::root(
            object["apiVersion"].as_str().unwrap(),
            object["kind"].as_str().unwrap(),
        )
        .unwrap();
        assert_eq!(crate::schema::strict::check(&object, ty), [], "{command}");
    }
}

/// Builds a request body that contains the encoded object `raw`.
fn envelope(api_version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
    let type_meta = [field(1, api_version.as_bytes()), field(2, kind.as_bytes())].concat();
    [MAGIC.to_vec(), field(1, &type_meta), field(2, raw)].concat()
}

/// Encodes a length-delimited field (wire type 2) of fewer than 128 bytes.
fn field(tag: u8, bytes: &[u8]) -> Vec<u8> {
    let length = u8::try_from(bytes.len()).unwrap();
    assert!(length < 128);
    [&[tag << 3 | 2, length], bytes].concat()
}

/// Decodes a malformed body, and returns the offset and the reason of the error.
fn offset_and_reason(body: &[u8]) -> (usize, &'static str) {
    match decode(body) {
        Err(DecodeError::Malformed { offset, reason }) => (offset, reason),
        other => panic!("{other:?}"),
    }
}

#[test]
fn zeros_are_kept_only_in_pointer_fields() {
    // In DeploymentSpec: replicas = 0 (tag 1, a pointer), minReadySeconds = 0 (tag 5), paused = false (tag 7).
    let body = envelope(
        "apps/v1",
        "Deployment",
        &field(2, &[0x08, 0, 0x28, 0, 0x38, 0]),
    );
    assert_eq!(decode(&body).unwrap()["spec"], json!({"replicas": 0}));
}

#[test]
fn times_are_rfc_3339() {
    // metadata.creationTimestamp (tag 8) is a Time of 1 s. spec.renewTime (tag 4) is a MicroTime of 1 s and 2000 ns.
    let raw = [
        field(1, &field(8, &[0x08, 1])),
        field(2, &field(4, &[0x08, 1, 0x10, 0xd0, 0x0f])),
    ];
    let lease = decode(&envelope("coordination.k8s.io/v1", "Lease", &raw.concat())).unwrap();
    assert_eq!(lease["spec"]["renewTime"], "1970-01-01T00:00:01.000002Z");
    assert_eq!(
        lease["metadata"]["creationTimestamp"],
        "1970-01-01T00:00:01Z"
    );
}

#[test]
fn raw_extensions_are_json() {
    let revision = envelope(
        "apps/v1",
        "ControllerRevision",
        &field(2, &field(1, br#"{"a":[1]}"#)),
    );
    assert_eq!(decode(&revision).unwrap()["data"], json!({"a": [1]}));
    let invalid_json = envelope("apps/v1", "ControllerRevision", &field(2, &field(1, b"{")));
    assert_eq!(
        offset_and_reason(&invalid_json).1,
        "a raw extension that is not JSON"
    );
}

#[test]
fn maps_of_lists_are_unwrapped() {
    // SubjectAccessReviewSpec.extra has tag 5. Here it has one entry, whose value is a list of two items.
    let entry = [
        field(1, b"k"),
        field(2, &[field(1, b"a"), field(1, b"b")].concat()),
    ]
    .concat();
    let body = envelope(
        "authorization.k8s.io/v1",
        "SubjectAccessReview",
        &field(1, &[]),
    );
    assert_eq!(
        decode(&body).unwrap().get("spec"),
        None,
        "a body with only empty metadata should have no spec"
    );
    let body = envelope(
        "authorization.k8s.io/v1",
        "SubjectAccessReview",
        &field(2, &field(5, &entry)),
    );
    assert_eq!(
        decode(&body).unwrap()["spec"]["extra"],
        json!({"k": ["a", "b"]})
    );
}

#[test]
fn integers_may_be_packed() {
    // PodSpec.securityContext has tag 14, and its field supplementalGroups has tag 4. The bytes `0x96, 1` are the
    // varint 150.
    let spec = field(2, &field(14, &field(4, &[1, 0x96, 1])));
    let pod = decode(&envelope("v1", "Pod", &spec)).unwrap();
    assert_eq!(
        pod["spec"]["securityContext"]["supplementalGroups"],
        json!([1, 150])
    );
}

#[test]
fn unknown_fields_are_skipped() {
    // Tags 100 (varint), 101 (fixed64), 102 (bytes) and 103 (fixed32) of a ConfigMap.
    let raw = [
        &[0xa0, 6, 7][..],
        &[0xa9, 6, 0, 0, 0, 0, 0, 0, 0, 0],
        &[0xb2, 6, 1, 9],
        &[0xbd, 6, 0, 0, 0, 0],
    ];
    let body = envelope("v1", "ConfigMap", &raw.concat());
    assert_eq!(
        decode(&body),
        Ok(json!({"apiVersion": "v1", "kind": "ConfigMap"}))
    );
}

#[test]
fn each_kind_of_invalid_body_gives_its_own_error() {
    assert_eq!(decode(b"{}"), Err(DecodeError::NoEnvelope));
    assert_eq!(decode(b""), Err(DecodeError::NoEnvelope));
    let unknown_kind_error = decode(&envelope("v1", "Frob", b"")).unwrap_err();
    assert_eq!(
        unknown_kind_error.to_string(),
        "no kind \"Frob\" is registered for version \"v1\""
    );
    let mut gzip_body = envelope("v1", "Pod", b"");
    gzip_body.extend(field(3, b"gzip"));
    assert_eq!(
        decode(&gzip_body),
        Err(DecodeError::Unsupported("gzip".to_owned()))
    );
    assert_eq!(offset_and_reason(b"k8s\0\x0b").1, "an unknown wire type");
    assert_eq!(
        offset_and_reason(b"k8s\0\x0a\x05a"),
        (6, "an unexpected end")
    );
    assert_eq!(
        offset_and_reason(b"k8s\0\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01").1,
        "a varint that is too long"
    );
    let not_utf8 = envelope("v1", "Pod", &field(1, &field(1, &[0xff])));
    assert_eq!(offset_and_reason(&not_utf8).1, "a string that is not UTF-8");
    let not_a_message = envelope("v1", "Pod", &[0x08, 1]);
    assert_eq!(
        offset_and_reason(&not_a_message).1,
        "a value whose type does not match the field"
    );
    let time_out_of_range = envelope(
        "v1",
        "Pod",
        &field(
            1,
            &field(8, &[8, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]),
        ),
    );
    assert_eq!(
        offset_and_reason(&time_out_of_range).1,
        "a time out of range"
    );
}

#[test]
fn the_error_offset_for_a_truncated_body_is_inside_the_body() {
    for Recording { body, .. } in recordings() {
        for length in 0..body.len() {
            if let Err(DecodeError::Malformed { offset, .. }) = decode(&body[..length]) {
                assert!(offset <= length);
            }
        }
    }
}

proptest! {
    // Do not save failing inputs to a file next to the sources. Write a separate test for a failing input instead.
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), root_index in 0..1000_usize) {
        let root = &crate::schema::roots()[root_index % crate::schema::roots().len()];
        let _ = decode(&bytes);
        let raw = &bytes[..bytes.len().min(120)];
        let _ = decode(&envelope(root.api_version(), root.kind, raw));
    }

    #[test]
    fn changed_bytes_never_panic(recording_index in 0..1000_usize, changes in proptest::collection::vec((0..2000_usize, any::<u8>()), 1..8)) {
        let recordings = recordings();
        let mut body = recordings[recording_index % recordings.len()].body.clone();
        for (at, byte) in changes {
            let at = at % body.len();
            body[at] = byte;
        }
        let _ = decode(&body);
    }
}

#[test]
fn an_empty_raw_extension_is_kept() {
    let body = envelope("apps/v1", "ControllerRevision", &field(2, &field(1, b"{}")));
    assert_eq!(decode(&body).unwrap()["data"], json!({}));
}

/// Encodes a length-delimited field of any tag and length.
fn long_field(tag: usize, bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for mut number in [tag << 3 | 2, bytes.len()] {
        while number >= 128 {
            encoded.push(number as u8 | 128);
            number >>= 7;
        }
        encoded.push(number as u8);
    }
    [&encoded, bytes].concat()
}

/// Decodes a CustomResourceDefinition with this encoded schema, and returns the schema.
fn decode_schema(schema: Vec<u8>) -> Result<Value, DecodeError> {
    // The tags of `openAPIV3Schema`, `schema`, `versions` and `spec`, and that of the object in its envelope.
    let raw = [1, 4, 7, 2, 2]
        .into_iter()
        .fold(schema, |inner, tag| long_field(tag, &inner));
    let head = envelope("apiextensions.k8s.io/v1", "CustomResourceDefinition", &[]);
    Ok(decode(&[head, raw].concat())?["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take())
}

/// Validation refuses these keywords, so they must not get lost.
#[test]
fn the_forbidden_keywords_of_a_schema_are_decoded() {
    let entry = |value: &[u8]| [field(1, b"k"), field(2, value)].concat();
    let schema = [
        field(1, b"i"),
        field(2, b"s"),
        field(3, b""),
        vec![0x90, 1, 1], // The flag with the tag 18.
        long_field(24, &field(2, &[])),
        long_field(31, &entry(&[])),
        long_field(32, &entry(&field(2, b"d"))),
        long_field(33, &[8, 0]),
        long_field(34, &entry(&[])),
    ];
    let expected = json!({
        "id": "i", "$schema": "s", "$ref": "", "uniqueItems": true, "items": [{}], "patternProperties": {"k": {}},
        "dependencies": {"k": ["d"]}, "additionalItems": false, "definitions": {"k": {}},
    });
    assert_eq!(decode_schema(schema.concat()), Ok(expected));
}

#[test]
fn a_schema_that_is_nested_without_end_is_refused() {
    let nested = |depth| (0..depth).fold(Vec::new(), |inner, _| long_field(28, &inner));
    assert_eq!(decode_schema(nested(2)), Ok(json!({"not": {"not": {}}})));
    let error = decode_schema(nested(10_000)).unwrap_err();
    assert!(error.to_string().contains("nested too deeply"), "{error}");
}
