//! The engine of backups, with the real child process and a store in a folder. `restic` is the judge.

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use kagero_interfaces::repositories::{Capture, Engine, Failure, Files, Repository, Version};
use kagero_interfaces::volumes::VolumeStore;
use kagero_restic::Restic;

use crate::upgrade::{DESCRIBE_VOLUME, RELEASES};

/// That of the repository in the fixture of c41cf81e.
const PASSWORD: &str = "a779a080668c313909f96e89f6504f5cc6a1c324accd42657c6319576b8b460e";

fn shell(dir: impl AsRef<Path>, script: impl AsRef<OsStr>) -> String {
    let mut bash = Command::new("bash");
    bash.current_dir(dir)
        .env("LC_ALL", "C")
        .env("RESTIC_PASSWORD", PASSWORD);
    let output = bash
        .args(["-eo", "pipefail", "-c"])
        .arg(script)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// All that must come back.
fn describe(folder: &Path) -> String {
    let script = r"find . -printf '%p %y %m %U:%G %T@ %n %l\n' | sort
        find . -type f -exec md5sum {} + | sort; getfattr -RPhd -m '^user|^trusted' . | sort
        find . -type c -exec stat -c '%n %t:%T' {} + | sort";
    shell(folder, script)
}

fn cut() -> Failure {
    Failure::Refused("cut".to_owned())
}

struct Store {
    dir: PathBuf,
    /// How many more changes succeed.
    changes_left: Cell<usize>,
    written_bytes: Cell<usize>,
    reads: Cell<usize>,
}

impl Store {
    fn change(&self, name: &str) -> Result<PathBuf, Failure> {
        self.changes_left
            .set(self.changes_left.get().checked_sub(1).ok_or_else(cut)?);
        Ok(self.dir.join(name))
    }

    fn below(&self, folder: &Path) -> Vec<(String, u64)> {
        let mut files = Vec::new();
        for entry in fs::read_dir(self.dir.join(folder)).into_iter().flatten() {
            let entry = entry.unwrap();
            let (name, metadata) = (folder.join(entry.file_name()), entry.metadata().unwrap());
            files.extend(self.below(&name));
            files.extend(
                metadata
                    .is_file()
                    .then(|| (name.display().to_string(), metadata.len())),
            );
        }
        files
    }
}

#[async_trait(?Send)]
impl Files for Store {
    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Failure> {
        Ok(self.below(Path::new(folder)))
    }

    async fn read(&self, name: &str, part: Option<Range<u64>>) -> Result<Option<Bytes>, Failure> {
        self.reads.update(|reads| reads + 1);
        let (part, file) = (
            part.unwrap(),
            fs::read(self.dir.join(name)).map(Bytes::from),
        );
        Ok(file
            .ok()
            .map(|file| file.slice(part.start as usize..file.len().min(part.end as usize))))
    }

    async fn write(&self, name: &str, pieces: Vec<Bytes>) -> Result<(), Failure> {
        // An index that did not wait for its packs would overtake them.
        if name.starts_with("data/") {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let (path, content) = (self.change(name)?, pieces.concat());
        assert!(!path.exists(), "{name} is overwritten");
        self.written_bytes.update(|bytes| bytes + content.len());
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
        Ok(())
    }

    async fn remove(&self, name: &str) -> Result<(), Failure> {
        fs::remove_file(self.change(name)?).unwrap();
        Ok(())
    }
}

struct Rig {
    dir: tempfile::TempDir,
    engine: Restic,
    volumes: VolumeStore,
    folder: PathBuf,
    store: Rc<Store>,
}

impl Rig {
    /// The script fills the volume.
    async fn new(script: &str) -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let volumes = VolumeStore::new(dir.path().join("run"), dir.path().join("data"));
        let folder = PathBuf::from(volumes.make_folder("v", None).await.unwrap());
        shell(&folder, script);
        let store = Rc::new(Store {
            dir: dir.path().join("store"),
            changes_left: Cell::new(usize::MAX),
            written_bytes: Cell::new(0),
            reads: Cell::new(0),
        });
        let program = Path::new(env!("CARGO_BIN_EXE_kagero")).into();
        Self {
            dir,
            engine: Restic { program },
            volumes,
            folder,
            store,
        }
    }

    fn repository(&self) -> Repository {
        Repository {
            name: "store".to_owned(),
            password: PASSWORD.to_owned(),
            files: self.store.clone(),
        }
    }

    fn capture(&self) -> Box<dyn Capture> {
        self.engine.capture(self.repository(), &self.volumes, "v")
    }

    async fn save(&self) -> Result<Version, Failure> {
        let mut capture = self.capture();
        capture.upload_ahead().await?;
        capture.hold().await?;
        capture.finish().await
    }

    async fn restore(&self, version: &Version) -> Result<PathBuf, Failure> {
        let progress = Rc::new(Cell::new(0));
        let content = self
            .engine
            .read(self.repository(), &version.id, Rc::clone(&progress));
        let pieces: Vec<io::Result<Bytes>> = content.map_ok(Ok).try_collect().await?;
        assert_eq!(progress.get(), version.bytes);
        self.volumes.remove_folder("back").await.unwrap();
        let unpacked = self
            .volumes
            .unpack_folder("back", None, stream::iter(pieces).boxed_local());
        Ok(unpacked.await.unwrap().into())
    }

    async fn stamp(&self) -> u64 {
        self.engine.stamp(&self.volumes, "v").await.unwrap()
    }

    async fn verify(&self, version: &Version) -> Result<u64, Failure> {
        self.engine
            .verify(self.repository(), &version.id, u64::MAX)
            .await
    }

    async fn assert_restores(&self, version: &Version, expected: &str) {
        assert_eq!(describe(&self.restore(version).await.unwrap()), expected);
        let restic = "restic --repo store --no-cache --no-lock";
        let id = &version.id;
        shell(
            &self.dir,
            format!("{restic} check --read-data; rm -rf out; {restic} restore {id} --target out"),
        );
        assert_eq!(describe(&self.dir.path().join("out/volume")), expected);
    }
}

#[actix::test]
async fn everything_in_a_folder_comes_back_and_is_uploaded_once() {
    let rig = Rig::new(
        r#"mkdir -p empty a/b a.b; echo '{"nodes":[]}' >like-a-directory; echo x >a/b/$(printf %0200d 0)
        head -c 700000 /dev/urandom >table; ln table a/same; setfattr -n user.a -v 0x0a00ff table
        touch $'a\n"\\\xff' .wh.table; ln -s /etc out; ln -s $'\xfe' odd; mkfifo pipe
        echo start >sparse; truncate -s 2M sparse; echo middle >>sparse; truncate -s 4M sparse
        mknod whiteout c 0 0; mknod null c 1 3; setfattr -n trusted.overlay.opaque -v y a; setfattr -n user.a=b table
        chown 999:4000000000 . table; chmod 4640 table; chmod 3770 empty; chmod 700 ."#,
    )
    .await;
    rig.save().await.unwrap();
    rig.store.written_bytes.set(0);
    let version = rig.save().await.unwrap();
    assert!(rig.store.written_bytes.get() < 1000, "more than a snapshot");
    assert_eq!(rig.store.below(Path::new("snapshots")).len(), 2);
    rig.engine
        .prune(rig.repository(), std::slice::from_ref(&version.id))
        .await
        .unwrap();
    rig.assert_restores(&version, &describe(&rig.folder)).await;
    let sparse = rig.folder.with_file_name("back").join("sparse");
    assert!(sparse.metadata().unwrap().blocks() * 512 < 1 << 20);
    assert!(rig.verify(&version).await.unwrap() > 700_000);
}

#[actix::test]
async fn a_stamp_is_never_equal_across_a_change() {
    const MAPPER: &str = "import mmap, os
page = mmap.mmap(os.open('table', os.O_RDWR), 0)
while os.read(0, 1):
    page[0] += 1
    os.write(1, b'.')";
    const CHANGES: [&str; 5] = [
        "",
        "touch -r table ../time; echo ROWS >table; touch -r ../time table",
        "setfattr -n user.a table",
        "chmod 600 table",
        "mv table other",
    ];
    let mut rigs = Vec::new();
    for _ in CHANGES {
        rigs.push(Rig::new("echo rows >table").await);
    }
    let mut mapper = Command::new("python3");
    mapper.args(["-c", MAPPER]).current_dir(&rigs[0].folder);
    mapper.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut mapper = mapper.spawn().unwrap();
    let mut write_mapped = || {
        mapper.stdin.as_mut().unwrap().write_all(b".").unwrap();
        let output = mapper.stdout.as_mut().unwrap();
        output.read_exact(&mut [0]).unwrap();
    };
    write_mapped();
    assert_eq!(rigs[0].stamp().await, 0, "the next write may get this time");
    let settle = || tokio::time::sleep(Duration::from_millis(3_100));
    settle().await;
    let mut stamps = Vec::new();
    for (rig, change) in rigs.iter().zip(CHANGES) {
        let stamp = rig.stamp().await;
        assert_eq!(rig.stamp().await, stamp);
        stamps.push(stamp);
        shell(&rig.folder, change);
    }
    write_mapped();
    settle().await;
    for ((rig, change), before) in rigs.iter().zip(CHANGES).zip(stamps) {
        let after = rig.stamp().await;
        assert!(before != 0 && after != 0 && before != after, "{change:?}");
    }
    mapper.wait().unwrap();
}

#[actix::test]
async fn a_changed_page_costs_a_small_piece_also_with_pruning() {
    const PAGES: u64 = 1024;
    const CHANGES: u64 = 40;
    let rig = Rig::new("head -c 4M /dev/urandom >table").await;
    let mut version = rig.save().await.unwrap();
    let table = File::options().write(true).open(rig.folder.join("table"));
    let table = table.unwrap();
    rig.store.written_bytes.set(0);
    let changes: Vec<u64> = (0..12 * CHANGES).collect();
    for round in changes.chunks(CHANGES as usize) {
        for change in round {
            let page = (change * change * 7_919 + change * 389) % 1_000_003 % PAGES;
            let row = change.to_le_bytes();
            table.write_all_at(&row, page * 4096).unwrap();
        }
        version = rig.save().await.unwrap();
        let kept = [version.id.clone()];
        rig.engine.prune(rig.repository(), &kept).await.unwrap();
    }
    let per_change = rig.store.written_bytes.get() / changes.len();
    assert!(per_change < 25_000, "{per_change}");
    let stored = rig.store.below(Path::new("data"));
    assert!(stored.iter().map(|file| file.1).sum::<u64>() < 9_000_000);
    rig.store.reads.set(0);
    rig.assert_restores(&version, &describe(&rig.folder)).await;
    let reads = rig.store.reads.get();
    assert!(reads < 40, "{reads} requests for 256 pieces");
}

#[actix::test]
async fn an_insertion_costs_only_the_pieces_around_it() {
    let rig = Rig::new("head -c 3000000 /dev/urandom >../rows; cp ../rows dump").await;
    rig.save().await.unwrap();
    shell(&rig.folder, "cat <(echo first) ../rows >dump");
    rig.store.written_bytes.set(0);
    let version = rig.save().await.unwrap();
    assert!(rig.store.written_bytes.get() < 2_000_000);
    rig.assert_restores(&version, &describe(&rig.folder)).await;
}

#[actix::test]
async fn a_version_has_the_moment_of_the_hold() {
    // The pause lets the files settle, so that their times are trusted.
    let rig = Rig::new(
        "head -c 1500000 /dev/urandom >idle; mkdir -p d a/{still/empty,less,more/deep,mode} z
        echo old | tee same gone sly {d,z,a/{still,less,more/deep,mode}}/f; sleep 3.1",
    )
    .await;
    rig.capture().finish().await.unwrap();
    shell(&rig.folder, "head -c 1500000 /dev/urandom >busy");
    let mut capture = rig.capture();
    capture.upload_ahead().await.unwrap();
    for name in ["idle", "busy"] {
        let file = File::options()
            .write(true)
            .open(rig.folder.join(name))
            .unwrap();
        file.write_all_at(b"changed", 600_000).unwrap();
        file.write_all_at(b"longer", 1_900_000).unwrap();
    }
    // `new` is more than is held in memory.
    let changes =
        "touch -r sly gone; echo new >sly; touch -r gone sly; rm gone; mv d e; ln -s /etc d
        rm a/less/f; echo new >>a/more/deep/f; chmod 700 a/mode; head -c 9M <(yes) >new";
    shell(&rig.folder, changes);
    let expected = describe(&rig.folder);
    capture.hold().await.unwrap();
    shell(
        &rig.folder,
        "truncate -s 300000 idle busy; echo later | tee same new sly; rm -r e",
    );
    rig.assert_restores(&capture.finish().await.unwrap(), &expected)
        .await;
    assert!(capture.finish().await.is_err(), "that moment is gone");
    rig.assert_restores(&rig.save().await.unwrap(), &describe(&rig.folder))
        .await;
}

#[actix::test]
async fn a_cut_at_any_step_of_saving_or_pruning_does_no_harm() {
    let rig = Rig::new("head -c 50000 /dev/urandom >garbage; echo rows >table").await;
    for step in 0..usize::MAX {
        shell(&rig.dir, "rm -rf store");
        rig.store.changes_left.set(step);
        let result = rig.save().await;
        rig.store.changes_left.set(usize::MAX);
        let Err(failure) = result else { break };
        assert_eq!(failure, cut());
        rig.assert_restores(&rig.save().await.unwrap(), &describe(&rig.folder))
            .await;
    }
    shell(&rig.folder, "rm garbage");
    let version = rig.save().await.unwrap();
    let kept = [version.id.clone()];
    shell(&rig.dir, "cp -r store unpruned");
    for step in 0..usize::MAX {
        shell(&rig.dir, "rm -r store; cp -r unpruned store");
        rig.store.changes_left.set(step);
        let result = rig.engine.prune(rig.repository(), &kept).await;
        rig.store.changes_left.set(usize::MAX);
        let Err(failure) = result else { break };
        assert_eq!(failure, cut());
        rig.verify(&version).await.unwrap();
        rig.save().await.unwrap();
        rig.engine.prune(rig.repository(), &kept).await.unwrap();
        rig.verify(&version).await.unwrap();
    }
    rig.assert_restores(&version, &describe(&rig.folder)).await;
    let bytes: u64 = rig
        .store
        .below(Path::new(""))
        .iter()
        .map(|file| file.1)
        .sum();
    assert!(bytes < 10_000, "{bytes}");
}

#[actix::test]
async fn a_missing_or_changed_file_is_named_and_not_built_on() {
    let rig = Rig::new("head -c 5000 /dev/urandom >table").await;
    let version = rig.capture().finish().await.unwrap();
    let mut files = rig.store.below(Path::new(""));
    files.retain(|(name, _)| !name.starts_with("keys/"));
    assert_eq!(files.len(), 5, "{files:?}");
    for (name, _) in files {
        let path = rig.store.dir.join(&name);
        let is_named = |failure: Failure| {
            let name = if name.starts_with("index/") {
                "index/"
            } else {
                name.as_str()
            };
            assert!(
                matches!(&failure, Failure::Damaged(text) if text.contains(name)),
                "{name}: {failure:?}"
            );
        };
        let mut content = fs::read(&path).unwrap();
        content[40] ^= 1;
        fs::write(&path, &content).unwrap();
        is_named(rig.verify(&version).await.unwrap_err());
        is_named(rig.restore(&version).await.unwrap_err());
        fs::remove_file(&path).unwrap();
        is_named(rig.verify(&version).await.unwrap_err());
        is_named(rig.restore(&version).await.unwrap_err());
        if name.starts_with("data/") {
            is_named(rig.save().await.unwrap_err());
        }
        let pruned = rig
            .engine
            .prune(rig.repository(), std::slice::from_ref(&version.id))
            .await;
        assert!(
            matches!(pruned, Err(Failure::Damaged(_))),
            "{name}: {pruned:?}"
        );
        content[40] ^= 1;
        fs::write(&path, content).unwrap();
    }
    rig.assert_restores(&version, &describe(&rig.folder)).await;
}

#[actix::test]
async fn a_draft_of_c41cf81e_restores_whole_is_built_on_and_is_pruned() {
    let rig = Rig::new("").await;
    let fixture = fs::canonicalize(RELEASES).unwrap().join("c41cf81e");
    let repositories = fixture.join("store/backups/repositories/shop/db");
    shell(
        &rig.dir,
        format!("cp -r '{}'/* store", repositories.display()),
    );
    let draft = Version {
        id: "378e3adb3369da85297c0f3ee7d2d0891b5ad98da5e441c6c8af442fb0cf8854".to_owned(),
        bytes: 9_732_627,
        ..Version::default()
    };
    rig.verify(&draft).await.unwrap();
    let restored = rig.restore(&draft).await.unwrap();
    assert_eq!(
        shell(&restored, DESCRIBE_VOLUME.replace("$0", ".")),
        fs::read_to_string(fixture.join("draft.txt")).unwrap()
    );
    shell(restored, "cp -a . ../v");
    let version = rig.save().await.unwrap();
    let written = rig.store.written_bytes.get();
    assert!(written < 4_000, "the dump is cut elsewhere: {written}");
    let kept = [version.id.clone()];
    rig.engine.prune(rig.repository(), &kept).await.unwrap();
    assert_eq!(rig.store.below(Path::new("snapshots")).len(), 1);
    rig.assert_restores(&version, &describe(&rig.folder)).await;
}
