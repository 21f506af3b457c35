//! [`UserRanges`]: gives each pod users and groups of its own on the host, so that root in a pod has no rights outside of it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use crate::agent::render::fingerprint;
use crate::agent::{POD_USERS, PodUsers};
use crate::env::machine::kernel_at_least;
use crate::env::runtime::RuntimeOptions;

/// The most pods with their own user ids on one node. This is more than the usual `--max-pods`.
const RANGES: u32 = 256;
/// How many nodes of one machine can get separate user ids.
const NODES_MAX: u32 = 250;
/// The first kernel version with ID-mapped mounts of a tmpfs, which each pod needs for its `/dev/shm`.
const KERNEL_MIN: (u32, u32) = (6, 3);

/// The first user ids of the ranges that a node's pods have.
#[derive(Debug)]
pub(super) struct UserRanges {
    first: u32,
    used: Mutex<BTreeSet<u32>>,
    /// Why this node cannot give pods users of their own.
    unsupported_reason: Option<&'static str>,
}

impl UserRanges {
    /// Creates the ranges of a node. `used` holds the ranges that are already allocated.
    pub(super) fn new(options: &RuntimeOptions, used: BTreeSet<u32>) -> Self {
        let unsupported_reason =
            unsupported_reason(Path::new("/proc"), options.oci_runtime.is_some());
        if let Some(reason) = unsupported_reason {
            tracing::warn!(
                "root in a pod is the host's root with fewer rights, as with Docker: {reason}"
            );
        }
        let node = fingerprint(&options.run_dir);
        let number = u32::try_from(node % u64::from(NODES_MAX)).unwrap_or_default();
        Self {
            // Lower ids belong to the host and to the ranges in `/etc/subuid`.
            first: (1 + number) * RANGES * POD_USERS,
            used: Mutex::new(used),
            unsupported_reason,
        }
    }

    /// Takes a free range for a pod; `None` if the pod gets the host's users. Fails if all ranges are in use: how well a
    /// pod is isolated must not depend on how many others there are.
    pub(super) fn allocate(&self, requested: PodUsers) -> Result<Option<u32>, String> {
        if let Some(reason) = self.unsupported_reason {
            return requested.allow_host(reason).map(|()| None);
        }
        if requested == PodUsers::Host {
            return Ok(None);
        }
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let mut first_ids = (0..RANGES).map(|number| self.first + number * POD_USERS);
        let first_id = first_ids.find(|first| !used.contains(first)).ok_or_else(|| {
            format!(
                "this node has {RANGES} pods with users of their own, and can have no more: lower --max-pods, or set \
                 hostUsers: true in some pods"
            )
        })?;
        used.insert(first_id);
        Ok(Some(first_id))
    }

    /// Gives a range back.
    pub(super) fn release(&self, first: u32) {
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        used.remove(&first);
    }
}

/// Why pods cannot have user namespaces.
fn unsupported_reason(proc: &Path, has_other_runtime: bool) -> Option<&'static str> {
    let namespaces_max = std::fs::read_to_string(proc.join("sys/user/max_user_namespaces"));
    let (major, minor) = KERNEL_MIN;
    if has_other_runtime {
        Some("--oci-runtime gets no user namespaces")
    } else if namespaces_max.is_ok_and(|text| text.trim() == "0") {
        Some(
            "user namespaces are switched off; set the sysctl user.max_user_namespaces to 1000 or more",
        )
    } else if !proc.join("self/ns/user").exists() || !kernel_at_least(major, minor) {
        Some("user namespaces need Linux 6.3 with CONFIG_USER_NS")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_without_user_namespaces_is_noticed() {
        let proc = tempfile::tempdir().unwrap();
        let reason = || unsupported_reason(proc.path(), false).unwrap();
        assert!(reason().contains("CONFIG_USER_NS"));
        std::fs::create_dir_all(proc.path().join("sys/user")).unwrap();
        std::fs::write(proc.path().join("sys/user/max_user_namespaces"), "0\n").unwrap();
        assert!(reason().contains("switched off"));
    }

    #[test]
    fn no_two_pods_have_the_same_users_and_one_too_many_is_refused() {
        let ranges = UserRanges {
            first: POD_USERS,
            used: Mutex::new([POD_USERS].into()),
            unsupported_reason: None,
        };
        let take = || ranges.allocate(PodUsers::OwnIfPossible);
        let taken: BTreeSet<_> = (1..RANGES).map(|_| take().unwrap().unwrap()).collect();
        assert_eq!(taken.len(), RANGES as usize - 1, "one range was in use");
        assert!(take().unwrap_err().contains("lower --max-pods"));
        assert_eq!(ranges.allocate(PodUsers::Host), Ok(None));
        ranges.release(5 * POD_USERS);
        assert_eq!(take(), Ok(Some(5 * POD_USERS)));
    }

    #[test]
    fn the_last_range_is_within_the_kernels_ids() {
        let last = u64::from(NODES_MAX) * u64::from(RANGES) * u64::from(POD_USERS);
        assert!(last + u64::from(RANGES * POD_USERS) < u64::from(u32::MAX));
    }
}
