//! Tests volumes in a temporary directory.

use std::os::unix::fs::MetadataExt;

use kagero_agent::Propagation;

use super::*;

fn file(path: &str, content: &'static str) -> File {
    File {
        path: path.to_owned(),
        owner: None,
        mode: 0o640,
        content: content.into(),
    }
}

/// A pod's volume list with one volume, named `v`, that contains these files.
fn one_volume_with(files: Vec<File>) -> Vec<Volume> {
    let content = VolumeContent::Files(files);
    let name = "v".to_owned();
    vec![Volume {
        name,
        group: None,
        content,
    }]
}

#[test]
fn files_are_replaced_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
    store
        .write_blocking(
            "u",
            &one_volume_with(vec![file("a", "1"), file("d/b", "2")]),
        )
        .unwrap();
    store
        .write_blocking("u", &one_volume_with(vec![file("d/b", "3")]))
        .unwrap();
    let root = store.memory_dir("u").join("volumes/v");
    assert_eq!(fs::read_to_string(root.join("d/b")).unwrap(), "3");
    assert!(!root.join("a").exists());
    let mode = fs::metadata(root.join("d/b")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o640);
    store.remove_blocking("u").unwrap();
    assert!(!store.memory_dir("u").exists());
    store.remove_blocking("u").unwrap();
}

/// The names in a directory, with `..TIME` for a generation and `@` after a link.
fn names(dir: &Path) -> String {
    let name = |entry: io::Result<fs::DirEntry>| {
        let entry = entry.unwrap();
        match entry.file_name().into_string().unwrap() {
            name if name.starts_with("..2") => "..TIME".to_owned(),
            name if entry.path().is_symlink() => name + "@",
            name => name,
        }
    };
    let mut names: Vec<String> = fs::read_dir(dir).unwrap().map(name).collect();
    names.sort();
    names.join(" ")
}

#[test]
fn the_link_to_all_files_changes_exactly_when_a_file_changes() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
    let root = store.memory_dir("u").join("volumes/v");
    let write = |files| {
        store.write_blocking("u", &one_volume_with(files)).unwrap();
        fs::read_link(root.join("..data")).unwrap()
    };
    let first = write(vec![file("a", "0"), file("a", "1"), file("d/b", "2")]);
    assert_eq!(names(&root), "..TIME ..data@ a@ d@");
    assert_eq!(
        fs::read_link(root.join("d")).unwrap(),
        Path::new("..data/d")
    );
    assert_eq!(write(vec![file("a", "1"), file("d/b", "2")]), first);
    // What a process leaves that ends in the middle of a change.
    fs::create_dir_all(root.join("..new/a")).unwrap();
    fs::create_dir(root.join("..2020_01_01_00_00_00.1")).unwrap();
    let second = write(vec![file("a/x", "3"), file("d", "4")]);
    assert_ne!(second, first);
    assert_eq!(names(&root), "..TIME ..data@ a@ d@");
    assert_eq!(fs::read_to_string(root.join("a/x")).unwrap(), "3");
    assert_ne!(write(vec![file("d", "4")]), second);
    assert_eq!(names(&root), "..TIME ..data@ d@");
}

#[test]
fn a_volume_of_an_older_release_is_still_updated() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
    let root = store.memory_dir("u").join("volumes/v");
    fs::create_dir_all(root.join("d")).unwrap();
    for path in ["a", "d/b", "d/gone", "gone"] {
        fs::write(root.join(path), "old").unwrap();
    }
    let old_mode = fs::metadata(root.join("a")).unwrap().mode();
    let files = vec![file("a", "1"), file("d/b", "2"), file("new", "3")];
    store.write_blocking("u", &one_volume_with(files)).unwrap();
    assert_eq!(names(&root), "a d new");
    assert_eq!(fs::metadata(root.join("a")).unwrap().mode(), old_mode);
    assert_eq!(names(&root.join("d")), "b");
    let texts = ["a", "d/b", "new"].map(|path| fs::read_to_string(root.join(path)).unwrap());
    assert_eq!(texts, ["1", "2", "3"]);
}

#[test]
fn a_sub_path_outlives_a_change_of_the_files() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
    let write = |text| {
        let volumes = one_volume_with(vec![file("a", text), file("d/b", text)]);
        store.write_blocking("u", &volumes).unwrap();
    };
    write("old");
    let [of_file, of_dir] =
        ["a", "./d"].map(|path| store.resolve("u", &read_only_mount("/m", path)).unwrap());
    let mounted_inode = fs::metadata(&of_dir).unwrap().ino();
    write("new");
    assert_eq!(fs::metadata(&of_dir).unwrap().ino(), mounted_inode);
    for path in [of_file, of_dir.join("b")] {
        assert_eq!(fs::read_to_string(path).unwrap(), "new");
    }
    assert_eq!(names(&store.path("u", "v")), "..TIME ..data@ a@ d");
}

