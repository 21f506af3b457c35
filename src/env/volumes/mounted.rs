//! Volumes that are separate file systems: a tmpfs with a size limit, or a folder of an NFS or SMB server. Only root
//! can mount them.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::process::Command;

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use super::EMPTY_MODE;
use crate::agent::Login;

/// Mounts an empty tmpfs with a size of `bytes`. Without the permission to mount, the directory stays an ordinary one
/// in the run directory, without a limit.
pub(super) fn memory(path: &Path, bytes: u64) -> io::Result<()> {
    if is_mounted(path)? {
        return Ok(());
    }
    let options = std::ffi::CString::new(format!("size={bytes},mode={EMPTY_MODE:o}"))?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    match mount("tmpfs", path, "tmpfs", flags, Some(options.as_c_str())) {
        Err(rustix::io::Errno::PERM) => Ok(()),
        mounted => Ok(mounted?),
    }
}

/// Mounts the folder `SERVER:/PATH` of an NFS server. mount(8) negotiates the protocol with the server.
pub(super) fn nfs(path: &Path, source: &str, options: &[String]) -> io::Result<()> {
    if is_mounted(path)? {
        return Ok(());
    }
    let mut command = Command::new("mount");
    command.args(["-t", "nfs"]);
    if !options.is_empty() {
        command.args(["-o", &options.join(",")]);
    }
    run(command.arg("--").arg(source).arg(path), "mount")
}

/// Mounts the folder `//SERVER/SHARE` of an SMB server. The password is passed in a temporary file in memory, because
/// all users of the node can read command lines.
pub(super) fn smb(
    path: &Path,
    source: &str,
    options: &[String],
    login: Option<&Login>,
) -> io::Result<()> {
    if is_mounted(path)? {
        return Ok(());
    }
    let mut options = options.to_vec();
    // No volume can have this name.
    let file = path.with_extension("login~");
    if let Some(login) = login {
        write_login(&file, login)?;
        options.push(format!("credentials={}", file.display()));
    } else if !has_login_option(&options) {
        options.push("guest".to_owned());
    }
    let mut command = Command::new("mount");
    command.args(["-t", "cifs"]);
    if !options.is_empty() {
        command.args(["-o", &options.join(",")]);
    }
    let mounted = run(command.arg("--").arg(source).arg(path), "mount");
    if login.is_some() {
        fs::remove_file(&file)?;
    }
    mounted
}

/// Whether the options name a user or a way to log in. Otherwise mount.cifs(8) prompts for a password.
fn has_login_option(options: &[String]) -> bool {
    let mut options = options.iter().flat_map(|list| list.split(','));
    options
        .any(|option| option == "guest" || option.starts_with("sec=") || option.starts_with("user"))
}

/// Writes a credentials file for mount.cifs(8).
fn write_login(file: &Path, login: &Login) -> io::Result<()> {
    let mut text = String::new();
    let domain = login.domain.as_deref();
    for (name, value) in [
        ("username", Some(login.username.as_str())),
        ("password", Some(login.password.as_str())),
        ("domain", domain),
    ] {
        let Some(value) = value else { continue };
        if value.contains(['\n', '\0']) {
            let message = format!("the {name} of its Secret has more than one line");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        writeln!(text, "{name}={value}").expect("a String write cannot fail");
    }
    // A file left by an earlier process may be readable by other users.
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut private = fs::File::options();
    let mut private = private
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file)?;
    private.write_all(text.as_bytes())
}

/// Runs a program and waits for it. If the program fails, the error contains its stderr. If the program is not
/// installed, the error names the Debian `package` to install.
pub(super) fn run(command: &mut Command, package: &str) -> io::Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::NotFound => format!("; install the package {package} on this node"),
            _ => String::new(),
        };
        io::Error::new(error.kind(), format!("cannot run {name}: {error}{advice}"))
    })?;
    if output.status.success() {
        return Ok(());
    }
    let stderr_text = String::from_utf8_lossy(&output.stderr);
    let args = command.get_args().map(|word| word.to_string_lossy());
    let args = args.collect::<Vec<_>>().join(" ");
    Err(io::Error::other(format!(
        "{name} {args}: {}",
        stderr_text.trim()
    )))
}

/// Unmounts every volume in a pod's directory. Fails if one cannot be unmounted, because removing the directory would
/// then delete the server's files.
pub(super) fn unmount_all(volumes: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(volumes) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        unmount_stacked(&entry?.path())?;
    }
    Ok(())
}

/// Unmounts everything that is mounted on a path. There may be several stacked mounts.
pub(super) fn unmount_stacked(path: &Path) -> io::Result<()> {
    while is_mounted(path)? {
        unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
    }
    Ok(())
}

/// Whether another file system begins at the path.
pub(super) fn is_mounted(path: &Path) -> io::Result<bool> {
    let parent = path.parent().unwrap_or(path);
    let device = |path: &Path| fs::symlink_metadata(path).map(|found| found.dev());
    Ok(device(path)? != device(parent)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_has_its_limit_and_is_unmounted_before_anything_is_removed() {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("v");
        fs::create_dir(&path).unwrap();
        for _ in 0..2 {
            memory(&path, 1 << 20).unwrap();
        }
        fs::write(path.join("fits"), vec![0; 1 << 19]).unwrap();
        assert!(fs::write(path.join("large"), vec![0; 1 << 20]).is_err());
        unmount_all(dir.path()).unwrap();
        assert!(!path.join("fits").exists() && !is_mounted(&path).unwrap());
        unmount_all(&dir.path().join("none")).unwrap();
    }

    #[test]
    fn a_failed_mount_returns_an_error_without_the_password() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("v");
        fs::create_dir(&path).unwrap();
        let refused = nfs(
            &path,
            "127.0.0.1:/nowhere",
            &["soft,retry=0,timeo=1".to_owned()],
        );
        assert!(refused.unwrap_err().to_string().contains("mount"));
        let mut login = Login {
            username: "ann".to_owned(),
            password: "a=b,c".to_owned(),
            domain: None,
        };
        let refused = smb(&path, "//127.0.0.1/nowhere", &[], Some(&login));
        let refused = refused.unwrap_err().to_string();
        assert!(
            refused.contains("mount") && !refused.contains("a=b"),
            "{refused}"
        );
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            1,
            "the credentials file should be removed"
        );
        let file = dir.path().join("login");
        write_login(&file, &login).unwrap();
        assert_eq!(
            fs::read_to_string(&file).unwrap(),
            "username=ann\npassword=a=b,c\n"
        );
        login.password = "a\ndomain=b".to_owned();
        write_login(&file, &login).unwrap_err();
    }
}
