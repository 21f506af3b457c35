//! The settings of a node, as one table. Flags, `KAGERO_*` variables, `config.yaml`, the reference, `kagero up --set` and
//! tenants all read it.
//!
//! To add a setting, add its row to `table.rs`. [`Settings`] then has a field of that name, and each part of a node
//! finds it in `kagero_assembly::Parts`.

pub mod choices;
mod row;
mod spec;
mod table;
#[cfg(test)]
mod tests;
pub mod values;

use std::collections::BTreeMap;
use std::fmt;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Map, Value};

pub use row::{Group, Roles, Row, Scope};
pub use table::{Settings, TABLE};

/// The text of each setting that the user has given, by its name. The items of a list are joined by commas.
pub type Given = BTreeMap<String, String>;

/// Why a setting was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// The table has no such row.
    #[error("unknown setting `{0}`: `kagero run --help` lists them")]
    Unknown(String),
    /// A file has a kind of value that no flag could have.
    #[error("`{name}`: expected {expected}")]
    Shape {
        /// The setting.
        name: &'static str,
        /// The kinds of value that it takes.
        expected: &'static str,
    },
    /// The flag's parser has refused the value, or a setting that it needs is missing.
    #[error("{0}")]
    Value(String),
}

impl From<clap::Error> for SettingError {
    /// Keeps the cause, and drops the advice on command lines.
    fn from(error: clap::Error) -> Self {
        let text = error.to_string();
        let cause = text.split("\n\n").next().unwrap_or_default();
        Self::Value(cause.trim_start_matches("error: ").to_owned())
    }
}

/// The row of a setting, such as `max-pods`.
pub fn find(name: &str) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.name == name)
}

/// Like [`find`], with the error for a user.
pub fn row(name: &str) -> Result<&'static Row, SettingError> {
    find(name).ok_or_else(|| SettingError::Unknown(name.to_owned()))
}

/// The settings in the content of a `config.yaml` whose scalars were read as texts. An empty value is not given.
pub fn given_in_file(file: &Map<String, Value>) -> Result<Given, SettingError> {
    let mut given = Given::new();
    for (name, value) in file {
        let row = row(name)?;
        if !value.is_null() {
            given.insert(name.clone(), row.text_of(value)?);
        }
    }
    Ok(given)
}

/// The settings on a command line or in variables. The command may have only some of the table's flags.
pub fn given_in(matches: &ArgMatches) -> Given {
    let text = |row: &Row| {
        let values = matches.try_get_raw(row.id).ok()??;
        let values: Vec<_> = values.map(|value| value.to_string_lossy()).collect();
        let text = values.join(",");
        let is_default = matches.value_source(row.id) == Some(ValueSource::DefaultValue);
        (!is_default && row.argument(&text).is_some()).then(|| (row.name.to_owned(), text))
    };
    TABLE.iter().filter_map(text).collect()
}

impl Settings {
    /// The settings of a node that runs elsewhere, so without this process's variables.
    pub fn from_given(given: &Given) -> Result<Self, SettingError> {
        let mut arguments = Vec::new();
        for (name, text) in given {
            arguments.extend(row(name)?.argument(text));
        }
        let flags = TABLE.iter().map(|row| row.flag().env(None));
        let command = Command::new("run").no_binary_name(true).args(flags);
        Ok(Self::read(&command.try_get_matches_from(arguments)?))
    }

    /// What the user has set, secret values included. A switch that is off is not given.
    pub fn given(&self) -> &Given {
        &self.given
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::from_given(&Given::new()).expect("each default is a valid value")
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |row: &Row| Some((row.name, row.shown(self.given.get(row.name)?)));
        f.debug_map()
            .entries(TABLE.iter().filter_map(shown))
            .finish()
    }
}

impl Args for Settings {
    fn augment_args(command: Command) -> Command {
        command.args(TABLE.iter().map(Row::flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Settings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self::read(matches))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let mut given = self.given.clone();
        given.extend(given_in(matches));
        *self = Self::from_given(&given)
            .map_err(|error| clap::Error::raw(clap::error::ErrorKind::ValueValidation, error))?;
        Ok(())
    }
}
