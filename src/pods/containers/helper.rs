//! The names of this crate's helper processes. To start a helper, the program executes itself with the helper's name as
//! an argument. `helper_main.rs` then runs that helper.

use std::ffi::OsString;
use std::process::Command;

/// Starts the keeper (the parent process of all containers) and exits, so that the keeper becomes a child of init.
pub(crate) const START_KEEPER: &str = "start-keeper";
/// Runs the keeper.
pub(crate) const KEEPER: &str = "keeper";
/// The file in the state directory that gets the keeper's error messages.
pub(crate) const KEEPER_LOG: &str = "keeper.log";
/// Kills pods at their deadlines.
pub(crate) const FENCE: &str = "fence";
/// Sets up a container and executes the container's command.
pub(crate) const CONTAINER: &str = "container";
/// Mounts a container's root file system and executes an external OCI runtime, such as runc.
pub(crate) const RUNTIME: &str = "runtime";
/// Executes a command as a plain process of the host, without a container.
pub(crate) const PLAIN_PROCESS: &str = "plain";
/// Executes an additional command for a plain process.
pub(crate) const PLAIN_EXEC: &str = "plain-exec";
/// Runs an additional command in a running container.
pub(crate) const EXEC: &str = "exec";
/// Creates a sandbox: the namespaces that the containers of a pod share.
pub(crate) const SANDBOX: &str = "sandbox";
/// Runs the *pause process*: the first process in a sandbox's pid namespace, which only waits.
pub(crate) const PAUSE: &str = "pause";

/// Returns the part of the command line `arguments` between the program's name and `helper_name`.
pub(crate) fn arguments_before<'a>(arguments: &'a [OsString], helper_name: &str) -> &'a [OsString] {
    let index = arguments.iter().position(|word| word == helper_name);
    index.map_or(&[], |index| &arguments[1..index])
}

/// Returns the command for a sandbox's pause process. Only the [`SANDBOX`] helper may call this function. The command
/// uses `/proc/self/exe`, because in a user namespace the helper may no longer have access to the program's directory.
pub(crate) fn pause_command() -> Command {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let mut command = Command::new("/proc/self/exe");
    command
        .args(arguments_before(&arguments, SANDBOX))
        .args([PAUSE, "/"]);
    command.current_dir("/").env_clear();
    command
}
