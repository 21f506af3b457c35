//! Tests pushes to one node, and pulls on other nodes (`--registry-port`, `kagero image push`). Needs root.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Child, Command};

use kagero::env::test_ports::{reserve_address, reserve_addresses};
use kagero_images::{Blobs, Digest};

use crate::fixtures::dev::{FORMATION_TIMEOUT, KAGERO, import_busybox_image, until};

/// A node's process. Dropping this value kills the process.
struct Node {
    child: Child,
    /// The address at which other nodes connect to this node.
    peer_address: String,
    api_address: String,
    registry_address: String,
}

impl Node {
    fn start(dir: &Path, name: &str, flags: &str) -> Self {
        let [peer_address, api_address] = reserve_addresses();
        let registry_port = reserve_address().port();
        let command_line = format!(
            "run --runtime process --die-with-parent --voters 1 --name {name} --machine-id {name} --run-dir {name} \
             --data-dir {name} --listen {peer_address} --api {api_address} --registry-port {registry_port} {flags}"
        );
        let node = Self {
            child: Command::new(KAGERO)
                .args(command_line.split(' '))
                .current_dir(dir)
                .spawn()
                .unwrap(),
            peer_address,
            api_address,
            registry_address: format!("localhost:{registry_port}"),
        };
        until("the node's registry answers", FORMATION_TIMEOUT, || {
            let printed = shell(
                dir,
                &format!("curl -sS {}/v2/app/manifests/1", node.registry_address),
            )?;
            printed
                .contains("app:1 was not pushed")
                .then_some(())
                .ok_or(printed)
        });
        node
    }

    /// Pushes busybox to this node as `shop/app:1`. The temporary Docker tag is removed, even if the push fails.
    fn push(&self, dir: &Path) -> Result<String, String> {
        let name = format!("{}/shop/app:1", self.registry_address);
        shell(
            dir,
            &format!(
                "docker tag busybox:1.36 {name}; trap 'docker rmi {name}' EXIT; docker push {name}"
            ),
        )
    }

