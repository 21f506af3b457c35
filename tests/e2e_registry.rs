//! Tests `docker push` to one node, and pulls on other nodes (`--registry-port`). Needs root and a Docker engine.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

#[path = "dev/mod.rs"]
mod dev;

use std::fs;
use std::path::Path;
use std::process::{Child, Command};

use dev::{FORMATION_TIMEOUT, KAGERO, block_on, busybox_image, until};
use kagero::env::network::Network;
use kagero::env::tcp::Tcp;
use kagero_images::{Blobs, Digest};

/// A node's process. Dropping this value kills the process.
struct Node {
    child: Child,
    peer: String,
    api: String,
    registry: String,
}

impl Node {
    fn start(files: &Path, name: &str, flags: &str) -> Self {
        let [peer, api, port] = block_on(async {
            let listen = async || Tcp.listen("127.0.0.1:0").await.unwrap();
            [listen().await, listen().await, listen().await]
                .map(|listener| listener.local_addr().unwrap().port())
        });
        let (peer, api) = (format!("127.0.0.1:{peer}"), format!("127.0.0.1:{api}"));
        let command_line = format!(
            "run --runtime process --die-with-parent --voters 1 --name {name} --machine-id {name} --run-dir {name} \
             --data-dir {name} --listen {peer} --api {api} --registry-port {port} {flags}"
        );
        let node = Self {
            child: Command::new(KAGERO)
                .args(command_line.split(' '))
                .current_dir(files)
                .spawn()
                .unwrap(),
            peer,
            api,
            registry: format!("localhost:{port}"),
        };
        until("the registry has a cluster", FORMATION_TIMEOUT, || {
            let printed = shell(
                files,
                &format!("curl -sS {}/v2/app/manifests/1", node.registry),
            )?;
            printed
                .contains("app:1 was not pushed")
                .then_some(())
                .ok_or(printed)
        });
        node
    }

    /// Pushes an image. Its tag is removed from Docker again, whether the push succeeds or not.
    fn push(&self, files: &Path) -> Result<String, String> {
        let name = format!("{}/shop/app:1", self.registry);
        shell(
            files,
            &format!(
                "docker tag busybox:1.36 {name}; trap 'docker rmi {name}' EXIT; docker push {name}"
            ),
        )
    }

