//! Tests of the choice of devices, and of CDI files.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;

use super::cdi::{SpecFile, resolve};
use super::*;

const GPU: &str = "a.io/gpu";

fn minutes(count: u64) -> Duration {
    Duration::from_secs(60 * count)
}

/// With the healthy devices `a` to `d`.
fn ledger() -> Ledger {
    let mut ledger = Ledger::default();
    ledger.register(GPU, minutes(0)).unwrap();
    ledger.on_listed(
        GPU,
        ["a", "b", "c", "d"].map(|id| (id.to_owned(), true)).into(),
        minutes(0),
    );
    ledger
}

/// A container whose name begins with `init` is an init container.
fn take(
    ledger: &mut Ledger,
    uid: &str,
    container: &str,
    count: usize,
    preferred: &[&str],
) -> Result<String, Shortage> {
    let is_init = container.starts_with("init");
    let wish = Wish {
        uid: uid.to_owned(),
        container: container.to_owned(),
        is_init,
        counts: [(GPU.to_owned(), count)].into(),
    };
    let preferred: Vec<String> = preferred.iter().map(ToString::to_string).collect();
    let ids = ledger.choice(&wish, GPU)?.settle(&preferred);
    let text = ids.iter().map(String::as_str).collect();
    ledger.record(
        uid,
        Holding {
            container: wish.container,
            is_init,
            resource: GPU.to_owned(),
            ids,
            grant: Grant::default(),
            needs_pre_start: false,
        },
    );
    Ok(text)
}

#[test]
fn a_pod_takes_over_the_devices_of_its_init_containers_and_not_of_its_sidecars() {
    let mut ledger = ledger();
    assert_eq!(take(&mut ledger, "p", "init-1", 2, &[]).unwrap(), "ab");
    assert_eq!(take(&mut ledger, "p", "sidecar", 1, &["d"]).unwrap(), "a");
    assert_eq!(take(&mut ledger, "q", "c", 1, &["b"]).unwrap(), "c");
    assert_eq!(take(&mut ledger, "p", "init-2", 2, &[]).unwrap(), "bd");
    assert_eq!(take(&mut ledger, "p", "one", 1, &[]).unwrap(), "b");
    assert_eq!(take(&mut ledger, "p", "two", 1, &[]).unwrap(), "d");
    assert!(matches!(
        take(&mut ledger, "r", "c", 1, &[]),
        Err(Shortage::TooFew { available: 0, .. })
    ));
    assert!(ledger.release(|uid| uid != "p"));
    assert_eq!(take(&mut ledger, "r", "c", 3, &[]).unwrap(), "abd");
}

#[test]
fn a_preference_gives_neither_unknown_devices_nor_too_many() {
    let mut ledger = ledger();
    assert_eq!(
        take(&mut ledger, "p", "c", 2, &["x", "d", "d"]).unwrap(),
        "ad"
    );
    assert_eq!(
        take(&mut ledger, "q", "c", 1, &["a", "c", "b"]).unwrap(),
        "c"
    );
}

#[test]
fn a_plugin_that_has_left_is_missed_only_by_pods_and_is_forgotten_without_them() {
    let mut ledger = ledger();
    ledger.on_left(GPU, minutes(1));
    assert_eq!(
        ledger.amounts()[GPU],
        Amounts {
            capacity: Some(4),
            allocatable: 0
        }
    );
    assert!(!ledger.on_wanted(BTreeSet::new(), minutes(5)));
    assert_eq!(ledger.troubles(), []);
    assert!(!ledger.on_wanted([GPU.to_owned()].into(), minutes(60)));
    assert!(ledger.troubles()[0].message.contains("has left"));
    assert!(ledger.on_wanted(BTreeSet::new(), minutes(60)));
    assert!(ledger.amounts().is_empty());
}

#[test]
fn a_list_that_makes_no_sense_offers_nothing_until_the_next() {
    let mut ledger = ledger();
    ledger.on_listed(GPU, vec![(String::new(), true)], minutes(1));
    assert!(matches!(
        take(&mut ledger, "p", "c", 1, &[]),
        Err(Shortage::NoPlugin { .. })
    ));
    assert!(!ledger.on_wanted(BTreeSet::new(), minutes(60)));
    assert!(ledger.troubles()[0].message.contains("without an id"));
    ledger.on_listed(
        GPU,
        [("a", true), ("a", false), ("b", true), ("b", true)]
            .map(|(id, it)| (id.to_owned(), it))
            .into(),
        minutes(61),
    );
    assert_eq!(
        ledger.amounts()[GPU],
        Amounts {
            capacity: Some(2),
            allocatable: 1
        }
    );
}

fn file(path: &str, priority: usize, text: &str) -> SpecFile {
    SpecFile {
        path: path.to_owned(),
        priority,
        content: Ok(text.into()),
    }
}

