//! Tests of the names, the rotation and the removal of pods' logs.

use std::io::Write;

use super::*;

const UID: &str = "0a1b2c3d-0000-4000-8000-00000000000f";

/// Creates a container's directory and its log in `root`. Returns the paths of both.
fn create(root: &Path, pod: &str, container: &str) -> (PathBuf, PathBuf) {
    let directory = root.join(format!("directory-of-{container}"));
    fs::create_dir(&directory).unwrap();
    let log = PodLog {
        root: root.join("log"),
        namespace: "shop".into(),
        pod: pod.into(),
        uid: UID.into(),
        container: container.into(),
        attempt: 2,
    };
    log.create(&directory).unwrap();
    (directory, log.path())
}

fn count(directory: PathBuf) -> usize {
    entries(&directory).count()
}

#[test]
fn a_log_has_the_kubelets_names_and_ends_with_its_container() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let (main, path) = create(root, "web", "main");
    let (side, _) = create(root, "web", "side");
    assert_eq!(
        path,
        root.join(format!("log/pods/shop_web_{UID}/main/2.log"))
    );
    assert_eq!(resolve(main.join(LOG)), path);
    let link = shipper_link(&path).unwrap();
    assert_eq!(fs::read_link(&link).unwrap(), path);
    let id = name_of(&link).strip_prefix("web_shop_main-").unwrap();
    let id = id.strip_suffix(".log").unwrap();
    assert!(id.len() == 64 && id.bytes().all(|digit| digit.is_ascii_hexdigit()));

    for second in [0, 61] {
        rotate(&path, Timestamp::from_second(second).unwrap()).unwrap();
    }
    let rotated: Vec<_> = rotated_logs(&path).collect();
    assert_eq!(rotated, [path.with_file_name("2.log.19700101-000101")]);

    remove(&main).unwrap();
    assert_eq!(count(root.join(format!("log/pods/shop_web_{UID}"))), 1);
    for _ in 0..2 {
        remove(&side).unwrap();
    }
    assert_eq!(count(root.join("log/pods")), 0);
    assert_eq!(count(root.join("log/containers")), 0);
}

#[test]
fn the_longest_names_fit() {
    let root = tempfile::tempdir().unwrap();
    let (directory, path) = create(root.path(), &"p".repeat(253), &"c".repeat(63));
    assert!(path.is_file() && shipper_link(&path).unwrap().is_file());
    remove(&directory).unwrap();
    assert_eq!(count(root.path().join("log/containers")), 0);
}

#[test]
fn the_agent_rotates_only_for_an_older_keeper() {
    let root = tempfile::tempdir().unwrap();
    let (directory, path) = create(root.path(), "web", "main");
    let (link, now) = (directory.join(LOG), Timestamp::UNIX_EPOCH);
    let fill = || open_for_append(&link).unwrap().set_len(FILE_BYTES_MAX);
    fill().unwrap();
    rotate_for_older_keeper(&directory, now).unwrap();
    // This is what the older keeper does with a full file.
    fs::rename(&link, link.with_extension("1")).unwrap();
    open_for_append(&link).unwrap().write_all(b"next").unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"next");

    assert_eq!(take_over(link.clone()).unwrap(), path);
    fill().unwrap();
    rotate_for_older_keeper(&directory, now).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().len(), FILE_BYTES_MAX);
}

#[test]
fn only_old_logs_without_a_container_are_orphans() {
    let root = tempfile::tempdir().unwrap();
    let (_, kept) = create(root.path(), "web", "main");
    let (directory, orphan) = create(root.path(), "job", "work");
    fs::remove_dir_all(directory).unwrap();
    let logs = root.path().join("log");
    PodLog::prepare(&logs).unwrap();
    assert!(orphan.exists());
    remove_orphans(&logs, i64::MAX).unwrap();
    assert!(kept.exists() && !orphan.exists());
    assert_eq!(count(logs.join("pods")), 1);
}
