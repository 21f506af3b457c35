//! [`Node`]: a separate node for one test, with any container runtime. It leaves nothing behind on the machine.

#![allow(dead_code, reason = "each suite uses a part of it")]

use std::fs;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use kagero::agent::render::fingerprint;
use kagero::env::clock::SystemClock;
use kagero::env::docker::{DockerOptions, DockerRuntime, Program};
use kagero::env::native::NativeRuntime;
use kagero::env::process::ProcessRuntime;
use kagero::env::runtime::{ContainerRuntime, RuntimeOptions};
use serde_json::json;

use crate::pods::{
    BUSYBOX, IMAGE, IMAGE_COMMAND, IMAGE_ENTRYPOINT, TIMEOUT, docker, image_files, import_image,
};

/// How often to search the machine for a node's leftovers.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The container runtimes that `--runtime` selects, and their variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimeKind {
    /// Plain processes, without images, mounts, networks or cgroups.
    Process,
    Docker,
    /// Docker with the engine's network, as used when Kagero does not run as root.
    DockerBridge,
    /// Kagero's own runtime.
    Kagero,
    /// Kagero's own runtime with `--oci-runtime`.
    #[allow(dead_code, reason = "only one suite uses it")]
    Runc,
}

impl RuntimeKind {
    /// Whether a Docker engine runs the pods.
    pub fn is_docker(self) -> bool {
        matches!(self, Self::Docker | Self::DockerBridge)
    }
}

pub struct Node {
    pub kind: RuntimeKind,
    /// The UID for the test's pod. Each test has a different UID.
    pub uid: String,
    directory: tempfile::TempDir,
}

/// Runs a check on a new node. Then removes everything, even if the check failed, and searches for leftovers.
pub async fn on_new_node(kind: RuntimeKind, check: impl AsyncFnOnce(&dyn ContainerRuntime, &Node)) {
    let node = Node::new(kind);
    let runtime = node.open().await;
    let check_result = AssertUnwindSafe(check(&*runtime, &node))
        .catch_unwind()
        .await;
    let cleanup_result = AssertUnwindSafe(remove_all(&*runtime)).catch_unwind().await;
    drop(runtime);
    // Report the check's own failure first: it is more useful than the leftovers that it causes.
    check_result
        .and(cleanup_result)
        .unwrap_or_else(|panic| resume_unwind(panic));
    node.wait_for_no_leftovers().await;
}

async fn remove_all(runtime: &dyn ContainerRuntime) {
    let inventory = runtime.list().await.unwrap();
    for container in inventory.containers {
        runtime.remove_container(&container.id).await.unwrap();
    }
    for sandbox in inventory.sandboxes {
        runtime.remove_sandbox(&sandbox.id).await.unwrap();
        runtime.remove_pod(&sandbox.pod.uid).await.unwrap();
    }
    let remaining = runtime.list().await.unwrap();
    assert!(
        remaining.containers.is_empty() && remaining.sandboxes.is_empty(),
        "{remaining:?}"
    );
    // The cleanup must also succeed when it is repeated.
    for _ in 0..2 {
        runtime.clean_up_after_node().await.unwrap();
    }
}

