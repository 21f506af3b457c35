//! Tests which name a node takes, and when it may found a cluster.

use std::fs;

use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::cli::settings;

fn options(flags: &str) -> Run {
    let words = ["kagero", "run"]
        .into_iter()
        .chain(flags.split_whitespace());
    settings::parse_run(words.map(Into::into).collect()).unwrap()
}

fn machine() -> (TempDir, Host) {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name);
    let host = Host {
        name: "old".into(),
        ids: MachineIds {
            system: "a".into(),
            firmware: "b".into(),
        },
        data_root: path("lib"),
        run_root: path("run"),
        fixed_folders: vec![path("lib"), path("etc")],
    };
    (root, host)
}

fn identity(host: &Host, flags: &str) -> Identity {
    Identity::on(host, &options(flags)).unwrap()
}

/// The files of a voter of cluster 7, which are all that release 617c2f7c leaves.
fn write_state(Record { name, data_dir, .. }: &Record) {
    let members =
        json!({"cluster": 7, "members": {"voters": [{"name": name, "address": "127.0.0.1:7443"}]}});
    for file in ["members/1.json", "snapshots/2-0000000000000007.kagero"] {
        let path = data_dir.join(FOLDER).join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, members.to_string()).unwrap();
    }
}

async fn run(host: &Host, flags: &str) {
    let identity = identity(host, flags);
    identity.record_start().await;
    write_state(&identity.own);
    identity.record_cluster(async { Some(7) }, true).await;
}

#[actix::test]
async fn a_node_keeps_its_name_while_any_record_or_its_state_is_left() {
    for has_own_folder in [false, true] {
        let (root, mut host) = machine();
        let flag = format!("--data-dir {}/data", root.path().display());
        let flags = if has_own_folder { flag.as_str() } else { "" };
        run(&host, flags).await;
        host.name = "Not a name".into();
        for folder in identity(&host, flags).folders.iter().rev() {
            fs::write(folder.join(FILE), "").unwrap();
            let identity = identity(&host, flags);
            assert_eq!((identity.own.name.as_str(), identity.loss()), ("old", None));
        }
    }
}

#[actix::test]
async fn a_clone_takes_its_hosts_name_and_founds_nothing() {
    for (system, firmware, name) in [("x", "b", "new"), ("a", "x", "new"), ("a", "", "old")] {
        let (_root, mut host) = machine();
        run(&host, "").await;
        (host.name, host.ids.system, host.ids.firmware) =
            ("new".into(), system.into(), firmware.into());
        assert!(identity(&host, "").objection().is_some());
        run(&host, "").await;
        host.name = "newer".into();
        assert_eq!(identity(&host, "").own.name, name);
    }
}

#[actix::test]
async fn another_firmware_counts_until_the_node_is_in_its_cluster_again() {
    for (firmware, is_other) in [("b", false), ("", false), ("x", true)] {
        let (_root, mut host) = machine();
        run(&host, "").await;
        host.ids.firmware = firmware.into();
        identity(&host, "").record_start().await;
        assert_eq!(identity(&host, "").has_other_firmware(), is_other);
        run(&host, "").await;
        assert!(!identity(&host, "").has_other_firmware());
    }
}

#[test]
fn without_a_record_the_address_tells_a_renamed_machine_from_a_clone() {
    let (_root, mut host) = machine();
    write_state(&identity(&host, "").own);
    host.name = "new".into();
    assert_eq!(identity(&host, "").own.name, "old");
    let clone = identity(&host, "--listen 127.0.0.2:7443");
    assert!(clone.loss().unwrap().contains("`name: old`"));
    // The earlier release has already run under the new name.
    write_state(&clone.own);
    assert_eq!(identity(&host, "").own.name, "new");
}

#[actix::test]
async fn another_name_or_folder_names_the_earlier_one_at_each_start() {
    let (root, host) = machine();
    run(&host, "").await;
    fs::write(root.path().join("file"), "").unwrap();
    let folder = |name: &str| format!("--data-dir {}/{name}", root.path().display());
    for flags in [
        "--name other".to_owned(),
        folder("data"),
        folder("file/data"),
    ] {
        identity(&host, &flags).record_start().await;
        let loss = identity(&host, &flags).loss().unwrap();
        assert!(
            loss.contains("`name: old`") && loss.contains("lib/old`"),
            "{loss}"
        );
    }
}

#[actix::test]
async fn only_a_newly_added_init_gives_up_a_lost_folder() {
    for (before, after, objects) in [
        ("", "", true),
        ("--init", "--init", true),
        ("", "--init", false),
    ] {
        let (_root, host) = machine();
        run(&host, before).await;
        fs::remove_dir_all(&host.data_root).unwrap();
        assert_eq!(
            identity(&host, after).loss().is_some(),
            objects,
            "[{before}], then [{after}]"
        );
    }
}

#[actix::test]
async fn a_first_start_may_be_repeated_until_there_is_a_copy() {
    let (_root, host) = machine();
    let first = identity(&host, "");
    first.record_start().await;
    write_state(&first.own);
    assert!(identity(&host, "--name other").objection().is_some());
    fs::remove_dir_all(first.own.data_dir.join("state/snapshots")).unwrap();
    assert_eq!(identity(&host, "").objection(), None);
    fs::write(host.data_root.join(FILE), "{").unwrap();
    assert!(identity(&host, "").objection().unwrap().contains(FILE));
}

#[actix::test]
async fn a_second_node_is_free_and_leaves_the_first_its_record() {
    let (_root, host) = machine();
    run(&host, "").await;
    let _running = local_snapshots::lock(&host.data_root.join("old/state")).unwrap();
    assert_eq!(identity(&host, "--name second").objection(), None);
    run(&host, "--name second").await;
    assert_eq!(Record::read(&host.data_root).unwrap().unwrap().name, "old");
}

#[actix::test]
async fn without_local_snapshots_nothing_is_written() {
    let (root, host) = machine();
    let identity = identity(&host, "--local-snapshots false");
    identity.record_start().await;
    identity.record_cluster(async { Some(7) }, false).await;
    assert!(entries(root.path()).is_empty());
}

#[actix::test]
async fn turning_local_snapshots_off_empties_no_cluster() {
    let (_root, host) = machine();
    let objection = || identity(&host, "--init --local-snapshots false").objection();
    assert_eq!(objection(), None);
    run(&host, "--init").await;
    assert!(objection().unwrap().contains("`local-snapshots: false`"));
    fs::remove_dir_all(host.data_root.join("old/state")).unwrap();
    assert_eq!(objection(), None);
}

#[test]
fn nodes_that_share_a_machine_have_no_fixed_folder() {
    for (flags, is_installed, count) in [
        ("", false, 1),
        ("--name a --data-dir d", false, 1),
        ("--run-dir r --data-dir d", true, 2),
        ("--run-dir r --data-dir d", false, 0),
        ("--machine-id member-1", true, 0),
    ] {
        let mut options = options(flags);
        options.config = is_installed.then(|| CONFIG_FILE.into());
        assert_eq!(fixed_folders(&options).len(), count, "{flags}");
    }
}
