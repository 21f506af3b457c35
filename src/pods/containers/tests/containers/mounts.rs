//! Tests volumes: their order, their mount points, the propagation of later mounts, and the image's `VOLUME`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::PathBuf;

use kagero_containers::{ContainerDescription, ImageConfig, Mount, MountSource, Propagation};
use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount,
};

use crate::common::{Node, READ_ONLY, WRITABLE, shell, with_and_without_user_namespace};

/// A file system in memory, which is mounted on the host until this is dropped.
struct Mounted(PathBuf);

impl Mounted {
    fn new(path: PathBuf, kind: &str, propagation: MountPropagationFlags) -> Self {
        fs::create_dir(&path).unwrap();
        mount(kind, &path, kind, MountFlags::empty(), None).unwrap();
        mount_change(&path, propagation).unwrap();
        Self(path)
    }

    fn shared(path: PathBuf) -> Self {
        Self::new(path, "tmpfs", MountPropagationFlags::SHARED)
    }

    /// A mount of this file system in a container.
    fn at(&self, destination: &str, propagation: Propagation) -> Mount {
        Mount {
            propagation,
            ..Mount::new(destination, MountSource::Host(self.0.clone()), WRITABLE)
        }
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        unmount(&self.0, UnmountFlags::DETACH).unwrap();
    }
}

#[test]
fn mounts_inside_a_volume_are_visible_in_any_order() {
    let script = "cat /app/etc/app.conf; echo rows >/app/db/rows";
    with_and_without_user_namespace(script, |node, mut container| {
        for id in ["outer-first", "inner-first"] {
            let [outer, inner] =
                ["outer", "inner"].map(|name| node.directory.path().join(id).join(name));
            fs::create_dir_all(&outer).unwrap();
            fs::create_dir_all(&inner).unwrap();
            // Root needs its capabilities to create a mount point in another user's volume.
            chown(&outer, Some(1_000), Some(1_000)).unwrap();
            fs::write(inner.join("key"), "mine\n").unwrap();
            let file = MountSource::SubPath {
                directory: inner.clone(),
                path: "key".into(),
            };
            container.mounts = vec![
                Mount::new("/app//", MountSource::Host(outer.clone()), WRITABLE),
                Mount::new("/app/db", MountSource::Host(inner.clone()), WRITABLE),
                Mount::new("/app/etc/app.conf", file, READ_ONLY),
            ];
            if id == "inner-first" {
                container.mounts.reverse();
            }
            assert_eq!(node.run(id, &container).1, "mine\n", "{id}");
            assert_eq!(fs::read_to_string(inner.join("rows")).unwrap(), "rows\n");
            assert_eq!(fs::metadata(outer.join("etc")).unwrap().uid(), 0);
        }
    });
}

#[test]
fn created_directories_belong_to_the_containers_root() {
    let script = "stat -c %u:%g . /srv /srv/app; touch out /srv/app/out; chown -R 1000:1000 /srv";
    with_and_without_user_namespace(script, |node, mut container| {
        container.working_dir = Some("/home/ann/work".to_owned());
        container.mounts = vec![Mount::new(
            "/srv/app/data",
            MountSource::Memory { bytes: None },
            WRITABLE,
        )];
        assert_eq!(node.run("owner", &container).1, "0:0\n0:0\n0:0\n");
    });
}

#[test]
fn only_a_mount_that_asks_for_it_gets_later_mounts_of_the_host() {
    with_and_without_user_namespace("exec sleep 100", |node, mut container| {
        let volume = Mounted::shared(node.directory.path().join("volume"));
        container.mounts = vec![
            volume.at("/private", Propagation::Private),
            volume.at("/follows", Propagation::FromHost),
        ];
        node.start("web", &container);
        let _later = Mounted::shared(volume.0.join("later"));
        let script = "grep -o '/[a-z]*/later' /proc/mounts";
        assert_eq!(node.exec("web", script), "/follows/later\n");
    });
}

