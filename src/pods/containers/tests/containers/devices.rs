//! Tests the devices and hooks that a container is given.

use std::fs;
use std::os::unix::fs::symlink;

use kagero_containers::{ContainerDescription, DeviceOwner, Hook, HostDevice, ImageConfig};
use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use crate::common::{Node, shell, with_and_without_user_namespace};

/// `/dev/fuse`, which every kernel has, and which does nothing until something is mounted with it.
fn fuse(destination: &str, access: &str) -> HostDevice {
    HostDevice {
        destination: destination.into(),
        source: "/dev/fuse".into(),
        access: access.to_owned(),
        number: None,
        mode: Some(0o660),
        owner: DeviceOwner::Given(None, Some(10)),
    }
}

const TRY: &str = "stat -c '%t:%T %a %u:%g' /dev/a/b; (: </dev/a/b) 2>/dev/null && echo read; (: >/dev/a/b) 2>/dev/null && echo written";

fn hook(script: &str) -> Hook {
    Hook {
        path: "/bin/sh".to_owned(),
        args: ["sh", "-c", script].map(str::to_owned).into(),
        env: vec!["WORD=hooked".to_owned()],
        timeout: Some(10),
    }
}

#[test]
fn a_device_can_be_opened_only_as_granted() {
    let check = |node: &Node, container: ContainerDescription| {
        for (access, expected) in [("rw", "read\nwritten\n"), ("r", "read\n"), ("", "")] {
            let container = ContainerDescription {
                user: Some("ann".to_owned()),
                devices: vec![fuse("/dev/a/b", access)],
                ..container.clone()
            };
            assert_eq!(
                node.run(&format!("c{access}"), &container).1,
                format!("a:e5 660 1000:10\n{expected}")
            );
        }
    };
    with_and_without_user_namespace(TRY, check);
    check(&Node::with_runtime(Some("/usr/sbin/runc")), shell(TRY));
}

#[test]
fn a_folder_gives_its_devices_and_no_link_of_the_image_leads_one_to_the_host() {
    let node = Node::new();
    let (folder, outside) = (
        node.directory.path().join("snd"),
        node.directory.path().join("outside"),
    );
    fs::create_dir_all(folder.join("sub")).unwrap();
    fs::create_dir(&outside).unwrap();
    mknodat(
        CWD,
        folder.join("sub/zero"),
        FileType::CharacterDevice,
        Mode::from(0o600),
        makedev(1, 5),
    )
    .unwrap();
    symlink("/dev/fuse", folder.join("link")).unwrap();
    symlink(&outside, node.layers[1].join("trap")).unwrap();
    let mut container = shell("find /dev/snd ! -type d; stat -c %t:%T /trap/fuse");
    container.devices = vec![
        HostDevice {
            source: folder,
            ..fuse("/dev/snd", "rw")
        },
        fuse("/trap/fuse", "rw"),
    ];
    assert_eq!(node.run("one", &container).1, "/dev/snd/sub/zero\na:e5\n");
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    container.devices[0].source = outside;
    let error = node
        .try_start("two", &ImageConfig::default(), &container)
        .unwrap_err()
        .to_string();
    assert!(error.contains("outside: it is neither a device"), "{error}");
}

#[test]
fn a_hook_finds_the_root_by_its_input_and_can_refuse_the_container() {
    let write =
        r#"bundle=$(sed 's/.*"bundle":"\([^"]*\)".*/\1/'); echo $WORD >"$bundle/rootfs/note""#;
    let with = |stage: &str, script| ContainerDescription {
        hooks: [(stage.to_owned(), vec![hook(script)])].into(),
        read_only_root: true,
        ..shell("cat /note")
    };
    for node in [Node::new(), Node::with_runtime(Some("/usr/sbin/runc"))] {
        assert_eq!(
            node.run("one", &with("createContainer", write)).1,
            "hooked\n"
        );
        let failed = node.try_start(
            "two",
            &ImageConfig::default(),
            &with("createContainer", "echo no card; exit 3"),
        );
        assert!(failed.unwrap_err().to_string().contains("no card"));
    }
    let failed = Node::new().try_start("one", &ImageConfig::default(), &with("poststop", ":"));
    assert!(
        failed
            .unwrap_err()
            .to_string()
            .contains("needs --oci-runtime")
    );
}
