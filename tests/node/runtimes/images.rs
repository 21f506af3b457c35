//! Tests images: pulling them, their default commands, and mounting their files as volumes.

use std::process::Command;

use kagero::agent::MountSource;
use kagero::env::runtime::{ContainerRuntime, PullError, StartError};
use kagero_images::Digest;
use kagero_images::docker_registry::DockerRegistry;
use serde_json::json;

use super::{container_in_pod, run, start_error};
use crate::fixtures::node::{Node, RuntimeKind};
use crate::fixtures::pods::{BUSYBOX, IMAGE, docker, image_files, mount};

with_each_runtime! {
    an_image_that_does_not_exist_is_reported
    the_command_of_the_image_is_the_default
    a_private_image_needs_credentials
    a_pushed_image_is_pulled_from_the_node_under_its_own_name
    the_files_of_an_image_can_be_mounted
}

async fn an_image_that_does_not_exist_is_reported(runtime: &dyn ContainerRuntime, node: &Node) {
    let malformed = runtime.pull_image("UPPER case", &[]).await;
    assert!(
        matches!(malformed, Err(PullError::Name(_))),
        "{malformed:?}"
    );
    let registry = DockerRegistry::start();
    let image = format!("{}/none:1", registry.address);
    let (local_image, pulled) = (
        runtime.find_image(&image).await,
        runtime.pull_image(&image, &[]).await,
    );
    if node.kind == RuntimeKind::Process {
        // This runtime does not use images, so it reports every image as present.
        assert_eq!((local_image, pulled), (Ok(Some(image.clone())), Ok(image)));
        return;
    }
    assert_eq!(local_image, Ok(None));
    assert!(matches!(pulled, Err(PullError::NotFound(_))), "{pulled:?}");
    let mut spec = container_in_pod(runtime, node, "").await;
    spec.image = image;
    let started = runtime.start_container(&spec).await;
    assert!(
        matches!(started, Err(StartError::NoImage(_))),
        "{started:?}"
    );
    // Now the image exists, but the sandbox does not.
    IMAGE.clone_into(&mut spec.image);
    "none.0".clone_into(&mut spec.sandbox_id);
    let started = runtime.start_container(&spec).await;
    assert!(
        matches!(started, Err(StartError::NoSandbox(_))),
        "{started:?}"
    );
    assert!(runtime.list().await.unwrap().containers.is_empty());
}

async fn the_command_of_the_image_is_the_default(runtime: &dyn ContainerRuntime, node: &Node) {
    let mut spec = container_in_pod(runtime, node, "").await;
    spec.command.clear();
    spec.args = [BUSYBOX, "echo", "hello"].map(str::to_owned).to_vec();
    assert_eq!(
        run(runtime, &spec).await.1,
        "hello\n",
        "args replace the image's command"
    );
    spec.attempt += 1;
    spec.args.clear();
    if node.kind == RuntimeKind::Process {
        let expected = format!(
            "the process runtime needs a command: it cannot read the entry point of image {IMAGE:?}"
        );
        assert_eq!(start_error(runtime, &spec).await, expected);
    } else {
        assert_eq!(run(runtime, &spec).await.1, "the image's command\n");
    }
}

async fn a_pushed_image_is_pulled_from_the_node_under_its_own_name(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    let registry = DockerRegistry::start();
    let address: std::net::SocketAddr = registry.address.parse().unwrap();
    let repository = format!("kagero.internal/shop/app-{}", address.port());
    push_image(&registry, node, &repository);
    let image = format!("{repository}:1");
    let source = format!("{address}/{image}");
    let pull = || runtime.pull_image_from(address, &image);
    let (first, second) = tokio::join!(pull(), pull());
    let found = runtime.find_image(&image).await;
    if node.kind.is_docker() {
        docker(&["rmi", &image]);
        assert_eq!(runtime.find_image(&source).await, Ok(None));
    }
    assert_eq!(first, second);
    assert_eq!(found, Ok(Some(first.unwrap())));
}

