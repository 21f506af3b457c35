//! A machine's nearly full disk: what takes its room, and how to get that back.

use k8s_openapi::api::core::v1::PersistentVolume;
use kagero_records::usage::Supply;
use kagero_records::vitals::{DiskContent, DiskPart, DiskUse};
use kagero_resource::Cache;
use kagero_resource::cache::storage::{folder_name_of, folder_node};

use crate::words::bytes;

/// A part is named if it has at least this share of the used space.
const NAMED_PERCENT_MIN: u64 = 2;

/// The parts that are worth naming, the largest first.
fn large_parts(disk: Supply, found: Option<&DiskUse>) -> impl Iterator<Item = &DiskPart> {
    let bytes_min = used(disk) / 100 * NAMED_PERCENT_MIN;
    let parts = found.into_iter().flat_map(|found| &found.largest);
    parts.filter(move |part| part.bytes >= bytes_min)
}

fn used(disk: Supply) -> u64 {
    disk.capacity.saturating_sub(disk.available)
}

/// What no named part accounts for.
fn rest(disk: Supply, found: Option<&DiskUse>) -> u64 {
    large_parts(disk, found).fold(used(disk), |rest, part| rest.saturating_sub(part.bytes))
}

pub(super) fn cause(cache: &Cache, node: &str, disk: Supply, found: Option<&DiskUse>) -> String {
    let (free, capacity) = (bytes(disk.available), bytes(disk.capacity));
    let cause = format!("{free} of {capacity} are free");
    if found.is_none() {
        return cause;
    }
    let describe = |part: &DiskPart| (part.bytes, name_of(cache, node, part));
    let mut parts: Vec<_> = large_parts(disk, found).map(describe).collect();
    let rest = rest(disk, found);
    if rest >= used(disk) / 100 * NAMED_PERCENT_MIN {
        parts.push((rest, "other files of the machine".to_owned()));
    }
    parts.sort_by(|a, b| b.cmp(a));
    let texts = parts.iter();
    let texts = texts.map(|(size, name)| format!("{name} ({})", bytes(*size)));
    let list = texts.collect::<Vec<_>>().join(", ");
    format!("{cause}. The room is taken by {list}")
}

fn name_of(cache: &Cache, node: &str, part: &DiskPart) -> String {
    let name = &part.name;
    match part.content {
        DiskContent::Volume => claim_of(cache, node, name).map_or_else(
            || format!("the volume folder {name}"),
            |claim| format!("the volume {claim}"),
        ),
        DiskContent::Pod => format!("the files of pod {name}"),
        DiskContent::Images => "images".to_owned(),
        DiskContent::PushedImages => "pushed images".to_owned(),
        DiskContent::Files => name.clone(),
    }
}

fn claim_of(cache: &Cache, node: &str, folder: &str) -> Option<String> {
    let (_, volume) = cache.list::<PersistentVolume>().find(|(_, volume)| {
        folder_node(volume) == Some(node) && folder_name_of(volume) == Some(folder)
    })?;
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some(format!(
        "{}/{}",
        claim.namespace.as_ref()?,
        claim.name.as_ref()?
    ))
}

/// How to shrink the largest part.
pub(super) fn remedy(disk: Supply, found: Option<&DiskUse>) -> String {
    let largest = large_parts(disk, found).next();
    let largest = largest.filter(|part| part.bytes >= rest(disk, found));
    let step = match largest.map(|part| part.content) {
        Some(DiskContent::Volume) => {
            "delete files in that volume, with `kubectl exec` or `kagero compose exec`"
        }
        Some(DiskContent::Pod) => "delete that pod, or files in it",
        Some(DiskContent::Images) => {
            "stop what you do not need, so that its images are removed (`sudo kagero image ls` on the machine lists them)"
        }
        Some(DiskContent::PushedImages) => {
            "delete the ConfigMaps of pushed images that you do not need, which frees their room within two hours"
        }
        Some(DiskContent::Files) | None => return without_sizes(found.map(|it| it.top.as_str())),
    };
    format!("{step}, or enlarge the disk")
}

/// The remedy for files that are not the cluster's. `top` is where the disk is mounted.
pub(super) fn without_sizes(top: Option<&str>) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-_.".contains(c);
    // The node's text goes into a command.
    let top = top.filter(|top| top.starts_with('/') && top.chars().all(is_plain));
    format!(
        "delete files on the machine (`sudo du -xah {} | sort -h | tail -n 20` lists the largest), or enlarge the disk",
        top.unwrap_or("/")
    )
}
