//! Refuses a `subPath` on a file server. Its writers on other machines cannot be paused during a start (`start.rs`), so they
//! could redirect the mount to any folder of this machine.

use std::io;
use std::path::Path;

/// The file systems that other machines write to, by their type in `statfs`.
const SHARED: [(u32, &str); 5] = [
    (0x6969, "NFS"),
    (0x517B, "SMB"),
    (0xFF53_4D42, "SMB"),
    (0xFE53_4D42, "SMB"),
    (0x00C3_6400, "CephFS"),
];

/// Fails if a folder on the way from `volume` to its `sub_path` is on a file server.
pub(super) fn check(volume: &Path, sub_path: &str) -> io::Result<()> {
    check_with(volume, sub_path, |path| {
        Ok(rustix::fs::statfs(path)?.f_type as u32)
    })
}

fn check_with(
    volume: &Path,
    sub_path: &str,
    type_of: impl Fn(&Path) -> io::Result<u32>,
) -> io::Result<()> {
    let mut folder = volume.to_owned();
    for name in Path::new(sub_path).components() {
        let found = match type_of(&folder) {
            // The rest is created in the last folder that exists.
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            found => found?,
        };
        if let Some((_, system)) = SHARED.iter().find(|(magic, _)| *magic == found) {
            return Err(io::Error::other(format!(
                "subPath {sub_path:?} is on {system}, where --runtime docker cannot keep it inside its volume: add it to \
                 the volume's path and drop subPath, or use the default runtime"
            )));
        }
        folder.push(name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sub_path_is_refused_if_a_file_server_has_a_folder_on_its_way() {
        let type_of = |path: &Path| {
            Ok(if path.starts_with("/mnt/nas") {
                0x6969
            } else {
                0xEF53
            })
        };
        for (volume, sub_path, is_refused) in [
            ("/mnt/nas", "a", true),
            ("/mnt", "nas/a", true),
            ("/mnt", "nas", false),
            ("/mnt/nas", "", false),
            ("/srv", "a/b", false),
        ] {
            let refusal = check_with(Path::new(volume), sub_path, type_of).err();
            let names_it = refusal.map(|it| it.to_string().contains("is on NFS"));
            assert_eq!(names_it, is_refused.then_some(true), "{volume} {sub_path}");
        }
        check(Path::new("/proc"), "absent/a/b").unwrap();
    }
}
