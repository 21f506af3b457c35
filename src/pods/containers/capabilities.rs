//! Capabilities by name and number, and the default set of a container.

use std::collections::BTreeSet;

/// The names without `CAP_`, indexed by number (`linux/capability.h`).
const NAMES: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];

/// Docker's default capabilities.
const DEFAULT_NAMES: [&str; 14] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SYS_CHROOT",
    "MKNOD",
    "AUDIT_WRITE",
    "SETFCAP",
];

/// A name that is not a capability.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no such capability: {0:?}")]
pub struct UnknownCapability(pub String);

/// The number of a capability. The name may be given in any case, with or without `CAP_`.
pub(crate) fn number_of(name: &str) -> Result<u8, UnknownCapability> {
    let upper_case = name.to_ascii_uppercase();
    let short_name = upper_case.strip_prefix("CAP_").unwrap_or(&upper_case);
    let index = NAMES.iter().position(|candidate| *candidate == short_name);
    let unknown_error = || UnknownCapability(name.to_owned());
    index
        .and_then(|index| index.try_into().ok())
        .ok_or_else(unknown_error)
}

/// Returns a container's capabilities as `CAP_…`, in the kernel's order. As in containerd, the steps are: add `ALL`,
/// drop `ALL`, add by name, drop by name.
pub(crate) fn granted(
    privileged: bool,
    add: &[String],
    drop: &[String],
) -> Result<Vec<String>, UnknownCapability> {
    let all_names = || NAMES.iter().copied().collect::<BTreeSet<_>>();
    if privileged {
        return Ok(NAMES.iter().map(|name| format!("CAP_{name}")).collect());
    }
    let resolve_names = |names: &[String]| -> Result<BTreeSet<&str>, UnknownCapability> {
        let names = names.iter().filter(|name| !is_all(name));
        names
            .map(|name| number_of(name).map(|number| NAMES[usize::from(number)]))
            .collect()
    };
    let (added, dropped) = (resolve_names(add)?, resolve_names(drop)?);
    let mut granted = if drop.iter().any(|name| is_all(name)) {
        BTreeSet::new()
    } else if add.iter().any(|name| is_all(name)) {
        all_names()
    } else {
        DEFAULT_NAMES.into_iter().collect()
    };
    granted.extend(added);
    granted.retain(|name| !dropped.contains(name));
    let ordered = NAMES.iter().filter(|name| granted.contains(*name));
    Ok(ordered.map(|name| format!("CAP_{name}")).collect())
}

fn is_all(name: &str) -> bool {
    name.eq_ignore_ascii_case("ALL") || name == "CAP_ALL"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn capabilities_are_added_and_dropped() {
        let granted = |add: &[&str], drop: &[&str]| granted(false, &strings(add), &strings(drop));
        assert_eq!(granted(&[], &[]).unwrap().len(), 14);
        assert_eq!(
            granted(&["CAP_NET_ADMIN"], &["ALL"]),
            Ok(strings(&["CAP_NET_ADMIN"]))
        );
        assert_eq!(granted(&["ALL"], &["SYS_ADMIN"]).unwrap().len(), 40);
        assert_eq!(granted(&["ALL"], &["all"]), Ok(Vec::new()));
        assert_eq!(
            granted(&["sys_time", "NET_RAW"], &["ALL", "NET_RAW"]),
            Ok(strings(&["CAP_SYS_TIME"]))
        );
        assert_eq!(
            granted(&["SYS_ADMNI"], &[]),
            Err(UnknownCapability("SYS_ADMNI".to_owned()))
        );
    }
}
