//! AppArmor support, for hosts that use AppArmor. The node's process loads one profile. A container's processes get
//! that profile when they execute their command. Custom profiles are not supported.

use std::fs;
use std::io::{self, Write};
use std::process::{Command, Stdio};

const PROFILE: &str = include_str!("app_armor.profile");
/// The name of the profile in [`PROFILE`].
const PROFILE_NAME: &str = "kagero-default";
/// The content of this file starts with `Y` if the kernel uses AppArmor.
const ENABLED_FILE: &str = "/sys/module/apparmor/parameters/enabled";
/// The file in which a thread sets the profile for its next `exec` (since Linux 5.8).
const EXEC_ATTRIBUTE_FILE: &str = "/proc/thread-self/attr/apparmor/exec";

/// Loads the profile for containers into the kernel, and returns its name. `None` if the kernel does not use AppArmor.
pub fn load_app_armor() -> io::Result<Option<String>> {
    if !fs::read(ENABLED_FILE).is_ok_and(|value| value.starts_with(b"Y")) {
        return Ok(None);
    }
    run_parser(PROFILE, "--replace").map(|_| Some(PROFILE_NAME.to_owned()))
}

/// Passes a profile to the host's `apparmor_parser`, which compiles profiles to the kernel's binary format. Returns the
/// parser's output.
fn run_parser(profile: &str, action: &str) -> io::Result<Vec<u8>> {
    let mut parser = Command::new("apparmor_parser");
    parser
        .args([action, "--skip-cache"])
        .env("PATH", "/usr/sbin:/sbin:/usr/bin");
    parser
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut parser = parser.spawn().map_err(|error| {
        io::Error::other(format!(
            "apparmor_parser: {error}; install the package apparmor"
        ))
    })?;
    let write_result = parser
        .stdin
        .take()
        .map(|mut input| input.write_all(profile.as_bytes()));
    let output = parser.wait_with_output()?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!(
            "apparmor_parser: {}",
            errors.trim()
        )));
    }
    write_result.transpose().map(|_| output.stdout)
}

/// Sets the profile for the next program that this process or its children execute. Must be called while the host's
/// `/proc` is still mounted, because an image could contain a fake [`EXEC_ATTRIBUTE_FILE`] (CVE-2019-16884).
pub(crate) fn use_for_next_program(profile: &str) -> io::Result<()> {
    let mut file = fs::File::options().write(true).open(EXEC_ATTRIBUTE_FILE)?;
    file.write_all(format!("exec {profile}").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_parser_compiles_the_profile() {
        assert_eq!(
            run_parser(PROFILE, "--names").unwrap().trim_ascii(),
            PROFILE_NAME.as_bytes()
        );
        run_parser(PROFILE, "--skip-kernel-load").unwrap();
        let invalid_profile = PROFILE.replace("umount", "no such rule");
        let error = run_parser(&invalid_profile, "--skip-kernel-load").unwrap_err();
        assert!(error.to_string().contains("line"), "{error}");
    }
}
