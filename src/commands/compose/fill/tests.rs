//! Fills folders that stand for volumes.

use tempfile::{TempDir, tempdir};

use super::*;
use crate::translate::{Machine, ThisMachine};

fn folder(files: &[(&str, &str)]) -> TempDir {
    let folder = tempdir().unwrap();
    for (name, text) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    folder
}

fn listing(folder: &Path) -> String {
    let line = |(name, entry): (String, Entry)| match entry.content {
        Content::File(bytes) => Some(format!(
            "{}={}",
            name.strip_prefix("files/")?,
            bytes.escape_ascii()
        )),
        _ => None,
    };
    let lines: Vec<_> = ThisMachine
        .read(folder)
        .unwrap()
        .into_iter()
        .filter_map(line)
        .collect();
    lines.join(" ")
}

fn step(kind: &str, from: &TempDir, path: &str, volume: &TempDir) {
    run(&[
        kind.into(),
        from.path().into(),
        path.into(),
        volume.path().into(),
    ])
    .unwrap();
}

fn copy(source: &Path, volume: &TempDir) {
    let stored = folder(&[]);
    fs::write(
        stored.path().join("a"),
        tree::pack(&ThisMachine.read(source).unwrap()).unwrap(),
    )
    .unwrap();
    step(FROM_ARCHIVE, &stored, "a", volume);
}

#[test]
fn only_an_empty_volume_is_filled_from_the_image() {
    let (image, volume) = (folder(&[("srv/a/b", "1")]), folder(&[]));
    symlink("/srv", image.path().join("link")).unwrap();
    fs::set_permissions(image.path().join("srv"), Permissions::from_mode(0o751)).unwrap();
    step(FROM_IMAGE, &image, "/missing", &volume);
    step(FROM_IMAGE, &image, "/link", &volume);
    assert_eq!(listing(volume.path()), "a/b=1");
    assert_eq!(volume.path().metadata().unwrap().mode() & 0o777, 0o751);
    let used = folder(&[("data", "2")]);
    step(FROM_IMAGE, &image, "/srv", &used);
    assert_eq!(listing(used.path()), "data=2");
}

#[test]
fn an_interrupted_copy_is_finished() {
    let image = folder(&[("srv/a", "1"), ("srv/b", "2")]);
    for volume in [
        folder(&[(".kagero-partial/a", "")]),
        folder(&[("a", "1"), (".kagero-whole/b", "2")]),
    ] {
        step(FROM_IMAGE, &image, "/srv", &volume);
        assert_eq!(listing(volume.path()), "a=1 b=2");
    }
}

#[test]
fn a_copy_has_links_modes_and_empty_folders() {
    let source = folder(&[("run me", "x"), (&"long".repeat(40), "y")]);
    fs::set_permissions(source.path().join("run me"), Permissions::from_mode(0o750)).unwrap();
    symlink("../elsewhere", source.path().join("link")).unwrap();
    fs::create_dir(source.path().join("empty")).unwrap();
    for source in [source.path(), &source.path().join("run me")] {
        let volume = folder(&[]);
        copy(source, &volume);
        assert_eq!(
            ThisMachine.read(&volume.path().join("files")).unwrap(),
            ThisMachine.read(source).unwrap()
        );
    }
}

#[test]
fn the_users_changes_arrive_and_the_services_stay() {
    let volume = folder(&[]);
    let files = volume.path().join("files");
    copy(
        folder(&["both", "db", "edited", "gone/a", "used/a", "consumed"].map(|name| (name, "1")))
            .path(),
        &volume,
    );
    for name in ["both", "db", "used/upload"] {
        fs::write(files.join(name), "service").unwrap();
    }
    fs::remove_file(files.join("consumed")).unwrap();
    copy(
        folder(&[
            ("both", "2"),
            ("edited", "2"),
            ("new", "2"),
            ("consumed", "1"),
        ])
        .path(),
        &volume,
    );
    assert_eq!(
        listing(&files),
        "both=service db=service edited=2 gone/a=1 new=2 used/a=1 used/upload=service"
    );
}

#[test]
fn another_checkout_deletes_nothing() {
    let volume = folder(&[]);
    let files = volume.path().join("files");
    copy(
        folder(&[("a/x", "1"), ("b", "1"), ("c", "1")]).path(),
        &volume,
    );
    copy(folder(&[("a", "2"), ("b/x", "2")]).path(), &volume);
    assert_eq!(listing(&files), "a/x=1 b=1 c=1");
    copy(folder(&[("c", "3")]).path(), &volume);
    assert_eq!(listing(&files), "a/x=1 b=1 c=3");
}

#[test]
fn nothing_is_written_through_a_link() {
    let (volume, elsewhere) = (folder(&[("files/x", "")]), folder(&[]));
    symlink(elsewhere.path(), volume.path().join("files/a")).unwrap();
    copy(folder(&[("a/b", "1")]).path(), &volume);
    assert_eq!(listing(elsewhere.path()), "");
}

#[test]
fn a_streamed_folder_arrives_whole_or_not_at_all() {
    let (own, volume) = (folder(&[("a", "1"), ("b/c", "2")]), tempdir().unwrap());
    let mut archive = Vec::new();
    let (root, last) = (
        Path::new(tree::ROOT),
        crate::archive::Entries::Marked(SENT, "7"),
    );
    crate::archive::pack(own.path(), root, last, &mut archive).unwrap();
    // The last three blocks are the mark's content, and the archive's end.
    for length in (0..=archive.len() - 3 * 512).step_by(256) {
        assert!(streamed::receive(volume.path(), &archive[..length]).is_err());
        assert_eq!(fs::read_dir(&volume).unwrap().count(), 0);
    }
    streamed::receive(volume.path(), &archive[..]).unwrap();
    assert_eq!(streamed::filled_at(volume.path()).unwrap(), Some(7));
    fs::remove_file(volume.path().join("files/a")).unwrap();
    assert!(streamed::receive(volume.path(), &archive[..]).is_err());
    let small = ThisMachine.read(own.path()).unwrap();
    update(&small, volume.path()).unwrap();
    assert_eq!(listing(&volume.path().join("files")), "b/c=2");
}
