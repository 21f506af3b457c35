//! Checks the kernel's version, its modules and its cgroup controllers.

use kagero_interfaces::machine::kernel_at_least;
use kagero_interfaces::volumes::run_blocking;
use kagero_pod_network::trial::try_kernel;

use super::peers::{Peer, transports};
use super::{Finding, Preview, files, is_root};
use crate::cli::RuntimeChoice;

/// Kagero's containers need `mount_setattr`.
const CONTAINERS_KERNEL_MIN: (u32, u32) = (5, 12);
/// Plain processes need `pidfd_open`.
const KERNEL_MIN: (u32, u32) = (5, 3);
const REMEDY: &str = "install the standard kernel of a current distribution, and reboot";

pub(super) async fn check(node: Option<&Preview>, peers: &[Peer]) -> Vec<Finding> {
    let release = rustix::system::uname()
        .release()
        .to_string_lossy()
        .into_owned();
    let runtime = node.map_or(RuntimeChoice::Auto, |node| {
        node.options.runtime_or_process()
    });
    let is_native = matches!(runtime, RuntimeChoice::Auto | RuntimeChoice::Kagero);
    let (major, minor) = if is_native {
        CONTAINERS_KERNEL_MIN
    } else {
        KERNEL_MIN
    };
    if !kernel_at_least(major, minor) {
        return vec![Finding::fault(format!(
            "Linux {release} is older than {major}.{minor}: {REMEDY}"
        ))];
    }
    let mut findings = vec![Finding::fine(format!("Linux {release}"))];
    if is_native {
        findings.push(check_overlayfs(&release).unwrap_or_else(Finding::unchecked));
    }
    if runtime != RuntimeChoice::Process {
        let transports = node.map_or_default(|node| transports(node, peers));
        findings.push(match run_blocking(move || try_kernel(&transports)).await {
            Ok(Ok(())) => Finding::fine("a trial of the pods' network works"),
            Ok(Err(lack)) => Finding::fault(format!("{lack}: {REMEDY}")),
            Err(_) if !is_root() => Finding::needs_root("try the pods' network"),
            Err(error) => Finding::fault(format!(
                "cannot make a network namespace: {error}. A node in a container needs a privileged one"
            )),
        });
    }
    findings
}

fn check_overlayfs(release: &str) -> anyhow::Result<Finding> {
    let has =
        |file: &str, text| anyhow::Ok(files::read(file)?.is_some_and(|all| all.contains(text)));
    // The kernel loads the module at the first mount.
    if has("/proc/filesystems", "\toverlay\n")?
        || has(
            &format!("/lib/modules/{release}/modules.dep"),
            "/overlay.ko",
        )?
    {
        return Ok(Finding::fine("overlayfs"));
    }
    Ok(Finding::fault(format!(
        "Linux {release} has no overlayfs: {REMEDY}"
    )))
}

pub(super) fn check_cgroups(node: Option<&Preview>) -> Finding {
    if node.is_some_and(|node| !node.has_containers()) {
        return Finding::unused("pods are plain processes");
    }
    match kagero_containers::check_controllers() {
        Ok(()) => Finding::fine("CPU, memory and processes can be limited"),
        Err(missing) => Finding::fault(missing),
    }
}