impl Node {
    fn new(kind: RuntimeKind) -> Self {
        let directory = tempfile::Builder::new().prefix("kagero").tempdir().unwrap();
        // A container that runs as another user must be able to reach its files in this directory.
        let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(directory.path(), permissions).unwrap();
        let name = directory.path().file_name().unwrap();
        Self {
            kind,
            uid: name.to_str().unwrap().to_owned(),
            directory,
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// An address range for the node's pods. Rarely, two tests that run at the same time get the same range.
    fn pod_range(&self) -> String {
        let [a, b, ..] = fingerprint(&self.path("run")).to_le_bytes();
        format!("10.{}.{b}.0/24", 96 + a % 32)
    }

    /// The value of the label `kagero.dev/scope`, which marks the node's Docker containers.
    fn docker_scope(&self) -> String {
        self.directory.path().display().to_string()
    }

    /// Opens the node's container runtime, as the agent does each time it starts.
    pub async fn open(&self) -> Box<dyn ContainerRuntime> {
        let (run_dir, data_dir) = (self.path("run"), self.path("data"));
        let clock = Rc::new(SystemClock::new());
        match self.kind {
            RuntimeKind::Process => Box::new(
                ProcessRuntime::with_program(
                    env!("CARGO_BIN_EXE_kagero").into(),
                    &run_dir,
                    &data_dir,
                    clock,
                )
                .unwrap(),
            ),
            RuntimeKind::Docker | RuntimeKind::DockerBridge => {
                let options = DockerOptions {
                    scope: self.docker_scope(),
                    run_dir,
                    data_dir,
                    program: Program::statically_linked(BUSYBOX),
                    pause_args: vec!["sleep".to_owned(), "1000000".to_owned()],
                    use_pod_network: self.kind == RuntimeKind::Docker,
                    over_ipv6: false,
                };
                let runtime = DockerRuntime::connect(options).await;
                import_image();
                let runtime = runtime.expect("a Docker engine should be running (start dockerd)");
                runtime
                    .use_pod_range(Some(&self.pod_range()))
                    .await
                    .unwrap();
                Box::new(runtime)
            }
            RuntimeKind::Kagero | RuntimeKind::Runc => {
                let options = RuntimeOptions {
                    run_dir,
                    data_dir,
                    image_dir: self.path("images"),
                    registry_mirrors: std::collections::BTreeMap::new(),
                    oci_runtime: (self.kind == RuntimeKind::Runc).then(|| "/usr/sbin/runc".into()),
                    over_ipv6: false,
                    reserved_memory_bytes: 0,
                };
                let kagero = env!("CARGO_BIN_EXE_kagero").into();
                let runtime = NativeRuntime::open_with(kagero, options, clock).await;
                let runtime = runtime.expect("the test should run as root");
                let config = json!({"Entrypoint": IMAGE_ENTRYPOINT, "Cmd": IMAGE_COMMAND});
                let imported = runtime
                    .images()
                    .import_root(&*image_files(), &config, IMAGE);
                imported.unwrap();
                runtime
                    .use_pod_range(Some(&self.pod_range()))
                    .await
                    .unwrap();
                Box::new(runtime)
            }
        }
    }

    /// Simulates an earlier run of the node's agent: opens the runtime in another thread, runs `work`, and drops the
    /// runtime. The containers that `work` started keep running.
    pub fn in_earlier_agent<T: Send>(
        &self,
        work: impl AsyncFnOnce(&dyn ContainerRuntime) -> T + Send,
    ) -> T {
        let agent = || {
            actix::System::new().block_on(async {
                let runtime = self.open().await;
                work(&*runtime).await
            })
        };
        std::thread::scope(|scope| scope.spawn(agent).join().unwrap())
    }

    /// Waits until the node has no leftovers on the machine. Killed processes need a moment to disappear.
    async fn wait_for_no_leftovers(&self) {
        let wait = async {
            while !self.leftovers().is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let result = tokio::time::timeout(TIMEOUT, wait).await;
        assert!(
            result.is_ok(),
            "left on the machine: {:#?}",
            self.leftovers()
        );
    }

    /// Lists the node's resources on the machine: processes, mounts, cgroups, network devices, firewall rules and
    /// Docker containers.
    fn leftovers(&self) -> Vec<String> {
        let docker_scope = self.docker_scope();
        // `--runtime kagero` uses this hash in the names of the node's cgroup, devices and rules. Paths inside the
        // node's directory contain `self.uid`, because that is the directory's name.
        let node_hash = format!("{:016x}", fingerprint(&self.path("run")));
        let belongs_to_node = |name: &str| name.contains(&self.uid) || name.contains(&node_hash);
        let mut leftovers = Vec::new();
        for process in subdirectories(Path::new("/proc")) {
            let command = fs::read_to_string(process.join("cmdline")).unwrap_or_default();
            let directory = fs::read_link(process.join("cwd")).unwrap_or_default();
            if command.contains(&docker_scope) || directory.starts_with(&docker_scope) {
                leftovers.push(format!("{}: {command:?}", process.display()));
            }
        }
        let tables = Command::new("nft").args(["list", "tables"]).output();
        let tables = String::from_utf8(tables.unwrap().stdout).unwrap();
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        let lines = tables.lines().chain(mounts.lines());
        leftovers.extend(
            lines
                .filter(|line| belongs_to_node(line))
                .map(str::to_owned),
        );
        let mut cgroups = subdirectories(Path::new("/sys/fs/cgroup"));
        while let Some(cgroup) = cgroups.pop() {
            if belongs_to_node(&cgroup.to_string_lossy()) {
                leftovers.push(cgroup.display().to_string());
            } else {
                cgroups.extend(subdirectories(&cgroup));
            }
        }
        for device in subdirectories(Path::new("/sys/class/net")) {
            let alias = fs::read_to_string(device.join("ifalias")).unwrap_or_default();
            if belongs_to_node(&alias) {
                leftovers.push(format!("{}: {alias}", device.display()));
            }
        }
        if self.kind.is_docker() {
            let filter = format!("label=kagero.dev/scope={docker_scope}");
            let containers = docker(&["ps", "--all", "--quiet", "--filter", &filter]);
            leftovers.extend(containers.lines().map(str::to_owned));
        }
        leftovers
    }
}

/// The subdirectories of a directory. The list is empty if the directory does not exist.
fn subdirectories(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    paths.filter(|path| path.is_dir()).collect()
}
