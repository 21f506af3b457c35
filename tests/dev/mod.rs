//! Helpers for the end-to-end suites: a `kagero dev` cluster, kubectl with its own home directory, and polling with
//! time limits.
//!
//! The helpers use only interfaces that users have too: the program's output, the API, kubectl, and signals.

#![allow(
    dead_code,
    reason = "each suite is a crate of its own and uses a part of this"
)]
#![allow(clippy::unwrap_used, reason = "all of this is test code")]

pub mod ports;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output};
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;

use kagero::actors::protocol::messages::ClusterStatus;
use kagero::cli::access::Access;
use kagero::cli::client::Client;
use kagero::env::tcp::Tcp;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::Instant;

/// The program under test.
pub const KAGERO: &str = env!("CARGO_BIN_EXE_kagero");
/// A cluster must form within this time, on a busy machine and in a debug build.
pub const FORMATION_TIMEOUT: Duration = Duration::from_secs(90);
/// Time limit for one step of a test, except for steps that wait until the cluster detects a lost node.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// How often to check a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Calls `check` until it succeeds, and returns its result. After `timeout`, panics with the description `expectation`
/// and the last error.
pub fn until<T>(
    expectation: &str,
    timeout: Duration,
    mut check: impl FnMut() -> Result<T, String>,
) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        match check() {
            Ok(result) => return result,
            Err(error) => assert!(
                Instant::now() < deadline,
                "{expectation}, within {timeout:?}: {error}"
            ),
        }
        sleep_between_polls();
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "these suites run real processes in real time"
)]
fn sleep_between_polls() {
    std::thread::sleep(POLL_INTERVAL);
}

/// Blocks until a future has finished, such as a request of Kagero's [`Client`].
pub fn block_on<T>(request: impl Future<Output = T>) -> T {
    actix_rt::System::new().block_on(request)
}

/// The kubeconfig for each API address of a `kagero dev` cluster. An API that is not listed here uses plain HTTP.
static KUBECONFIGS: Mutex<BTreeMap<String, PathBuf>> = Mutex::new(BTreeMap::new());

/// A client of the API at `host:port`.
pub fn client(address: &str) -> Client {
    let kubeconfig = KUBECONFIGS.lock().unwrap().get(address).cloned();
    let Some(kubeconfig) = kubeconfig else {
        return Client::new(Rc::new(Tcp), address);
    };
    let access = Access::from_kubeconfig(&kubeconfig).unwrap();
    let address = address.to_owned();
    Access { address, ..access }.client().unwrap()
}

/// The cluster's status, according to this node.
pub fn status_of(node: &NodeProcess) -> Result<ClusterStatus, String> {
    let status = block_on(client(&node.api).get("/kagero/v1/status"));
    let status = status.map_err(|error| error.to_string())?;
    serde_json::from_value(status).map_err(|error| error.to_string())
}

/// Sends a signal. It is not an error if the process has already exited.
pub fn signal(pid: u32, signal: Signal) {
    let _ = kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), signal);
}

/// Whether a process exists.
pub fn process_exists(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

/// The name, process id and API address of a node, as `kagero dev` prints them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeProcess {
    pub name: String,
    pub pid: u32,
    /// The API's address, as `host:port`.
    pub api: String,
}

/// A running `kagero dev` process. Dropping this value stops the process.
pub struct Dev {
    child: Option<Child>,
    /// The home directory of `kagero dev` and kubectl. The output of `kagero dev` is written to files in it.
    home: TempDir,
}

impl Dev {
    /// Starts `kagero dev` and waits until it is ready.
    pub fn start(nodes: usize, runtime: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        let file = |name: &str| fs::File::create(home.path().join(name)).unwrap();
        let child = Command::new(KAGERO)
            .args(["dev", "--runtime", runtime, "--nodes", &nodes.to_string()])
            .env("HOME", home.path())
            .stdout(file("stdout"))
            .stderr(file("stderr"))
            .spawn()
            .unwrap();
        let mut dev = Self {
            child: Some(child),
            home,
        };
        until("dev is ready", FORMATION_TIMEOUT, || {
            let exit_status = dev.child.as_mut().unwrap().try_wait().unwrap();
            assert!(
                exit_status.is_none(),
                "dev ended:\n{}",
                dev.output("stderr")
            );
            let is_ready = dev.output("stdout").contains("export KUBECONFIG=");
            is_ready.then_some(()).ok_or_else(|| dev.output("stderr"))
        });
        dev
    }

    /// The process's output so far. `stream` is `stdout` or `stderr`.
    fn output(&self, stream: &str) -> String {
        fs::read_to_string(self.home.path().join(stream)).unwrap()
    }

    /// All nodes, each with the latest values that `kagero dev` printed for it.
    pub fn nodes(&self) -> Vec<NodeProcess> {
        let mut nodes = BTreeMap::new();
        for line in self.output("stdout").lines() {
            let (name, rest) = line.split_once(' ').unwrap_or((line, ""));
            let value = |key: &str| rest.split(' ').find_map(|word| word.strip_prefix(key));
            if let (Some(pid), Some(api)) = (value("pid="), value("api=https://")) {
                let (name, api) = (name.to_owned(), api.to_owned());
                let pid = pid.parse().unwrap();
                let mut kubeconfigs = KUBECONFIGS.lock().unwrap();
                kubeconfigs.insert(api.clone(), self.kubeconfig());
                nodes.insert(name.clone(), NodeProcess { name, pid, api });
            }
        }
        nodes.into_values().collect()
    }

