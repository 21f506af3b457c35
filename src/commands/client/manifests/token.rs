//! [`Token`]: `--manifests-token`. Tokens expire, so it is read again while the node runs.

use std::cell::RefCell;
use std::path::Path;

use kagero_http_client::header_value;
use reqwest::header::HeaderValue;
use tokio::time::Instant;

use crate::secret_source::{SecretSource, SecretStore, VAULT_RELOAD_INTERVAL};
use crate::text_file;

pub(super) struct Token {
    store: SecretStore,
    from_vault: RefCell<Option<(HeaderValue, Instant)>>,
}

impl Token {
    /// Checks a file at once. A vault is not asked, because its silence must not stop a node.
    pub fn open(source: &SecretSource) -> Result<Self, String> {
        if let SecretSource::File(path) = source {
            read_file(path)?;
        }
        let store = source
            .open()
            .map_err(|error| format!("--manifests-token: {}", error.root_cause()))?;
        Ok(Self {
            store,
            from_vault: RefCell::default(),
        })
    }

    /// The value of `Authorization`. GitHub, GitLab and Gitea all accept `Bearer`.
    pub async fn header(&self) -> Result<HeaderValue, String> {
        let cached = self.from_vault.borrow().clone();
        match (&self.store, cached) {
            (SecretStore::File(path), _) => read_file(path),
            (_, Some((header, at))) if at.elapsed() < VAULT_RELOAD_INTERVAL => Ok(header),
            (SecretStore::Vault(vault), _) => {
                let text = vault.read().await;
                let header = bearer(
                    &text.map_err(|error| format!("--manifests-token {}: {error}", self.store))?,
                )?;
                self.from_vault
                    .replace(Some((header.clone(), Instant::now())));
                Ok(header)
            }
        }
    }
}

/// The error leaves out the path, which may be the token itself.
fn read_file(path: &Path) -> Result<HeaderValue, String> {
    let text = text_file::read(path);
    bearer(&text.map_err(|error| {
        format!("--manifests-token must name a file or a vault with the token: {error}")
    })?)
}

fn bearer(text: &str) -> Result<HeaderValue, String> {
    let token = text.trim_start_matches('\u{feff}').trim();
    let is_word = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    let header = header_value(format!("Bearer {token}"))
        .ok()
        .filter(|_| is_word);
    let mut header = header.ok_or("--manifests-token: expected one line with only the token")?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests {
    use kagero_cloud::vault::fake;

    use super::*;

    #[actix::test]
    async fn a_vault_is_not_asked_for_each_request() {
        tokio::time::pause();
        let (vault, cloud) = fake("azure://safe/kagero", "abc\n");
        let token = Token {
            store: SecretStore::Vault(vault),
            from_vault: RefCell::default(),
        };
        for reads in [1, 1, 2] {
            assert_eq!(token.header().await.unwrap(), "Bearer abc");
            assert_eq!(cloud.borrow().vault.reads, reads);
            tokio::time::sleep(VAULT_RELOAD_INTERVAL / 2).await;
        }
    }
}
