//! A node's side against fake plug-ins, over real sockets in a temporary folder.

use std::fs;

use bytes::Bytes;
use kagero_agent::devices::{Attachments, Wish};
use kagero_agent::{ContainerSpec, Limits};
use kagero_plugins::devices::{
    ALLOCATE, CdiDevice, DeviceSpec, GET_OPTIONS, LIST_AND_WATCH, REGISTER, RegisterRequest,
};
use kagero_plugins::grpc::{self, Code};
use serde_json::json;
use tempfile::TempDir;

use super::testing::{FakePlugin, Script};
use super::*;
use crate::clock::SystemClock;

const GPU: &str = "a.io/gpu";

struct Machine {
    root: TempDir,
    call_limit: Duration,
    boot_id: &'static str,
}

impl Machine {
    fn new() -> Self {
        Self {
            root: tempfile::tempdir().unwrap(),
            call_limit: Duration::from_secs(20),
            boot_id: "first",
        }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    async fn node(&self, name: &str) -> Rc<Devices> {
        fs::create_dir_all(self.path("run").join(name)).unwrap();
        let settings = Settings {
            run_dir: self.path("run").join(name),
            data_dir: self.path("data").join(name),
            boot_id: self.boot_id.to_owned(),
            shared_folder: self.path("shared"),
            cdi_folders: vec![self.path("cdi")],
            call_limit: self.call_limit,
        };
        Devices::open(settings, Rc::new(SystemClock::new())).await
    }
}

/// What a plug-in's pod gets as its folder.
async fn mount(node: &Rc<Devices>) -> PathBuf {
    let mut path = format!("{FOLDER}/");
    node.redirect(&mut path).await.unwrap();
    path.into()
}

async fn stop(node: Rc<Devices>) {
    drop(node);
    // Its tasks end when they are next polled.
    tokio::time::sleep(Duration::from_millis(10)).await;
}

async fn until(what: impl Fn() -> bool) {
    let wait = async {
        while !what() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), wait)
        .await
        .expect("it happens");
}

async fn until_allocatable(node: &Devices, resource: &str, count: usize) {
    until(|| {
        node.amounts()
            .borrow()
            .get(resource)
            .is_some_and(|it| it.allocatable == count)
    })
    .await;
}

async fn plug(node: &Rc<Devices>, resource: &str, script: Script) -> FakePlugin {
    let plugin = FakePlugin::start(&mount(node).await, resource, script)
        .await
        .unwrap();
    until_allocatable(node, resource, 3).await;
    plugin
}

async fn equip(
    node: &Devices,
    uid: &str,
    resource: &str,
    count: usize,
) -> Result<(ContainerSpec, Attachments), String> {
    let mut spec = json!({
        "pod": {"namespace": "n", "name": uid, "uid": uid}, "sandbox_id": "s", "name": "c", "attempt": 0, "spec_hash": "", "image": "i",
        "limits": Limits::default(), "grace_seconds": 0,
    });
    for list in "command args env mounts groups capabilities_add capabilities_drop".split(' ') {
        spec[list] = json!([]);
    }
    for flag in "privileged read_only_root all_system_calls without_app_armor host_pid stdin tty message_from_log".split(' ') {
        spec[flag] = json!(false);
    }
    let mut spec = serde_json::from_value(spec).unwrap();
    let wish = Wish {
        uid: uid.to_owned(),
        container: "c".to_owned(),
        is_init: false,
        counts: [(resource.to_owned(), count)].into(),
    };
    let attachments = node.equip(&wish, &mut spec).await?;
    Ok((spec, attachments))
}

