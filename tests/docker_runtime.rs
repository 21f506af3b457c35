//! Tests what is special to the Docker runtime, with a real engine; `tests/run` starts one. The suite `runtimes` checks
//! what all runtimes do.
//!
//! The tests import Debian's busybox-static as their image. Each test has its own scope label and removes what it
//! created.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

#[path = "common/pods.rs"]
mod pods;

use std::path::Path;
use std::time::Duration;

use kagero::agent::{Volume, VolumeContent};
use kagero::env::docker::{DockerOptions, DockerRuntime, Program};
use kagero::env::runtime::{ContainerRuntime, LogQuery};

use pods::{
    BUSYBOX, TIMEOUT, container, docker, import_image, log, mount, pod, sandbox, wait_for_exit,
};

/// Removes a test's containers from the engine, also after a failure.
struct CleanUp(String);

impl Drop for CleanUp {
    fn drop(&mut self) {
        let filter = format!("label=kagero.dev/scope={}", self.0);
        let ids = docker(&["ps", "-aq", "--filter", &filter]);
        for id in ids.lines() {
            docker(&["rm", "-f", "-v", id]);
        }
    }
}

async fn runtime(scope: &str, dir: &Path) -> (DockerRuntime, CleanUp) {
    runtime_with_program(scope, dir, Program::static_file(BUSYBOX)).await
}

async fn runtime_with_program(
    scope: &str,
    dir: &Path,
    program: Program,
) -> (DockerRuntime, CleanUp) {
    let options = DockerOptions {
        scope: scope.to_owned(),
        run_dir: dir.join("run"),
        data_dir: dir.join("data"),
        program,
        pause_args: vec!["sleep".to_owned(), "1000000".to_owned()],
        own_network: false,
        over_ipv6: false,
    };
    let clean_up = CleanUp(scope.to_owned());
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
    let scratch = Volume {
        name: "d".to_owned(),
        group: None,
        content: VolumeContent::Empty { memory: false },
    };
    runtime.write_volumes(&pod("u"), &[scratch]).await.unwrap();
    let sandbox_id = runtime.start_sandbox(&sandbox("u")).await.unwrap().id;
    let swap_script =
        "cd /d; b=/bin/busybox; while :; do $b mkdir x; $b rmdir x; $b ln -s /etc x; $b rm x; done";
    let mut writer = container("u", &sandbox_id, swap_script);
    writer.name = "writer".to_owned();
    writer.mounts.push(mount("d", "/d", ""));
    let writer_id = runtime.start_container(&writer).await.unwrap().id;
    let mut started = 0;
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
        started += 1;
    }
    println!("{started} of {STARTS} started");
    let status = docker(&["inspect", "--format", "{{.State.Status}}", &writer_id]);
    assert_eq!(status.trim(), "running", "the writer must not stay paused");
    // A container stays paused if the process that paused it has exited. The next `list` must resume the container.
    docker(&["pause", &writer_id]);
    runtime.list().await.unwrap();
    let status = docker(&["inspect", "--format", "{{.State.Status}}", &writer_id]);
    assert_eq!(status.trim(), "running");
}

/// A broken event stream causes a notification every second. So a time without notifications proves that the stream is
/// open.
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
    let settled = async {
        // First skip the events of the two starts, which may arrive late.
        while let Ok(notification) = tokio::time::timeout(QUIET_TIME, changes.changed()).await {
            notification.unwrap();
        }
    };
    tokio::time::timeout(TIMEOUT, settled)
        .await
        .expect("notifications should stop when nothing changes");
    docker(&["kill", &id]);
    tokio::time::timeout(EVENT_TIMEOUT, changes.changed())
        .await
        .expect("the container's exit should cause a notification")
        .unwrap();
    assert_eq!(wait_for_exit(&runtime, &id).await.code, 137);
}

#[actix_web::test]
async fn an_image_of_the_program_has_its_entry_point() {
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
    let again = runtime
        .ensure_self_image("kagero.test/self", &entrypoint)
        .await;
    assert_eq!(again.as_ref(), Ok(&image));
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
    let build = async |content: &[u8]| {
        let staged = dir.path().join("made");
        std::fs::copy(BUSYBOX, &staged).unwrap(); // copies the file mode too
        std::fs::write(&staged, content).unwrap();
        std::fs::rename(&staged, &program).unwrap();
        let file = Program::static_file(&program);
        let (runtime, clean_up) = runtime_with_program("test-builds", dir.path(), file).await;
        let entrypoint = ["/busybox".to_owned(), "echo".to_owned()];
        let image = runtime.ensure_self_image(NAME, &entrypoint).await.unwrap();
        let id = docker(&["inspect", "--format", "{{.Id}}", &image]);
        (runtime, clean_up, id.trim().to_owned(), image)
    };
    let mut content = std::fs::read(BUSYBOX).unwrap();
    let (_, _clean_up, first, first_name) = build(&content).await;
    let (runtime, _clean_up, again, again_name) = build(&content).await;
    assert_eq!(first, again, "an equal build must reuse the image");
    assert_ne!(first_name, again_name);
    let sandbox_id = runtime.start_sandbox(&sandbox("u")).await.unwrap().id;
    let mut spec = container("u", &sandbox_id, "");
    (spec.command, spec.args) = (Vec::new(), Vec::new());
    spec.image.clone_from(&again_name);
    let container_id = runtime.start_container(&spec).await.unwrap().id;
    content.push(0);
    let (_, _clean_up, second, _) = build(&content).await;
    let ids = images();
    assert!(
        ids.contains(&first) && ids.contains(&second),
        "an image in use must stay: {ids}"
    );
    runtime.remove_container(&container_id).await.unwrap();
    content.push(0);
    let (_, _clean_up, third, third_name) = build(&content).await;
    assert_eq!(
        images().trim(),
        third,
        "only the newest image should be left"
    );
    docker(&["rmi", &third_name]);
    assert_eq!(images(), "");
}

/// This test's binary is linked dynamically, so it runs only if the image has its libraries and its loader.
#[actix_web::test]
async fn an_image_of_this_process_runs_with_its_libraries() {
    let dir = tempfile::tempdir().unwrap();
    let program = Program::current().unwrap();
    let (image_builder, _clean_up) =
        runtime_with_program("test-dynamic", dir.path(), program.clone()).await;
    let entrypoint = [program.path_inside(), "--list".to_owned()];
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
    let listed = log(&runtime, &id, LogQuery::default()).await;
    assert_eq!(code, 0, "{listed}");
    assert!(
        listed.contains("the_engines_event_stream_reports_only_real_changes: test"),
        "{listed}"
    );
    runtime.remove_container(&id).await.unwrap();
    docker(&["rmi", &image]);
}
