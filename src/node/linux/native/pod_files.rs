//! The files that every container of a pod has in `/etc`: `hosts`, `hostname` and `resolv.conf`.

use std::fmt::Write;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use kagero_agent::SandboxSpec;
use kagero_containers::{Mount, MountSource};
use kagero_interfaces::volumes::{CLOSED_MODE, VolumeStore, make_dirs};

const HOSTS: &str = "hosts";
const HOSTNAME: &str = "hostname";
const RESOLV_CONF: &str = "resolv.conf";
/// The lines of `/etc/hosts` that are the same in every pod with its own network.
const LOCAL_HOSTS: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\nfe00::0\tip6-localnet\n\
    fe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n";
/// The mode of these files. Any user in the container may read them.
const MODE: u32 = 0o644;
/// The file in which systemd-resolved lists its upstream name servers. With systemd-resolved, `/etc/resolv.conf` names
/// only a local address that pods cannot reach.
const SYSTEMD_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";

/// Returns the pod directory that holds these files.
///
/// The directory is on disk, because containers may write to the files. If the files were in the node's run directory
/// (a tmpfs), a container could fill that tmpfs and stop the node. The exception is a pod that was started by an
/// earlier version of Kagero: its files are still in the run directory.
pub(crate) fn directory(volumes: &VolumeStore, uid: &str) -> PathBuf {
    let tmpfs_dir = volumes.memory_dir(uid);
    if exist_in(&tmpfs_dir) {
        tmpfs_dir
    } else {
        volumes.disk_dir(uid)
    }
}

/// The subdirectory of `pod_dir` that holds the files.
fn etc_dir(pod_dir: &Path) -> PathBuf {
    pod_dir.join("etc")
}

/// Writes a pod's files. `addresses` are the pod's IP addresses, and are empty if the pod uses the host's network.
/// `node_address` is the node's address, where the cluster's DNS server listens.
pub(crate) fn write(
    pod_dir: &Path,
    spec: &SandboxSpec,
    addresses: &[IpAddr],
    node_address: Option<IpAddr>,
) -> io::Result<()> {
    let etc_dir = etc_dir(pod_dir);
    make_dirs(&etc_dir, CLOSED_MODE)?;
    let hosts = hosts(spec, addresses);
    let hostname = hostname(spec).map_err(io::Error::other)?;
    let files = [
        (HOSTS, hosts),
        (HOSTNAME, format!("{hostname}\n")),
        (
            RESOLV_CONF,
            spec.resolver.text(node_address, &host_resolv_conf()),
        ),
    ];
    for (name, content) in files {
        let path = etc_dir.join(name);
        fs::write(&path, content)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(MODE))?;
    }
    Ok(())
}

/// The host name that the pod's containers see. On the host's network it is the host's name.
pub(crate) fn hostname(spec: &SandboxSpec) -> Result<String, String> {
    if spec.host_network {
        let system = rustix::system::uname();
        return Ok(system.nodename().to_string_lossy().into_owned());
    }
    spec.kernel_hostname()
}

/// The text of `/etc/hosts`, as the kubelet writes it. Programs look for its first line to find out that they are in
/// a pod.
fn hosts(spec: &SandboxSpec, addresses: &[IpAddr]) -> String {
    let mut hosts = if addresses.is_empty() {
        let of_host = fs::read_to_string("/etc/hosts").unwrap_or_default();
        format!("# Kubernetes-managed hosts file (host network).\n{of_host}")
    } else {
        format!("# Kubernetes-managed hosts file.\n{LOCAL_HOSTS}")
    };
    for address in addresses {
        writeln!(hosts, "{address}\t{}", host_names(spec)).expect("a String write cannot fail");
    }
    if !spec.host_aliases.is_empty() {
        hosts.push_str("\n# Entries added by HostAliases.\n");
    }
    for (address, names) in &spec.host_aliases {
        writeln!(hosts, "{address}\t{}", names.join("\t")).expect("a String write cannot fail");
    }
    hosts
}

/// The pod's fully qualified name, if it has one, followed by its host name.
fn host_names(spec: &SandboxSpec) -> String {
    match &*spec.domain {
        "" => spec.hostname.clone(),
        domain => format!("{0}.{domain}\t{0}", spec.hostname),
    }
}

/// The host's `resolv.conf`. Pods cannot reach loopback servers. So if the file names only such servers, this function
/// returns the file of systemd-resolved instead.
fn host_resolv_conf() -> String {
    let host_config = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let mut servers = host_config
        .lines()
        .filter_map(|line| line.trim().strip_prefix("nameserver"));
    if servers.any(|server| !server.trim().starts_with("127.")) {
        return host_config;
    }
    fs::read_to_string(SYSTEMD_RESOLV_CONF).unwrap_or(host_config)
}

/// Whether a pod's files were written.
pub(crate) fn exist_in(pod_dir: &Path) -> bool {
    etc_dir(pod_dir).join(HOSTS).exists()
}

/// The mounts of a pod's files. Omits each path at which the pod mounts a volume. As under the kubelet, `hosts` is
/// always writable.
pub(crate) fn mounts(
    pod_dir: &Path,
    has_volume_at: impl Fn(&str) -> bool,
    has_read_only_root: bool,
) -> Vec<Mount> {
    let etc_dir = etc_dir(pod_dir);
    let files = [HOSTS, HOSTNAME, RESOLV_CONF].into_iter();
    let mounts = files.map(|name| {
        let source = MountSource::Host(etc_dir.join(name));
        Mount::new(
            format!("/etc/{name}"),
            source,
            has_read_only_root && name != HOSTS,
        )
    });
    mounts
        .filter(|mount| !has_volume_at(&mount.destination))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_containers_may_write_to_are_on_disk() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
        assert_eq!(directory(&volumes, "u"), volumes.disk_dir("u"));
        let legacy_dir = etc_dir(&volumes.memory_dir("u"));
        fs::create_dir_all(&legacy_dir).unwrap();
        fs::write(legacy_dir.join(HOSTS), "").unwrap();
        assert_eq!(directory(&volumes, "u"), volumes.memory_dir("u"));
    }
}