/// The devices that the pod gets.
async fn ids(node: &Devices, uid: &str, count: usize) -> Result<String, String> {
    Ok(equip(node, uid, GPU, count).await?.0.env[0].1.clone())
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

#[actix::test]
async fn a_node_without_plugins_makes_no_file_and_lets_other_resources_pass() {
    let machine = Machine::new();
    let node = machine.node("n1").await;
    let mut path = "/var/lib/kubelet/device-plugins-of-others".to_owned();
    node.redirect(&mut path).await.unwrap();
    assert_has(
        &equip(&node, "p", "a.io/by-hand", 1).await.unwrap_err(),
        "none has registered",
    );
    node.expect_plugins(std::iter::empty(), |name| name == "a.io/by-hand");
    assert_has(
        &equip(&node, "p", "a.io/misspelt", 1).await.unwrap_err(),
        "none has registered",
    );
    assert_eq!(
        equip(&node, "p", "a.io/by-hand", 1).await.unwrap().1,
        Attachments::default()
    );
    assert!(!machine.path("shared").exists() && !machine.path("data").exists());
    assert_eq!(fs::read_dir(machine.path("run/n1")).unwrap().count(), 0);
}

#[actix::test]
async fn a_container_gets_the_preferred_devices_with_their_cdi_edits() {
    let machine = Machine::new();
    let node = machine.node("n1").await;
    let mut script = Script {
        has_options: true,
        ..Script::default()
    };
    script.allocation.devices = vec![DeviceSpec {
        container_path: "/dev/x".into(),
        host_path: "/dev/y".into(),
        permissions: "r".into(),
    }];
    script.allocation.cdi_devices = vec![CdiDevice {
        name: "a.io/gpu=all".into(),
    }];
    let plugin = plug(&node, GPU, script).await;
    assert_has(
        &ids(&node, "p", 2).await.unwrap_err(),
        "describes the CDI device a.io/gpu=all",
    );
    fs::create_dir(machine.path("cdi")).unwrap();
    let file = "kind: a.io/gpu\ndevices: [{name: all, containerEdits: {env: [A=1], deviceNodes: [{path: /dev/z}]}}]";
    fs::write(machine.path("cdi/a.yaml"), file).unwrap();
    let (spec, attachments) = equip(&node, "p", GPU, 2).await.unwrap();
    assert_eq!(json!(spec.env), json!([["IDS", "b,c"], ["A", "1"]]));
    assert!(
        attachments
            .devices
            .iter()
            .map(|it| &it.host_path)
            .eq(["/dev/y", "/dev/z"])
    );
    assert_eq!(
        plugin.take_calls(),
        [
            "Prefer 2 of a,b,c with []",
            "Allocate b,c",
            "PreStart b,c",
            "PreStart b,c"
        ]
    );
}

#[actix::test]
async fn containers_that_start_together_get_different_devices() {
    let machine = Machine::new();
    let node = machine.node("n1").await;
    let _plugin = plug(&node, GPU, Script::default()).await;
    let all = futures::future::join_all(["p", "q", "r", "s"].map(|uid| ids(&node, uid, 1))).await;
    assert!(all.iter().flatten().eq(["a", "b", "c"]), "{all:?}");
    assert_has(
        all[3].as_ref().unwrap_err(),
        "3 healthy, of which 0 are free",
    );
}

#[actix::test]
async fn allocations_outlive_the_process_and_are_made_again_after_a_reboot() {
    let machine = Machine::new();
    let node = machine.node("n1").await;
    let plugin = plug(&node, GPU, Script::default()).await;
    assert_eq!(ids(&node, "p", 2).await.unwrap(), "a,b");
    stop(node).await;

    let node = machine.node("n1").await;
    assert!(
        !machine.path("shared/a.io-gpu.sock").exists(),
        "the plug-in is told to register again"
    );
    assert_eq!(ids(&node, "p", 2).await.unwrap(), "a,b");
    assert_has(
        &ids(&node, "q", 1).await.unwrap_err(),
        "has not registered since the node started",
    );
    drop(plugin);
    let plugin = plug(&node, GPU, Script::default()).await;
    assert_eq!(ids(&node, "q", 1).await.unwrap(), "c");
    assert_eq!(plugin.take_calls(), ["Allocate c"]);
    stop(node).await;

    let machine = Machine {
        boot_id: "second",
        ..machine
    };
    let node = machine.node("n1").await;
    node.expect_plugins([GPU].into_iter(), |_| false);
    assert_has(
        &ids(&node, "q", 1).await.unwrap_err(),
        "waiting for the device plug-in of a.io/gpu",
    );
    let plugin = plug(&node, GPU, Script::default()).await;
    assert_eq!(ids(&node, "q", 1).await.unwrap(), "c");
    assert_eq!(plugin.take_calls(), ["Allocate c"]);
    assert_eq!(ids(&node, "new", 1).await.unwrap(), "a");
    assert_has(
        &ids(&node, "p", 2).await.unwrap_err(),
        "of which 1 are free",
    );
}

#[actix::test]
async fn health_and_the_plugins_presence_decide_what_is_allocatable() {
    let machine = Machine::new();
    let node = machine.node("n1").await;
    let plugin = plug(&node, GPU, Script::default()).await;
    plugin.set_devices(&[("a", false), ("b", true)]);
    until_allocatable(&node, GPU, 1).await;
    assert_has(&node.troubles()[0].message, "lists 1 as unhealthy: a");
    assert_eq!(ids(&node, "p", 1).await.unwrap(), "b");
    drop(plugin);
    until_allocatable(&node, GPU, 0).await;
    assert_eq!(node.amounts().borrow()[GPU].capacity, Some(2));
}

#[actix::test]
async fn a_plugin_that_hangs_or_answers_nonsense_is_named_and_takes_no_device() {
    let machine = Machine {
        call_limit: Duration::from_secs(1),
        ..Machine::new()
    };
    let node = machine.node("n1").await;
    let plugin = plug(&node, GPU, Script::default()).await;
    for (fault, words) in [
        (None, "Allocate has failed: it has not answered within 1s"),
        (Some(Ok(Bytes::new())), "it has nothing for the container"),
        (Some(Ok(Bytes::from_static(&[0xff; 3]))), "makes no sense"),
        (
            Some(Err(grpc::Error::status(Code::Internal, "on fire"))),
            "on fire",
        ),
    ] {
        plugin.script.borrow_mut().faults.insert(ALLOCATE, fault);
        assert_has(&ids(&node, "p", 3).await.unwrap_err(), words);
        assert_has(&node.troubles()[0].message, words);
    }
    plugin.script.borrow_mut().faults.clear();
    assert_eq!(ids(&node, "q", 3).await.unwrap(), "a,b,c");
    assert_eq!(node.troubles(), []);

    let garbage = || Some(Ok(Bytes::from_static(&[0xff; 3])));
    for (method, fault, words) in [
        (GET_OPTIONS, garbage(), "GetDevicePluginOptions has failed"),
        (LIST_AND_WATCH, garbage(), "ListAndWatch has failed"),
        (LIST_AND_WATCH, None, "has not listed its devices"),
    ] {
        let script = Script {
            faults: [(method, fault)].into(),
            ..Script::default()
        };
        let other = FakePlugin::start(&mount(&node).await, "a.io/other", script).await;
        assert_eq!(other.is_err(), method == GET_OPTIONS);
        until(|| node.troubles().iter().any(|it| it.message.contains(words))).await;
        assert_has(
            &equip(&node, "r", "a.io/other", 1).await.unwrap_err(),
            words,
        );
    }
}

#[actix::test]
async fn a_wrong_registration_is_refused_with_its_cause() {
    let machine = Machine::new();
    let node = machine.node("n1").await;
    let socket = mount(&node).await.join("kubelet.sock");
    for (version, endpoint, name, words) in [
        ("v1alpha", "a.sock", GPU, "this node serves v1beta1"),
        ("v1beta1", "../a.sock", GPU, "must be the name of a socket"),
        (
            "v1beta1",
            "kubelet.sock",
            GPU,
            "must be the name of a socket",
        ),
        ("v1beta1", "a.sock", "cpu", "needs a domain"),
        ("v1beta1", "a.sock", "kubernetes.io/gpu", "needs a domain"),
    ] {
        let request = RegisterRequest {
            version: version.into(),
            endpoint: endpoint.into(),
            resource_name: name.into(),
        };
        let refusal = grpc::call::<()>(&socket, REGISTER, &request, machine.call_limit).await;
        assert_has(&refusal.unwrap_err().to_string(), words);
    }
    assert!(node.amounts().borrow().is_empty());
}

#[actix::test]
async fn each_node_of_a_machine_keeps_its_folder() {
    let machine = Machine::new();
    let (first, second) = (machine.node("n1").await, machine.node("n2").await);
    assert_eq!(mount(&first).await, machine.path("shared"));
    assert!(mount(&second).await.starts_with(machine.path("run/n2")));
    let _plugin = plug(&second, GPU, Script::default()).await;
    assert!(first.amounts().borrow().is_empty());
    stop(first).await;
    assert!(
        mount(&machine.node("n3").await)
            .await
            .starts_with(machine.path("run/n3")),
        "n1 may be restarting"
    );
    fs::remove_dir_all(machine.path("run/n1")).unwrap();
    stop(second).await;
    assert!(
        mount(&machine.node("n2").await)
            .await
            .starts_with(machine.path("run/n2")),
        "its pods have that folder"
    );
    assert_eq!(
        mount(&machine.node("n4").await).await,
        machine.path("shared")
    );
}

#[actix::test]
async fn the_folder_of_a_kubelet_is_left_alone() {
    for (is_running, had_node) in [(true, false), (false, false), (true, true)] {
        let machine = Machine::new();
        fs::create_dir(machine.path("shared")).unwrap();
        let sockets =
            ["shared/kubelet.sock", "shared/its-plugin.sock"].map(|path| machine.path(path));
        if had_node {
            stop(machine.node("n1").await).await;
            fs::remove_file(&sockets[0]).unwrap();
        }
        let _listeners =
            is_running.then_some(sockets.each_ref().map(|path| grpc::listen(path).unwrap()));
        assert!(
            mount(&machine.node("n1").await)
                .await
                .starts_with(machine.path("run/n1"))
        );
        for socket in &sockets {
            assert!(socket.exists());
            assert_eq!(grpc::is_served(socket).await, is_running);
        }
    }
}
