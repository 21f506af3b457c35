//! [`run_helper`]: the entry point of all helper processes. A *helper* is this same program, started again for work
//! that needs a separate process. One helper is the *keeper*, the parent process of all containers.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use crate::containers::exec::plain::become_command;
use crate::helper::{
    CONTAINER, EXEC, FENCE, KEEPER, KEEPER_LOG, PAUSE, PLAIN_EXEC, PLAIN_PROCESS, RUNTIME, SANDBOX,
    START_KEEPER, arguments_before,
};
use crate::{fence, inside, keeper, pause, plain, sandbox};

/// Runs a helper process. `arguments` are the helper's name, a directory, and any further arguments of that helper.
///
/// Call this function before the program opens files or starts threads.
pub fn run_helper(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.collect();
    let (Some(helper_name), Some(directory)) = (arguments.first(), arguments.get(1).map(Path::new))
    else {
        eprintln!("this command is for Kagero itself");
        return ExitCode::from(2);
    };
    // Only the helpers for the keeper and for a sandbox get the parent cgroup as their third argument.
    let cgroup = arguments.get(2).map_or(OsStr::new(""), OsString::as_os_str);
    let result = match helper_name.to_str() {
        Some(START_KEEPER) => start_keeper(directory, cgroup),
        Some(KEEPER) => keeper::run(directory, &cgroup.to_string_lossy()),
        Some(FENCE) => fence::run(directory),
        Some(CONTAINER) => Err(inside::become_container(directory)),
        Some(RUNTIME) => Err(inside::become_external_runtime(directory, &arguments[2..])),
        // Runs a command directly on the host, without a container.
        Some(PLAIN_PROCESS) => plain::become_process(directory),
        Some(PLAIN_EXEC) => become_command(),
        Some(EXEC) => inside::exec_in_container(directory),
        Some(SANDBOX) => sandbox::hold_namespaces(&cgroup.to_string_lossy()),
        Some(PAUSE) => pause::run_pause(),
        _ => Err(io::Error::other(format!(
            "no such helper: {}",
            helper_name.display()
        ))),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error}", helper_name.display());
            ExitCode::FAILURE
        }
    }
}

/// Starts the keeper. The arguments before the helper's name are copied from this process's command line.
///
/// The keeper does not inherit the standard output and error of the node's process. Otherwise, a program that reads the
/// node's output until end of file would have to wait until the keeper ends.
fn start_keeper(state_dir: &Path, cgroup: &OsStr) -> io::Result<()> {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let log = File::options()
        .create(true)
        .append(true)
        .open(state_dir.join(KEEPER_LOG))?;
    let mut keeper = Command::new(&arguments[0]);
    let leading_arguments = arguments_before(&arguments, START_KEEPER);
    keeper
        .args(leading_arguments)
        .arg(KEEPER)
        .arg(state_dir)
        .arg(cgroup);
    keeper.current_dir("/").stdout(Stdio::null());
    keeper.stderr(log).spawn().map(drop)
}
