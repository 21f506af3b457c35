//! Checks that the path of a `hostPath` volume has the type that the pod requires. Creates the path for some types.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;

use kagero_agent::HostPathType;

use super::{VOLUME_MODE, make_dirs};

/// Mode of a file that is created, as in Kubernetes.
const FILE_MODE: u32 = 0o644;

/// Makes sure that `path` exists and has the type `expected`. If `sees_host` is false, the host's files might be hidden
/// from this process. A missing path is then no error here: the container engine later creates a directory or returns
/// an error. The exception is `FileOrCreate`, whose file is always created here.
pub(super) fn ensure(path: &Path, expected: HostPathType, sees_host: bool) -> io::Result<()> {
    use HostPathType as Type;
    let actual = match fs::metadata(path) {
        Ok(actual) => actual.file_type(),
        Err(error) if error.kind() != io::ErrorKind::NotFound && !sees_host => return Ok(()),
        Err(_) => {
            return match expected {
                Type::Any | Type::DirectoryOrCreate if !sees_host => Ok(()),
                Type::Any | Type::DirectoryOrCreate => make_dirs(path, VOLUME_MODE),
                Type::FileOrCreate => make_file(path),
                _ if !sees_host => Ok(()),
                _ => Err(type_error(path, expected)),
            };
        }
    };
    let has_expected_type = match expected {
        Type::Any => true,
        Type::Directory | Type::DirectoryOrCreate => actual.is_dir(),
        Type::File | Type::FileOrCreate => actual.is_file(),
        Type::Socket => actual.is_socket(),
        Type::CharDevice => actual.is_char_device(),
        Type::BlockDevice => actual.is_block_device(),
    };
    has_expected_type
        .then_some(())
        .ok_or_else(|| type_error(path, expected))
}

fn make_file(path: &Path) -> io::Result<()> {
    let mut options = fs::OpenOptions::new();
    let result = options.append(true).create(true).open(path);
    // Set the mode explicitly, because the umask of this process would remove some of its bits.
    let mode = fs::Permissions::from_mode(FILE_MODE);
    let result = result.and_then(|file| file.set_permissions(mode));
    let add_path_to_error = |error: io::Error| {
        let message = format!("cannot create the file {}: {error}", path.display());
        io::Error::new(error.kind(), message)
    };
    result.map_err(add_path_to_error)
}

/// The error for a path that does not have the expected type. The text is the same as the kubelet's.
fn type_error(path: &Path, expected: HostPathType) -> io::Error {
    use HostPathType as Type;
    let type_name = match expected {
        Type::Any | Type::Directory | Type::DirectoryOrCreate => "directory",
        Type::File | Type::FileOrCreate => "file",
        Type::Socket => "socket file",
        Type::CharDevice => "character device",
        Type::BlockDevice => "block device",
    };
    let path = path.display();
    io::Error::other(format!(
        "hostPath type check failed: {path} is not a {type_name}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_host_path_is_created_or_named_in_the_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let ensure = |name: &str, expected| ensure(&path(name), expected, true);
        ensure("made/deep", HostPathType::DirectoryOrCreate).unwrap();
        assert!(path("made/deep").is_dir());
        ensure("new.conf", HostPathType::FileOrCreate).unwrap();
        let mode = fs::metadata(path("new.conf")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, FILE_MODE);
        fs::write(path("new.conf"), "kept").unwrap();
        ensure("new.conf", HostPathType::FileOrCreate).unwrap();
        assert_eq!(fs::read(path("new.conf")).unwrap(), b"kept");
        for (name, expected) in [
            ("missing", HostPathType::Directory),
            ("new.conf", HostPathType::Directory),
            ("new.conf", HostPathType::DirectoryOrCreate),
            ("made", HostPathType::File),
            ("made", HostPathType::FileOrCreate),
            ("missing/new.conf", HostPathType::FileOrCreate),
            ("new.conf", HostPathType::Socket),
        ] {
            let error = ensure(name, expected).unwrap_err().to_string();
            assert!(error.contains(path(name).to_str().unwrap()), "{error}");
        }
        assert!(!path("missing").exists());
    }

    #[test]
    fn a_path_that_only_the_engine_sees_is_not_created() {
        let dir = tempfile::tempdir().unwrap();
        let hidden = dir.path().join("hidden");
        for expected in [HostPathType::Any, HostPathType::Directory] {
            ensure(&hidden, expected, false).unwrap();
        }
        assert!(!hidden.exists());
        assert!(ensure(dir.path(), HostPathType::File, false).is_err());
    }
}