#[test]
fn an_empty_dir_keeps_the_mode_that_its_pod_has_set() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
    for (content, first_mode) in [
        (VolumeContent::Empty { memory: false }, 0o777),
        (VolumeContent::Memory { bytes: 1 << 20 }, 0o1777),
    ] {
        let mut volumes = one_volume_with(Vec::new());
        volumes[0].content = content;
        let write = || {
            store.write_blocking("u", &volumes).unwrap();
            fs::metadata(store.path("u", "v")).unwrap().mode() & 0o7777
        };
        let first = write();
        fs::set_permissions(store.path("u", "v"), fs::Permissions::from_mode(0o700)).unwrap();
        let second = write();
        store.remove_blocking("u").unwrap();
        assert_eq!((first, second), (first_mode, 0o700));
    }
}

#[test]
fn volumes_are_open_to_containers_but_their_parent_directories_are_closed() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    store
        .write_blocking("u", &one_volume_with(vec![file("d/b", "")]))
        .unwrap();
    let root = store.memory_dir("u").join("volumes/v");
    // The next write restores the mode, regardless of how the directory was created.
    fs::set_permissions(&root, fs::Permissions::from_mode(0o700)).unwrap();
    store
        .write_blocking("u", &one_volume_with(vec![file("d/b", "")]))
        .unwrap();
    let empty_dir = Volume {
        name: "e".to_owned(),
        group: None,
        content: VolumeContent::Empty { memory: false },
    };
    store.write_blocking("u", &[empty_dir]).unwrap();
    assert_eq!((mode(&root), mode(&root.join("d"))), (0o755, 0o755));
    let empty_dir = store.disk_dir("u").join("volumes/e");
    assert_eq!(mode(&empty_dir), 0o777);
    for closed_dir in ["run/pods", "run/pods/u", "data/pods", "data/pods/u"] {
        assert_eq!(mode(&dir.path().join(closed_dir)), 0o700, "{closed_dir}");
    }
    let mount = Mount {
        target: "/e".to_owned(),
        source: MountSource::Volume("e".to_owned()),
        sub_path: "a/b".to_owned(),
        read_only: false,
        propagation: Propagation::None,
    };
    assert_eq!(mode(&store.resolve("u", &mount).unwrap()), 0o777);
}

#[test]
fn a_file_path_outside_the_volume_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::new(dir.path(), dir.path());
    for path in ["../x", "/etc/x", "a/../../x"] {
        let result = store.write_blocking("u", &one_volume_with(vec![file(path, "")]));
        assert_eq!(result, Err(VolumeError::Path(path.to_owned())));
    }
}

#[test]
fn the_fs_group_may_read_files_and_write_to_an_empty_dir() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
    // Use the test's own group, because a process needs no privileges to give files to its own group.
    let group = fs::metadata(dir.path()).unwrap().gid();
    let mut volumes = one_volume_with(vec![file("d/key", "")]);
    if let VolumeContent::Files(files) = &mut volumes[0].content {
        files[0].mode = 0o400;
    }
    volumes.push(Volume {
        name: "e".to_owned(),
        group: None,
        content: VolumeContent::Empty { memory: true },
    });
    for volume in &mut volumes {
        volume.group = Some(group);
    }
    store.write_blocking("u", &volumes).unwrap();
    let root = store.memory_dir("u").join("volumes");
    let gid_and_mode = |path: &str| {
        let meta = fs::metadata(root.join(path)).unwrap();
        (meta.gid(), meta.mode() & 0o7777)
    };
    assert_eq!(gid_and_mode("v/d/key"), (group, 0o440));
    assert_eq!(gid_and_mode("v/d"), (group, 0o2755));
    assert_eq!(gid_and_mode("e"), (group, 0o2777));
}

#[test]
fn directories_are_created_up_to_the_path_limit() {
    let dir = tempfile::tempdir().unwrap();
    let deep = dir.path().join("a/".repeat(1_900));
    make_dirs(&deep, 0o700).unwrap();
    assert!(deep.is_dir());
    let too_long = dir.path().join("a/".repeat(1 << 19));
    assert!(make_dirs(&too_long, 0o700).is_err());
    trees::remove(&dir.path().join("a")).unwrap();
}

