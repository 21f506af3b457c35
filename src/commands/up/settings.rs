//! The two files with a node's settings: `config.yaml`, and the variables in `environment`.

use std::collections::BTreeMap;

use anyhow::bail;
use kagero_resource::schema::document::yaml::{self, Scalars};
use serde_json::Value;

pub type Settings = BTreeMap<String, Value>;
pub type Environment = BTreeMap<String, String>;

pub const PEER_PORT: u16 = 7443;
pub const API_PORT: u16 = 6443;
pub const SECRET_PATH: &str = "/etc/kagero/secret";
/// The setting with which one machine takes over the backups of a lost cluster.
pub const INIT: &str = "init";
/// The setting with the URL of the store for backups.
pub const STORE: &str = "snapshots";
/// Another cluster's store, from which a trial starts.
pub const RESTORE_FROM: &str = "restore-from";
pub const VOLUME_INTERVAL: &str = "backup-volumes";
pub const POD_RANGE: &str = "pod-cidr";
pub const SERVICE_RANGE: &str = "service-cidr";

/// A setting's value as its flag takes it, also if the file has a list or a mapping.
pub fn flag_text(settings: &Settings, key: &str) -> Option<String> {
    kagero_settings::find(key)?.text_of(settings.get(key)?).ok()
}

pub fn text<'a>(settings: &'a Settings, key: &str) -> Option<&'a str> {
    settings.get(key)?.as_str()
}

pub fn seeds(settings: &Settings) -> Vec<String> {
    let texts = match settings.get("seeds") {
        Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).collect(),
        Some(Value::String(list)) => list.split(',').collect(),
        _ => Vec::new(),
    };
    texts.into_iter().map(str::to_owned).collect()
}

/// Reads a file as the node does: each scalar is text.
pub fn parse(text: &str) -> anyhow::Result<Settings> {
    match yaml::file(text, Scalars::Text)?.value {
        Value::Object(settings) => Ok(settings.into_iter().collect()),
        _ => bail!("expected a mapping of settings"),
    }
}

/// One line for each setting, so that `install.sh` can change the file too.
pub fn render(settings: &Settings) -> String {
    let lines = settings
        .iter()
        .map(|(key, value)| format!("{key}: {value}"));
    let head = "# Written by `kagero up`. When it is run again, it keeps the settings that it is not told to change.";
    std::iter::once(head.to_owned())
        .chain(lines)
        .map(|line| line + "\n")
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_back_as_written() {
        let settings = parse("name: no\nvoters: 5\nseeds:\n  - '[::1]:7443'\nnode-labels: {a: 1.10}\nnotify: 'x: \"y\" #z'\n").unwrap();
        assert_eq!(parse(&render(&settings)).unwrap(), settings);
        assert_eq!(seeds(&settings), ["[::1]:7443"]);
    }
}
