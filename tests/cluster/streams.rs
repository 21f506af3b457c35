//! Tests long-lived connections to a cluster. The kubectl commands `exec`, `cp`, `logs` and `port-forward` reach a pod
//! through a node that does not run the pod. An open stream and a Kubernetes operator keep working when the leader is
//! lost.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::fixtures::dev::{Dev, KAGERO, STEP_TIMEOUT, is_running, signal, status_of, until};

/// A pod with two log lines and a web server. The server listens only on loopback, and `kubectl port-forward` must
/// still reach it.
const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: web
    image: any:1
    command: [sh, -c, "echo one; echo two; exec busybox httpd -f -p 127.0.0.1:PORT -h /etc"]
"#;

fn await_running(dev: &Dev, name: &str) -> Value {
    until("the pod runs", STEP_TIMEOUT, || {
        let pod = dev.get(&["pod", name]);
        is_running(&pod)
            .then_some(pod.clone())
            .ok_or_else(|| pod["status"].to_string())
    })
}

/// Starts a cluster with one pod. Also returns the kubectl context of the node that does not run the pod.
fn cluster_with_pod(port: &str) -> (Dev, String) {
    let dev = Dev::start(2, "process");
    dev.kubectl_ok(&["apply", "-f", &dev.manifest(&POD.replace("PORT", port))]);
    let pod = await_running(&dev, "web");
    let other = if pod["spec"]["nodeName"] == "n1" {
        "n2"
    } else {
        "n1"
    };
    (dev, format!("kagero-dev-{other}"))
}

fn check_log_options(dev: &Dev) {
    let logs = |option: &str| dev.kubectl_ok(&["logs", "web", option]);
    assert_eq!(logs("--tail=1"), "two\n");
    assert_eq!(logs("--limit-bytes=1"), "o");
    assert_eq!(logs("--since=24h"), "one\ntwo\n");
    for line in logs("--timestamps").lines() {
        let (time, text) = line.split_once(' ').unwrap();
        assert!(
            time.parse::<jiff::Timestamp>().is_ok() && "one two".contains(text),
            "{line}"
        );
    }
    until("both lines are old", STEP_TIMEOUT, || {
        let recent = logs("--since=1s");
        recent.is_empty().then_some(()).ok_or(recent)
    });
}

