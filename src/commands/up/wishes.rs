//! [`Wishes`]: the settings and variables that the command line asks for, checked against the table of settings.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Args, Command};
use kagero_client::keys_file::{self, Dialect};
use kagero_client::text_file;
use kagero_settings::Scope;

use crate::settings::{self, Environment, STORE};

/// The flags that say what the machines shall have.
#[derive(Args, Debug)]
pub struct WishArgs {
    /// Order certificates for sites. The authority gets this address, and you agree to its terms
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// Object store for backups of the state, and of volumes every 6 hours. Empty machines get back the cluster that is saved there
    #[arg(long, value_name = "URL")]
    backups: Option<String>,
    /// Send a message here when a problem has lasted
    #[arg(
        long,
        env = "KAGERO_NOTIFY",
        hide_env_values = true,
        value_name = "URL"
    )]
    notify: Option<String>,
    /// Fetch this each minute, so that a service outside notices a dead cluster
    #[arg(
        long,
        env = "KAGERO_HEARTBEAT",
        hide_env_values = true,
        value_name = "URL"
    )]
    heartbeat: Option<String>,
    /// Any other option of `kagero run`, for all machines; may be repeated. An empty value removes it
    #[arg(long, value_name = "KEY=VALUE", value_parser = SettingParser)]
    set: Vec<(String, String)>,
    /// Lines of NAME=VALUE for the nodes, such as the store's keys
    #[arg(long, value_name = "FILE")]
    environment: Option<PathBuf>,
}

/// An empty value removes its setting or variable.
#[derive(Default)]
pub struct Wishes {
    pub settings: BTreeMap<String, String>,
    pub environment: Environment,
    /// Whether `--backups` names a store, and so asks for backups of volumes too.
    pub saves_volumes: bool,
}

impl WishArgs {
    pub fn read(&self) -> anyhow::Result<Wishes> {
        let flags = [
            ("acme-email", &self.email),
            (STORE, &self.backups),
            ("notify", &self.notify),
            ("heartbeat", &self.heartbeat),
        ];
        let flags = flags
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value.clone()?)));
        let mut wishes = Wishes::default();
        for (key, value) in flags.chain(self.set.iter().cloned()) {
            check(&key, &value)?;
            ensure!(
                wishes.settings.insert(key.clone(), value).is_none(),
                "the setting `{key}` is given twice"
            );
        }
        wishes.saves_volumes = self.backups.as_ref().is_some_and(|url| !url.is_empty());
        if wishes.settings.get(STORE).is_some_and(String::is_empty) {
            let interval = settings::VOLUME_INTERVAL.to_owned();
            wishes.settings.entry(interval).or_default();
        }
        if let Some(path) = &self.environment {
            let variables = text_file::read(path)
                .map_err(anyhow::Error::from)
                .and_then(|text| keys_file::parse(&text, Dialect::Typed));
            wishes.environment =
                variables.with_context(|| format!("--environment {}", path.display()))?;
        }
        Ok(wishes)
    }
}

impl Wishes {
    /// The value that a setting shall get, unless it is to be removed.
    pub fn value(&self, key: &str) -> Option<&str> {
        let value = self.settings.get(key).map(String::as_str);
        value.filter(|it| !it.is_empty())
    }
}

/// Unlike a plain function, it keeps clap from repeating the value, which may be a secret.
#[derive(Clone)]
struct SettingParser;

impl TypedValueParser for SettingParser {
    type Value = (String, String);

    fn parse_ref(
        &self,
        command: &Command,
        _: Option<&Arg>,
        text: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        parse_setting(text.to_str().unwrap_or_default()).map_err(|error| {
            let problem = format!("--set: {error}");
            command.clone().error(ErrorKind::ValueValidation, problem)
        })
    }
}

fn parse_setting(text: &str) -> anyhow::Result<(String, String)> {
    let is_key = |key: &str| key.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    let pair = text.split_once('=').filter(|(key, _)| is_key(key));
    let (key, value) = pair.context("expected KEY=VALUE, such as voters=5")?;
    check(key, value)?;
    Ok((key.to_owned(), value.to_owned()))
}

/// The table takes any text for a secret setting, so no error has one. `doctor` judges those on the machines.
fn check(key: &str, value: &str) -> anyhow::Result<()> {
    // The plan knows whether a machine has that name by mistake.
    if value.is_empty() && kagero_settings::find(key).is_none() {
        return Ok(());
    }
    let row = kagero_settings::row(key)?;
    ensure!(
        row.scope != Scope::Identity,
        "`{key}` is not one value for all machines: write it into a machine's /etc/kagero/config.yaml"
    );
    if value.is_empty() {
        return Ok(());
    }
    Ok(row.check(value)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(setting: &str) -> String {
        let command = WishArgs::augment_args(Command::new("up"));
        let result = command.try_get_matches_from(["up", "--set", setting]);
        result.unwrap_err().to_string()
    }

    #[test]
    fn the_table_refuses_a_setting_before_any_login() {
        assert!(refusal("max-pod=3").contains("unknown setting `max-pod`"));
        assert!(refusal("max-pods=many").contains("max-pods"));
        assert!(refusal("listen=10.0.0.1:7443").contains("not one value for all machines"));
        for setting in ["max-pods=50", "max-pods=", "data-dir=/srv/kagero"] {
            parse_setting(setting).unwrap();
        }
    }

    #[test]
    fn a_refusal_does_not_repeat_a_secret() {
        for setting in [
            "notfy=https://host/hunter2",
            "notify https://host/hunter2?a=b",
        ] {
            assert!(!refusal(setting).contains("hunter2"), "{setting}");
        }
    }
}