async fn a_private_image_needs_credentials(runtime: &dyn ContainerRuntime, node: &Node) {
    // The user `ann` with the password `secret`.
    const HTPASSWD: &str = "ann:$2b$05$kagerokagerokagerokagel/yCWJY3H9E3phd8udqMAMHBeMBvlju\n";
    let htpasswd_file = node.path("users");
    std::fs::write(&htpasswd_file, HTPASSWD).unwrap();
    let registry = DockerRegistry::start_with_settings(&format!(
        ", auth: {{htpasswd: {{realm: kagero, path: '{}'}}}}",
        htpasswd_file.display()
    ));
    let pull_secret =
        |login: &str| json!({"auths": {&registry.address: {"auth": login}}}).to_string();
    // The logins are `ann:secret` and `ann:wrong`, in Base64.
    let (right_secret, wrong_secret) =
        (pull_secret("YW5uOnNlY3JldA=="), pull_secret("YW5uOndyb25n"));
    let image = format!("{}/private:1", registry.address);
    push_image(&registry, node, "private");

    for secrets in [Vec::new(), vec![wrong_secret.clone().into_bytes()]] {
        let pulled = runtime.pull_image(&image, &secrets).await;
        if node.kind == RuntimeKind::Process {
            // This runtime runs no images, so it contacts no registry.
            assert_eq!(pulled.as_ref(), Ok(&image));
            continue;
        }
        let Err(PullError::NotFound(text)) = pulled else {
            panic!("{pulled:?}");
        };
        assert!(
            text.contains("credentials") && text.contains("imagePullSecrets"),
            "{text}"
        );
    }
    let pulled = runtime
        .pull_image(&image, &[right_secret.into_bytes()])
        .await
        .unwrap();
    assert_eq!(runtime.find_image(&image).await, Ok(Some(pulled)));
    if node.kind.is_docker() {
        docker(&["rmi", &image]);
    }
}

/// Pushes the files of the test image as `NAME:1`, with the login of `ann`. This needs no Docker engine.
fn push_image(registry: &DockerRegistry, node: &Node, name: &str) {
    const BYTES: &str = "application/octet-stream";
    const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
    let send = |method: &str, url: &str, content_type: &str, body: &[u8]| {
        let body_file = node.path("body");
        std::fs::write(&body_file, body).unwrap();
        let pushed = Command::new("curl")
            .args(["-sSfi", "-u", "ann:secret", "-X", method, url])
            .args(["-H", &format!("Content-Type: {content_type}")])
            .args(["--data-binary", &format!("@{}", body_file.display())])
            .output()
            .unwrap();
        assert!(pushed.status.success(), "{pushed:?}");
        String::from_utf8(pushed.stdout).unwrap()
    };
    let repository = format!("http://{}/v2/{name}", registry.address);
    let push_blob = |media_type: &str, blob: &[u8]| {
        let head = send("POST", &format!("{repository}/blobs/uploads/"), BYTES, b"");
        let location = head
            .lines()
            .find_map(|line| line.strip_prefix("Location: "));
        let (location, digest) = (location.unwrap(), Digest::of(blob));
        send("PUT", &format!("{location}&digest={digest}"), BYTES, blob);
        json!({"mediaType": media_type, "digest": digest.as_str(), "size": blob.len()})
    };
    let layer = push_blob("application/vnd.oci.image.layer.v1.tar", &image_files());
    let architecture = if cfg!(target_arch = "aarch64") {
        "arm64"
    } else {
        "amd64"
    };
    let root = json!({"type": "layers", "diff_ids": [layer["digest"]]});
    let config = json!({"architecture": architecture, "os": "linux", "config": {}, "rootfs": root});
    let config = push_blob(
        "application/vnd.oci.image.config.v1+json",
        config.to_string().as_bytes(),
    );
    let manifest =
        json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]});
    let url = format!("{repository}/manifests/1");
    send("PUT", &url, MANIFEST, manifest.to_string().as_bytes());
}

async fn the_files_of_an_image_can_be_mounted(runtime: &dyn ContainerRuntime, node: &Node) {
    let script = "cmp /bin/busybox /all/bin/busybox && cmp /bin/busybox /part/busybox && echo same
        touch /all/x 2>/dev/null || echo read-only";
    let mut spec = container_in_pod(runtime, node, script).await;
    for (target, sub_path) in [("/all", ""), ("/part", "bin")] {
        let mut mount = mount("", target, sub_path);
        mount.source = MountSource::Image(IMAGE.to_owned());
        spec.mounts.push(mount);
    }
    if node.kind == RuntimeKind::Process {
        let expected = format!(
            "the process runtime has no images, so it cannot mount the files of {IMAGE}; use --runtime kagero"
        );
        assert_eq!(start_error(runtime, &spec).await, expected);
    } else if node.kind.is_docker() && docker_is_older_than_28() {
        let expected = "volumes of images need Docker 28 or newer; or use --runtime kagero";
        assert_eq!(start_error(runtime, &spec).await, expected);
    } else {
        assert_eq!(run(runtime, &spec).await.1, "same\nread-only\n");
    }
}

/// Whether the Docker engine is too old to mount images.
fn docker_is_older_than_28() -> bool {
    let version = docker(&["version", "--format", "{{.Server.Version}}"]);
    version.split('.').next().unwrap().parse::<u32>().unwrap() < 28
}