    fn pull(&self, files: &Path, version: &str) -> Result<String, String> {
        let pull = format!(
            "{KAGERO} image pull --image-dir images {}/shop/app{version}",
            self.registry
        );
        shell(
            files,
            &format!("rm -rf images; {pull}; images/layers/*/fs/bin/busybox true"),
        )
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

/// Runs a script; returns its output, or its error output if it fails.
fn shell(files: &Path, script: &str) -> Result<String, String> {
    let mut shell = Command::new("sh");
    let output = shell
        .args(["-ec", script])
        .current_dir(files)
        .env("HOME", files)
        .output()
        .unwrap();
    let [out, errors] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    output.status.success().then_some(out).ok_or(errors)
}

#[track_caller]
fn assert_contains(printed: &str, part: &str) {
    assert!(printed.contains(part), "{printed}");
}

#[test]
fn an_image_is_pulled_on_other_nodes_and_survives_the_node_that_it_was_pushed_to() {
    busybox_image();
    let files = tempfile::tempdir().unwrap();
    let files = files.path();
    let shell_ok = |script: String| shell(files, &script).unwrap();
    shell_ok(format!(
        "umask 077; {KAGERO} secret > secret; {KAGERO} token t --nodes worker --secret secret > token"
    ));
    let voter = Node::start(files, "voter", "--secret secret --init");
    let seeds = format!("--seeds {}", voter.peer);
    let other = Node::start(
        files,
        "other",
        &format!("--secret secret --voter never {seeds}"),
    );
    let worker = Node::start(files, "worker", &format!("--token token {seeds}"));

    assert_contains(
        &worker.push(files).unwrap_err(),
        "this node joined with --token",
    );
    let pushed = other.push(files).unwrap();
    let copies = Blobs(files.join("voter/registry")).list();
    assert_eq!(copies.len(), 3, "expected a manifest, a config and a layer");
    worker.pull(files, ":1").unwrap();
    other.push(files).unwrap();
    drop(other);
    let digest = pushed.split(' ').find(|word| word.starts_with("sha256:"));
    worker
        .pull(files, &format!("@{}", digest.unwrap()))
        .unwrap();
    shell_ok(format!(
        "docker pull {0}/shop/app:1; docker rmi {0}/shop/app:1",
        worker.registry
    ));
    assert!(!files.join("worker/registry").exists());

    let delete_image_names =
        "kubectl --kubeconfig config -n kube-system delete configmaps -l kagero.dev/pushed-image";
    shell_ok(format!(
        "{KAGERO} kubeconfig --secret secret --server {} > config; {delete_image_names}",
        voter.api
    ));
    assert_contains(
        &worker.pull(files, ":1").unwrap_err(),
        "shop/app:1 was not pushed",
    );
}

#[test]
fn only_root_may_push_and_only_complete_images_are_tagged() {
    let files = tempfile::tempdir().unwrap();
    let files = files.path();
    let node = Node::start(files, "n1", "--init");
    let curl = format!("curl -sS {}/v2/app", node.registry);
    let shell_ok = |script: String| shell(files, &script).unwrap();
    let blob = Digest::of(b"{}");
    let upload = format!("{curl}/blobs/uploads/?digest={blob} -d");
    assert_contains(
        &shell_ok(format!("setpriv --reuid 65534 {upload} {{}}")),
        "only root",
    );
    assert_contains(&shell_ok(format!("{upload} other")), "came as");
    assert_eq!(fs::read_dir(files.join("n1/registry")).unwrap().count(), 0);

    let put = |version: &str, text: &str| {
        shell_ok(format!("{curl}/manifests/{version} -X PUT -d '{text}'"))
    };
    let image = format!(
        r#"{{"schemaVersion": 2, "layers": [], "config": {{"digest": "{blob}", "size": 2}}}}"#
    );
    let image_digest = Digest::of(image.as_bytes());
    let index = format!(
        r#"{{"schemaVersion": 2, "manifests": [{{"digest": "{image_digest}", "size": 1}}]}}"#
    );
    assert_eq!(put(image_digest.as_str(), &image), "");
    assert_contains(
        &put("1", &index),
        &format!("has {blob}: push its image again"),
    );
    assert_contains(&shell_ok(format!("{curl}/manifests/1")), "was not pushed");
    assert_eq!(shell_ok(format!("{upload} {{}}")), "");
    for (text, kind) in [(index, "oci.image.index"), (image, "oci.image.manifest")] {
        assert_eq!(put("1", &text), "");
        let answer = shell_ok(format!("{curl}/manifests/1 -i"));
        assert_contains(&answer, &text);
        assert_contains(&answer, kind);
    }
}

#[test]
fn concurrent_first_pushes_of_one_name_all_succeed() {
    const TAGS: usize = 20;
    const PARALLEL_PUSHES: usize = 8;
    let files = tempfile::tempdir().unwrap();
    let files = files.path();
    shell(files, &format!("umask 077; {KAGERO} secret > secret")).unwrap();
    // A single node would store a name so fast that the pushes would not overlap.
    let voter = Node::start(files, "voter", "--secret secret --init");
    let flags = format!("--secret secret --voter never --seeds {}", voter.peer);
    let node = Node::start(files, "other", &flags);
    let (app, blob) = (format!("{}/v2/app", node.registry), Digest::of(b"{}"));
    let image = format!(
        r#"{{"schemaVersion": 2, "layers": [], "config": {{"digest": "{blob}", "size": 2}}}}"#
    );
    let script = format!(
        "curl -sS {app}/blobs/uploads/?digest={blob} -d {{}}
        curl -sS --parallel --parallel-immediate -X PUT -d '{image}' -w '%{{http_code}} ' \
            '{app}/manifests/[1-{TAGS}]?push=[1-{PARALLEL_PUSHES}]'"
    );
    let printed = shell(files, &script).unwrap();
    assert_eq!(printed, "201 ".repeat(TAGS * PARALLEL_PUSHES));
}
