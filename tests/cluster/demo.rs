//! Tests `kagero demo` as a user sees it: its output and its exit code. The demo must always clean up, even on failure.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::fixtures::dev::{
    FORMATION_TIMEOUT, KAGERO, STEP_TIMEOUT, process_exists, signal, until,
};

/// Time limit for the whole demo. The demo forms a cluster, deploys pods, kills a node, needs 15 s to detect the loss,
/// and waits for the node to return.
const DEMO_TIMEOUT_SECONDS: &str = "150";
/// Maximum time to clean up after a signal, with a dozen pods.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// If Docker is still creating a container, the container appears in Docker's list within this time.
const LISTING_DELAY: Duration = Duration::from_secs(3);

/// The id of the user `nobody`, who has no privileges.
const NOBODY: u32 = 65_534;

/// Runs `kagero` with a separate `XDG_RUNTIME_DIR` in memory, so that a test can find the files that are left behind.
struct Fixture {
    runtime_dir: TempDir,
    /// A directory with a copy of the program. It is set if the program runs as a non-root user with access to Docker.
    home: Option<TempDir>,
}

impl Fixture {
    fn new() -> Self {
        let parent = std::env::var("XDG_RUNTIME_DIR").unwrap_or_else(|_| "/dev/shm".into());
        Self {
            runtime_dir: tempfile::tempdir_in(parent).unwrap(),
            home: None,
        }
    }

    /// A fixture that runs the program as `nobody`. That user may be unable to read root's directories, so the fixture
    /// creates directories that `nobody` owns.
    fn without_root() -> Self {
        let [runtime_dir, home] = ["/dev/shm", "/tmp"].map(|parent| {
            let directory = tempfile::tempdir_in(parent).unwrap();
            chown(&directory, Some(NOBODY), None).unwrap();
            directory
        });
        fs::copy(KAGERO, home.path().join("kagero")).unwrap();
        Self {
            runtime_dir,
            home: Some(home),
        }
    }

    fn command(&self, subcommand: &str) -> Command {
        let mut command = Command::new(KAGERO);
        if let Some(home) = &self.home {
            let docker_group = fs::metadata("/var/run/docker.sock").unwrap().gid();
            command = Command::new(home.path().join("kagero"));
            command.uid(NOBODY).gid(docker_group).current_dir(home);
        }
        command
            .arg(subcommand)
            .env("XDG_RUNTIME_DIR", self.runtime_dir.path());
        command
    }

    fn demo(&self, arguments: &[&str]) -> Command {
        let mut command = self.command("demo");
        command.args(arguments);
        command
    }

