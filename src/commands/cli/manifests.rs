//! Opens `--manifests`, for `run` and `dev`.

use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use clap::{ArgMatches, Args, Command, FromArgMatches};
use kagero_apply::manifests::Manifest;
use kagero_client::manifests::{self, Location};
use kagero_client::secret_source::SecretSource;
use kagero_leader::manifests::follow::Repository;
use kagero_settings::{Given, Group, Row, Settings, TABLE};

use super::run::{invalid_value, read};

/// The value of `--manifests-token`.
pub(super) fn token(settings: &Settings) -> Result<Option<SecretSource>, String> {
    let text = settings.manifests_token.as_ref();
    read("--manifests-token", text, str::parse)
}

/// What `--manifests` gives: the objects to apply once, or the repository to follow. No server is asked.
pub(super) fn open(settings: &Settings) -> anyhow::Result<(Vec<Manifest>, Option<Repository>)> {
    let location = settings.manifests.as_deref().map(Location::parse);
    let location = location
        .transpose()
        .map_err(|error| anyhow!("--manifests: {error}"))?;
    let token = token(settings).map_err(anyhow::Error::msg)?;
    ensure!(
        token.is_none() || matches!(location, Some(Location::Archive(_))),
        "--manifests-token needs the URL of an archive in --manifests"
    );
    let source = match location {
        None => return Ok((Vec::new(), None)),
        Some(Location::Folder(path)) => return Ok((manifests::read(&path)?, None)),
        Some(Location::FollowedFolder(path)) => manifests::folder_source(path)?,
        Some(Location::Archive(url)) => manifests::archive_source(url, token.as_ref())?,
    };
    let interval = settings.manifests_interval;
    Ok((Vec::new(), Some(Repository { source, interval })))
}

/// The table's flags beside `--manifests`, which `dev` passes on to its nodes.
#[derive(Debug)]
pub struct FollowArgs {
    /// The value of `--manifests-token`.
    pub manifests_token: Option<SecretSource>,
    /// The value of `--manifests-interval`.
    pub manifests_interval: Duration,
    given: Given,
}

fn follow_rows() -> impl Iterator<Item = &'static Row> {
    let rows = TABLE.iter();
    rows.filter(|row| row.group == Group::Manifests && row.name != "manifests")
}

impl FollowArgs {
    fn new(mut given: Given) -> Result<Self, String> {
        given.retain(|name, _| follow_rows().any(|row| row.name == name));
        let settings = Settings::from_given(&given).map_err(|error| error.to_string())?;
        Ok(Self {
            manifests_token: token(&settings)?,
            manifests_interval: settings.manifests_interval,
            given,
        })
    }

    /// Checks the settings, and returns them as flags for the nodes of `dev`. `source` is its `--manifests`.
    pub(super) fn to_flags(&self, source: Option<&Path>) -> anyhow::Result<Vec<String>> {
        let mut given = self.given.clone();
        given.extend(source.map(|it| ("manifests".to_owned(), it.display().to_string())));
        open(&Settings::from_given(&given)?)?;
        let flag = |row: &Row| row.argument(given.get(row.name)?);
        Ok(TABLE.iter().filter_map(flag).collect())
    }
}

impl Args for FollowArgs {
    fn augment_args(command: Command) -> Command {
        command.args(follow_rows().map(Row::flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for FollowArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Self::new(kagero_settings::given_in(matches)).map_err(invalid_value)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let mut given = self.given.clone();
        given.extend(kagero_settings::given_in(matches));
        *self = Self::new(given).map_err(invalid_value)?;
        Ok(())
    }
}
