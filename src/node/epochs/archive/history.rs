//! The objects that hold the charts' history: `history/CLUSTER/TIME-PROCESS`. Nothing else lists that folder. They are
//! uploaded like volumes, and so are encrypted.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use kagero_interfaces::objects::OPERATION_DECRYPT;
use kagero_raft::PeerId;

use super::{Archive, ArchiveError, SMALL_OBJECT_TIMEOUT_MS};

/// Four times a whole history, which leaves room for the series of later releases.
const HISTORY_BYTES_MAX: usize = 1 << 20;

fn folder(cluster: u64) -> String {
    format!("history/{cluster:016x}/")
}

impl Archive {
    /// The paths of a cluster's histories, the newest last, each with its time in Unix seconds.
    pub async fn histories(&self, cluster: u64) -> Result<BTreeMap<String, i64>, ArchiveError> {
        let folder = folder(cluster);
        let with_time = |path: String| {
            let time: i64 = path
                .strip_prefix(&folder)?
                .split_once('-')?
                .0
                .parse()
                .ok()?;
            Some((path, time))
        };
        Ok(self
            .list(&folder)
            .await?
            .into_iter()
            .filter_map(with_time)
            .collect())
    }

    /// The outer error is a failure of the store. The inner one says why this object cannot be read.
    pub async fn read_history(&self, path: &str) -> Result<Result<Vec<u8>, String>, ArchiveError> {
        let reading = async {
            let mut pieces = match self.objects.download(path).await {
                Ok(Some(pieces)) => pieces,
                Ok(None) => {
                    return Err(self.objects.error(
                        "read",
                        path,
                        &"it was just listed, and is gone",
                    ));
                }
                Err(error) if error.operation == OPERATION_DECRYPT => return Ok(Err(error.reason)),
                Err(error) => return Err(error),
            };
            let mut content = Vec::new();
            while let Some(piece) = pieces.next().await {
                match piece {
                    Ok(piece) if content.len() + piece.len() <= HISTORY_BYTES_MAX => {
                        content.extend_from_slice(&piece);
                    }
                    Ok(_) => return Ok(Err(format!("it has over {HISTORY_BYTES_MAX} bytes"))),
                    Err(error) => return Ok(Err(error.to_string())),
                }
            }
            Ok(Ok(content))
        };
        self.with_timeout(SMALL_OBJECT_TIMEOUT_MS, "read", path, reading)
            .await
    }

    /// Writes a history, and returns its path. `time` is in Unix seconds.
    pub async fn save_history(
        &self,
        cluster: u64,
        writer: PeerId,
        time: i64,
        content: Bytes,
    ) -> Result<String, ArchiveError> {
        let path = format!("{}{time:012}-{writer}", folder(cluster));
        let upload = self
            .objects
            .upload(&path, stream::iter([Ok(content)]).boxed_local());
        self.with_timeout(SMALL_OBJECT_TIMEOUT_MS, "write", &path, upload)
            .await?;
        Ok(path)
    }
}