/// `kubectl exec` forwards standard input, output and the exit code. The options of `kubectl logs` take effect.
/// `kubectl cp` works in both directions.
///
/// Conformance: `pod-exec-websocket`, `kubectl-logs`.
#[test]
fn kubectl_exec_logs_and_cp_work() {
    let (dev, context) = cluster_with_pod("18471");
    let output = dev.kubectl(&[
        "--context",
        &context,
        "exec",
        "web",
        "--",
        "sh",
        "-c",
        "echo out; echo err >&2; exit 7",
    ]);
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    assert_eq!(output.stdout, b"out\n");
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(errors.starts_with("err\n"), "{errors}");

    // Send 1 MiB of pseudo-random bytes and read them back. `cat` must see the end of its input, and no byte may be
    // lost.
    let sent: Vec<u8> = (0..1_u32 << 20)
        .map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    let mut cat = dev
        .kubectl_command(&["--context", &context, "exec", "-i", "web", "--", "cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = cat.stdin.take().unwrap();
    let echoed = std::thread::scope(|scope| {
        let sent = &sent;
        scope.spawn(move || stdin.write_all(sent).unwrap());
        cat.wait_with_output().unwrap()
    });
    assert!(echoed.status.success());
    assert!(
        echoed.stdout == sent,
        "{} bytes came back",
        echoed.stdout.len()
    );

    check_log_options(&dev);

    // Copy a file into the pod and back.
    let temp_dir = tempfile::tempdir().unwrap();
    let (in_pod, copy) = (temp_dir.path().join("in-pod"), temp_dir.path().join("copy"));
    let original = temp_dir.path().join("original");
    fs::write(&original, &sent).unwrap();
    let path = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    dev.kubectl_ok(&["cp", &path(&original), &format!("web:{}", path(&in_pod))]);
    dev.kubectl_ok(&["cp", &format!("web:{}", path(&in_pod)), &path(&copy)]);
    assert!(fs::read(copy).unwrap() == sent);

    let missing = dev.kubectl(&["exec", "web", "--", "/does/not/exist"]);
    let errors = String::from_utf8(missing.stderr).unwrap();
    assert!(
        !missing.status.success() && errors.contains("/does/not/exist"),
        "{errors}"
    );
    dev.stop();
}

#[test]
fn ports_of_a_pod_are_forwarded() {
    let (dev, context) = cluster_with_pod("18472");
    let stdout_file = NamedTempFile::new().unwrap();
    let mut port_forward = dev
        .kubectl_command(&["--context", &context, "port-forward", "web", ":18472"])
        .stdout(stdout_file.reopen().unwrap())
        .spawn()
        .unwrap();
    let port = until("the port is forwarded", STEP_TIMEOUT, || {
        let text = fs::read_to_string(stdout_file.path()).unwrap();
        let port = text
            .strip_prefix("Forwarding from 127.0.0.1:")
            .and_then(|rest| rest.split(' ').next());
        port.map(str::to_owned).ok_or(text.clone())
    });
    for _ in 0..5 {
        let url = format!("http://127.0.0.1:{port}/hostname");
        let timeout = Duration::from_secs(10).as_secs().to_string();
        let output = Command::new("curl")
            .args([
                "--silent",
                "--fail",
                "--noproxy",
                "*",
                "--max-time",
                &timeout,
                &url,
            ])
            .output()
            .unwrap();
        assert!(
            output.status.success() && !output.stdout.is_empty(),
            "{output:?}"
        );
    }
    port_forward.kill().unwrap();
    port_forward.wait().unwrap();
    dev.stop();
}

/// A child process that is killed when this value is dropped.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A running program whose standard input stays open.
struct InteractiveProcess {
    child: ChildGuard,
    stdout: NamedTempFile,
}

impl InteractiveProcess {
    fn start(command: &mut Command) -> Self {
        let stdout = NamedTempFile::new().unwrap();
        command
            .stdin(Stdio::piped())
            .stdout(stdout.reopen().unwrap());
        let child = ChildGuard(command.spawn().unwrap());
        Self { child, stdout }
    }

    fn send(&self, text: &str) {
        let mut stdin = self.child.0.stdin.as_ref().unwrap();
        stdin.write_all(text.as_bytes()).unwrap();
    }

    /// Returns the output so far: as `Ok` if it contains `text`, and otherwise as `Err`.
    fn output_containing(&self, text: &str) -> Result<String, String> {
        let output = fs::read_to_string(self.stdout.path()).unwrap();
        if output.contains(text) {
            Ok(output)
        } else {
            Err(output)
        }
    }

    fn await_exit_code(&mut self) -> Option<i32> {
        let status = until("the program ends", STEP_TIMEOUT, || {
            let status = self.child.0.try_wait().unwrap();
            status.ok_or_else(|| "it still runs".to_owned())
        });
        status.code()
    }
}

/// Runs a pod on `node`. The pod only sleeps.
fn run_idle_pod(dev: &Dev, name: &str, node: &str) {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {
            "nodeName": node, "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "idle", "image": "any:1", "command": ["sleep", "600"]}],
        },
    });
    dev.kubectl_ok(&["apply", "-f", &dev.manifest(&pod.to_string())]);
    await_running(dev, name);
}

/// The stream goes from one follower's API to a pod on the other follower.
#[test]
fn a_stream_survives_the_loss_of_the_leader() {
    let dev = Dev::start(3, "process");
    let mut followers = dev.nodes();
    let old_status = status_of(&followers[0]).unwrap();
    followers.retain(|node| node.name != old_status.leader);
    let (api_node, pod_node) = (&followers[0], &followers[1]);
    let context = format!("kagero-dev-{}", api_node.name);
    dev.kubectl_ok(&["config", "use-context", &context]);
    run_idle_pod(&dev, "first", &pod_node.name);
    let mut cat =
        InteractiveProcess::start(&mut dev.kubectl_command(&["exec", "-i", "first", "--", "cat"]));
    cat.send("before\n");
    until("the stream echoes", STEP_TIMEOUT, || {
        cat.output_containing("before\n")
    });

    signal(dev.node(&old_status.leader).pid, Signal::KILL);
    until("a new leader is elected", STEP_TIMEOUT, || {
        let term = status_of(api_node)?.term;
        (term > old_status.term)
            .then_some(())
            .ok_or_else(|| format!("term {term}"))
    });
    // A second pod can only start after the new leader has connected to the node and has sent it the list of its pods.
    run_idle_pod(&dev, "second", &pod_node.name);
    cat.send("after\n");
    until("the stream still echoes", STEP_TIMEOUT, || {
        cat.output_containing("before\nafter\n")
    });
    drop(cat.child.0.stdin.take());
    assert_eq!(cat.await_exit_code(), Some(0));
    dev.stop();
}

