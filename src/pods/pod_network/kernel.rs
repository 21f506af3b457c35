//! Changes the kernel settings (`sysctl`) that pods need for their connections, and logs each change.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::io::Errno;

use crate::address::{IpFamily, Ranges};
use crate::device_names::DEVICE_PREFIX;
use crate::error::{KernelError, OpenError, Step};

/// This directory has a subdirectory for each device of the calling thread's namespace, plus `all` and `default`.
const IPV6_CONF_DIR: &str = "/proc/sys/net/ipv6/conf";
const CONNTRACK_MAX_FILE: &str = "/proc/sys/net/netfilter/nf_conntrack_max";
/// The limit of tracked connections that Kagero sets. The default on a 512 MB machine is 4,096, which one busy pod can
/// use up. Each tracked connection takes about 300 bytes.
const CONNECTIONS: u64 = 131_072;

/// Enables IP forwarding for each IP family (IPv4, IPv6) in `ranges`, the address ranges of the pods. Also raises the
/// limit of tracked connections.
pub fn prepare(ranges: Ranges) -> Result<(), OpenError> {
    for family in ranges.families() {
        check_family(family)?;
        enable_forwarding(family)?;
    }
    if let Err(error) = raise_connection_limit() {
        tracing::warn!(%error, "net.netfilter.nf_conntrack_max is low and cannot be raised");
    }
    Ok(())
}

/// Sets again what [`prepare`] has set. Returns the forwarding settings that were off.
pub fn restore(ranges: Ranges) -> Result<Vec<&'static str>, KernelError> {
    let mut restored = Vec::new();
    for family in ranges.families() {
        if !is_forwarding(family)? {
            enable_forwarding(family)?;
            restored.push(forwarding_setting(family));
        }
    }
    // In a container this fails each time, and `prepare` has warned.
    if let Err(error) = raise_connection_limit() {
        tracing::trace!(%error, "net.netfilter.nf_conntrack_max stays low");
    }
    Ok(restored)
}

/// `CONNTRACK_MAX_FILE` is missing until the kernel tracks a connection, and is read-only in a container. In both cases
/// the old limit stays.
fn raise_connection_limit() -> io::Result<()> {
    let limit = fs::read_to_string(CONNTRACK_MAX_FILE)
        .ok()
        .and_then(|text| text.trim().parse::<u64>().ok());
    if limit.is_some_and(|limit| limit < CONNECTIONS) {
        fs::write(CONNTRACK_MAX_FILE, CONNECTIONS.to_string())?;
        tracing::info!(CONNECTIONS, "net.netfilter.nf_conntrack_max was raised");
    }
    Ok(())
}

/// The name of the `sysctl` that makes the kernel forward packets of a family.
pub fn forwarding_setting(family: IpFamily) -> &'static str {
    match family {
        IpFamily::V4 => "net.ipv4.ip_forward",
        IpFamily::V6 => "net.ipv6.conf.all.forwarding",
    }
}

/// Whether the calling thread's namespace forwards packets of a family.
pub fn is_forwarding(family: IpFamily) -> Result<bool, KernelError> {
    has_value(&sysctl_file(forwarding_setting(family)), "1").step("read whether forwarding is on")
}

/// The IP families that this kernel supports, whether the machine uses them or not.
pub fn supported_families() -> Vec<IpFamily> {
    let ipv6 = Path::new(IPV6_CONF_DIR).exists().then_some(IpFamily::V6);
    std::iter::once(IpFamily::V4).chain(ipv6).collect()
}

/// Restricts a pod's use of IPv6. `device` is the host's end of the pod's veth, and must not be up yet.
///
/// The device gets no link-local address, and the host ignores the pod's router advertisements (CVE-2020-10749). If the
/// pod has no IPv6 address, IPv6 is disabled on the device, because no firewall rule would apply to the pod's IPv6
/// packets.
pub fn restrict_pod_ipv6(device: &str, has_ipv6: bool) -> Result<(), KernelError> {
    const NO_LINK_LOCAL_ADDRESS: &str = "1";
    let set = |name, value| fs::write(Path::new(IPV6_CONF_DIR).join(device).join(name), value);
    if has_ipv6 {
        let result =
            set("accept_ra", "0").and_then(|()| set("addr_gen_mode", NO_LINK_LOCAL_ADDRESS));
        return result
            .map_err(errno)
            .step("set up IPv6 on the pod's device");
    }
    // The file `disable_ipv6` is absent in a kernel without IPv6, and is read-only in a container. IPv4 works in both
    // cases.
    if let Err(error) = set("disable_ipv6", "1")
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(device, %error, "cannot switch IPv6 off on a pod's device");
    }
    Ok(())
}

/// The `errno` of an I/O error.
pub fn errno(error: io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}

/// Fails if the family is switched off on this machine. Changes nothing.
pub fn check_family(family: IpFamily) -> Result<(), OpenError> {
    if family == IpFamily::V4 {
        return Ok(());
    }
    let is_ipv6_enabled = |device| {
        has_value(
            &Path::new(IPV6_CONF_DIR).join(device).join("disable_ipv6"),
            "0",
        )
    };
    for device in ["default", "lo"] {
        match is_ipv6_enabled(device) {
            Ok(false) | Err(Errno::NOENT) => return Err(OpenError::NoIpv6),
            other => other.step("read net.ipv6.conf")?,
        };
    }
    Ok(())
}

fn enable_forwarding(family: IpFamily) -> Result<(), KernelError> {
    let setting = forwarding_setting(family);
    if family == IpFamily::V4 {
        return enable_sysctl(setting).step("switch on net.ipv4.ip_forward");
    }
    let devices = fs::read_dir(IPV6_CONF_DIR).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    for device in devices.map_err(errno).step("read net.ipv6.conf")? {
        match keep_router_advertisements(&device) {
            Err(Errno::NOENT) => {} // the device was removed just now
            other => other.step("set net.ipv6.conf.DEVICE.accept_ra")?,
        }
    }
    enable_sysctl(setting).step("switch on net.ipv6.conf.all.forwarding")
}

/// Sets `accept_ra=2` on a device that currently accepts router advertisements. Call this before forwarding is enabled.
///
/// With forwarding enabled, only devices with `accept_ra=2` keep their advertised default routes and accept new ones.
fn keep_router_advertisements(device: &fs::DirEntry) -> Result<(), Errno> {
    let name = device.file_name().to_string_lossy().into_owned();
    let accept_ra = device.path().join("accept_ra");
    let accepts_advertisements =
        has_value(&accept_ra, "1")? && has_value(&device.path().join("forwarding"), "0")?;
    if accepts_advertisements && name != "all" && name != "lo" && !name.starts_with(DEVICE_PREFIX) {
        fs::write(accept_ra, "2").map_err(errno)?;
        tracing::info!(
            "net.ipv6.conf.{name}.accept_ra is 2 now: router advertisements are still accepted while forwarding is on"
        );
    }
    Ok(())
}

fn sysctl_file(setting: &str) -> PathBuf {
    Path::new("/proc/sys").join(setting.replace('.', "/"))
}

fn enable_sysctl(setting: &str) -> Result<(), Errno> {
    let file = sysctl_file(setting);
    if !has_value(&file, "1")? {
        fs::write(file, "1").map_err(errno)?;
        tracing::info!("{setting} is on now: pods need it");
    }
    Ok(())
}

/// Whether the file of a kernel setting contains `value`.
fn has_value(setting: &Path, value: &str) -> Result<bool, Errno> {
    Ok(fs::read_to_string(setting).map_err(errno)?.trim() == value)
}
