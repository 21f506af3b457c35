//! `devices`: files of the home's `/dev`.

use std::path::Path;

use super::pod::Target;
use super::security::ALL_RIGHTS;
use super::{Pod, Service, home};

/// The only further device that a container may open without all rights.
const TUNNEL: &str = "/dev/net/tun";
const FOLDERS: [&str; 8] = [
    "bus", "bus/usb", "dma_heap", "dri", "dvb", "input", "snd", "vfio",
];
const DISKS: [&str; 7] = ["disk/", "loop", "mmcblk", "nvme", "sd", "sr", "vd"];

pub fn translate(service: &Service<'_>, pod: &mut Pod<'_>) {
    for item in service.field.get("devices").items() {
        // Compose before 2.29 prints `SOURCE:TARGET:PERMISSIONS`.
        let [source, target, _] = match item.value.as_str() {
            Some(text) => [0, 1, 2].map(|index| text.split(':').nth(index)),
            None => ["source", "target", "permissions"].map(|key| item.get(key).text()),
        };
        let source = source.unwrap_or_default().trim_end_matches('/');
        let Some(name) = source.strip_prefix("/dev/") else {
            item.refuse(
                "is no file in /dev; a Compose project gets no devices from device plug-ins",
            );
            continue;
        };
        let source_volume =
            home::node_path(service, &item, Path::new(source), Some(kind(name)), pod);
        let volume = pod.volume(source_volume);
        let target = Target::new(&item, target.unwrap_or(source), false);
        pod.mount(&target, &volume, None);
        if source != TUNNEL {
            item.needs_privilege(format!("{ALL_RIGHTS}, without which it cannot open one"));
            item.warn(format!(
                "gives the service {ALL_RIGHTS}, as `privileged` does, because a node cannot allow a single device; use it only with an image that you trust"
            ));
            let context = &mut pod.container["securityContext"];
            context["privileged"] = true.into();
            context["allowPrivilegeEscalation"].take();
        }
    }
}

/// Without a kind, the node would make a folder in the place of a missing device.
fn kind(name: &str) -> &'static str {
    let is_controller = name
        .strip_prefix("nvme")
        .is_some_and(|it| !it.contains('n'));
    if FOLDERS.contains(&name) {
        "Directory"
    } else if DISKS.iter().any(|disk| name.starts_with(disk)) && !is_controller {
        "BlockDevice"
    } else {
        "CharDevice"
    }
}
