//! Marks a folder for each new pod, so that a rollback of its disk to before that pod is noticed. Also notes when a
//! pod stops.

use std::collections::BTreeMap;
use std::mem::take;

use kagero_agent::{Volume, VolumeContent};
use tokio::sync::watch;

use super::Uploader;
use super::rest::Rest;
use super::targets::Target;
use crate::backup::writer::FolderWriter;

/// The folders of pods.
#[derive(Debug, Default)]
pub(super) struct Uses {
    /// By the pods' UIDs: their folders, and whether each lacks a mark for that pod.
    pods: BTreeMap<String, BTreeMap<String, bool>>,
    /// The folders with backups, and whether a pod of each has stopped.
    ends: BTreeMap<String, bool>,
}

/// The pods to which this process has given folders. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Starts(watch::Sender<Uses>);

impl Starts {
    /// Notes that a pod gets these volumes. Only the first time counts.
    pub fn add(&self, pod_uid: &str, volumes: &[Volume]) {
        let folders = volumes.iter().filter_map(|volume| match &volume.content {
            VolumeContent::Folder { path } => path.trim_end_matches('/').rsplit('/').next(),
            _ => None,
        });
        let folders: BTreeMap<_, _> = folders.map(|it| (it.to_owned(), true)).collect();
        self.0.send_if_modified(|Uses { pods, .. }| {
            let is_new = !folders.is_empty() && !pods.contains_key(pod_uid);
            pods.extend(is_new.then(|| (pod_uid.to_owned(), folders)));
            is_new
        });
    }

    /// Notes that a pod has stopped, for good or for a sleep. `rest.rs` decides whether its folders get a backup.
    pub fn note_stop(&self, pod_uid: &str) {
        self.0.send_if_modified(|Uses { pods, ends }| {
            let mut is_watched = false;
            for folder in pods.get(pod_uid).into_iter().flat_map(BTreeMap::keys) {
                if let Some(has_end) = ends.get_mut(folder) {
                    (*has_end, is_watched) = (true, true);
                }
            }
            is_watched
        });
    }

    /// Notes that a pod is gone.
    pub fn remove(&self, pod_uid: &str) {
        self.note_stop(pod_uid);
        self.0.send_if_modified(|Uses { pods, .. }| {
            pods.remove(pod_uid);
            false
        });
    }

    /// Changes with each new pod, and when one of a watched folder stops.
    pub(super) fn subscribe(&self) -> watch::Receiver<Uses> {
        self.0.subscribe()
    }

    /// Chooses the folders for [`Self::take_end`].
    pub(super) fn watch_ends<'a>(&self, folders: impl Iterator<Item = &'a str>) {
        self.0.send_if_modified(|Uses { ends, .. }| {
            let kept = folders.map(|it| (it.to_owned(), ends.get(it) == Some(&true)));
            *ends = kept.collect();
            false
        });
    }

    /// Whether a pod of the folder has stopped since the last call.
    pub(super) fn take_end(&self, folder: &str) -> bool {
        let mut has_end = false;
        self.0.send_if_modified(|Uses { ends, .. }| {
            has_end = ends.get_mut(folder).is_some_and(take);
            false
        });
        has_end
    }

    /// Whether the folder has got a pod since the last call.
    fn take(&self, folder: &str) -> bool {
        let mut has_new_pod = false;
        self.0.send_if_modified(|Uses { pods, .. }| {
            for folders in pods.values_mut() {
                has_new_pod |= folders.get_mut(folder).is_some_and(take);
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
        if target.is_drained {
            self.progress(target, |it| it.rest = Rest::Unknown);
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
