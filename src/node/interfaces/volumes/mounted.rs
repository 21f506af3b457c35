//! Volumes that are separate file systems: a tmpfs with a size limit, or a folder of an NFS or SMB server. Only root
//! can mount them.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::process::Command;

use kagero_agent::Login;
use rustix::mount::{MountFlags, mount};

/// Mounts an empty tmpfs with a size of `bytes`, and the mode and the group of the directory `path`. If this process has
/// no permission to mount, `path` remains an ordinary directory without a size limit.
pub(super) fn mount_tmpfs(path: &Path, bytes: u64) -> io::Result<()> {
    if is_mounted(path)? {
        return Ok(());
    }
    let dir = fs::metadata(path)?;
    let (mode, group) = (dir.mode() & 0o7777, dir.gid());
    let options = std::ffi::CString::new(format!("size={bytes},mode={mode:o},gid={group}"))?;
    let flags = MountFlags::empty();
    match mount("tmpfs", path, "tmpfs", flags, Some(options.as_c_str())) {
        Err(rustix::io::Errno::PERM) => Ok(()),
        mounted => Ok(mounted?),
    }
}

/// Mounts the folder `SERVER:/PATH` of an NFS server. mount(8) negotiates the protocol with the server.
pub(super) fn mount_nfs(path: &Path, source: &str, options: &[String]) -> io::Result<()> {
    if is_mounted(path)? {
        return Ok(());
    }
    let mut command = Command::new("mount");
    command.args(["-t", "nfs"]);
    if !options.is_empty() {
        command.args(["-o", &options.join(",")]);
    }
    run_program(command.arg("--").arg(source).arg(path), "mount")
}

/// Mounts the folder `//SERVER/SHARE` of an SMB server. The password is passed in a temporary file in memory, because
/// all users of the node can read command lines.
pub(super) fn mount_smb(
    path: &Path,
    source: &str,
    options: &[String],
    login: Option<&Login>,
) -> io::Result<()> {
    if is_mounted(path)? {
        return Ok(());
    }
    let mut options = options.to_vec();
    // The login file is in the same directory as the volumes. The names cannot collide, because a volume's name never
    // contains `~`.
    let login_file = path.with_extension("login~");
    if let Some(login) = login {
        write_login(&login_file, login)?;
        options.push(format!("credentials={}", login_file.display()));
    } else if !has_login_option(&options) {
        options.push("guest".to_owned());
    }
    let mut command = Command::new("mount");
    command.args(["-t", "cifs"]);
    if !options.is_empty() {
        command.args(["-o", &options.join(",")]);
    }
    let mounted = run_program(command.arg("--").arg(source).arg(path), "mount");
    if login.is_some() {
        fs::remove_file(&login_file)?;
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
fn write_login(login_file: &Path, login: &Login) -> io::Result<()> {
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
    match fs::remove_file(login_file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut private_file = fs::File::options();
    let mut private_file = private_file
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(login_file)?;
    private_file.write_all(text.as_bytes())
}

/// Runs a program and waits for it. If the program fails, the error contains its stderr. If the program is not
/// installed, the error names the Debian `package` to install.
pub(super) fn run_program(command: &mut Command, package: &str) -> io::Result<()> {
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
    let args = command.get_args().map(|arg| arg.to_string_lossy());
    let args = args.collect::<Vec<_>>().join(" ");
    Err(io::Error::other(format!(
        "{name} {args}: {}",
        stderr_text.trim()
    )))
}

/// Unmounts every volume in a pod's directory. Fails if a volume cannot be unmounted, because removing the directory
/// could then delete the files on an NFS or SMB server.
pub(super) fn unmount_all(volumes_dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(volumes_dir) {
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
        crate::trees::detach(path)?;
    }
    Ok(())
}

/// Whether the path is a mount point, that is, on a different device than its parent.
pub(super) fn is_mounted(path: &Path) -> io::Result<bool> {
    let parent = path.parent().unwrap_or(path);
    let device = |path: &Path| fs::symlink_metadata(path).map(|metadata| metadata.dev());
    Ok(device(path)? != device(parent)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tmpfs_enforces_its_size_and_can_be_unmounted() {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("v");
        fs::create_dir(&path).unwrap();
        for _ in 0..2 {
            mount_tmpfs(&path, 1 << 20).unwrap();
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
        let error = mount_nfs(
            &path,
            "127.0.0.1:/nowhere",
            &["soft,retry=0,timeo=1".to_owned()],
        );
        assert!(error.unwrap_err().to_string().contains("mount"));
        let mut login = Login {
            username: "ann".to_owned(),
            password: "a=b,c".to_owned(),
            domain: None,
        };
        let error = mount_smb(&path, "//127.0.0.1/nowhere", &[], Some(&login));
        let error = error.unwrap_err().to_string();
        assert!(error.contains("mount") && !error.contains("a=b"), "{error}");
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            1,
            "the credentials file should be removed"
        );
        let login_file = dir.path().join("login");
        write_login(&login_file, &login).unwrap();
        assert_eq!(
            fs::read_to_string(&login_file).unwrap(),
            "username=ann\npassword=a=b,c\n"
        );
        login.password = "a\ndomain=b".to_owned();
        write_login(&login_file, &login).unwrap_err();
    }
}
