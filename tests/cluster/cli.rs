//! Tests the command line: exit codes, standard output and standard error, and the precedence of flags, environment
//! and configuration file.

mod choice;
mod kubeconfigs;
mod mirror;

use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};

use kagero_images::{Digest, ImageStore, Options};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

fn kagero(arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kagero"));
    command.args(arguments).env_clear();
    command.envs(environment.iter().copied()).output().unwrap()
}

/// Returns the exit code, the standard output and the standard error.
fn result_of(output: Output) -> (i32, String, String) {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code().unwrap(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[test]
fn help_shows_examples_and_hides_internal_commands() {
    let (code, out, err) = result_of(kagero(&["--help"], &[]));
    assert_eq!((code, err.as_str()), (0, ""));
    for expected in [
        "run",
        "dev",
        "demo",
        "status",
        "evict",
        "recover",
        "completion",
        "Examples:",
    ] {
        assert!(out.contains(expected), "{expected} is missing in:\n{out}");
    }
    for hidden in ["pause", "web "] {
        assert!(!out.contains(hidden), "{hidden} is shown in:\n{out}");
    }
    for command in ["run", "dev", "demo", "status", "evict", "recover"] {
        let (code, out, _) = result_of(kagero(&[command, "--help"], &[]));
        assert!(code == 0 && out.contains("Examples:"), "{command}:\n{out}");
    }
}

#[test]
fn bad_usage_exits_with_2_and_the_error_names_the_flag_and_its_value() {
    // Each case is (arguments, texts that the error must contain).
    let cases: [(&[&str], &[&str]); 17] = [
        (
            &["run", "--init", "--auto-recover"],
            &["--auto-recover", "--snapshots"],
        ),
        (&["frobnicate"], &["frobnicate"]),
        (&["run", "--voters", "2", "--init"], &["--voters", "'2'"]),
        (
            &["run", "--init", "--api", "0.0.0.0:6443"],
            &["--api", "0.0.0.0:6443", "--secret", "kagero secret"],
        ),
        (&["run", "--init", "--log", "a=b=c"], &["--log", "a=b=c"]),
        (
            &["run", "--init", "--log", "louder"],
            &["--log", "`louder`", "module=level"],
        ),
        (
            &["run", "--init", "--voter", "never"],
            &["--init", "--voter never"],
        ),
        (&["run"], &["--seeds", "--init"]),
        (&["demo", "--nodes", "2"], &["--nodes", "'2'"]),
        // Standard input is not a terminal in this test, so `recover` cannot ask for confirmation.
        (&["recover", "--dead", "n2"], &["--yes", "--dry-run"]),
        (&["recover", "--yes", "--dry-run"], &["--yes", "--dry-run"]),
        (&["evict"], &["NODE"]),
        (&["evict", "n1", "--in", "soon"], &["--in", "'soon'", "30s"]),
        (&["evict", "n1", "--in", "48h"], &["--in", "a day"]),
        (&["demo", "--deadline", "0"], &["--deadline", "'0'", "1 to"]),
        (
            &["demo", "--image", "nginx", "--runtime", "process"],
            &["--image", "--runtime process"],
        ),
        (
            &["run", "--init", "--node-labels", "a=b=c,!=x"],
            &["--node-labels", "a=b=c"],
        ),
    ];
    for (arguments, expected_texts) in cases {
        let (code, out, err) = result_of(kagero(arguments, &[]));
        assert_eq!((code, out.as_str()), (2, ""), "{arguments:?}: {err}");
        for expected_text in expected_texts {
            assert!(
                err.contains(expected_text),
                "{expected_text} is missing in: {err}"
            );
        }
    }
}

#[expect(
    clippy::disallowed_types,
    reason = "the listener stands for another program that has the port"
)]
#[test]
fn a_node_whose_port_is_taken_exits_and_leaves_no_files() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken_address = listener.local_addr().unwrap().to_string();
    let folder = tempfile::tempdir().unwrap();
    let path_of = |name: &str| folder.path().join(name).display().to_string();
    let (run, data) = (path_of("run"), path_of("data"));
    let free_address = "127.0.0.1:0";
    for (flag, other_flag) in [("--api", "--listen"), ("--listen", "--api")] {
        let arguments = [
            "run",
            "--init",
            "--runtime",
            "process",
            flag,
            &taken_address,
            other_flag,
            free_address,
        ];
        let folders = ["--run-dir", &run, "--data-dir", &data];
        let (code, _, err) = result_of(kagero(&[&arguments[..], &folders].concat(), &[]));
        assert_eq!(code, 1, "{err}");
        assert!(err.contains(flag) && err.contains(&taken_address), "{err}");
        assert_eq!(folder.path().read_dir().unwrap().count(), 0, "after {flag}");
    }
}

