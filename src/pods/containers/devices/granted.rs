//! The devices of the host that a container gets beside the usual ones.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::description::{DeviceOwner, HostDevice};
use crate::oci::{Device, DeviceRule};

/// One device, with its numbers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Granted {
    /// Its file. The ids are those in the container.
    pub(crate) file: Device,
    /// Its file on the host.
    pub(crate) source: PathBuf,
    /// From [`HostDevice::access`].
    pub(crate) access: String,
}

impl Granted {
    /// `None` if it allows nothing.
    pub(crate) fn rule(&self) -> Option<DeviceRule> {
        let Device {
            kind, major, minor, ..
        } = self.file;
        let rule = DeviceRule {
            allow: true,
            kind: Some(kind),
            major: Some(major),
            minor: Some(minor),
            access: self.access.clone(),
        };
        Some(rule).filter(|rule| !rule.access.is_empty())
    }
}

/// Looks up `devices` on the host. `user` is the container's user and group.
pub(crate) fn find(devices: &[HostDevice], user: (u32, u32)) -> io::Result<Vec<Granted>> {
    let mut all: Vec<Granted> = Vec::new();
    for device in devices {
        let found = find_one(device, user);
        let found = found.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("{}: {error}", device.source.display()),
            )
        })?;
        all.retain(|earlier| found.iter().all(|it| it.file.path != earlier.file.path));
        all.extend(found);
    }
    Ok(all)
}

fn find_one(device: &HostDevice, user: (u32, u32)) -> io::Result<Vec<Granted>> {
    let granted =
        |path: &Path, source: &Path, (kind, major, minor), on_host: Option<&fs::Metadata>| {
            let (uid, gid) = match device.owner {
                DeviceOwner::AsOnHost => on_host.map_or((0, 0), |file| (file.uid(), file.gid())),
                DeviceOwner::Given(uid, gid) => (uid.unwrap_or(user.0), gid.unwrap_or(user.1)),
            };
            let file_mode = device
                .mode
                .or(on_host.map(|file| file.mode() & 0o777))
                .unwrap_or(0o666);
            Granted {
                file: Device {
                    path: path.to_owned(),
                    kind,
                    major,
                    minor,
                    file_mode,
                    uid,
                    gid,
                },
                source: source.to_owned(),
                access: device.access.clone(),
            }
        };
    let on_host = fs::metadata(&device.source);
    if let Some(number) = device.number {
        return Ok(vec![granted(
            &device.destination,
            &device.source,
            number,
            on_host.as_ref().ok(),
        )]);
    }
    let (mut found, mut pending) = (
        Vec::new(),
        vec![(device.destination.clone(), device.source.clone(), on_host?)],
    );
    while let Some((path, source, file)) = pending.pop() {
        if let Some(number) = number_of(&file) {
            found.push(granted(&path, &source, number, Some(&file)));
        } else if file.is_dir() {
            for entry in fs::read_dir(&source)? {
                let entry = entry?;
                // Links are not followed: they could lead in a circle, or to any other device.
                pending.push((
                    path.join(entry.file_name()),
                    entry.path(),
                    entry.metadata()?,
                ));
            }
        }
    }
    if found.is_empty() {
        return Err(io::Error::other(
            "it is neither a device nor a folder of devices",
        ));
    }
    Ok(found)
}

fn number_of(file: &fs::Metadata) -> Option<(char, u32, u32)> {
    let kind = match file.file_type() {
        kind if kind.is_block_device() => 'b',
        kind if kind.is_char_device() => 'c',
        _ => return None,
    };
    Some((
        kind,
        rustix::fs::major(file.rdev()),
        rustix::fs::minor(file.rdev()),
    ))
}
