//! A test node with one image. The image's lower layer has busybox (Debian's `busybox-static`). Its upper layer has
//! `/etc/passwd` and `/etc/group`.
//!
//! These tests need root: without it they fail.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests, with real processes that take real time"
)]

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use kagero_containers::{
    ContainerDescription, Containers, ExecDescription, Exit, ImageConfig, Output,
    SandboxDescription, Settings, StartError, State,
};
use tempfile::TempDir;

pub const TIMEOUT: Duration = Duration::from_secs(20);
/// The values for the `read_only` argument of [`kagero_containers::Mount::new`].
pub const READ_ONLY: bool = true;
pub const WRITABLE: bool = false;

pub struct Node {
    /// `None` only while the node is being dropped.
    pub containers: Option<Containers>,
    pub settings: Settings,
    /// The layers of the image, lowest first.
    pub layers: Vec<PathBuf>,
    pub directory: TempDir,
}

/// Creates the image's layers in `directory`. Returns their paths, lowest first.
fn make_image(directory: &Path) -> Vec<PathBuf> {
    let (lower, upper) = (directory.join("low"), directory.join("high"));
    for path in ["bin", "etc", "tmp", "proc", "home/ann"] {
        fs::create_dir_all(lower.join(path)).unwrap();
    }
    fs::set_permissions(lower.join("tmp"), fs::Permissions::from_mode(0o1777)).unwrap();
    fs::copy("/usr/bin/busybox", lower.join("bin/busybox")).expect("needs busybox-static");
    let applets = Command::new("/usr/bin/busybox")
        .arg("--list")
        .output()
        .unwrap();
    for applet in String::from_utf8(applets.stdout).unwrap().lines() {
        if applet != "busybox" {
            symlink("busybox", lower.join("bin").join(applet)).unwrap();
        }
    }
    fs::create_dir_all(upper.join("etc")).unwrap();
    let passwd = "root:x:0:0:root:/root:/bin/sh\nann:x:1000:1000::/home/ann:/bin/sh\n";
    fs::write(upper.join("etc/passwd"), passwd).unwrap();
    fs::write(
        upper.join("etc/group"),
        "root:x:0:\nann:x:1000:\nwheel:x:10:ann\n",
    )
    .unwrap();
    vec![lower, upper]
}

impl Node {
    pub fn new() -> Self {
        Self::with_runtime(None)
    }

    /// `runtime` is the path of an external OCI runtime, such as runc. `None` selects Kagero's own runtime.
    pub fn with_runtime(runtime: Option<&str>) -> Self {
        Self::in_directory(tempfile::tempdir().unwrap(), runtime)
    }

    /// A node whose files are in `/dev/shm`, for tests with thousands of directories. On a disk, removing them is slow.
    pub fn in_memory() -> Self {
        Self::in_directory(tempfile::tempdir_in("/dev/shm").unwrap(), None)
    }

    fn in_directory(directory: TempDir, runtime: Option<&str>) -> Self {
        assert!(rustix::process::getuid().is_root(), "these tests need root");
        let layers = make_image(directory.path());
        let name = directory
            .path()
            .file_name()
            .unwrap()
            .to_string_lossy()
            .replace('.', "");
        let settings = Settings {
            state: directory.path().join("state"),
            helper: vec![OsString::from(env!("CARGO_BIN_EXE_kagero-containers"))],
            cgroup: format!("/kagero-test-{name}"),
            runtime: runtime.map(PathBuf::from),
        };
        let containers = Some(Containers::open(settings.clone()).unwrap());
        Self {
            containers,
            settings,
            layers,
            directory,
        }
    }

    pub fn containers(&self) -> &Containers {
        self.containers.as_ref().unwrap()
    }

    pub fn try_start(
        &self,
        id: &str,
        image: &ImageConfig,
        container: &ContainerDescription,
    ) -> Result<State, StartError> {
        self.containers()
            .start(id, image, &self.layers, container, Output::Log)
    }

    pub fn start(&self, id: &str, container: &ContainerDescription) -> State {
        let started = self.try_start(id, &ImageConfig::default(), container);
        started.unwrap_or_else(|error| panic!("{id}: {error}"))
    }

    /// Waits until a container's log is exactly this text.
    pub fn wait_for_output(&self, id: &str, text: &str) {
        let start = Instant::now();
        while self.log_text(id) != text {
            assert!(
                start.elapsed() < TIMEOUT,
                "{id} printed {:?}",
                self.log_text(id)
            );
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Runs a container to its end. Returns how it ended, and its output.
    pub fn run(&self, id: &str, container: &ContainerDescription) -> (Exit, String) {
        self.start(id, container);
        let exit = self
            .containers()
            .wait(id, TIMEOUT)
            .unwrap()
            .expect("the container exits in time");
        (exit, self.log_text(id))
    }

    /// Runs a shell script in a running container. Returns the script's output.
    pub fn exec(&self, id: &str, script: &str) -> String {
        let exec = ExecDescription {
            command: shell(script).command,
            ..ExecDescription::default()
        };
        let mut exec = self.containers().exec(id, &exec).unwrap();
        std::io::read_to_string(fs::File::from(exec.stdout.take().unwrap())).unwrap()
    }

    /// Imports the busybox layer into the Docker engine as an image.
    pub fn import_to_docker(&self, image: &str) {
        let mut tar = Command::new("tar")
            .arg("-C")
            .arg(&self.layers[0])
            .args(["-c", "."])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let files = tar.stdout.take().unwrap();
        let imported = Command::new("docker")
            .args(["import", "-", image])
            .stdin(files)
            .output()
            .expect("needs the docker command");
        let errors = String::from_utf8_lossy(&imported.stderr);
        assert!(imported.status.success(), "needs a Docker engine: {errors}");
        tar.wait().unwrap();
    }

    /// The text of the container's log, without the time, stream and tag that start each line.
    pub fn log_text(&self, id: &str) -> String {
        let log = fs::read_to_string(self.containers().log(id).unwrap()).unwrap();
        let text = |line: &str| line.splitn(4, ' ').nth(3).unwrap().to_owned() + "\n";
        log.lines().map(text).collect()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let containers = self.containers.take().unwrap();
        for container in containers.list().unwrap() {
            containers.remove(&container.id).unwrap();
        }
        containers.shut_down().unwrap();
    }
}

/// Describes a container that runs `script` in a shell.
pub fn shell(script: &str) -> ContainerDescription {
    ContainerDescription {
        command: ["/bin/sh", "-c", script].map(str::to_owned).to_vec(),
        ..ContainerDescription::default()
    }
}

/// Runs `check` without a user namespace and with one. Its second argument describes a container that runs `script`.
pub fn with_and_without_user_namespace(script: &str, check: impl Fn(&Node, ContainerDescription)) {
    for first_host_id in [None, Some(300_000)] {
        let node = Node::new();
        let description = SandboxDescription {
            first_host_id,
            id_count: 65_536,
            ..SandboxDescription::default()
        };
        let sandbox = node
            .containers()
            .create_sandbox("pod", &description)
            .unwrap();
        check(
            &node,
            ContainerDescription {
                namespaces: sandbox.namespaces(),
                ..shell(script)
            },
        );
    }
}
