//! The flags beside `--manifests`, which `run` and `dev` share.

use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use clap::Args;
use kagero_apply::manifests::Manifest;
use kagero_apply::manifests::record::Mode;
use kagero_apply::manifests::rendering::{HELM_IMAGE, Images, KUSTOMIZE_IMAGE};
use kagero_client::manifests::{self, Location};
use kagero_client::secret_source::SecretSource;
use kagero_leader::manifests::follow::{Choices, Repository};

/// How a repository is followed.
#[derive(Args, Debug)]
#[expect(clippy::struct_field_names, reason = "they are the flags' names")]
pub struct FollowArgs {
    /// File or vault with the token for a private repository in --manifests
    #[arg(long, env = "KAGERO_MANIFESTS_TOKEN", value_name = "FILE")]
    pub manifests_token: Option<SecretSource>,
    /// How often the leader fetches the URL of --manifests: 1s to 24h
    #[arg(long, env = "KAGERO_MANIFESTS_INTERVAL", value_name = "TIME", default_value = "60s", value_parser = super::run::parse_time)]
    pub manifests_interval: Duration,
    /// What succeeds or fails together in a repository: `folders` or `whole` [default: the cluster's last; for a new one,
    /// folders]
    #[arg(long, env = "KAGERO_MANIFESTS_MODE", value_name = "MODE")]
    manifests_mode: Option<Mode>,
    /// Image with kustomize, sh and tar, for a repository's Kustomizations
    #[arg(long, env = "KAGERO_MANIFESTS_KUSTOMIZE_IMAGE", value_name = "IMAGE", default_value = KUSTOMIZE_IMAGE)]
    manifests_kustomize_image: String,
    /// Image with helm, sh and tar, for a repository's charts
    #[arg(long, env = "KAGERO_MANIFESTS_HELM_IMAGE", value_name = "IMAGE", default_value = HELM_IMAGE)]
    manifests_helm_image: String,
}

impl FollowArgs {
    pub(super) fn choices(&self) -> Choices {
        let images = Images {
            kustomize: self.manifests_kustomize_image.clone(),
            helm: self.manifests_helm_image.clone(),
        };
        let mode = self.manifests_mode;
        Choices { mode, images }
    }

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
            let Choices { mode, images } = self.choices();
            flags.extend(mode.map(|mode| format!("--manifests-mode={}", mode.name())));
            flags.push(format!("--manifests-kustomize-image={}", images.kustomize));
            flags.push(format!("--manifests-helm-image={}", images.helm));
        }
        if let Some(token) = &self.manifests_token {
            flags.push(format!("--manifests-token={}", token.open()?));
        }
        Ok(flags)
    }
}