    /// Starts a demo with Docker and this many pods, and waits until its nodes have at least `min_containers`
    /// containers.
    fn demo_with_containers(&self, pods: &str, min_containers: usize) -> Child {
        let demo = self
            .demo(&["--pods", pods, "--runtime", "docker"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        until("containers are created", FORMATION_TIMEOUT, || {
            let containers = self.container_count();
            (containers >= min_containers)
                .then_some(())
                .ok_or_else(|| format!("{containers} of {min_containers}"))
        });
        demo
    }

    /// The number of Docker containers that belong to this fixture's nodes.
    fn container_count(&self) -> usize {
        let runtime_dir = self.runtime_dir.path().to_str().unwrap().to_owned();
        let scopes = container_scopes();
        scopes
            .lines()
            .filter(|scope| scope.contains(&runtime_dir))
            .count()
    }

    /// Asserts that no directory and no container of a node is left.
    fn assert_no_leftovers(self) {
        let leftovers: Vec<_> = fs::read_dir(self.runtime_dir.path()).unwrap().collect();
        assert!(leftovers.is_empty(), "{leftovers:?}");
        // The tests of the other runtimes also run without an engine, and then no container can be in Docker.
        if engine_answers() {
            assert_eq!(self.container_count(), 0);
        }
    }
}

/// Whether this machine has a running Docker engine.
fn engine_answers() -> bool {
    let version = Command::new("docker").arg("version").output();
    version.is_ok_and(|output| output.status.success())
}

/// The label `kagero.dev/scope` of each Docker container, one per line. The label contains the directory of the
/// container's node.
fn container_scopes() -> String {
    let format = "{{.Label \"kagero.dev/scope\"}}";
    let listed = Command::new("docker")
        .args(["ps", "--all", "--format", format])
        .output()
        .unwrap();
    assert!(
        listed.status.success(),
        "tests/run should have started a Docker engine"
    );
    String::from_utf8(listed.stdout).unwrap()
}

/// The child processes of `pid`.
fn children(pid: u32) -> Vec<u32> {
    let path = format!("/proc/{pid}/task/{pid}/children");
    let text = fs::read_to_string(path).unwrap_or_default();
    text.split_whitespace()
        .map(|pid| pid.parse().unwrap())
        .collect()
}

/// Runs the demo and checks its report. Also checks that no container is left in Docker.
fn assert_demo_succeeds(fixture: Fixture, runtime: &str) {
    let output = fixture
        .demo(&[
            "--pods",
            "12",
            "--runtime",
            runtime,
            "--deadline",
            DEMO_TIMEOUT_SECONDS,
        ])
        .output()
        .unwrap();
    let report = String::from_utf8(output.stdout).unwrap();
    let progress = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(0), "{progress}");
    for expected in [
        "12 pods running after",
        "the leader, by SIGKILL",
        "led 0.", // a new leader was elected in less than a second
        "3 of 3 voters",
    ] {
        assert!(
            report.contains(expected),
            "{expected} is missing in:\n{report}"
        );
    }
    if runtime == "process" {
        assert!(report.contains("Services do not work here"), "{report}");
    } else {
        assert_eq!(progress.matches("/ leads to web-").count(), 2, "{progress}");
        // No request through the Service or the Ingress has failed.
        assert!(report.contains("Service   0 of "), "{report}");
        assert!(report.contains("Ingress   0 of "), "{report}");
    }
    for node in ["n1", "n2", "n3"] {
        let line = report
            .lines()
            .find(|line| line.trim_start().starts_with(node));
        let line = line.unwrap_or_else(|| panic!("no line of {node} in:\n{report}"));
        // The line ends with the number of bytes that the node wrote to disk. Only Kagero's own runtime may write
        // there, because it stores its lists of images and containers.
        assert!(
            line.ends_with(" 0 bytes") || runtime == "kagero",
            "the control plane wrote to disk: {line}"
        );
    }
    assert!(
        !progress.contains('\r') && !progress.contains('\u{1b}'),
        "progress must not be redrawn without a terminal"
    );
    println!("{report}");
    fixture.assert_no_leftovers();
}

#[test]
fn demo_runs_on_processes() {
    assert_demo_succeeds(Fixture::new(), "process");
}

#[test]
fn demo_runs_on_the_kagero_runtime() {
    assert_demo_succeeds(Fixture::new(), "kagero");
}

#[test]
fn demo_runs_on_docker() {
    assert_demo_succeeds(Fixture::new(), "docker");
}

#[test]
fn dev_without_root_on_docker_serves_http_and_dns_and_cleans_up() {
    for (stop_signal, code) in [(Signal::INT, Some(0)), (Signal::KILL, None)] {
        let fixture = Fixture::without_root();
        let home = fixture.home.as_ref().unwrap().path();
        let (kubeconfig, log) = (home.join("config"), home.join("log"));
        let mut dev = fixture.command("dev");
        dev.args(["--nodes", "1", "--kubeconfig", "config"]);
        let mut dev = dev.stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
        let printed = || fs::read_to_string(&log).unwrap();
        until("dev is ready", FORMATION_TIMEOUT, || {
            printed()
                .contains("n1 leads")
                .then_some(())
                .ok_or_else(printed)
        });
        assert!(
            printed().contains("a helper container gives"),
            "{}",
            printed()
        );
        assert_eq!(fs::metadata(&kubeconfig).unwrap().uid(), NOBODY);
        let mut kubectl = Command::new("kubectl");
        kubectl.env("KUBECONFIG", &kubeconfig).env("HOME", home);
        let applied = kubectl
            .args(["apply", "-f", "deploy/manifests/site.yaml"])
            .status();
        assert!(applied.unwrap().success());
        let script = "curl -sSf -m 1 http://localhost/ && busybox nslookup site.default.svc.cluster.local 10.43.0.10";
        until("HTTP and DNS both work", STEP_TIMEOUT, || {
            let output = Command::new("sh").args(["-c", script]).output().unwrap();
            let got_page = output.status.success() && output.stdout.starts_with(b"site-");
            got_page.then_some(()).ok_or_else(|| format!("{output:?}"))
        });
        signal(dev.id(), stop_signal);
        assert_eq!(dev.wait().unwrap().code(), code, "{}", printed());
        until("the cluster is removed", CLEANUP_TIMEOUT, || {
            let file_count = fs::read_dir(fixture.runtime_dir.path()).unwrap().count();
            let script =
                "docker ps --all --no-trunc | grep kagero-helper-; ip address | grep -F 10.42.0.1/";
            let leftovers = Command::new("sh").args(["-c", script]).output().unwrap();
            let is_clean = file_count == 0 && leftovers.stdout.is_empty();
            is_clean
                .then_some(())
                .ok_or_else(|| format!("{leftovers:?} {}", printed()))
        });
        fixture.assert_no_leftovers();
    }
}

#[test]
fn a_signal_ends_the_demo_and_leaves_nothing() {
    let fixture = Fixture::new();
    let mut demo = fixture
        .demo(&["--pods", "12", "--runtime", "process"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let nodes = until("nodes run", FORMATION_TIMEOUT, || {
        let nodes = children(demo.id());
        if nodes.len() == 3 {
            Ok(nodes)
        } else {
            Err(format!("{} nodes", nodes.len()))
        }
    });
    signal(demo.id(), Signal::INT);
    let status = until("the demo ends", CLEANUP_TIMEOUT, || {
        demo.try_wait()
            .unwrap()
            .ok_or_else(|| "the demo still runs".to_owned())
    });
    assert_eq!(status.code(), Some(1));
    for node in nodes {
        assert!(!process_exists(node), "a node still runs");
    }
    fixture.assert_no_leftovers();
}

/// The image's registry is port 1 of loopback. No process listens there, so the pull fails quickly.
#[test]
fn an_unavailable_image_ends_the_demo_on_docker_early() {
    const GIVE_UP_TIMEOUT: Duration = Duration::from_secs(100);
    let fixture = Fixture::new();
    let started_at = Instant::now();
    let image = ["--image", "127.0.0.1:1/none:1", "--runtime", "docker"];
    let output = fixture
        .demo(&[&["--pods", "3"], &image[..]].concat())
        .output()
        .unwrap();
    let progress = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{progress}");
    for expected in [
        "waiting: ",
        "ErrImagePull",
        "error: no pod can run: 0 of 3; ",
    ] {
        assert!(
            progress.contains(expected),
            "{expected} is missing in:\n{progress}"
        );
    }
    assert!(
        started_at.elapsed() < GIVE_UP_TIMEOUT,
        "{:?}",
        started_at.elapsed()
    );
    fixture.assert_no_leftovers();
}

/// Docker does not list a container that it is still creating, so the demo's cleanup could miss such a container. This
/// test repeatedly stops the demo while containers are being created.
#[test]
fn stopping_the_demo_at_any_point_leaves_nothing_in_docker() {
    for count in [1, 4, 9, 16] {
        let fixture = Fixture::new();
        let mut demo = fixture.demo_with_containers("12", count);
        signal(demo.id(), Signal::INT);
        let status = until("the demo ends", CLEANUP_TIMEOUT, || {
            demo.try_wait()
                .unwrap()
                .ok_or_else(|| "the demo still runs".to_owned())
        });
        assert_eq!(status.code(), Some(1), "after {count} containers");
        // If the demo has missed a container that was being created, that container appears within `LISTING_DELAY`.
        let wait_end = Instant::now() + LISTING_DELAY;
        until("late containers had time to appear", STEP_TIMEOUT, || {
            assert_eq!(fixture.container_count(), 0, "after {count} containers");
            (Instant::now() > wait_end)
                .then_some(())
                .ok_or_else(String::new)
        });
        fixture.assert_no_leftovers();
    }
}

#[test]
fn the_next_start_removes_the_leftovers_of_a_killed_demo_from_docker() {
    let fixture = Fixture::new();
    let mut killed_demo = fixture.demo_with_containers("6", 4);
    killed_demo.kill().unwrap();
    killed_demo.wait().unwrap();
    assert_ne!(
        fixture.container_count(),
        0,
        "a killed demo should leave its containers behind"
    );
    let next_demo = fixture
        .demo(&["--pods", "1", "--runtime", "process", "--deadline", "20"])
        .output()
        .unwrap();
    let progress = String::from_utf8(next_demo.stderr).unwrap();
    let expected_line = "removed what a killed cluster left: ";
    assert_eq!(progress.matches(expected_line).count(), 1, "{progress}");
    fixture.assert_no_leftovers();
}

#[test]
fn a_demo_that_times_out_fails_and_leaves_nothing() {
    let fixture = Fixture::new();
    let output = fixture
        .demo(&["--pods", "3", "--runtime", "process", "--deadline", "2"])
        .output()
        .unwrap();
    let progress = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{progress}");
    assert!(
        output.stdout.is_empty(),
        "a failed demo must print no report"
    );
    assert!(progress.contains("error: "), "{progress}");
    fixture.assert_no_leftovers();
}
