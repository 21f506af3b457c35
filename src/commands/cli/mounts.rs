//! Keeps a node from starting on the empty mount point of a disk that has not come yet.
//!
//! systemd does not await a mount with `nofail`, and a unit cannot name a folder that the settings choose. So the node
//! refuses to start, and its service tries again each second.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::bail;
use kagero_interfaces::runtime::RuntimeOptions;

const FSTAB: &str = "/etc/fstab";
const UNITS: &str = "/etc/systemd/system";
const MOUNTED: &str = "/proc/self/mounts";

/// Fails while a file system that the machine mounts at its boot is missing above one of the node's folders.
pub(super) fn require(options: &RuntimeOptions) -> anyhow::Result<()> {
    // A machine without one of these files plans no mount in it, or cannot tell what is mounted.
    let Ok(mounted) = fs::read_to_string(MOUNTED) else {
        return Ok(());
    };
    let mounted: Vec<_> = entries(&mounted).map(|(point, _)| point).collect();
    let fstab = fs::read_to_string(FSTAB).unwrap_or_default();
    let in_fstab = at_boot(&fstab).map(|point| (point, PathBuf::from(FSTAB)));
    for (point, source) in in_fstab.chain(enabled_units()) {
        let point = resolved(&point);
        if point.parent().is_none() || mounted.contains(&point) {
            continue;
        }
        for (flag, folder) in [
            ("--data-dir", &options.data_dir),
            ("--image-dir", &options.image_dir),
        ] {
            if resolved(folder).starts_with(&point) {
                bail!(
                    "{flag} {}: {} is not mounted. The service starts by itself when it is. If that disk is gone for good, take it out of {}",
                    folder.display(),
                    point.display(),
                    source.display()
                );
            }
        }
    }
    Ok(())
}

/// The mount point and the options of each line, in the format of fstab(5).
fn entries(table: &str) -> impl Iterator<Item = (PathBuf, &str)> {
    table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let (device, point) = (fields.next()?, fields.next()?);
        let point = point.replace(r"\040", " ").replace(r"\011", "\t");
        (!device.starts_with('#') && point.starts_with('/'))
            .then(|| (point.into(), fields.nth(1).unwrap_or_default()))
    })
}

fn at_boot(fstab: &str) -> impl Iterator<Item = PathBuf> {
    let is_manual = |options: &str| options.split(',').any(|option| option == "noauto");
    entries(fstab).filter_map(move |(point, options)| (!is_manual(options)).then_some(point))
}

/// The mount point and the file of each mount unit that a target wants.
fn enabled_units() -> impl Iterator<Item = (PathBuf, PathBuf)> {
    let files = |folder: &Path| {
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).collect::<Vec<_>>()
    };
    let links = files(Path::new(UNITS))
        .into_iter()
        .flat_map(move |it| files(&it));
    let units = links.filter(|link| link.extension().is_some_and(|it| it == "mount"));
    units.filter_map(|unit| {
        let text = fs::read_to_string(&unit).ok()?;
        let point = text
            .lines()
            .find_map(|line| line.trim().strip_prefix("Where="))?;
        Some((point.trim().into(), unit))
    })
}

/// The path without symbolic links, as far as it exists.
fn resolved(path: &Path) -> PathBuf {
    let found = path.ancestors().find_map(|start| {
        let rest = path.strip_prefix(start).ok()?;
        Some(start.canonicalize().ok()?.iter().chain(rest).collect())
    });
    found.unwrap_or_else(|| path.to_owned())
}
