//! `kagero run --token` starts a *worker*: a node that runs pods but does not have the cluster's secret.

use std::path::Path;

use kagero_client::text_file;
use kagero_epochs::membership::certificate::CertificateRenewer;
use kagero_interfaces::Env;
use kagero_settings::TABLE;
use kagero_trust::{JoinRequest, JoinToken};

use super::Run;
use super::local_snapshots::StateFolder;

/// Reads a join token from a file.
pub(super) fn read_token(path: &Path) -> Result<JoinToken, String> {
    let path_text = path.display();
    let text = text_file::read(path);
    let text = text.map_err(|error| format!("--token {path_text}: {error}"))?;
    JoinToken::parse(&text).map_err(|error| format!("--token {path_text}: {error}"))
}

impl Run {
    /// If this node is a worker, refuses the flags that only a node with the cluster's secret can use.
    pub(super) fn check_worker(&self) -> Result<(), String> {
        if self.token_file().is_none() {
            return Ok(());
        }
        let mut given = TABLE.iter().filter(|it| self.given().contains_key(it.name));
        match given.find(|row| row.needs_secret) {
            Some(row) => Err(format!(
                "--{} is for nodes with the cluster's secret: leave it out with --token",
                row.name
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
