//! The cgroups of a node that is itself the first process of a container. Its own containers go below that container's
//! cgroup, so that they share its limits and end with it.

use std::{fs, io};

use super::{Cgroup, is_v2};

/// With cgroup v2, a cgroup has either processes or children with limits. So its processes go into this child.
pub(super) const LEAF: &str = ".processes";

/// The path of the cgroup of this process's container, without a slash at its end. `None` outside a container.
pub fn enclosing_cgroup() -> Option<String> {
    if std::process::id() != 1 {
        return None;
    }
    // With v1, a container's cgroups are the roots of its mounts. With v2, a privileged one may see the whole host.
    if !is_v2() {
        return Some(String::new());
    }
    container_path(&fs::read_to_string("/proc/self/cgroup").ok()?).map(str::to_owned)
}

fn container_path(membership: &str) -> Option<&str> {
    let path = membership
        .lines()
        .find_map(|line| line.strip_prefix("0::"))?;
    Some(path.trim_end_matches(LEAF).trim_end_matches('/'))
}

/// Lets the [`enclosing_cgroup`], if any, have children with limits.
pub fn vacate_enclosing_cgroup() -> io::Result<()> {
    match enclosing_cgroup().map(|path| Cgroup::at(&path)) {
        Some(Cgroup::V2(directory)) => super::enter_leaf(&directory),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_containers_cgroup_is_the_same_from_its_leaf() {
        for (own, expected) in [
            ("/", ""),
            ("/.processes", ""),
            ("/a/b", "/a/b"),
            ("/a/b/.processes", "/a/b"),
        ] {
            assert_eq!(container_path(&format!("0::{own}\n")), Some(expected));
        }
    }
}
