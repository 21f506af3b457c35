//! [`Hook`]: an operator's program that a node runs when something has changed.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use async_trait::async_trait;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

/// Linux reads no more of a script's first line.
const FIRST_LINE_BYTES_MAX: u64 = 256;

/// An operator's program.
#[async_trait(?Send)]
pub trait Hook {
    /// Runs the program with these additional environment variables. If it fails, or if the future is dropped, it is
    /// killed with its children.
    async fn run(&self, variables: &[(&str, String)]) -> io::Result<()>;
}

/// An executable file of this machine. Its output goes to the node's log.
#[derive(Clone, Debug)]
pub struct HookFile(PathBuf);

impl HookFile {
    /// Fails unless the kernel can run the file.
    pub fn open(path: &Path) -> io::Result<Self> {
        let refuse = |reason| Err(io::Error::other(reason));
        if !path.is_file() {
            return refuse("there is no such file; give the path of a program, without arguments");
        }
        if access(path, Access::EXEC_OK).is_err() {
            return refuse("the file is not executable; run chmod +x on it");
        }
        let mut start = Vec::new();
        File::open(path)?
            .take(FIRST_LINE_BYTES_MAX)
            .read_to_end(&mut start)?;
        let line_end = start.iter().find(|byte| b"\r\n".contains(byte));
        let is_script = start.starts_with(b"#!") && line_end != Some(&b'\r');
        if !is_script && !start.starts_with(b"\x7fELF") {
            return refuse(
                "a script must begin with a line like #!/bin/sh; save it with LF line ends and without a BOM",
            );
        }
        std::path::absolute(path).map(Self)
    }
}

#[async_trait(?Send)]
impl Hook for HookFile {
    async fn run(&self, variables: &[(&str, String)]) -> io::Result<()> {
        let mut child = Command::new(&self.0)
            .envs(variables.iter().cloned())
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(io::stderr())
            .process_group(0)
            .spawn()?;
        let mut group = KillOnDrop(child.id().and_then(|id| Pid::from_raw(id as i32)));
        let status = child.wait().await?;
        if !status.success() {
            return Err(io::Error::other(status.to_string()));
        }
        group.0.take();
        Ok(())
    }
}

/// A process group.
struct KillOnDrop(Option<Pid>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        match self.0.map(|group| kill_process_group(group, Signal::KILL)) {
            None | Some(Ok(()) | Err(Errno::SRCH)) => {}
            Some(Err(error)) => tracing::warn!(%error, "cannot kill the processes of a hook"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    /// Another process writes the file: a fork by a parallel test could keep it open, and so busy.
    fn script(folder: &Path, text: &str, mode: &str) -> io::Result<HookFile> {
        let mut shell = std::process::Command::new("sh");
        shell.args([
            "-c",
            r#"printf %s "$0" > hook && chmod "$1" hook"#,
            text,
            mode,
        ]);
        assert!(shell.current_dir(folder).status()?.success());
        HookFile::open(&folder.join("hook"))
    }

    async fn until(condition: impl Fn() -> bool) {
        for _ in 0..3_000 {
            if condition() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("the condition never came true");
    }

    #[test]
    fn a_file_that_cannot_run_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        for (opened, reason) in [
            (HookFile::open(&folder.join("none")), "no such file"),
            (HookFile::open(folder), "no such file"),
            (script(folder, "#!/bin/sh\n", "644"), "chmod"),
            (script(folder, "#!/bin/sh\r\n", "755"), "LF"),
            (script(folder, "\u{feff}#!/bin/sh\n", "755"), "BOM"),
        ] {
            assert!(opened.unwrap_err().to_string().contains(reason), "{reason}");
        }
    }

    #[tokio::test]
    async fn a_hook_gets_its_variables_and_reports_its_exit_status() {
        let folder = tempfile::tempdir().unwrap();
        let hook = script(folder.path(), "#!/bin/sh\nexit $CODE", "755").unwrap();
        hook.run(&[("CODE", "0".to_owned())]).await.unwrap();
        let error = hook.run(&[("CODE", "3".to_owned())]).await.unwrap_err();
        assert_eq!(error.to_string(), "exit status: 3");
    }

    #[tokio::test]
    async fn a_hook_that_fails_or_is_dropped_leaves_no_child() {
        for ending in ["exit 1", "wait"] {
            let folder = tempfile::tempdir().unwrap();
            let text = format!("#!/bin/sh\nsleep 60 & echo $! > $0.child\n{ending}");
            let hook = script(folder.path(), &text, "755").unwrap();
            let child = || fs::read_to_string(folder.path().join("hook.child")).unwrap_or_default();
            tokio::select! {
                result = hook.run(&[]) => assert!(result.is_err()),
                () = until(|| !child().is_empty()), if ending == "wait" => {}
            }
            let status = format!("/proc/{}/status", child().trim().parse::<u32>().unwrap());
            until(|| fs::read_to_string(&status).map_or(true, |text| text.contains("zombie")))
                .await;
        }
    }
}
