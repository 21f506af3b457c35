//! `kagero run --token` starts a *worker*: a node that runs pods but does not have the cluster's secret.

use std::path::Path;

use kagero_client::text_file;
use kagero_env::Env;
use kagero_keeping::membership::certificate::CertificateRenewer;
use kagero_trust::{JoinRequest, JoinToken};

use super::RunArgs;
use super::local_snapshots::StateFolder;

/// Reads a join token from a file.
pub(super) fn read_token(path: &Path) -> Result<JoinToken, String> {
    let path_text = path.display();
    let text = text_file::read(path);
    let text = text.map_err(|error| format!("--token {path_text}: {error}"))?;
    JoinToken::parse(&text).map_err(|error| format!("--token {path_text}: {error}"))
}

impl RunArgs {
    /// If this node is a worker, refuses the flags that only a node with the cluster's secret can use.
    pub(super) fn check_worker(&self) -> Result<(), String> {
        if self.secret.token_file().is_none() {
            return Ok(());
        }
        let flags_that_need_secret = [
            ("--secret", self.secret.secret.is_some()),
            ("--init", self.init),
            ("--auto-recover", self.auto_recover),
            ("--snapshots", self.snapshots.is_some()),
            (
                "--backup-volumes",
                self.secret.state.backup_volumes.is_some(),
            ),
            ("--image-quota", self.secret.state.image_quota.is_some()),
            (
                "--kubernetes-version",
                self.secret.state.kubernetes_version.is_some(),
            ),
            ("--restore-from", self.secret.state.restore_from.is_some()),
            ("--dns-command", self.dns_command.is_some()),
            ("--manifests", self.manifests.is_some()),
        ];
        match flags_that_need_secret.iter().find(|(_, is_set)| *is_set) {
            Some((flag, _)) => Err(format!(
                "{flag} is for nodes with the cluster's secret: leave it out with --token"
            )),
            None => Ok(()),
        }
    }

    /// Uses the token to get a certificate from the cluster, and enables TLS on all of the node's connections. The
    /// returned value can renew the certificate.
    pub(super) async fn join(
        &self,
        env: &mut Env,
        token: JoinToken,
        name: &str,
        state_folder: Option<&StateFolder>,
    ) -> anyhow::Result<CertificateRenewer> {
        let request = JoinRequest {
            node: name.to_owned(),
            labels: self.labels(),
        };
        let mut members = self.seeds.clone();
        if let Some(state_folder) = state_folder {
            let remembered = state_folder.remembered_addresses().await?.into_iter();
            members.extend(remembered.filter(|address| !self.seeds.contains(address)));
        }
        Ok(CertificateRenewer::join(env, token, request, members).await?)
    }
}