    /// Pulls `shop/app` from this node and runs a program from the image. `version` is `:TAG` or `@DIGEST`.
    fn pull(&self, dir: &Path, version: &str) -> Result<String, String> {
        let pull = format!(
            "{KAGERO} image pull --image-dir images {}/shop/app{version}",
            self.registry_address
        );
        shell(
            dir,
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
fn shell(dir: &Path, script: &str) -> Result<String, String> {
    let mut shell = Command::new("sh");
    let output = shell
        .args(["-ec", script])
        .current_dir(dir)
        .env("HOME", dir)
        .output()
        .unwrap();
    let [out, errors] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    output.status.success().then_some(out).ok_or(errors)
}

#[track_caller]
fn assert_contains(printed: &str, expected: &str) {
    assert!(printed.contains(expected), "{printed}");
}

#[test]
fn other_nodes_serve_an_image_from_docker_push_even_after_the_receiving_node_dies() {
    import_busybox_image();
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let shell_ok = |script: String| shell(dir, &script).unwrap();
    shell_ok(format!(
        "umask 077; {KAGERO} secret > secret; {KAGERO} token t --nodes worker --secret secret > token"
    ));
    let voter = Node::start(dir, "voter", "--secret secret --init");
    let seeds = format!("--seeds {}", voter.peer_address);
    let other = Node::start(
        dir,
        "other",
        &format!("--secret secret --voter never {seeds}"),
    );
    let worker = Node::start(dir, "worker", &format!("--token token {seeds}"));

    assert_contains(
        &worker.push(dir).unwrap_err(),
        "this node joined with --token",
    );
    let push_output = other.push(dir).unwrap();
    let blobs_on_voter = Blobs(dir.join("voter/registry")).list();
    assert_eq!(
        blobs_on_voter.len(),
        3,
        "expected a manifest, a config and a layer"
    );
    worker.pull(dir, ":1").unwrap();
    other.push(dir).unwrap();
    drop(other);
    let digest = push_output
        .split(' ')
        .find(|word| word.starts_with("sha256:"));
    worker.pull(dir, &format!("@{}", digest.unwrap())).unwrap();
    shell_ok(format!(
        "docker pull {0}/shop/app:1; docker rmi {0}/shop/app:1",
        worker.registry_address
    ));
    assert!(!dir.join("worker/registry").exists());

    // The cluster stores the name of each pushed image in a ConfigMap.
    let delete_image_names =
        "kubectl --kubeconfig config -n kube-system delete configmaps -l kagero.dev/pushed-image";
    shell_ok(format!(
        "{KAGERO} kubeconfig --secret secret --server {} > config; {delete_image_names}",
        voter.api_address
    ));
    assert_contains(
        &worker.pull(dir, ":1").unwrap_err(),
        "shop/app:1 was not pushed",
    );
}

#[test]
fn only_root_may_push_and_only_complete_images_are_tagged() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let node = Node::start(dir, "n1", "--init");
    let curl = format!("curl -sS {}/v2/app", node.registry_address);
    let shell_ok = |script: String| shell(dir, &script).unwrap();
    let blob_digest = Digest::of(b"{}");
    // The blob's content must be appended to this command.
    let upload_command = format!("{curl}/blobs/uploads/?digest={blob_digest} -d");
    assert_contains(
        &shell_ok(format!("setpriv --reuid 65534 {upload_command} {{}}")),
        "only root",
    );
    // The content `other` does not match the digest.
    assert_contains(&shell_ok(format!("{upload_command} other")), "came as");
    assert_eq!(fs::read_dir(dir.join("n1/registry")).unwrap().count(), 0);

    let put_manifest = |version: &str, text: &str| {
        shell_ok(format!("{curl}/manifests/{version} -X PUT -d '{text}'"))
    };
    let image = format!(
        r#"{{"schemaVersion": 2, "layers": [], "config": {{"digest": "{blob_digest}", "size": 2}}}}"#
    );
    let image_digest = Digest::of(image.as_bytes());
    let index = format!(
        r#"{{"schemaVersion": 2, "manifests": [{{"digest": "{image_digest}", "size": 1}}]}}"#
    );
    // The image's config blob is still missing, so an index that refers to the image cannot get a tag.
    assert_eq!(put_manifest(image_digest.as_str(), &image), "");
    assert_contains(
        &put_manifest("1", &index),
        &format!("has {blob_digest}: push its image again"),
    );
    assert_contains(&shell_ok(format!("{curl}/manifests/1")), "was not pushed");
    assert_eq!(shell_ok(format!("{upload_command} {{}}")), "");
    for (text, media_type) in [(index, "oci.image.index"), (image, "oci.image.manifest")] {
        assert_eq!(put_manifest("1", &text), "");
        let answer = shell_ok(format!("{curl}/manifests/1 -i"));
        assert_contains(&answer, &text);
        assert_contains(&answer, media_type);
    }
}

#[test]
fn concurrent_first_pushes_of_one_name_all_succeed() {
    const TAGS: usize = 20;
    const PARALLEL_PUSHES: usize = 8;
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    shell(dir, &format!("umask 077; {KAGERO} secret > secret")).unwrap();
    // Push through a second node. A direct push to the leader finishes so fast that the pushes would not overlap.
    let voter = Node::start(dir, "voter", "--secret secret --init");
    let flags = format!(
        "--secret secret --voter never --seeds {}",
        voter.peer_address
    );
    let node = Node::start(dir, "other", &flags);
    let (app_url, blob_digest) = (
        format!("{}/v2/app", node.registry_address),
        Digest::of(b"{}"),
    );
    let image = format!(
        r#"{{"schemaVersion": 2, "layers": [], "config": {{"digest": "{blob_digest}", "size": 2}}}}"#
    );
    let script = format!(
        "curl -sS {app_url}/blobs/uploads/?digest={blob_digest} -d {{}}
        curl -sS --parallel --parallel-immediate -X PUT -d '{image}' -w '%{{http_code}} ' \
            '{app_url}/manifests/[1-{TAGS}]?push=[1-{PARALLEL_PUSHES}]'"
    );
    let printed = shell(dir, &script).unwrap();
    assert_eq!(printed, "201 ".repeat(TAGS * PARALLEL_PUSHES));
}

/// One node, the namespaces `shop` and `bank`, and the user `ann`, who may edit `shop`.
struct Shop {
    node: Node,
    dir: tempfile::TempDir,
}

impl Shop {
    fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        shell(dir.path(), &format!("umask 077; {KAGERO} secret > secret")).unwrap();
        let node = Node::start(dir.path(), "n1", "--secret secret --init --image-quota 10M");
        let shop = Self { node, dir };
        let issue = format!(
            "{KAGERO} kubeconfig --secret secret --server {}",
            shop.node.api_address
        );
        shop.run(&format!("{issue} > admin; {issue} ann > ann"))
            .unwrap();
        until("the node has registered", FORMATION_TIMEOUT, || {
            shop.run("k get node/n1 clusterrole/edit")
        });
        let set_up = "k create namespace shop; k create namespace bank
            k -n shop create rolebinding ann --clusterrole edit --user ann
            mkdir root; head -c 4000000 /dev/urandom > root/large";
        shop.run(set_up).unwrap();
        shop
    }

    /// Runs a script. `image N` prints a version of `app:1`. All versions have the same layer.
    fn run(&self, script: &str) -> Result<String, String> {
        let repository = env!("CARGO_MANIFEST_DIR");
        let script = format!(
            r#"k() {{ kubectl --kubeconfig admin "$@"; }}
            push() {{ {KAGERO} image push --kubeconfig ann "$@"; }}
            image() {{ {repository}/tests/tools/image-of root app:1 "{{\"User\": \"$1\"}}"; }}
            {script}"#
        );
        shell(self.dir.path(), &script).map(|printed| printed.trim().to_owned())
    }

    fn images(&self) -> BTreeSet<String> {
        let list =
            "k -n kube-system get configmaps -l kagero.dev/pushed-image -o jsonpath={..data.image}";
        self.run(list)
            .unwrap()
            .split_whitespace()
            .map(str::to_owned)
            .collect()
    }
}

#[test]
fn a_refused_push_says_why_and_stores_nothing() {
    let shop = Shop::open();
    shop.run("image 1 > app.tar; sed 's/amd64/arm64/; t; s/arm64/amd64/' app.tar > other.tar")
        .unwrap();
    let as_admin = format!("{KAGERO} image push --kubeconfig admin app.tar -n none");
    for (script, reason) in [
        ("push app.tar -n bank", "the right to create pods"),
        (&as_admin, "kubectl create namespace none"),
        ("push app.tar -n shop --name ../bank/app", "like app:1"),
        ("push other.tar -n shop", "--any-architecture"),
        ("push none.tar -n shop", "none.tar: No such file"),
        ("head -c 99999 app.tar | push - -n shop", "cannot be read"),
        ("push kagero-test-absent -n shop", "Build it first"),
        ("k create --raw /kagero/v1/images -f /dev/null", "Upgrade"),
    ] {
        assert_contains(&shop.run(script).unwrap_err(), reason);
    }
    assert_eq!(shop.images(), BTreeSet::new());
    assert!(!shop.dir.path().join("n1/registry").exists());
    let forced = shop.run("push other.tar -n shop --any-architecture 2>&1");
    assert_contains(&forced.unwrap(), "nodeSelector");
}

#[test]
fn pushes_stay_within_the_quotas_of_their_namespace_and_of_their_node() {
    let shop = Shop::open();
    let set_quota = |size| {
        shop.run(&format!(
            "k annotate --overwrite namespace shop kagero.dev/image-quota={size}"
        ))
        .unwrap()
    };
    let push_new =
        || shop.run("head -c 4000000 /dev/urandom > root/large; image 1 | push - -n shop");
    set_quota("much");
    assert_contains(&push_new().unwrap_err(), "is not a size");
    set_quota("6M");
    push_new().unwrap();
    shop.run("image 2 | push - -n shop").unwrap();
    assert_contains(&push_new().unwrap_err(), "exceed its quota of 6Mi");
    set_quota("1Gi");
    push_new().unwrap();
    assert_contains(&push_new().unwrap_err(), "image-quota of 10Mi");
    assert_eq!(shop.images().len(), 3);
}

#[test]
fn a_push_sends_only_what_is_new_and_old_images_go_unless_they_are_used() {
    let shop = Shop::open();
    let push = |version: usize, progress: &str| {
        let image = shop.run(&format!("image {version} | push - -n shop 2> said"));
        assert_contains(&shop.run("cat said").unwrap(), progress);
        image.unwrap()
    };
    let used = push(0, "sending 4.0 of 4.0 MB");
    let again = shop.run("image 0 | push - -n shop 2>&1").unwrap();
    let (cluster, rest) = again.split_once('\n').unwrap();
    assert!(cluster.starts_with("cluster: "), "{again}");
    assert_eq!(rest, used);
    shop.run(&format!(
        "k -n bank create deployment app --replicas 0 --image {used}"
    ))
    .unwrap();
    // As Helm stores the manifests of an earlier revision.
    let released = push(7, "sending 0.0 of 4.0 MB");
    shop.run(&format!(
        "echo image: {released} | gzip | base64 -w0 > release
        k -n shop create secret generic release --from-file release"
    ))
    .unwrap();
    let newer = [1, 2, 3, 4, 5, 6].map(|version| push(version, "sending 0.0 of 4.0 MB"));
    assert_eq!(
        shop.images(),
        newer.into_iter().skip(1).chain([used, released]).collect()
    );

    shop.run("k delete namespace shop --wait=false").unwrap();
    until("the images are gone", FORMATION_TIMEOUT, || {
        shop.images().pop_first().map_or(Ok(()), Err)
    });
}

#[test]
fn docker_can_pull_what_was_pushed_from_docker() {
    import_busybox_image();
    let shop = Shop::open();
    let image = shop.run("push busybox:1.36 -n shop").unwrap();
    assert_contains(&image, "kagero.internal/shop/busybox:1.36-");
    let source = format!("{}/{image}", shop.node.registry_address);
    shop.run(&format!("docker pull {source}; docker rmi {source}"))
        .unwrap();
}
