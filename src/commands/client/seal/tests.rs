//! Seals and opens files as people write them.

use serde_json::json;

use super::*;

const OLD: &str = "0123456789abcdef0123456789abcdef";
const NEW: &str = "fedcba9876543210fedcba9876543210";
const HEAD: &str = "apiVersion: v1\nkind: Secret\nmetadata:\n  name: db\n  namespace: shop\n";

fn run(conversion: Conversion, secret: &str, text: &str) -> Result<String, String> {
    convert(
        &mut text.as_bytes(),
        conversion,
        &ClusterSecret::parse(secret).unwrap(),
    )
    .map_err(|error| format!("{error:#}"))
}

fn seal(rest: &str) -> String {
    run(sealed::seal, OLD, &format!("{HEAD}{rest}")).unwrap()
}

fn open(secret: &str, text: &str) -> Result<Value, SealError> {
    sealed::open(
        &yaml::file(text, Scalars::Typed).unwrap().value,
        &ClusterSecret::parse(secret).unwrap(),
    )
}

#[test]
fn values_survive_git_on_windows_and_an_editor() {
    let file = seal(
        "immutable: true\ndata: {raw: /wA=}\nstringData: {pin: 007, none: '', word: 'null', lines: \" a\\nb\\n\"}",
    );
    assert!(
        file.contains("name: db\n") && file.contains("namespace: shop\n"),
        "{file}"
    );
    let opened = open(OLD, &format!("\u{feff}{}", file.replace('\n', "\r\n"))).unwrap();
    assert_eq!(
        opened["data"],
        json!({"raw": "/wA=", "pin": "MDA3", "none": "", "word": "bnVsbA==", "lines": "IGEKYgo="})
    );
    assert_eq!(opened["immutable"], true);
    let plain = run(sealed::open_as_text, OLD, &file).unwrap();
    assert!(plain.contains("007"), "{plain}");
    assert_eq!(run(sealed::seal, OLD, &plain).unwrap(), file);
}

#[test]
fn a_changed_value_changes_one_line() {
    let before = seal("stringData: {a: same, b: same}");
    let edited = format!("{before}stringData: {{b: other}}");
    assert!(
        open(OLD, &edited)
            .unwrap_err()
            .to_string()
            .contains("not sealed")
    );
    let after = run(sealed::seal, OLD, &edited).unwrap();
    assert_eq!(after, seal("stringData: {a: same, b: other}"));
    assert_eq!(
        before
            .lines()
            .zip(after.lines())
            .filter(|(old, new)| old != new)
            .count(),
        1
    );
}

#[test]
fn a_value_opens_only_in_its_place() {
    let file = seal("stringData: {password: hunter2}");
    for (old, new) in [
        ("name: db", "name: web"),
        ("namespace: shop", "namespace: blog"),
        ("password:", "user:"),
        ("a2Fn", ""),
    ] {
        let error = open(OLD, &file.replace(old, new)).unwrap_err().to_string();
        assert!(
            error.contains("is damaged, or was sealed under another name"),
            "{error}"
        );
    }
}

#[test]
fn a_file_moves_to_a_new_secret() {
    let (file, both) = (seal("stringData: {a: b}"), format!("{NEW}\n{OLD}"));
    let fingerprint = |secret| ClusterSecret::parse(secret).unwrap().fingerprint();
    let label =
        |file: &str| open(&both, file).unwrap()["metadata"]["labels"][SEALED_WITH_LABEL].clone();
    assert_eq!(label(&file), fingerprint(OLD));
    assert!(
        open(NEW, &file)
            .unwrap_err()
            .to_string()
            .contains(&fingerprint(OLD))
    );
    let moved = run(sealed::seal, &both, &file).unwrap();
    assert_eq!(label(&moved), fingerprint(NEW));
    assert_eq!(open(NEW, &moved).unwrap()["data"]["a"], "Yg==");
}

#[test]
fn the_copy_that_kubectl_keeps_in_an_annotation_is_dropped() {
    let exported = "  uid: u\n  annotations: {kubectl.kubernetes.io/last-applied-configuration: hunter2}\ndata: {a: Yg==}";
    assert_eq!(seal(exported), seal("stringData: {a: b}"));
}

#[test]
fn an_error_names_the_mistake_but_no_value() {
    for (rest, reason) in [
        ("data: {a: hunter2}", "data.a is not base64"),
        ("stringdata: {a: hunter2}", "unknown field"),
        ("  stringData: {a: hunter2}", "unknown field"),
        ("  labels:\n    stringData: {a: hunter2}", "no text"),
        ("stringData: hunter2", "no map"),
        ("stringData: {a:hunter2}", "invalid key"),
        ("stringData: {a: x,hunter2}", "without a value"),
        ("stringData: {a: [hunter2]}", "stringData.a is no text"),
        ("stringData: {a: *hunter2}", "line 6"),
        ("stringData: {a: \"hunter2}", "not valid YAML"),
        ("stringData: {a: hunter2, a: hunter2}", "already set"),
        ("sealedData: {a: hunter2}", "damaged"),
        ("---\nhunter2", "document 2"),
        (
            "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}",
            "expected a Secret",
        ),
    ] {
        let error = run(sealed::seal, OLD, &format!("{HEAD}{rest}")).unwrap_err();
        assert!(
            error.contains(reason) && !error.contains("hunter2"),
            "{rest}: {error}"
        );
    }
    assert!(
        run(sealed::seal, OLD, "# nothing")
            .unwrap_err()
            .contains("empty")
    );
}

#[tokio::test]
async fn no_file_is_replaced_if_one_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let plain = format!("{HEAD}stringData: {{a: b}}");
    let [secret, good, bad] =
        [("secret", OLD), ("good", &plain), ("bad", "[")].map(|(name, text)| {
            let path = folder.path().join(name);
            fs::write(&path, text).unwrap();
            path
        });
    let run = |files| {
        let command = Seal {
            cluster: SecretChoice::default(),
            open: false,
            in_place: true,
            files,
        };
        command.execute(SecretSource::File(secret.clone()))
    };
    run(vec![good.clone(), bad]).await.unwrap_err();
    assert_eq!(fs::read_to_string(&good).unwrap(), plain);
    run(vec![good.clone()]).await.unwrap();
    assert_eq!(
        fs::read_to_string(&good).unwrap(),
        seal("stringData: {a: b}")
    );
}

#[test]
fn a_small_file_that_aliases_make_huge_is_refused() {
    let aliases = vec!["*a"; 1000].join(",");
    let text = format!("a: &a {}\nb: [{aliases}]\n---\n", "x".repeat(1000)).repeat(150);
    let secret = ClusterSecret::parse(OLD).unwrap();
    let error = convert(&mut text.as_bytes(), sealed::seal, &secret).unwrap_err();
    assert!(error.to_string().contains("MiB of memory"), "{error:#}");
}
