//! Tests the limits of the host's overlay file system, and the error messages when a container cannot start because of
//! such a limit.

use std::ffi::CString;
use std::fs;
use std::path::{Path, PathBuf};

use kagero_containers::{
    ContainerDescription, ImageConfig, Mount, MountSource, SandboxDescription,
};
use kagero_system_calls::{Instruction, filter_system_calls};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::common::{Node, shell};

/// The most layers that an image can have: `LAYERS_MAX` of `kagero-images`, plus one extra layer that the image store
/// may add above each layer except the lowest (see `src/pods/images/correction.rs`).
const LAYER_COUNT: usize = 250 + 249;

/// The mount options list the names of all layers, and the kernel accepts at most one memory page of options.
#[test]
fn an_image_with_the_maximum_number_of_layers_can_be_mounted() {
    let mut node = Node::in_memory();
    for number in node.layers.len()..LAYER_COUNT {
        let layer = node.directory.path().join(format!("{number:064}"));
        fs::create_dir_all(layer.join("all")).unwrap();
        fs::write(layer.join(format!("all/{number}")), "").unwrap();
        fs::write(layer.join("top"), format!("{number}\n")).unwrap();
        node.layers.push(layer);
    }
    // With a `first_host_id`, the sandbox gets its own user namespace.
    for (id, first_host_id) in [("host", None), ("own", Some(300_000))] {
        let description = SandboxDescription {
            first_host_id,
            id_count: 65_536,
            ..SandboxDescription::default()
        };
        let sandbox = node.containers().create_sandbox(id, &description).unwrap();
        let image = MountSource::Image {
            layers: node.layers.clone(),
            path: PathBuf::new(),
        };
        let container = ContainerDescription {
            namespaces: sandbox.namespaces(),
            mounts: vec![Mount::new("/volume", image, true)],
            ..shell("for root in / /volume; do ls $root/all | wc -l; cat $root/top; done")
        };
        // Each layer except the node's first two adds a file to `all`, and the highest layer provides `top`.
        let expected = format!("{}\n{}\n", LAYER_COUNT - 2, LAYER_COUNT - 1);
        assert_eq!(node.run(id, &container).1, expected.repeat(2), "{id}");
    }
}

/// An overlay that is mounted over its own lower directory until this is dropped.
struct Overlay(PathBuf);

impl Overlay {
    fn over(directory: &Path) -> Self {
        let [upper, work] = ["upper", "work"].map(|name| directory.with_extension(name));
        fs::create_dir(&upper).unwrap();
        fs::create_dir(&work).unwrap();
        let [lower, upper, work] = [directory, &upper, &work].map(Path::display);
        let options = format!("lowerdir={lower},upperdir={upper},workdir={work}");
        let (options, flags) = (CString::new(options).unwrap(), MountFlags::empty());
        mount("overlay", directory, "overlay", flags, &*options).unwrap();
        Self(directory.to_owned())
    }
}

impl Drop for Overlay {
    fn drop(&mut self) {
        unmount(&self.0, UnmountFlags::DETACH).unwrap();
    }
}

/// Returns the error message of a failing start, and checks that the start leaves nothing behind.
fn start_error(node: &Node) -> String {
    let failed = node.try_start("refused", &ImageConfig::default(), &shell("true"));
    let leftovers = fs::read_dir(node.settings.state.join("containers")).unwrap();
    assert_eq!(leftovers.count(), 0);
    failed.unwrap_err().to_string()
}

/// This is the situation of a node that itself runs in a container.
#[test]
fn layers_may_be_on_an_overlay_but_the_writable_layer_may_not() {
    let node = Node::new();
    let _image_overlay = Overlay::over(&node.layers[0]);
    assert_eq!(node.run("reads", &shell("echo runs")).1, "runs\n");
    node.containers().remove("reads").unwrap();
    let _state_overlay = Overlay::over(&node.settings.state.join("containers"));
    let message = start_error(&node);
    assert!(message.contains("--data-dir on ext4"), "{message}");
}

/// Simulates a kernel without overlayfs for this thread and its children: the mount fails with `ENODEV`. A seccomp
/// filter cannot read the name of the file system, so this filter checks the mount flags instead. The overlay is the
/// only mount without flags.
fn simulate_missing_overlayfs() {
    const LOAD: u16 = 0x20;
    const IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    const SYS_MOUNT: u32 = if cfg!(target_arch = "x86_64") {
        165
    } else {
        40
    };
    /// Where the fourth argument is in the kernel's `seccomp_data`.
    const FLAGS_OFFSET: u32 = 40;
    const FAIL: u32 = 0x0005_0000;
    const ALLOW: u32 = 0x7fff_0000;
    // Each instruction is (opcode, operand, instructions to skip if the condition is false).
    let program = [
        (LOAD, 0, 0), // the number of the system call
        (IF_EQUAL, SYS_MOUNT, 3),
        (LOAD, FLAGS_OFFSET, 0),
        (IF_EQUAL, MountFlags::empty().bits(), 1),
        (RETURN, FAIL | Errno::NODEV.raw_os_error().unsigned_abs(), 0),
        (RETURN, ALLOW, 0),
    ];
    let program = program.map(|(code, operand, jump_false)| Instruction {
        code,
        jump_true: 0,
        jump_false,
        operand,
    });
    filter_system_calls(&program).unwrap();
}

#[test]
fn a_failed_start_names_the_missing_overlay_module() {
    simulate_missing_overlayfs();
    let message = start_error(&Node::new());
    assert!(message.contains("No such device"), "{message}");
    assert!(message.contains("the kernel's module overlay"), "{message}");
}
