//! Marks a folder for each new pod, so that a rollback of its disk to before that pod is noticed.

use std::collections::{BTreeMap, BTreeSet};

use kagero_agent::{Volume, VolumeContent};
use tokio::sync::watch;

use super::Uploader;
use super::targets::Target;
use crate::backup::writer::FolderWriter;

/// By the UIDs of the pods with folders: those of their folders that have no mark for them.
type Unmarked = BTreeMap<String, BTreeSet<String>>;

/// The pods to which this process has given folders. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Starts(watch::Sender<Unmarked>);

impl Starts {
    /// Notes that a pod gets these volumes. Only the first time counts.
    pub fn add(&self, pod_uid: &str, volumes: &[Volume]) {
        let folders = volumes.iter().filter_map(|volume| match &volume.content {
            VolumeContent::Folder { path } => path.trim_end_matches('/').rsplit('/').next(),
            _ => None,
        });
        let folders: BTreeSet<_> = folders.map(str::to_owned).collect();
        self.0.send_if_modified(|pods| {
            let is_new = !folders.is_empty() && !pods.contains_key(pod_uid);
            pods.extend(is_new.then(|| (pod_uid.to_owned(), folders)));
            is_new
        });
    }

    /// Forgets a pod that is gone.
    pub fn remove(&self, pod_uid: &str) {
        self.0.send_if_modified(|pods| {
            pods.remove(pod_uid);
            false
        });
    }

    /// Changes with each new pod.
    pub(super) fn subscribe(&self) -> watch::Receiver<Unmarked> {
        self.0.subscribe()
    }

    /// Whether the folder has got a pod since the last call.
    fn take(&self, folder: &str) -> bool {
        let mut has_new_pod = false;
        self.0.send_if_modified(|pods| {
            for folders in pods.values_mut() {
                has_new_pod |= folders.remove(folder);
            }
            false
        });
        has_new_pod
    }
}

impl Uploader {
    /// Must run in the target's queue: a comparison that has read the mark before this one would show a rollback.
    pub(super) async fn mark_start(&self, target: &Target) {
        let (Ok(depot), Ok(place)) = (self.depot(target), self.place(target)) else {
            return;
        };
        // A departure's time is for its backups, which are marks too.
        if target.departure.is_some() || !self.starts.take(place.1) {
            return;
        }
        let group = std::slice::from_ref(target);
        let mark = async {
            let _occupied = self.occupy(group).await;
            let writer = FolderWriter::compare(depot, place, &target.holding).await?;
            writer.mark(self.reporter.clock.wall_time()).await
        };
        tokio::select! {
            biased;
            () = self.newest.loss_of(group) => {}
            marked = mark => if let Err(error) = marked {
                tracing::warn!(claim = target.claim.name, %error, "cannot mark a folder for its new pod, so until its next backup a rollback may go unnoticed");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_counts_once_however_often_its_volumes_are_written() {
        let volumes = [Volume {
            name: "data".into(),
            content: VolumeContent::Folder {
                path: "/storage/f".into(),
            },
            group: None,
        }];
        let starts = Starts::default();
        for (pod, is_new) in [("a", true), ("a", false), ("b", true), ("a", false)] {
            starts.add(pod, &volumes);
            assert_eq!((starts.take("f"), starts.take("g")), (is_new, false));
        }
    }
}
