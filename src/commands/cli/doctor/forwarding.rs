//! Checks that the kernel forwards pods' packets, and that no file in `sysctl.d` will switch that off.

use std::path::{Path, PathBuf};

use kagero_pod_network::{IpFamily, OpenError, check_family, forwarding_setting, is_forwarding};
use rustix::fs::{StatVfsMountFlags, statvfs};

use super::files::{self, SYSTEMD_ROOTS, assignment};
use super::{Finding, Preview};

pub(super) fn check(node: &Preview) -> Vec<Finding> {
    if !node.has_containers() {
        return vec![Finding::unused("pods are plain processes")];
    }
    let check =
        |family| check_one(node, family).unwrap_or_else(|error| vec![Finding::unchecked(error)]);
    node.network.pods.families().flat_map(check).collect()
}

fn check_one(node: &Preview, family: IpFamily) -> anyhow::Result<Vec<Finding>> {
    match check_family(family) {
        Err(error @ OpenError::NoIpv6) => {
            return Ok(vec![
                Finding::fault(error).run("sysctl -w net.ipv6.conf.all.disable_ipv6=0"),
            ]);
        }
        other => other?,
    }
    let name = forwarding_setting(family);
    let mut findings = vec![if is_forwarding(family)? {
        Finding::fine(format!("{name} is on"))
    } else if statvfs("/proc/sys/net")?
        .f_flag
        .contains(StatVfsMountFlags::RDONLY)
    {
        Finding::fault(format!(
            "{name} is off, and /proc/sys is read-only: start this container with `--sysctl {name}=1`"
        ))
    } else if kagero_linux::node_network::had_range(&node.runtime.run_dir) {
        Finding::fault(format!("{name} is off, so pods are cut off")).run(match family {
            IpFamily::V4 => format!("sysctl -w {name}=1"),
            // `sysctl` alone would cost the machine its advertised default route.
            IpFamily::V6 => "systemctl restart kagero".to_owned(),
        })
    } else {
        Finding::fine(format!("{name} is off until the node switches it on"))
    }];
    for (file, number) in lines_that_switch_off(family)? {
        let file = file.display().to_string();
        let detail =
            format!("{file} switches {name} off whenever it is applied, as by a package upgrade");
        let quoted = file.replace('\'', r"'\''");
        findings.push(Finding::fault(detail).run(format!("sed -i '{number}s/^/# /' '{quoted}'")));
    }
    Ok(findings)
}

/// The files and numbers of the lines that switch forwarding off, and that no later line overrides.
fn lines_that_switch_off(family: IpFamily) -> anyhow::Result<Vec<(PathBuf, usize)>> {
    let mut paths = files::drop_ins(&SYSTEMD_ROOTS, "sysctl.d")?;
    paths.push(Path::new("/etc/sysctl.conf").to_owned());
    let mut lines = Vec::new();
    for path in paths {
        let text = files::read(&path)?.unwrap_or_default();
        for (number, line) in (1..).zip(text.lines()) {
            match assignment(line).filter(|(key, _)| is_setting_of(family, key)) {
                Some((_, "0")) => lines.push((path.canonicalize()?, number)),
                Some(_) => lines.clear(),
                None => {}
            }
        }
    }
    Ok(lines)
}

fn is_setting_of(family: IpFamily, key: &str) -> bool {
    let key = key.trim_start_matches('-').replace('/', ".");
    key.replace("ipv4.conf.all.forwarding", "ipv4.ip_forward") == forwarding_setting(family)
}
