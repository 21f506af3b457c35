//! Runs a container's `createContainer` hooks: programs of the host that change its files, as for a GPU's libraries.
//!
//! They run in the container's namespaces, after its mounts are made, while the host's files are still the root.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};
use serde_json::json;

use super::{Context, Failure};
use crate::oci::{Config, Hook, VERSION};

/// The time limit of a hook that names none. The node gives a start two minutes.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// So much of a failed hook's output is quoted.
const OUTPUT_BYTES_MAX: u64 = 2_000;

pub(super) fn run_all(hooks: &[Hook], config: &Config) -> Result<(), Failure> {
    for hook in hooks {
        run(hook, config).context(|| format!("the hook {} has failed", hook.path))?;
    }
    Ok(())
}

fn run(hook: &Hook, config: &Config) -> io::Result<()> {
    let bundle = config.root.path.parent().unwrap_or(&config.root.path);
    let state = json!({
        "ociVersion": VERSION,
        "id": bundle.file_name().unwrap_or_default().to_string_lossy(),
        "status": "creating",
        "pid": std::process::id(),
        "bundle": bundle.to_string_lossy(),
        "annotations": config.annotations,
    });
    // Files in memory, because a pipe would block whichever side is ahead.
    let in_memory = || memfd_create("hook", MemfdFlags::CLOEXEC).map(File::from);
    let (mut input, mut output) = (in_memory()?, in_memory()?);
    serde_json::to_writer(&mut input, &state)?;
    input.rewind()?;
    let mut child = Command::new(&hook.path)
        .arg0(hook.args.first().unwrap_or(&hook.path))
        .args(hook.args.iter().skip(1))
        .env_clear()
        .envs(
            hook.env
                .iter()
                .filter_map(|variable| variable.split_once('=')),
        )
        .current_dir(&config.root.path)
        .stdin(input)
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?)
        .spawn()?;
    let limit = hook.timeout.map_or(TIMEOUT_DEFAULT, |seconds| {
        Duration::from_secs(seconds.into())
    });
    let began = Instant::now();
    let status = loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => break status,
            // The keeper kills what is left in the cgroup of a container that has failed.
            None if began.elapsed() >= limit => {
                return Err(io::Error::other(format!(
                    "it has not ended within {limit:?}"
                )));
            }
            None => std::thread::sleep(POLL_INTERVAL),
        }
    };
    let mut words = Vec::new();
    output.rewind()?;
    output.take(OUTPUT_BYTES_MAX).read_to_end(&mut words)?;
    Err(io::Error::other(format!(
        "{status}: {}",
        String::from_utf8_lossy(&words).trim()
    )))
}
