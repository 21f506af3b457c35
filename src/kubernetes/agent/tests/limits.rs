//! Tests the limits in `bounds.rs` on the memory of operations that have not ended, and on the size of a status.

use super::*;

/// The image that the runtime refuses.
fn invalid_image() -> String {
    "I".repeat(5_000)
}

/// A world that runs one pod for each spec. Operations with the name `hanging` do not end.
fn world_with(specs: &[Value], hanging: &str) -> World {
    let mut world = World::new();
    world.failures.insert(invalid_image(), Failure::ImageName);
    world.hanging_operation = Some(hanging.to_owned());
    let data = json!({"k": "x".repeat(1 << 20)});
    world.maps.insert("mebibyte".into(), data);
    let uids: Vec<String> = (0..specs.len()).map(|n| format!("p{n}")).collect();
    for (uid, spec) in uids.iter().zip(specs) {
        let pod = pod_json(uid, &spec.to_string()).unwrap();
        world.pods.insert(uid.clone(), pod);
    }
    world.feed(world.inventory_input());
    let uids: Vec<&str> = uids.iter().map(String::as_str).collect();
    world.send_desired(true, &uids, Vec::new());
    world
}

#[test]
fn the_files_that_wait_to_be_written_are_limited() {
    let mebibytes = bounds::RENDERED_BYTES_MAX >> 20;
    let volume = json!({"name": "v", "configMap": {"name": "mebibyte"}});
    let spec = json!({"containers": [{"name": "c", "image": "i:1"}], "volumes": [volume]});
    let world = world_with(&vec![spec; mebibytes + 2], "write-volumes");
    assert_eq!(world.hanging_tickets.len(), mebibytes);
}

#[test]
fn the_arguments_of_one_pod_that_wait_to_be_started_are_limited() {
    let mebibytes = bounds::POD_RENDERED_BYTES_MAX >> 20;
    let args = vec!["x".repeat(64 << 10); 16];
    let container = |n| json!({"name": format!("c{n}"), "image": "i:1", "args": args});
    let containers: Vec<Value> = (0..mebibytes + 2).map(container).collect();
    let world = world_with(&[json!({"containers": containers})], "start-container");
    assert_eq!(world.hanging_tickets.len(), mebibytes);
}

/// Each container's message says that its image name is invalid, and quotes that name.
#[test]
fn the_image_names_and_messages_in_a_status_are_limited() {
    const CONTAINERS: usize = 40;
    let container = |n| json!({"name": format!("c{n}"), "image": invalid_image()});
    let containers: Vec<Value> = (0..CONTAINERS).map(container).collect();
    let world = world_with(&[json!({"containers": containers})], "");
    for index in 0..CONTAINERS {
        let status = &world.pods["p0"]["status"]["containerStatuses"][index];
        for (text, bytes_max) in [
            (&status["image"], bounds::IMAGE_NAME_BYTES_MAX),
            (
                &status["state"]["waiting"]["message"],
                bounds::ALL_MESSAGES_BYTES_MAX / CONTAINERS,
            ),
        ] {
            let bytes = text.as_str().map_or(0, str::len);
            assert!(
                (bytes_max - 10..=bytes_max).contains(&bytes),
                "{bytes}: {status}"
            );
        }
    }
}
