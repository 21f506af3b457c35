//! The two files with a node's settings: `config.yaml`, and the variables in `environment`.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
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

/// An error names only the line's number, because the line may have a secret.
pub fn parse_environment(text: &str) -> anyhow::Result<Environment> {
    let lines = text.lines().map(str::trim).zip(1..);
    let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with(['#', ';']));
    lines
        .map(|(line, number)| {
            variable(line).with_context(|| format!("line {number}: expected NAME=VALUE"))
        })
        .collect()
}

fn variable(line: &str) -> Option<(String, String)> {
    let (name, value) = line
        .strip_prefix("export ")
        .unwrap_or(line)
        .split_once('=')?;
    let (name, value) = (name.trim(), value.trim());
    let is_name = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let value = match value.chars().next() {
        Some('\'') => value[1..].strip_suffix('\'')?.to_owned(),
        Some('"') => unescaped(value[1..].strip_suffix('"')?),
        _ => value.to_owned(),
    };
    is_name.then(|| (name.to_owned(), value))
}

/// What needs a backslash between double quotes, for systemd as for a shell.
const SPECIAL: [char; 4] = ['\\', '"', '$', '`'];

fn unescaped(text: &str) -> String {
    let (mut characters, mut plain) = (text.chars().peekable(), String::new());
    while let Some(character) = characters.next() {
        let escaped = characters.next_if(|next| character == '\\' && SPECIAL.contains(next));
        plain.push(escaped.unwrap_or(character));
    }
    plain
}

/// A file that systemd and a shell read alike.
pub fn render_environment(environment: &Environment) -> String {
    let line = |(name, value): (&String, &String)| {
        let escaped = SPECIAL.iter().fold(value.clone(), |text, special| {
            text.replace(*special, &format!("\\{special}"))
        });
        format!("{name}=\"{escaped}\"\n")
    };
    environment.iter().map(line).collect()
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

    #[test]
    fn a_variable_stays_text_for_a_shell() {
        let environment =
            parse_environment("# keys\r\nexport A = 'x \"$(false)\" \\ `y`'\r\n\r\nB=a=b\r\n")
                .unwrap();
        let file = render_environment(&environment);
        assert_eq!(parse_environment(&file).unwrap(), environment);
        let script = format!("{file}printf '%s|%s' \"$A\" \"$B\"");
        let output = std::process::Command::new("sh")
            .args(["-c", &script])
            .output()
            .unwrap();
        assert_eq!(
            String::from_utf8(output.stdout).unwrap(),
            "x \"$(false)\" \\ `y`|a=b"
        );
        let error = parse_environment("A=1\nhunter2\n").unwrap_err().to_string();
        assert_eq!(error, "line 2: expected NAME=VALUE");
    }
}
