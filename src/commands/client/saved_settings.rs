//! Reads the settings that a cluster has saved with its state.

use std::collections::BTreeMap;

use kagero_records::backups::STATE_NAMESPACE;
use kagero_records::settings::NAME;

use crate::client::{Client, ClientError};

/// The text of each setting that is no secret; `None` if the cluster's release saves none.
pub async fn read(client: &Client) -> Result<Option<BTreeMap<String, String>>, ClientError> {
    let path = format!("/api/v1/namespaces/{STATE_NAMESPACE}/configmaps/{NAME}");
    let saved = match client.get(&path).await {
        Err(error) if error.code() == Some(404) => return Ok(None),
        saved => saved?,
    };
    Ok(saved["data"].as_object().map(|data| {
        let texts = data.iter();
        let texts = texts.filter_map(|(key, it)| Some((key.clone(), it.as_str()?.to_owned())));
        texts.collect()
    }))
}