#[test]
fn only_a_shared_mount_passes_the_containers_mounts_to_the_host() {
    for runtime in [None, Some("/usr/sbin/runc")] {
        let node = Node::with_runtime(runtime);
        let volume = Mounted::shared(node.directory.path().join("volume"));
        let earlier = Mounted::shared(volume.0.join("earlier"));
        fs::write(earlier.0.join("file"), "").unwrap();
        fs::create_dir(volume.0.join("part")).unwrap();
        let part = Mount {
            source: MountSource::SubPath {
                directory: volume.0.clone(),
                path: "part".into(),
            },
            ..volume.at("/part", Propagation::Shared)
        };
        let script = "set -e; for path in /shared/a /part/b /follows/c /private/d; do
            mkdir $path; mount -t tmpfs none $path; touch $path/file; done";
        let container = ContainerDescription {
            capabilities_add: vec!["SYS_ADMIN".to_owned()],
            mounts: vec![
                part,
                volume.at("/shared", Propagation::Shared),
                volume.at("/follows", Propagation::FromHost),
                volume.at("/private", Propagation::Private),
            ],
            ..shell(script)
        };
        let (exit, output) = node.run("mounter", &container);
        assert_eq!(exit.code, Some(0), "{output}");
        let has_file = |path: &str| volume.0.join(path).join("file").exists();
        let found = ["earlier", "a", "part/b", "c", "d"].map(has_file);
        assert_eq!(found, [true, true, true, false, false], "{runtime:?}");
    }
}

#[test]
fn a_volume_that_cannot_do_what_the_mount_asks_names_the_remedy() {
    with_and_without_user_namespace("true", |node, mut container| {
        // Like NFS, ramfs cannot map owners.
        let path = node.directory.path().join("volume");
        let volume = Mounted::new(path, "ramfs", MountPropagationFlags::PRIVATE);
        let has_user_namespace = container.namespaces.users.is_some();
        let mut error_with = |propagation| {
            container.mounts = vec![volume.at("/v", propagation)];
            let started = node.try_start("web", &ImageConfig::default(), &container);
            started.err().map(|error| error.to_string())
        };
        for propagation in [Propagation::FromHost, Propagation::Shared] {
            let error = error_with(propagation).unwrap();
            assert!(error.contains("mount --make-rshared"), "{error}");
        }
        let advice = error_with(Propagation::Private).map(|text| text.contains("hostUsers: true"));
        assert_eq!(advice, has_user_namespace.then_some(true));
    });
}

#[test]
fn a_volume_of_the_image_is_a_writable_copy_on_the_hosts_disk() {
    let script = "cd /link; echo new >>seed; cat twin; touch /missing/file
        stat -c '%n %u:%g %a' . seed deep/pipe /missing; readlink deep/out; stat -c %Y deep
        grep -c ' overlay ' /proc/mounts; cat /pod/data/own";
    with_and_without_user_namespace(script, |node, mut container| {
        let (data, volume) = (node.layers[1].join("data"), node.directory.path().join("v"));
        for path in [data.join("deep"), volume.join("data")] {
            fs::create_dir_all(path).unwrap();
        }
        fs::write(volume.join("data/own"), "of the pod\n").unwrap();
        fs::write(data.join("seed"), "old\n").unwrap();
        fs::hard_link(data.join("seed"), data.join("twin")).unwrap();
        setxattr(data.join("seed"), "user.note", b"kept", XattrFlags::empty()).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, data.join("deep/pipe"), 0o600.into()).unwrap();
        symlink("/etc", data.join("deep/out")).unwrap();
        symlink("/data", node.layers[1].join("link")).unwrap();
        let deep = fs::File::open(data.join("deep")).unwrap();
        deep.set_modified(std::time::UNIX_EPOCH).unwrap();
        for (path, mode) in [(data.join("seed"), 0o640), (data, 0o2750)] {
            chown(&path, Some(1_000), Some(10)).unwrap();
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        }
        container.read_only_root = true;
        let copies = ["/link", "/missing", "/pod/data"];
        let copies = copies.map(|path| Mount::new(path, MountSource::CopyOfImage, WRITABLE));
        container.mounts = copies.to_vec();
        let of_pod = Mount::new("/pod", MountSource::Host(volume), WRITABLE);
        container.mounts.push(of_pod);
        let expected = "old\nnew\n. 1000:10 2750\nseed 1000:10 640\ndeep/pipe 0:0 600\n/missing 0:0 755\n/etc\n0\n1\nof the pod\n";
        for id in ["first", "again"] {
            assert_eq!(node.run(id, &container).1, expected, "{id}");
        }
        let [written, ..] = node.containers().written_paths("first").unwrap();
        let mut note = [0; 4];
        getxattr(written.join("0/seed"), "user.note", &mut note).unwrap();
        assert_eq!(&note, b"kept");
    });
}
