//! Checks the files in `deploy/`: systemd accepts the units, and the manifests and scripts are valid.
//!
//! `src/commands/cli/settings.rs` tests the sample configuration; the end-to-end suites apply the manifests.

mod install;

use std::fs;
use std::process::Command;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::networking::v1::Ingress;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The YAML documents of a file in `deploy/manifests`.
fn documents(file: &str) -> Vec<Value> {
    let text = fs::read_to_string(format!("deploy/manifests/{file}")).unwrap();
    serde_saphyr::from_multiple(&text).unwrap()
}

/// Asserts that `T` has all fields of a document. A field that `T` lacks is lost when the document is converted to `T`
/// and back.
fn assert_no_unknown_fields<T: DeserializeOwned + serde::Serialize>(document: &Value) {
    let typed: T = serde_json::from_value(document.clone()).unwrap();
    let round_tripped = serde_json::to_value(typed).unwrap();
    let missing = first_missing_field(document, &round_tripped, "");
    assert!(missing.is_none(), "unknown field {}", missing.unwrap());
}

/// The path of the first field in `original` that is missing in `round_tripped`.
fn first_missing_field(original: &Value, round_tripped: &Value, path: &str) -> Option<String> {
    match original {
        Value::Object(fields) => fields.iter().find_map(|(name, value)| {
            first_missing_field(value, &round_tripped[name], &format!("{path}.{name}"))
        }),
        Value::Array(items) => items.iter().enumerate().find_map(|(index, item)| {
            first_missing_field(item, &round_tripped[index], &format!("{path}[{index}]"))
        }),
        scalar => (scalar != round_tripped).then(|| path.to_owned()),
    }
}

#[test]
fn the_web_manifest_contains_one_deployment() {
    let documents = documents("web.yaml");
    assert_eq!(documents.len(), 1);
    assert_no_unknown_fields::<Deployment>(&documents[0]);
}

#[test]
fn the_settings_manifest_contains_a_config_map_a_secret_and_a_pod() {
    let documents = documents("settings.yaml");
    assert_eq!(documents.len(), 3);
    assert_no_unknown_fields::<ConfigMap>(&documents[0]);
    assert_no_unknown_fields::<Secret>(&documents[1]);
    assert_no_unknown_fields::<Pod>(&documents[2]);
}

#[test]
fn the_guestbook_manifest_has_no_unknown_fields() {
    for document in documents("guestbook.yaml") {
        match document["kind"].as_str().unwrap() {
            "ConfigMap" => assert_no_unknown_fields::<ConfigMap>(&document),
            "Deployment" => assert_no_unknown_fields::<Deployment>(&document),
            "Ingress" => assert_no_unknown_fields::<Ingress>(&document),
            "PersistentVolumeClaim" => assert_no_unknown_fields::<PersistentVolumeClaim>(&document),
            "Service" => assert_no_unknown_fields::<Service>(&document),
            other => panic!("{other}"),
        }
    }
}

#[test]
#[should_panic(expected = "unknown field .spec.replica")]
fn an_unknown_field_is_noticed() {
    assert_no_unknown_fields::<Deployment>(&serde_json::json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"replica": 3, "selector": {}, "template": {}},
    }));
}

#[test]
fn systemd_accepts_the_units() {
    for unit in ["kagero.service", "kagero-docker.service"] {
        assert_systemd_accepts(unit);
    }
}

/// Asserts that `systemd-analyze verify` accepts the unit file without a warning.
fn assert_systemd_accepts(name: &str) {
    let unit = fs::read_to_string(format!("deploy/{name}")).unwrap();
    let installed_path = "/usr/local/bin/kagero";
    assert!(unit.contains(&format!(
        "ExecStart={installed_path} run --config /etc/kagero/config.yaml"
    )));
    let directory = tempfile::tempdir().unwrap();
    let copy = directory.path().join("kagero.service");
    fs::write(
        &copy,
        unit.replace(installed_path, env!("CARGO_BIN_EXE_kagero")),
    )
    .unwrap();
    let output = Command::new("systemd-analyze")
        .arg("verify")
        .arg(&copy)
        .output();
    let output = output.expect("tests/run should have installed systemd-analyze");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && errors.is_empty(), "{output:?}");
}

#[test]
fn the_cloud_init_file_is_valid_after_its_placeholders_are_replaced() {
    let mut text = fs::read_to_string("deploy/cloud-init.yaml").unwrap();
    for (placeholder, value) in [
        ("SECRET", "kagero-secret"),
        ("ARCHIVE_URL", "https://example.com/kagero.tar.gz"),
        ("SEEDS", "10.0.0.20,10.0.0.21"),
        ("SETTINGS", "machines: {main: 3}\n      voters: 3"),
    ] {
        assert_eq!(text.matches(placeholder).count(), 1, "{placeholder}");
        text = text.replace(placeholder, value);
    }
    assert!(text.starts_with("#cloud-config\n"));
    let data: Value = serde_saphyr::from_str(&text).unwrap();
    let files = data["write_files"].as_array().unwrap();
    assert_eq!(files[0]["content"], "kagero-secret\n");
    assert_eq!(files[1]["content"], "machines: {main: 3}\nvoters: 3\n");
    let script = files[3]["content"].as_str().unwrap();
    assert!(
        script.contains("install.sh --seeds '10.0.0.20,10.0.0.21'"),
        "{script}"
    );
}

#[test]
fn the_shell_scripts_have_valid_posix_syntax() {
    for script in ["deploy/install.sh", "deploy/package.sh"] {
        let syntax_check = Command::new("sh").args(["-n", script]).status().unwrap();
        assert!(syntax_check.success(), "{script}");
    }
    let help = Command::new("sh")
        .args(["deploy/install.sh", "--help"])
        .output()
        .unwrap();
    assert!(help.status.success());
    assert!(String::from_utf8(help.stdout).unwrap().contains("--seeds"));
}

#[test]
fn the_cloud_modules_and_the_program_have_the_same_month() {
    let program = fs::read_to_string("src/commands/client/cost.rs").unwrap();
    let (_, rest) = program.split_once("HOURS_PER_MONTH: f64 = ").unwrap();
    let hours: f64 = rest.split_once(';').unwrap().0.parse().unwrap();
    let module = fs::read_to_string("deploy/cloud/common/costs.tf").unwrap();
    // A variable's default cannot name a local value, so the module has the number twice.
    for text in [
        format!("month_hours = {hours}\n"),
        format!("optional(number, 4 * 60 * {hours})"),
    ] {
        assert!(module.contains(&text), "costs.tf lacks `{text}`");
    }
}
