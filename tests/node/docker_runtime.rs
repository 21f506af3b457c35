//! Tests behaviour that only the Docker runtime has. The tests need a real Docker engine. The
//! module `runtimes` tests the behaviour that all runtimes share.
//!
//! The tests import Debian's busybox-static as their image. Each test marks its containers with its own value of the
//! label `kagero.dev/scope`, and removes them at its end.

use std::path::Path;
use std::time::Duration;

use kagero::agent::{Volume, VolumeContent};
use kagero::env::docker::{DockerOptions, DockerRuntime, Program};
use kagero::env::runtime::{ContainerRuntime, LogQuery};

use crate::fixtures::pods::{
    BUSYBOX, TIMEOUT, container, docker, import_image, log, mount, pod, sandbox, wait_for_exit,
};

/// Holds a value of the label `kagero.dev/scope`. Dropping the guard removes all containers with that value.
struct CleanUpGuard(String);

impl Drop for CleanUpGuard {
    fn drop(&mut self) {
        let filter = format!("label=kagero.dev/scope={}", self.0);
        let ids = docker(&["ps", "-aq", "--filter", &filter]);
        for id in ids.lines() {
            docker(&["rm", "-f", "-v", id]);
        }
    }
}

async fn runtime(scope: &str, dir: &Path) -> (DockerRuntime, CleanUpGuard) {
    runtime_with_program(scope, dir, Program::statically_linked(BUSYBOX)).await
}

async fn runtime_with_program(
    scope: &str,
    dir: &Path,
    program: Program,
) -> (DockerRuntime, CleanUpGuard) {
    let options = DockerOptions {
        scope: scope.to_owned(),
        run_dir: dir.join("run"),
        data_dir: dir.join("data"),
        program,
        pause_args: vec!["sleep".to_owned(), "1000000".to_owned()],
        use_pod_network: false,
        over_ipv6: false,
    };
    let clean_up = CleanUpGuard(scope.to_owned());
    let runtime = DockerRuntime::connect(options).await;
    let runtime = runtime.expect("a Docker engine should be running (start dockerd)");
    import_image();
    (runtime, clean_up)
}

/// One container keeps replacing a directory of the volume with a symlink to the host's `/etc`. Meanwhile, another
/// container mounts that directory.
#[actix_web::test]
async fn a_symlink_in_a_volume_does_not_expose_the_hosts_files() {
    const STARTS: u32 = 8;
    let dir = tempfile::tempdir().unwrap();
    let (runtime, _clean_up) = runtime("test-links", dir.path()).await;
    let empty_dir = Volume {
        name: "d".to_owned(),
        group: None,
        content: VolumeContent::Empty { memory: false },
    };
    runtime
        .write_volumes(&pod("u"), &[empty_dir])
        .await
        .unwrap();
    let sandbox_id = runtime.start_sandbox(&sandbox("u")).await.unwrap().id;
    let swap_script =
        "cd /d; b=/bin/busybox; while :; do $b mkdir x; $b rmdir x; $b ln -s /etc x; $b rm x; done";
    let mut writer = container("u", &sandbox_id, swap_script);
    writer.name = "writer".to_owned();
    writer.mounts.push(mount("d", "/d", ""));
    let writer_id = runtime.start_container(&writer).await.unwrap().id;
    let mut successful_starts = 0;
    for attempt in 0..STARTS {
        let mut spec = container("u", &sandbox_id, "[ ! -e /m/passwd ]");
        spec.mounts.push(mount("d", "/m", "x"));
        spec.attempt = attempt;
        // The start is refused if the link is there at that moment.
        let Ok(started_container) = runtime.start_container(&spec).await else {
            continue;
        };
        assert_eq!(
            wait_for_exit(&runtime, &started_container.id).await.code,
            0,
            "attempt {attempt}"
        );
        successful_starts += 1;
    }
    println!("{successful_starts} of {STARTS} started");
    // The runtime pauses the writer while it starts a container with the mount.
    let status = docker(&["inspect", "--format", "{{.State.Status}}", &writer_id]);
    assert_eq!(status.trim(), "running", "the writer must not stay paused");
    // Imitate a runtime that exited while the writer was paused. The next `list` must resume the writer.
    docker(&["pause", &writer_id]);
    runtime.list().await.unwrap();
    let status = docker(&["inspect", "--format", "{{.State.Status}}", &writer_id]);
    assert_eq!(status.trim(), "running");
}

/// The runtime sends a change notification for each event of the Docker engine. If the event stream is broken, the
/// runtime sends one every second instead. So a quiet period proves that the stream is open.
#[actix_web::test]
async fn the_engines_event_stream_reports_only_real_changes() {
    const QUIET_TIME: Duration = Duration::from_secs(3);
    const EVENT_TIMEOUT: Duration = Duration::from_secs(5);
    let dir = tempfile::tempdir().unwrap();
    let (runtime, _clean_up) = runtime("test-events", dir.path()).await;
    let sandbox_id = runtime.start_sandbox(&sandbox("u")).await.unwrap().id;
    let spec = container("u", &sandbox_id, "exec sleep 1000");
    let id = runtime.start_container(&spec).await.unwrap().id;
    let mut changes = runtime.changed();
    let wait_until_quiet = async {
        // First skip the events of the two starts, which may arrive late.
        while let Ok(notification) = tokio::time::timeout(QUIET_TIME, changes.changed()).await {
            notification.unwrap();
        }
    };
    tokio::time::timeout(TIMEOUT, wait_until_quiet)
        .await
        .expect("notifications should stop when nothing changes");
    docker(&["kill", &id]);
    tokio::time::timeout(EVENT_TIMEOUT, changes.changed())
        .await
        .expect("the container's exit should cause a notification")
        .unwrap();
    assert_eq!(wait_for_exit(&runtime, &id).await.code, 137); // 128 + SIGKILL
}