    /// The node of this name.
    pub fn node(&self, name: &str) -> NodeProcess {
        let nodes = self.nodes();
        let found = nodes.iter().find(|node| node.name == name);
        found
            .unwrap_or_else(|| panic!("no {name} in {nodes:?}"))
            .clone()
    }

    /// The path of the kubeconfig that `kagero dev` printed.
    pub fn kubeconfig(&self) -> PathBuf {
        let printed = self.output("stdout");
        let mut lines = printed.lines();
        let path = lines.find_map(|line| line.strip_prefix("export KUBECONFIG="));
        PathBuf::from(path.unwrap())
    }

    /// The path of the file with the cluster's secret, as `kagero dev` printed it.
    pub fn secret(&self) -> PathBuf {
        until("dev prints the path of its secret", STEP_TIMEOUT, || {
            let printed = self.output("stderr");
            let complete_lines = printed.rsplit_once('\n').unwrap_or_default().0;
            let mut lines = complete_lines.lines();
            let path = lines.find_map(|line| line.strip_prefix("The cluster's secret is in "));
            path.map(PathBuf::from).ok_or_else(|| printed.clone())
        })
    }

    /// Runs `kubectl …` with a separate home directory, so that kubectl shares no cache with other tests.
    pub fn kubectl(&self, arguments: &[&str]) -> Output {
        self.kubectl_command(arguments).output().unwrap()
    }

    /// Builds the command that [`Self::kubectl`] runs, without starting it.
    pub fn kubectl_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command
            .args(arguments)
            .env("HOME", self.home.path())
            .env("KUBECONFIG", self.kubeconfig());
        command
    }

    /// Runs `kubectl …`, which must succeed; returns its standard output.
    pub fn kubectl_ok(&self, arguments: &[&str]) -> String {
        let output = self.kubectl(arguments);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "kubectl {arguments:?}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs `kubectl get … -o json`.
    pub fn get(&self, arguments: &[&str]) -> Value {
        let arguments = [&["get", "-o", "json"], arguments].concat();
        serde_json::from_str(&self.kubectl_ok(&arguments)).unwrap()
    }

    /// Writes a manifest to a file for kubectl, and returns the file's path.
    pub fn manifest(&self, text: &str) -> String {
        let path = self.home.path().join("manifest.yaml");
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Ends the cluster as Ctrl-C does, and checks that nothing stays behind.
    pub fn stop(mut self) {
        let nodes = self.nodes();
        let directory = self.kubeconfig().parent().unwrap().to_owned();
        let status = self.signal_and_wait(Signal::INT).unwrap();
        assert_eq!(status.code(), Some(0), "{}", self.output("stderr"));
        for node in nodes {
            assert!(!process_exists(node.pid), "{} still runs", node.name);
        }
        assert!(
            !directory.exists(),
            "{} is still there",
            directory.display()
        );
    }

    fn signal_and_wait(&mut self, stop_signal: Signal) -> Option<ExitStatus> {
        let mut child = self.child.take()?;
        signal(child.id(), stop_signal);
        Some(child.wait().unwrap())
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        self.signal_and_wait(Signal::TERM);
    }
}

/// The items of a list.
pub fn items(list: &Value) -> &[Value] {
    list["items"].as_array().unwrap()
}

/// Whether a pod is Running and Ready and is not being deleted.
pub fn is_running(pod: &Value) -> bool {
    let is_ready =
        |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    let conditions = pod["status"]["conditions"].as_array();
    pod["metadata"]["deletionTimestamp"].is_null()
        && pod["status"]["phase"] == "Running"
        && conditions.is_some_and(|conditions| conditions.iter().any(is_ready))
}

/// The text of the example Deployment `web`, for tests that apply a changed copy.
pub fn web_manifest() -> String {
    fs::read_to_string("deploy/manifests/web.yaml").unwrap()
}

/// Imports this machine's static busybox into Docker as `busybox:1.36`, unless the image exists.
pub fn import_busybox_image() {
    let inspect_output = Command::new("docker")
        .args(["image", "inspect", "busybox:1.36"])
        .output()
        .unwrap();
    if inspect_output.status.success() {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let bin = root.path().join("bin");
    fs::create_dir(&bin).unwrap();
    let busybox = ["/bin/busybox", "/usr/bin/busybox"]
        .into_iter()
        .find(|path| Path::new(path).exists());
    fs::copy(
        busybox.expect("tests/run should have installed busybox-static"),
        bin.join("busybox"),
    )
    .unwrap();
    for applet in ["sh", "cat", "echo", "sleep", "wc"] {
        std::os::unix::fs::symlink("busybox", bin.join(applet)).unwrap();
    }
    let archive = root.path().join("image.tar");
    let tar_status = Command::new("tar")
        .arg("-C")
        .arg(root.path())
        .arg("-cf")
        .arg(&archive)
        .arg("bin")
        .status();
    assert!(tar_status.unwrap().success());
    let import_output = Command::new("docker")
        .arg("import")
        .arg(&archive)
        .arg("busybox:1.36")
        .output()
        .unwrap();
    assert!(
        import_output.status.success(),
        "{}",
        String::from_utf8_lossy(&import_output.stderr)
    );
}