/// Without a secret, `run` refuses an API address other than loopback. The error shows which address was chosen.
#[test]
fn a_flag_overrides_the_environment() {
    let environment = [("KAGERO_API", "192.0.2.1:1")];
    let (code, _, err) = result_of(kagero(&["run", "--init"], &environment));
    assert_eq!(code, 2);
    assert!(err.contains("--api 192.0.2.1:1"), "{err}");
    let flags = ["run", "--init", "--api", "192.0.2.2:2"];
    let (_, _, err) = result_of(kagero(&flags, &environment));
    assert!(err.contains("--api 192.0.2.2:2"), "{err}");
}

#[test]
fn the_environment_overrides_the_configuration_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("kagero.yaml");
    std::fs::write(&file, "init: true\napi: 192.0.2.3:3\n").unwrap();
    let flags = ["run", "--config", file.to_str().unwrap()];
    let (_, _, err) = result_of(kagero(&flags, &[]));
    assert!(err.contains("--api 192.0.2.3:3"), "{err}");
    let (_, _, err) = result_of(kagero(&flags, &[("KAGERO_API", "192.0.2.4:4")]));
    assert!(err.contains("--api 192.0.2.4:4"), "{err}");
}

#[test]
fn status_without_a_server_exits_with_1_and_names_the_address() {
    // Port 1 of loopback is reserved; no test machine listens there.
    let flags = ["status", "--server", "http://127.0.0.1:1"];
    let (code, out, err) = result_of(kagero(&flags, &[]));
    assert_eq!((code, out.as_str()), (1, ""));
    assert!(
        err.starts_with("error: asking 127.0.0.1:1: cannot connect"),
        "{err}"
    );
}

#[test]
fn an_invalid_server_url_is_a_usage_error() {
    for server in ["127.0.0.1:port", "ftp://127.0.0.1:6443", "http://a:b"] {
        let (code, out, err) = result_of(kagero(&["status", "--server", server], &[]));
        assert_eq!((code, out.as_str()), (2, ""), "{server}: {err}");
        assert!(err.contains("--server") && err.contains(server), "{err}");
    }
}

#[test]
fn a_flag_that_names_the_cluster_overrides_the_environment() {
    type Environment<'a> = &'a [(&'a str, &'a str)];
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config");
    let config = "clusters: [{name: c, cluster: {server: 'http://127.0.0.1:2'}}]\n\
        contexts: [{name: c, context: {cluster: c}}]\ncurrent-context: c\n";
    std::fs::write(&file, config).unwrap();
    let file = file.to_str().unwrap();
    let server = "http://127.0.0.1:1";
    let status_error = |flags: &[&str], environment: Environment<'_>| {
        let arguments = [&["status"], flags].concat();
        result_of(kagero(&arguments, environment)).2
    };
    let kubeconfig_env = ("KAGERO_KUBECONFIG", file);
    let server_env = ("KAGERO_SERVER", server);
    // Each case is (flags, environment, text that the error must contain). No server listens on either port, so the
    // error shows which address was chosen.
    let cases: [(&[&str], Environment<'_>, &str); 5] = [
        (
            &["--server", server],
            &[kubeconfig_env],
            "asking 127.0.0.1:1:",
        ),
        (
            &["--kubeconfig", file],
            &[server_env],
            "asking 127.0.0.1:2:",
        ),
        (&[], &[server_env, kubeconfig_env], "asking 127.0.0.1:1:"),
        (&[], &[kubeconfig_env], "asking 127.0.0.1:2:"),
        (
            &["--kubeconfig", file, "--server", server],
            &[],
            "use only one of them",
        ),
    ];
    for (flags, environment, expected) in cases {
        let err = status_error(flags, environment);
        assert!(err.contains(expected), "{flags:?} {environment:?}: {err}");
    }
}

#[test]
fn revoke_uses_the_address_in_the_kubeconfig_unless_a_flag_names_another() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config");
    let config = "clusters: [{name: c, cluster: {server: 'http://127.0.0.1:2'}}]\n\
        contexts: [{name: c, context: {cluster: c}}]\ncurrent-context: c\n";
    std::fs::write(&file, config).unwrap();
    let environment = [("KUBECONFIG", file.to_str().unwrap())];
    let (_, _, err) = result_of(kagero(&["revoke", "user/alice"], &environment));
    assert!(err.contains("asking 127.0.0.1:2:"), "{err}");
    let flags = ["revoke", "user/alice", "--api", "127.0.0.1:1"];
    let (_, _, err) = result_of(kagero(&flags, &environment));
    assert!(err.contains("asking 127.0.0.1:1:"), "{err}");
}

/// A log collector may end before the node does, as in `kagero run 2>&1 | head -1`.
#[test]
fn a_node_survives_a_closed_standard_error() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().to_str().unwrap();
    let mut node = Command::new(env!("CARGO_BIN_EXE_kagero"))
        .args(["run", "--init", "--name", "n1", "--runtime", "process"])
        .args(["--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"])
        .args(["--run-dir", dir, "--data-dir", dir, "--log", "trace"])
        .env_clear()
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = BufReader::new(node.stderr.take().unwrap());
    let mut line = String::new();
    while !line.contains("listening") {
        line.clear();
        assert_ne!(log.read_line(&mut line).unwrap(), 0, "the node ended early");
    }
    drop(log);
    // The node logs its shutdown, so it writes to the closed stream.
    let pid = Pid::from_raw(node.id().cast_signed()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
    let status = node.wait().unwrap();
    assert_eq!(status.code(), Some(0), "{status}");
}

