//! [`Kubectl`]: runs kubectl as a child process, with its own home directory and its own API server.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use actix::Addr;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::{Backend, serve};

/// Time limit of a command.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The paths of the kubectl programs to test with. These are `kubectl.1.28` and `kubectl.1.33`, if they are installed
/// next to the default `kubectl` from `PATH`. If neither is installed, the default is used.
pub fn kubectl_programs() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut path_candidates = std::env::split_paths(&path).map(|dir| dir.join("kubectl"));
    let default_program = path_candidates.find_map(|program| program.canonicalize().ok());
    let default_program = default_program.expect("these tests need kubectl in PATH");
    let candidates =
        ["kubectl.1.28", "kubectl.1.33"].map(|name| default_program.with_file_name(name));
    let versioned_programs: Vec<PathBuf> = candidates
        .into_iter()
        .filter(|program| program.exists())
        .collect();
    if versioned_programs.is_empty() {
        vec![default_program]
    } else {
        versioned_programs
    }
}

/// A kubectl with its own home directory and its own API server.
pub struct Kubectl {
    program: PathBuf,
    home: TempDir,
    /// The actor that stores the API objects, in place of a Raft cluster.
    pub backend: Addr<Backend>,
}

/// The result of a command.
#[derive(Debug)]
pub struct CommandResult {
    command: String,
    pub success: bool,
    pub stdout: String,
    pub stderr: String,
}

impl CommandResult {
    /// Asserts that the command succeeded; returns its standard output.
    pub fn succeeds(self) -> String {
        assert!(self.success, "{self:#?}");
        self.stdout
    }

    /// Asserts that the command failed; returns its standard error.
    pub fn assert_fails(self) -> String {
        assert!(!self.success, "{self:#?}");
        self.stderr
    }

    /// Asserts that the command succeeded and printed this text; returns its standard output.
    #[track_caller]
    pub fn prints(self, text: &str) -> String {
        assert!(
            self.success && self.stdout.contains(text),
            "{text:?} is missing in {self:#?}"
        );
        self.stdout
    }
}

impl Kubectl {
    /// Starts an API server for this kubectl program, and creates the namespace `default`.
    pub async fn new(program: &Path) -> Self {
        let backend = Backend::start_new();
        let address = serve(&backend).await;
        let home = TempDir::new().unwrap();
        let kubectl = Self {
            program: program.to_owned(),
            home,
            backend,
        };
        std::fs::write(kubectl.file("config"), kubeconfig(address)).unwrap();
        kubectl.run("create namespace default").await.succeeds();
        kubectl
    }

    /// The path of a file in kubectl's home directory, which is also its working directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Prepares a kubectl command. To test `kubectl edit`, write a script named `editor` into the home directory.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(arguments)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", self.home.path())
            .env("KUBECONFIG", self.file("config"))
            .env("EDITOR", self.file("editor"))
            .current_dir(self.home.path())
            .kill_on_drop(true)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs a command line, split at spaces.
    pub async fn run(&self, line: &str) -> CommandResult {
        self.run_with_input(&line.split_whitespace().collect::<Vec<_>>(), "")
            .await
    }

    /// Runs a command with this standard input.
    pub async fn run_with_input(&self, arguments: &[&str], input: &str) -> CommandResult {
        let mut child = self.command(arguments).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        // The write may fail: if kubectl reads no input, it may have exited already.
        let _ = stdin.write_all(input.as_bytes()).await;
        drop(stdin);
        let command = arguments.join(" ");
        let output = tokio::time::timeout(TIMEOUT, child.wait_with_output()).await;
        let output = output
            .unwrap_or_else(|_| panic!("kubectl {command} hangs"))
            .unwrap();
        CommandResult {
            command,
            success: output.status.success(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    pub async fn apply(&self, manifest: &Value) -> CommandResult {
        self.run_with_input(&["apply", "-f", "-"], &manifest.to_string())
            .await
    }

    /// Returns an object as JSON. `object` is a kind and a name, such as `pod web`.
    pub async fn get(&self, object: &str) -> Value {
        let stdout = self.run(&format!("get {object} -o json")).await.succeeds();
        serde_json::from_str(&stdout).unwrap()
    }

    /// Writes an object's status, as a controller or a node would.
    pub async fn set_status(&self, object: &str, status: &Value) {
        let patch = json!({"status": status}).to_string();
        let mut arguments: Vec<&str> = vec![
            "patch",
            "--subresource=status",
            "--type=merge",
            "-p",
            &patch,
        ];
        arguments.extend(object.split_whitespace());
        self.run_with_input(&arguments, "").await.succeeds();
    }

    /// Starts a command whose output is read line by line.
    pub fn start(&self, line: &str) -> RunningKubectl {
        let mut child = self
            .command(&line.split_whitespace().collect::<Vec<_>>())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        RunningKubectl { child, lines }
    }
}

/// A running kubectl, which is killed when this value is dropped.
pub struct RunningKubectl {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl RunningKubectl {
    /// Reads the standard output until a line contains this text; returns that line.
    pub async fn await_line(&mut self, text: &str) -> String {
        let mut skipped_lines = Vec::new();
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            match tokio::time::timeout_at(deadline, self.lines.next_line()).await {
                Ok(Ok(Some(line))) if line.contains(text) => return line,
                Ok(Ok(Some(line))) => skipped_lines.push(line),
                other => {
                    panic!("no line contains {text:?}; got {skipped_lines:#?}, then {other:?}")
                }
            }
        }
    }

    pub async fn await_success(mut self) {
        let status = tokio::time::timeout(TIMEOUT, self.child.wait()).await;
        assert!(status.expect("kubectl exits in time").unwrap().success());
    }
}

fn kubeconfig(address: SocketAddr) -> String {
    json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "t",
        "clusters": [{"name": "t", "cluster": {"server": format!("http://{address}")}}],
        "contexts": [{"name": "t", "context": {"cluster": "t", "user": "t"}}],
        "users": [{"name": "t", "user": {}}],
    })
    .to_string()
}

/// Writes an executable script.
pub fn write_script(path: &Path, text: &str) {
    use std::os::unix::fs::PermissionsExt;
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
}
