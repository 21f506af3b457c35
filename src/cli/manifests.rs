//! The flags beside `--manifests`, which `run` and `dev` share.

use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use clap::Args;
use kagero_apply::manifests::Manifest;
use kagero_client::manifests::{self, Location};
use kagero_client::secret_source::SecretSource;
use kagero_leader::manifests::follow::Repository;

/// How a repository is followed.
#[derive(Args, Debug)]
pub struct FollowArgs {
    /// File or vault with the token for a private repository in --manifests
    #[arg(long, env = "KAGERO_MANIFESTS_TOKEN", value_name = "FILE")]
    pub manifests_token: Option<SecretSource>,
    /// How often the leader fetches the URL of --manifests: 1s to 24h
    #[arg(long, env = "KAGERO_MANIFESTS_INTERVAL", value_name = "TIME", default_value = "60s", value_parser = super::run::parse_time)]
    pub manifests_interval: Duration,
}

impl FollowArgs {
    /// What `--manifests` gives: the objects to apply once, or the repository to follow. No server is asked.
    pub(super) fn open(
        &self,
        value: Option<&Path>,
    ) -> anyhow::Result<(Vec<Manifest>, Option<Repository>)> {
        let location = value.map(Location::parse).transpose();
        let location = location.map_err(|error| anyhow!("--manifests: {error}"))?;
        let token = self.manifests_token.as_ref();
        ensure!(
            token.is_none() || matches!(location, Some(Location::Archive(_))),
            "--manifests-token needs the URL of an archive in --manifests"
        );
        let source = match location {
            None => return Ok((Vec::new(), None)),
            Some(Location::Folder(path)) => return Ok((manifests::read(&path)?, None)),
            Some(Location::FollowedFolder(path)) => manifests::folder_source(path)?,
            Some(Location::Archive(url)) => manifests::archive_source(url, token)?,
        };
        let interval = self.manifests_interval;
        Ok((Vec::new(), Some(Repository { source, interval })))
    }

    /// Checks the settings, and returns them as flags for the nodes of `dev`.
    pub(super) fn to_flags(&self, value: Option<&Path>) -> anyhow::Result<Vec<String>> {
        self.open(value)?;
        let mut flags = Vec::new();
        if let Some(value) = value {
            flags.push(format!("--manifests={}", value.display()));
            flags.push(format!(
                "--manifests-interval={}s",
                self.manifests_interval.as_secs()
            ));
        }
        if let Some(token) = &self.manifests_token {
            flags.push(format!("--manifests-token={}", token.open()?));
        }
        Ok(flags)
    }
}