#[test]
fn a_closed_standard_output_is_not_a_failure() {
    for arguments in [&["completion", "bash"][..], &["version"]] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kagero"))
            .args(arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        drop(command.stdout.take());
        let (code, _, err) = result_of(command.wait_with_output().unwrap());
        assert_eq!((code, err.as_str()), (0, ""), "{arguments:?}");
    }
}

#[test]
fn completions_and_version_go_to_standard_output() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let (code, out, err) = result_of(kagero(&["completion", shell], &[]));
        assert_eq!((code, err.as_str()), (0, ""));
        assert!(out.contains("kagero") && out.contains("demo"), "{shell}");
    }
    let (code, out, _) = result_of(kagero(&["version"], &[]));
    assert_eq!(
        (code, out),
        (
            0,
            format!(
                "kagero {} (commit {})\n",
                env!("CARGO_PKG_VERSION"),
                env!("KAGERO_BUILD_COMMIT")
            )
        )
    );
}

/// Builds a tar file like that of `docker save`, with one image of one layer. Returns the tar file and the image's id.
fn image_tar(name: &str) -> (Vec<u8>, Digest) {
    let tar_of = |files: &[(&str, &[u8])]| {
        let mut tar = tar::Builder::new(Vec::new());
        for (path, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            tar.append_data(&mut header, path, *content).unwrap();
        }
        tar.into_inner().unwrap()
    };
    let layer = tar_of(&[("hello", b"world")]);
    let platform = std::env::consts::ARCH.replace("x86_64", "amd64");
    let config = json!({"os": "linux", "architecture": platform.replace("aarch64", "arm64"),
        "rootfs": {"type": "layers", "diff_ids": [Digest::of(&layer)]}});
    let config = config.to_string().into_bytes();
    let manifest = json!([{"Config": "c.json", "RepoTags": [name], "Layers": ["1/layer.tar"]}]);
    let tar_bytes = tar_of(&[
        ("1/layer.tar", &layer),
        ("c.json", &config),
        ("manifest.json", manifest.to_string().as_bytes()),
    ]);
    (tar_bytes, Digest::of(&config))
}

#[test]
fn images_are_imported_listed_and_removed() {
    const NAMES: [&str; 2] = ["docker.io/library/app:1", "docker.io/library/app:2"];
    let folder = tempfile::tempdir().unwrap();
    let (images, file) = (folder.path().join("images"), folder.path().join("app.tar"));
    let (tar_bytes, id) = image_tar("app:1");
    std::fs::write(&file, tar_bytes).unwrap();
    // Runs `kagero run_image_command …`, with the tar file as standard input.
    let run_image_command = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kagero"));
        command.args(["image", "--image-dir"]).arg(&images);
        let input = std::fs::File::open(&file).unwrap();
        result_of(command.args(arguments).stdin(input).output().unwrap())
    };
    let list_as_json =
        || serde_json::from_str::<Value>(&run_image_command(&["ls", "-o", "json"]).1).unwrap();
    let success = |out: String| (0, out, String::new());

    assert_eq!(
        run_image_command(&["import", "-"]),
        success(format!("{}\n", NAMES[0]))
    );
    let reimported = run_image_command(&["import", file.to_str().unwrap(), "--name", "app:2"]);
    assert_eq!(reimported, success(NAMES.join("\n") + "\n"));
    let (code, _, err) = run_image_command(&["import", "/no/such.tar"]);
    assert!(code == 1 && err.contains("/no/such.tar"), "{err}");
    assert_eq!(list_as_json()[0]["id"], id.as_str());
    assert_eq!(list_as_json()[0]["names"], json!(NAMES));
    let table = run_image_command(&["ls"]).1;
    for name in NAMES {
        let row = table.lines().find(|row| row.contains(name));
        assert!(row.unwrap().contains(&id.hex()[..12]), "{table}");
    }

    let (code, out, err) = run_image_command(&["rm", "other:1", "app:2"]);
    assert_eq!((code, out.as_str()), (1, "removed app:2\n"));
    assert!(err.contains("no such image: other:1"), "{err}");
    let store = ImageStore::open(&images, Options::default()).unwrap();
    // An image that a container uses cannot be removed.
    store.acquire("app:1", "web").unwrap().unwrap();
    let (code, _, err) = run_image_command(&["rm", "app:1"]);
    assert!(
        code == 1 && err.contains("in use by the containers web"),
        "{err}"
    );
    store.release("web").unwrap();
    assert_eq!(
        run_image_command(&["rm", "app:1"]),
        success("removed app:1\n".to_owned())
    );
    assert_eq!(list_as_json(), json!([]));
    assert_eq!(images.join("layers").read_dir().unwrap().count(), 0);
}