/// A "self image" is an image that the runtime builds from a local program, here busybox.
#[actix_web::test]
async fn a_self_image_runs_the_given_entry_point() {
    let dir = tempfile::tempdir().unwrap();
    let (runtime, _clean_up) = runtime("test-image", dir.path()).await;
    let entrypoint = [
        "/busybox".to_owned(),
        "echo".to_owned(),
        "it runs".to_owned(),
    ];
    let image = runtime
        .ensure_self_image("kagero.test/self", &entrypoint)
        .await
        .unwrap();
    let second_result = runtime
        .ensure_self_image("kagero.test/self", &entrypoint)
        .await;
    assert_eq!(second_result.as_ref(), Ok(&image));
    let sandbox_id = runtime.start_sandbox(&sandbox("u")).await.unwrap().id;
    let mut spec = container("u", &sandbox_id, "");
    (spec.command, spec.args) = (Vec::new(), Vec::new());
    spec.image.clone_from(&image);
    let id = runtime.start_container(&spec).await.unwrap().id;
    assert_eq!(wait_for_exit(&runtime, &id).await.code, 0);
    assert_eq!(log(&runtime, &id, LogQuery::default()).await, "it runs\n");
    runtime.remove_container(&id).await.unwrap();
    docker(&["rmi", &image]);
}

/// Builds the image several times. An unchanged program reuses the image; a changed program gets a new image.
#[actix_web::test]
async fn a_build_replaces_the_image_of_the_previous_build() {
    const NAME: &str = "kagero.test/builds";
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("busybox");
    let images = || docker(&["images", "-q", "--no-trunc", NAME]);
    for old in images().lines() {
        docker(&["rmi", "-f", old]); // left by a killed test
    }
    // Replaces the program and builds its image. Returns the runtime, its guard, the image's id and the image's name.
    let build = async |content: &[u8]| {
        let new_file = dir.path().join("made");
        std::fs::copy(BUSYBOX, &new_file).unwrap(); // copies the file mode too
        std::fs::write(&new_file, content).unwrap();
        kagero_durable::rename(&new_file, &program).unwrap();
        let file = Program::statically_linked(&program);
        let (runtime, clean_up) = runtime_with_program("test-builds", dir.path(), file).await;
        let entrypoint = ["/busybox".to_owned(), "echo".to_owned()];
        let image = runtime.ensure_self_image(NAME, &entrypoint).await.unwrap();
        let id = docker(&["inspect", "--format", "{{.Id}}", &image]);
        (runtime, clean_up, id.trim().to_owned(), image)
    };
    let mut content = std::fs::read(BUSYBOX).unwrap();
    let (_, _clean_up, first_id, first_name) = build(&content).await;
    let (runtime, _clean_up, rebuilt_id, rebuilt_name) = build(&content).await;
    assert_eq!(first_id, rebuilt_id, "the same content must keep its image");
    assert_ne!(first_name, rebuilt_name);
    let sandbox_id = runtime.start_sandbox(&sandbox("u")).await.unwrap().id;
    let mut spec = container("u", &sandbox_id, "");
    (spec.command, spec.args) = (Vec::new(), Vec::new());
    spec.image.clone_from(&rebuilt_name);
    let container_id = runtime.start_container(&spec).await.unwrap().id;
    content.push(0);
    let (_, _clean_up, second_id, _) = build(&content).await;
    let ids = images();
    assert!(
        ids.contains(&first_id) && ids.contains(&second_id),
        "an image in use must stay: {ids}"
    );
    runtime.remove_container(&container_id).await.unwrap();
    content.push(0);
    let (_, _clean_up, third_id, third_name) = build(&content).await;
    assert_eq!(
        images().trim(),
        third_id,
        "only the newest image should be left"
    );
    docker(&["rmi", &third_name]);
    assert_eq!(images(), "");
}

/// Builds an image from this test binary, and runs it with `--list`. The binary is linked dynamically, so it runs only
/// if the image contains the shared libraries and the loader.
#[actix_web::test]
async fn an_image_of_this_process_runs_with_its_libraries() {
    let dir = tempfile::tempdir().unwrap();
    let program = Program::current().unwrap();
    let (image_builder, _clean_up) =
        runtime_with_program("test-dynamic", dir.path(), program.clone()).await;
    let entrypoint = [program.path_in_image(), "--list".to_owned()];
    let image = image_builder
        .ensure_self_image("kagero.test/dynamic", &entrypoint)
        .await
        .unwrap();
    let (runtime, _clean_up) = runtime("test-dynamic", dir.path()).await;
    let sandbox_id = runtime.start_sandbox(&sandbox("u")).await.unwrap().id;
    let mut spec = container("u", &sandbox_id, "");
    (spec.command, spec.args) = (Vec::new(), Vec::new());
    spec.image.clone_from(&image);
    let id = runtime.start_container(&spec).await.unwrap().id;
    let code = wait_for_exit(&runtime, &id).await.code;
    let test_list = log(&runtime, &id, LogQuery::default()).await;
    assert_eq!(code, 0, "{test_list}");
    assert!(
        test_list.contains("the_engines_event_stream_reports_only_real_changes: test"),
        "{test_list}"
    );
    runtime.remove_container(&id).await.unwrap();
    docker(&["rmi", &image]);
}