#[test]
fn a_cdi_file_gives_its_common_edits_once() {
    let text = "
cdiVersion: 0.7.0
kind: a.io/gpu
devices:
- {name: 0, containerEdits: {deviceNodes: [{path: /dev/card, hostPath: /dev/card0, permissions: rw, gid: 44}]}}
- {name: one, containerEdits: {env: [A=b=c], additionalGids: [0, 44], deviceNodes: [{path: /dev/n, type: c, major: 1, minor: 3}]}}
- {name: unused, containerEdits: {intelRdt: {closID: x}}}
containerEdits:
  mounts: [{hostPath: /lib/a.so, containerPath: /usr//lib/a.so, options: [ro, nosuid, nodev, rbind]}]
  hooks: [{hookName: createContainer, path: /bin/hook, args: [hook, links]}]
";
    let edits = resolve(
        &["a.io/gpu=0", "a.io/gpu=one", "a.io/gpu=0"],
        &[file("bad", 0, "{"), file("a", 0, text)],
    )
    .unwrap();
    assert_eq!(
        json!([edits.env, edits.groups]),
        json!([[["A", "b=c"]], [44]])
    );
    assert_eq!(
        (&*edits.mounts[0].target, edits.mounts[0].read_only),
        ("/usr/lib/a.so", true)
    );
    assert_eq!(edits.attachments.hooks.len(), 1);
    let card = DeviceFile {
        owner: Owner::Given(None, Some(44)),
        ..DeviceFile::new("/dev/card", "/dev/card0", "rw").unwrap()
    };
    let null = DeviceFile {
        owner: Owner::Given(None, None),
        number: Some(('c', 1, 3)),
        ..DeviceFile::new("/dev/n", "/dev/n", "rwm").unwrap()
    };
    assert_eq!(edits.attachments.devices, [card, null]);
}

#[test]
fn a_cdi_device_that_is_absent_ambiguous_or_unsupported_is_named() {
    let with = |path, priority, edits: &str| {
        file(
            path,
            priority,
            &format!("{{kind: a.io/gpu, devices: [{{name: x, containerEdits: {edits}}}]}}"),
        )
    };
    let resolve = |files: &[SpecFile]| resolve(&["a.io/gpu=x"], files);
    assert_eq!(
        resolve(&[
            with("run", 1, "{env: [A=run]}"),
            with("etc", 0, "{env: [A=etc]}")
        ])
        .unwrap()
        .env[0]
            .1,
        "run"
    );
    for (files, words) in [
        (vec![file("torn.json", 0, "{")], "torn.json cannot be read"),
        (
            vec![with("etc/v.yaml", 0, "{}"), file("run/v.yaml", 1, "{")],
            "run/v.yaml cannot be read",
        ),
        (
            vec![with("a", 0, "{}"), with("b", 0, "{}")],
            "a and b both describe",
        ),
        (vec![with("a", 0, "{netDevices: []}")], "netDevices"),
        (
            vec![with("a", 0, "{mounts: [{type: tmpfs, containerPath: /t}]}")],
            "only bind mounts",
        ),
        (
            vec![with("a", 0, "{deviceNodes: [{path: dev/x}]}")],
            "not absolute",
        ),
        (
            vec![with(
                "a",
                0,
                "{deviceNodes: [{path: /dev/x, permissions: x}]}",
            )],
            "other letters",
        ),
        (
            vec![with("a", 0, "{hooks: [{hookName: later, path: /h}]}")],
            "hookName",
        ),
    ] {
        let error = resolve(&files).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn an_annotation_names_cdi_devices_too() {
    let mut grant = Grant {
        cdi_devices: vec!["a.io/gpu=0".to_owned()],
        ..Grant::default()
    };
    let annotations = [("cdi.k8s.io/a_1", "a.io/gpu=1,a.io/gpu=2"), ("other", "x")];
    grant.edits.attachments.annotations = annotations
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
    assert!(
        grant
            .all_cdi_devices()
            .eq(["a.io/gpu=0", "a.io/gpu=1", "a.io/gpu=2"])
    );
}

#[test]
fn after_a_reboot_a_pod_gets_no_device_that_another_still_awaits() {
    let wish = |uid: &str| Wish {
        uid: uid.to_owned(),
        container: "c".to_owned(),
        is_init: false,
        counts: [(GPU.to_owned(), 1)].into(),
    };
    let holding = |id: &str| Holding {
        container: "c".to_owned(),
        is_init: false,
        resource: GPU.to_owned(),
        ids: [id.to_owned()].into(),
        grant: Grant::default(),
        needs_pre_start: false,
    };
    let former = Holdings::from([("p".to_owned(), vec![holding("a")])]);
    let mut ledger = Ledger::restored(Holdings::new(), former, minutes(0));
    ledger.register(GPU, minutes(0)).unwrap();
    ledger.on_listed(
        GPU,
        vec![("a".into(), true), ("b".into(), true)],
        minutes(0),
    );
    let unawaited =
        |ledger: &Ledger| ledger.unawaited(GPU, &ledger.choice(&wish("r"), GPU).unwrap());
    assert_eq!(unawaited(&ledger), ["b"]);
    ledger.record("q", holding("b"));
    assert_eq!(
        ledger.for_next_boot().into_keys().collect::<Vec<_>>(),
        ["p", "q"]
    );
    ledger.on_called("p", GPU, "Allocate", Some("no".into()));
    assert_eq!((unawaited(&ledger).len(), ledger.troubles().len()), (0, 1));
    ledger.release(|uid| uid == "q");
    assert_eq!(
        (unawaited(&ledger), ledger.troubles()),
        (vec!["a".to_owned()], Vec::new())
    );
}

#[test]
fn a_volume_may_cover_a_device_only_with_the_same_file() {
    let mut edits = Edits::default();
    edits
        .add_mount("/dev", "/dev", false, crate::Propagation::None)
        .unwrap();
    for (path, is_visible) in [
        ("/dev/ttyUSB3", true),
        ("/dev/meter", false),
        ("/meter", true),
    ] {
        let mut attachments = Attachments::default();
        attachments.add_device(DeviceFile::new(path, "/dev/ttyUSB3", "rw").unwrap());
        assert_eq!(
            attachments.check_visible(&edits.mounts).is_ok(),
            is_visible,
            "{path}"
        );
    }
}