#[test]
fn large_files_leave_room_for_other_pods() {
    let dir = tempfile::tempdir().unwrap();
    let run = dir.path().join("run");
    fs::create_dir(&run).unwrap();
    mounted::mount_tmpfs(&run, 4 << 20).unwrap();
    if !mounted::is_mounted(&run).unwrap() {
        return; // mounting needs root
    }
    let store = VolumeStore::new(run, dir.path().join("data"));
    let large_volumes = one_volume_with(vec![File {
        content: vec![0_u8; 1 << 20].into(),
        ..file("a", "")
    }]);
    // The tmpfs has 4 MiB, of which 1 MiB is reserved for pods with small files. So the fourth pod fails, but the first
    // pod can still replace its file.
    let written =
        ["a", "b", "c", "d", "a"].map(|uid| store.write_blocking(uid, &large_volumes).is_ok());
    let small_write = store.write_blocking("e", &one_volume_with(vec![file("token", "t")]));
    let refused_write = store.write_blocking("d", &large_volumes);
    for uid in ["a", "b"] {
        store.write_blocking(uid, &one_volume_with(vec![])).unwrap();
    }
    let write_with_room = store.write_blocking("d", &large_volumes);
    mounted::unmount_all(dir.path()).unwrap();
    assert_eq!(written, [true, true, true, false, true]);
    small_write.unwrap();
    let message = refused_write.unwrap_err().to_string();
    assert!(message.contains("No space left on device"), "{message}");
    write_with_room.unwrap();
}

#[tokio::test]
async fn empty_dirs_on_disk_are_measured_without_following_links() {
    const MEBIBYTE: u64 = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
    let volumes =
        [("full", false), ("link", false), ("memory", true)].map(|(name, memory)| Volume {
            name: name.to_owned(),
            group: None,
            content: VolumeContent::Empty { memory },
        });
    for uid in ["u", "other"] {
        store.write_blocking(uid, &volumes).unwrap();
    }
    let root = store.disk_dir("u").join("volumes");
    fs::create_dir(root.join("full/deep")).unwrap();
    for path in ["full/a", "full/deep/b"] {
        fs::write(root.join(path), vec![1_u8; 1 << 20]).unwrap();
    }
    std::os::unix::fs::symlink(root.join("full"), root.join("link/out")).unwrap();

    let (disk, pods) = store.measure(&["u".to_owned(), "gone".to_owned()]).await;
    let disk = disk.unwrap();
    assert!(disk.available < disk.capacity, "{disk:?}");
    assert_eq!(pods.keys().collect::<Vec<_>>(), ["gone", "u"]);
    assert_eq!(pods["gone"], PodDiskUse::default());
    let bytes_by_volume = &pods["u"].volumes;
    assert_eq!(bytes_by_volume.keys().collect::<Vec<_>>(), ["full", "link"]);
    // Directories take some blocks too.
    assert_eq!(bytes_by_volume["full"] / MEBIBYTE, 2, "{bytes_by_volume:?}");
    assert!(bytes_by_volume["link"] < MEBIBYTE, "{bytes_by_volume:?}");
}

fn read_only_mount(target: &str, sub_path: &str) -> Mount {
    Mount {
        target: target.to_owned(),
        source: MountSource::Volume("v".to_owned()),
        sub_path: sub_path.to_owned(),
        read_only: true,
        propagation: Propagation::None,
    }
}

#[test]
fn mount_points_in_a_read_only_volume_are_made_and_survive_updates() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
    let write = |files| store.write_blocking("u", &one_volume_with(files)).unwrap();
    write(vec![file("a", "1"), file("d/b", "first")]);
    let mounts = [
        read_only_mount("/app/tls/deep", ""),
        read_only_mount("/app/tls", "d"),
        read_only_mount("/app/new/file", "a"),
        read_only_mount("/app/d/b", "a"),
        read_only_mount("/app", ""),
    ];
    store.make_mount_points("u", &mounts).unwrap();
    let root = store.path("u", "v");
    let points =
        ["tls", "d/deep", "new/file", "d/b"].map(|path| fs::File::open(root.join(path)).unwrap());
    assert!(root.join("tls").is_dir() && root.join("new/file").is_file());
    assert!(!root.join("tls/deep").exists());
    write(vec![file("d/b", "2")]);
    assert_eq!(fs::read_to_string(root.join("d/b")).unwrap(), "2");
    write(Vec::new());
    assert_eq!(fs::read_to_string(root.join("d/b")).unwrap(), "");
    for point in points {
        assert_ne!(point.metadata().unwrap().nlink(), 0, "{point:?}");
    }
}

#[test]
fn no_mount_point_is_made_outside_the_pods_own_volumes() {
    let (dir, host) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
    store
        .write_blocking("u", &one_volume_with(vec![file("a", "1")]))
        .unwrap();
    std::os::unix::fs::symlink(host.path(), store.path("u", "v").join("link")).unwrap();
    let source = MountSource::HostPath {
        path: host.path().display().to_string(),
        create: false,
    };
    let mounts = [
        Mount {
            source,
            ..read_only_mount("/host", "")
        },
        read_only_mount("/host/new", ""),
        read_only_mount("/app", ""),
        read_only_mount("/app/link/new", ""),
        read_only_mount("/app/link/file", "a"),
        read_only_mount("/app/../up", ""),
    ];
    store.make_mount_points("u", &mounts).unwrap();
    assert_eq!(fs::read_dir(host.path()).unwrap().count(), 0);
    assert!(!store.path("u", "up").exists());
}
