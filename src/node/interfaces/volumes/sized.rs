//! Volumes that cannot grow beyond their size (`kagero.dev/size: enforced`). Each has a file system of its own, which
//! is stored in an image file next to the volume's folder. The image file takes disk space only for what was written.
//!
//! The file system stays mounted until the volume is removed. After a restart of the machine, the file system is
//! mounted again when a pod needs it.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FlockOperation, Mode, OFlags, flock, openat, syncfs};

use super::EMPTY_DIR_MODE;
use super::mounted::{is_mounted, run_program, unmount_stacked};

/// The suffix of the file that holds a folder's file system.
pub(super) const IMAGE_SUFFIX: &str = ".ext4";
/// The suffix of an image file whose file system is not complete yet.
const UNFINISHED_SUFFIX: &str = ".ext4.new";
/// An empty file in the folder, which the mount covers. Without it, a folder that has lost its image file would pass
/// for an empty volume.
const COVERED_MARK: &str = ".kagero-not-mounted";

fn with_suffix(folder: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(folder);
    name.push(suffix);
    name.into()
}

/// Creates a file system of this size and mounts it on the empty `folder`. If the image file already exists, only
/// mounts it.
pub(super) fn make(folder: &Path, bytes: u64) -> io::Result<()> {
    let image = with_suffix(folder, IMAGE_SUFFIX);
    if image.exists() || folder.join(COVERED_MARK).exists() {
        return mount(folder);
    }
    let new_image = with_suffix(folder, UNFINISHED_SUFFIX);
    // An earlier attempt may have ended half-way.
    unmount_stacked(folder)?;
    let covered = File::open(folder)?;
    File::create(&new_image)?.set_len(bytes)?;
    let format_and_mount = || -> io::Result<()> {
        let mut mkfs = Command::new("mkfs.ext4");
        // No blocks are reserved for root, so a pod can fill its whole volume.
        run_program(
            mkfs.args(["-q", "-F", "-m", "0"]).arg(&new_image),
            "e2fsprogs",
        )?;
        mount_image(&new_image, folder)?;
        fs::set_permissions(folder, Permissions::from_mode(EMPTY_DIR_MODE))?;
        // Databases refuse to start in a folder that is not empty.
        fs::remove_dir(folder.join("lost+found"))?;
        syncfs(File::open(folder)?)?;
        File::open(&new_image)?.sync_all()
    };
    let result = format_and_mount();
    if result.is_err() {
        unmount_stacked(folder)?;
        fs::remove_file(&new_image)?;
    }
    result?;
    kagero_durable::rename(&new_image, &image)?;
    mark_as_covered(&covered)
}

fn mark_as_covered(folder: &File) -> io::Result<()> {
    let flags = OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(folder, COVERED_MARK, flags, Mode::RUSR)?;
    Ok(())
}

/// Mounts the file system of a folder, if it has one that is not mounted.
pub(super) fn mount(folder: &Path) -> io::Result<()> {
    let image = with_suffix(folder, IMAGE_SUFFIX);
    let explain = |error: io::Error| {
        let text = format!(
            "cannot mount {}, which holds the volume's data: {error}. If that file is damaged or gone, repair it with \
             e2fsck, or restore the volume from a backup",
            image.display()
        );
        io::Error::new(error.kind(), text)
    };
    if !image.try_exists()? && !folder.join(COVERED_MARK).exists() {
        return Ok(());
    }
    let file = File::open(&image).map_err(explain)?;
    // Two pods may start at once. Mounting the file system twice would destroy it.
    flock(&file, FlockOperation::LockExclusive)?;
    if is_mounted(folder)? {
        return Ok(());
    }
    mark_as_covered(&File::open(folder)?)?;
    mount_image(&image, folder).map_err(explain)
}

fn mount_image(image: &Path, folder: &Path) -> io::Result<()> {
    let mut mount = Command::new("mount");
    // With `discard`, deleting a file in the volume frees space on the node's disk.
    mount.args(["-t", "ext4", "-o", "loop,discard", "--"]);
    run_program(mount.arg(image).arg(folder), "mount")
}

/// Transfers the file system of `folder`, if there is one, to `new_folder`: unmounts the file system and renames its
/// image file.
pub(super) fn rename(folder: &Path, new_folder: &Path) -> io::Result<()> {
    let image = with_suffix(folder, IMAGE_SUFFIX);
    if !image.exists() {
        return Ok(());
    }
    unmount_stacked(folder)?;
    File::open(&image)?.sync_all()?;
    kagero_durable::rename(&image, &with_suffix(new_folder, IMAGE_SUFFIX))
}

/// Unmounts and removes the file system of a folder, if it has one.
pub(super) fn remove(folder: &Path) -> io::Result<()> {
    for suffix in [IMAGE_SUFFIX, UNFINISHED_SUFFIX] {
        let image = with_suffix(folder, suffix);
        if image.exists() {
            // The folder may have been removed while its image file remained.
            if folder.exists() {
                unmount_stacked(folder)?;
            }
            fs::remove_file(image)?;
        }
    }
    Ok(())
}

/// Unmounts every folder in `storage_dir` that has its own file system.
pub(super) fn unmount_all(storage_dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(storage_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() && with_suffix(&path, IMAGE_SUFFIX).exists() {
            unmount_stacked(&path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::folder;
    use super::*;

    #[test]
    fn a_volume_enforces_its_size_and_keeps_its_files_across_a_restart() {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let storage_dir = dir.path().canonicalize().unwrap().join("storage");
        let make = || folder::make(&storage_dir, "v", 0o700, Some(16 << 20)).unwrap();
        let path = PathBuf::from(make());
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o7777,
            EMPTY_DIR_MODE
        );
        fs::write(path.join("fits"), vec![1; 8 << 20]).unwrap();
        let error = fs::write(path.join("large"), vec![1; 9 << 20]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);

        // Simulate a restart of the machine.
        unmount_all(&storage_dir).unwrap();
        assert!(!path.join("fits").exists());
        for _ in 0..2 {
            folder::mount_if_sized(&storage_dir, &path).unwrap();
        }
        assert!(path.join("fits").exists());
        unmount_all(&storage_dir).unwrap();
        assert!(!is_mounted(&path).unwrap(), "one unmount should be enough");
        assert_eq!(PathBuf::from(make()), path);
        assert!(path.join("fits").exists());

        folder::remove(&storage_dir, "v").unwrap();
        assert_eq!(fs::read_dir(&storage_dir).unwrap().count(), 0);
    }

    #[test]
    fn a_volume_without_a_whole_image_file_does_not_pass_for_empty() {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let damages: [fn(&Path) -> io::Result<()>; 2] =
            [|image| fs::write(image, ""), |image| fs::remove_file(image)];
        for damage in damages {
            let dir = tempfile::tempdir().unwrap();
            let make = || folder::make(dir.path(), "v", 0o700, Some(16 << 20));
            let path = PathBuf::from(make().unwrap());
            unmount_all(dir.path()).unwrap();
            damage(&dir.path().join("v.ext4")).unwrap();
            for error in [mount(&path).unwrap_err(), make().unwrap_err()] {
                assert!(error.to_string().contains("v.ext4, which holds"), "{error}");
            }
            folder::remove(dir.path(), "v").unwrap();
        }
    }

    #[test]
    fn a_size_that_is_too_small_leaves_nothing_mounted() {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let error = folder::make(dir.path(), "v", 0o700, Some(1_000)).unwrap_err();
        assert!(error.to_string().contains("mkfs.ext4"), "{error}");
        assert!(!is_mounted(&dir.path().join("v")).unwrap());
        folder::remove(dir.path(), "v").unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