/// The program `script` gives kubectl a terminal. In the pod, `stty` works only if the shell has a terminal too.
#[test]
fn exec_has_a_terminal_that_follows_the_clients_size() {
    let (dev, context) = cluster_with_pod("18473");
    let command =
        format!("tty; stty rows 31 cols 101; exec kubectl --context {context} exec -it web -- sh");
    let home = tempfile::tempdir().unwrap();
    let mut shell = InteractiveProcess::start(
        Command::new("script")
            .args(["-qec", &command, "/dev/null"])
            .env("SHELL", "/bin/sh")
            .env("HOME", home.path())
            .env("KUBECONFIG", dev.kubeconfig()),
    );
    let printed = until(
        "`tty` prints the path of kubectl's terminal",
        STEP_TIMEOUT,
        || shell.output_containing("\n"),
    );
    let client_terminal = printed.lines().next().unwrap();
    // kubectl sends the terminal size and the input on different channels, so repeat `stty size` until it shows the
    // size.
    let await_size = |size: &str| {
        until("the pod's terminal has the size", STEP_TIMEOUT, || {
            shell.send("stty size\n");
            shell.output_containing(size)
        })
    };
    await_size("31 101\r");
    // Change only the width. stty sets width and height separately, and kubectl may drop the second of two quick
    // changes.
    let resized = Command::new("stty")
        .args(["-F", client_terminal, "cols", "132"])
        .status();
    assert!(resized.unwrap().success());
    await_size("31 132\r");
    shell.send("exit 7\n");
    assert_eq!(shell.await_exit_code(), Some(7));
    dev.stop();
}

/// The example operator in `deploy/examples` defines the custom resource `Site`, and runs a Deployment of web servers
/// for each Site. The operator connects to the first node, which may be the leader that this test kills.
#[test]
fn an_operator_survives_the_loss_of_the_leader() {
    /// The pods of a lost node are replaced after 15 s of silence.
    const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(40);
    let program = Path::new(KAGERO)
        .with_file_name("examples")
        .join("operator");
    let hint = "run `tests/run examples`, or `cargo build -p examples --example operator`";
    assert!(program.exists(), "{} is missing: {hint}", program.display());
    let dev = Dev::start(3, "process");
    let operator = Command::new(program)
        .env("KUBECONFIG", dev.kubeconfig())
        .spawn();
    let _operator = ChildGuard(operator.unwrap());
    let kubectl = |arguments: &[&str]| {
        let output = dev.kubectl(arguments);
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(errors)
    };
    let check_ready_count = |expected: i64| {
        let site = dev.kubectl(&["get", "site", "shop", "-o", "jsonpath={.status.ready}"]);
        let count = String::from_utf8_lossy(&site.stdout).into_owned();
        (count == expected.to_string()).then_some(()).ok_or(count)
    };
    until("the kind Site is served", STEP_TIMEOUT, || {
        kubectl(&["apply", "-f", "deploy/examples/site.yaml"])
    });
    until("two servers are ready", STEP_TIMEOUT, || {
        check_ready_count(2)
    });
    let leader = status_of(&dev.nodes()[0]).unwrap().leader;
    signal(dev.node(&leader).pid, Signal::KILL);
    let patch = r#"{"spec": {"copies": 3}}"#;
    until("another leader takes writes", STEP_TIMEOUT, || {
        kubectl(&["patch", "site", "shop", "--type=merge", "-p", patch])
    });
    until("three servers are ready", REPLACEMENT_TIMEOUT, || {
        check_ready_count(3)
    });
    dev.kubectl_ok(&["delete", "site", "shop"]);
    until("the Deployment is deleted too", STEP_TIMEOUT, || {
        let remaining = dev.kubectl_ok(&["get", "deployments", "-o", "name"]);
        remaining.is_empty().then_some(()).ok_or(remaining)
    });
    dev.stop();
}
