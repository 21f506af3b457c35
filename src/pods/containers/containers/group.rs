//! A *group* is a set of containers that share limits. Groups implement Kubernetes' pod-level resources. The group has
//! a cgroup, which is the parent of the containers' cgroups.
//!
//! Each container stores the group's description in its own directory. The group is removed with its last container.

use std::io;

use super::Containers;
use crate::bundle::{self, GROUP};
use crate::cgroup::{Cgroup, Usage};
use crate::config;
use crate::description::{Group, Resources};
use crate::error::{Context, Error};

impl Containers {
    /// The path of a container's cgroup.
    pub fn cgroup_path(&self, id: &str) -> String {
        let parent = &self.settings.cgroup;
        match self.group_of(id) {
            Some(group) => format!("{parent}/{}/{id}", group.name),
            None => format!("{parent}/{id}"),
        }
    }

    /// The group of a container; `None` if it has none.
    pub(super) fn group_of(&self, id: &str) -> Option<Group> {
        let directory = self.directory(id).ok()?;
        bundle::read(&directory, GROUP).ok()?
    }

    fn cgroup_of_group(&self, group: &Group) -> Cgroup {
        Cgroup::at(&format!("{}/{}", self.settings.cgroup, group.name))
    }

    /// Creates a group with its limits, or updates the limits if the group exists.
    pub(super) fn create_or_update_group(&self, group: &Group) -> io::Result<()> {
        let allow_all_devices = true; // devices are restricted in each container's own cgroup
        let limits = config::oci_resources(&group.resources, allow_all_devices);
        self.cgroup_of_group(group).create(&limits)
    }

    /// Called after a container was removed. Removes the container's group, unless other containers are in the group.
    pub(super) fn remove_group_if_empty(&self, group: Option<&Group>) -> io::Result<()> {
        group.map_or(Ok(()), |group| {
            self.cgroup_of_group(group).remove_if_childless()
        })
    }

    /// Updates the limits of a container's group. Does nothing if the container has no group.
    pub fn set_group_limits(&self, id: &str, limits: &Resources) -> Result<(), Error> {
        let Some(group) = self.group_of(id) else {
            return Ok(());
        };
        let group = Group {
            resources: *limits,
            ..group
        };
        let directory = self.directory(id)?;
        // Also store the new limits, because `Containers::list` reads them from `group.json`.
        let result = self
            .create_or_update_group(&group)
            .and_then(|()| bundle::write(&directory, GROUP, &group));
        result.context(|| format!("cannot limit the group {}", group.name))
    }

    /// Returns the total resource usage of a container's group; `None` if it has no group.
    pub fn group_usage(&self, id: &str) -> Option<Usage> {
        self.cgroup_of_group(&self.group_of(id)?).usage()
    }
}
