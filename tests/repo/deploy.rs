//! Checks the files in `deploy/`: systemd accepts the unit, the manifests are valid, and the README lists all flags.
//!
//! `src/cli/settings.rs` tests the sample configuration; the end-to-end suites apply the manifests.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::fmt::Write;
use std::fs;
use std::process::Command;

use clap::CommandFactory;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::networking::v1::Ingress;
use serde::de::{Deserialize, DeserializeOwned};
use serde_json::Value;

/// The YAML documents of a file in `deploy/manifests`.
fn documents(file: &str) -> Vec<Value> {
    let text = fs::read_to_string(format!("deploy/manifests/{file}")).unwrap();
    let documents = serde_yaml_ng::Deserializer::from_str(&text);
    documents
        .map(|document| Value::deserialize(document).unwrap())
        .collect()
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

/// The markers before and after the generated flag tables in `deploy/README.md`.
const FLAGS_BEGIN: &str = "do not edit -->\n";
const FLAGS_END: &str = "<!-- end of flags -->\n";

/// A command's flags as a table (flag, default, help), followed by the tables of its subcommands.
fn flag_tables(command: &clap::Command, parent_commands: &str) -> String {
    let about = command.get_about().unwrap();
    let name = format!("{parent_commands} {}", command.get_name());
    let mut text = format!("\n### `{name}`\n\n{about}.\n");
    let is_visible = |arg: &&clap::Arg| !arg.is_hide_set() && arg.get_id() != "help";
    let mut rows = command.get_arguments().filter(is_visible).peekable();
    if rows.peek().is_some() {
        text += "\n| flag | default | |\n|---|---|---|\n";
    }
    for arg in rows {
        let join_words = |parts: Vec<String>| parts.join(" ");
        let takes_value = arg.get_action().takes_values();
        let value = arg.get_value_names().filter(|_| takes_value);
        let value = join_words(
            value
                .unwrap_or_default()
                .iter()
                .map(ToString::to_string)
                .collect(),
        );
        let name = arg.get_long().map_or_else(
            || {
                arg.get_short()
                    .map_or(value.clone(), |short| format!("-{short} {value}"))
            },
            |long| format!("--{long} {value}"),
        );
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        // If a default is computed at run time, the help text ends with ` [default: …]`.
        let (help, default_in_help) = help.split_once(" [default: ").unwrap_or((&help, "]"));
        let declared_default = arg.get_default_values().iter();
        let declared_default = join_words(
            declared_default
                .map(|value| value.to_string_lossy().into_owned())
                .collect(),
        );
        let default = if declared_default.is_empty() || !takes_value {
            default_in_help.trim_end_matches(']').to_owned()
        } else {
            format!("`{declared_default}`")
        };
        let values = arg.get_possible_values();
        let values = values
            .iter()
            .filter(|value| !value.is_hide_set() && takes_value);
        let values: Vec<String> = values
            .map(|value| format!("`{}`", value.get_name()))
            .collect();
        let possible_values_text = if values.is_empty() {
            String::new()
        } else {
            format!(": {}", values.join(", "))
        };
        writeln!(
            text,
            "| `{}` | {default} | {help}{possible_values_text} |",
            name.trim_end()
        )
        .unwrap();
    }
    let subcommands = command.get_subcommands();
    for subcommand in subcommands.filter(|subcommand| subcommand.get_name() != "help") {
        text += &flag_tables(subcommand, &name);
    }
    text
}

#[test]
fn the_readme_lists_the_flags_of_the_program() {
    const README: &str = "deploy/README.md";
    let mut cli = kagero::cli::Cli::command();
    cli.build();
    let commands = cli.get_subcommands();
    let commands =
        commands.filter(|command| !command.is_hide_set() && command.get_name() != "help");
    let expected: String = commands
        .map(|command| flag_tables(command, "kagero"))
        .collect::<String>()
        + "\n";
    let readme = fs::read_to_string(README).unwrap();
    let (before, rest) = readme.split_once(FLAGS_BEGIN).unwrap();
    let (flags, after) = rest.split_once(FLAGS_END).unwrap();
    if std::env::var_os("KAGERO_WRITE_FLAGS").is_some() {
        let text = [before, FLAGS_BEGIN, &expected, FLAGS_END, after].concat();
        return fs::write(README, text).unwrap();
    }
    assert_eq!(flags, expected, "outdated flags: see {README} for the fix");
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
    let data: Value = serde_yaml_ng::from_str(&text).unwrap();
    let files = data["write_files"].as_array().unwrap();
    assert_eq!(files[0]["content"], "kagero-secret\n");
    assert_eq!(files[1]["content"], "machines: {main: 3}\nvoters: 3\n");
    // The first command has the form `[shell, option, script]`.
    let script = data["runcmd"][0][2].as_str().unwrap();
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
