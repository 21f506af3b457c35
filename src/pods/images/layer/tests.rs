//! These tests unpack tar archives onto the disk. Some archives come from real programs, and others are malicious.
//!
//! The tests need root and overlayfs.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::*;
use crate::testing::{Tar, TempMount, describe_tree, run};

impl Tar {
    /// Unpacks this archive. The summary lists the implicit directories, which have no entry of their own in it.
    fn unpack(&self, target_dir: &Path) -> Result<LayerSummary, LayerError> {
        fs::create_dir_all(target_dir).unwrap();
        let (digest, summary) = super::unpack(&self.0[..], target_dir)?;
        assert_eq!(digest, Digest::of(&self.0));
        Ok(summary)
    }
}

/// Creates one file of every kind that a root file system may contain.
fn create_sample_files(root: &Path) {
    let long_name = "long-name-".repeat(20);
    fs::create_dir_all(root.join("usr/bin")).unwrap();
    fs::create_dir_all(root.join(&long_name).join(&long_name)).unwrap();
    fs::write(root.join(&long_name).join(&long_name).join("ä\nb"), "deep").unwrap();
    fs::write(root.join("usr/bin/sudo"), vec![7; 300_000]).unwrap();
    fs::write(root.join("usr/bin/ping"), "ping").unwrap();
    fs::write(root.join("empty"), "").unwrap();
    fs::hard_link(root.join("usr/bin/sudo"), root.join("usr/bin/sudoedit")).unwrap();
    symlink("usr/bin", root.join("bin")).unwrap();
    symlink(format!("/{long_name}"), root.join("dangling")).unwrap();
    let script = "chown 1000:70000 empty; chmod 4755 usr/bin/sudo; chmod 1777 usr; chown -h 5:6 bin; mkfifo fifo; \
        mknod null c 1 3; mknod disk b 8 1; setcap cap_net_raw+ep usr/bin/ping; setfattr -n user.note -v 'a b' empty; \
        truncate -s 5M sparse; echo middle | dd of=sparse bs=1M seek=2 conv=notrunc status=none; \
        touch -h -d '2001-02-03 04:05:06' bin usr/bin usr .";
    run(Command::new("sh").args(["-ec", script]).current_dir(root));
}

#[test]
fn files_are_restored_from_every_format_of_gnu_tar() {
    let source_dir = TempDir::new().unwrap();
    create_sample_files(source_dir.path());
    let before = describe_tree(source_dir.path());
    assert!(before.len() > 15, "{before:?}");
    for format in [
        &["--format=pax", "--xattrs", "--xattrs-include=*"][..],
        &["--format=pax", "--xattrs", "--xattrs-include=*", "--sparse"],
        &[
            "--format=pax",
            "--xattrs",
            "--xattrs-include=*",
            "--sparse",
            "--sparse-version=0.1",
        ],
        &["--format=gnu", "--sparse"],
        &["--format=gnu"],
    ] {
        let target_dir = TempDir::new().unwrap();
        let archive = target_dir.path().join("archive");
        run(Command::new("tar")
            .arg("-cf")
            .arg(&archive)
            .args(format)
            .arg("-C")
            .arg(source_dir.path())
            .arg("."));
        let content = target_dir.path().join("fs");
        fs::create_dir(&content).unwrap();
        let file = io::BufReader::new(File::open(&archive).unwrap());
        let (digest, summary) =
            super::unpack(file, &content).unwrap_or_else(|error| panic!("{format:?}: {error}"));
        assert_eq!(digest, Digest::of(&fs::read(&archive).unwrap()));
        assert!(summary.implicit_dirs.is_empty(), "{summary:?}");
        let after = describe_tree(&content);
        for (path, expected) in &before {
            let (mut expected, mut actual) = (expected.clone(), after[path].clone());
            if !format.contains(&"--xattrs") {
                // This format has no attributes and no fractions of a second, so remove both from the descriptions.
                for text in [&mut expected, &mut actual] {
                    let words = text.split(' ').map(|word| {
                        let time = word
                            .split_once('.')
                            .filter(|(before_dot, _)| before_dot.parse::<u64>().is_ok());
                        time.map_or(word, |(seconds, _)| seconds)
                    });
                    *text = words
                        .collect::<Vec<_>>()
                        .join(" ")
                        .split('[')
                        .next()
                        .unwrap()
                        .to_owned();
                }
            }
            assert_eq!(expected, actual, "{format:?}: {}", path.display());
        }
        assert_eq!(before.len(), after.len());
        let blocks = fs::metadata(content.join("sparse")).unwrap().blocks();
        assert!(!format.contains(&"--sparse") || blocks < 100, "{blocks}");
    }
}

#[test]
fn no_entry_is_written_outside_the_layer() {
    let target_dir = TempDir::new().unwrap();
    let outside = target_dir.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("secret"), "secret").unwrap();
    let outside_name = outside.to_str().unwrap();
    let layer = target_dir.path().join("layer");
    let archive = Tar::default()
        .symlink("absolute", outside_name)
        .symlink("relative", "../outside")
        .symlink("up", "..")
        .file("absolute/a", "a")
        .file("relative/b", "b")
        .file("up/c", "c")
        .file("/d", "d")
        .file("e/../../layer/../d2", "d")
        .symlink("target", &format!("{outside_name}/secret"))
        .file("target", "replaces the link")
        .directory("up/absolute");
    let error = archive.unpack(&layer).unwrap_err();
    assert!(
        matches!(&error, LayerError::Broken(reason) if reason.contains("leads out")),
        "{error:?}"
    );

    fs::remove_dir_all(&layer).unwrap();
    let archive = Tar::default()
        .symlink("absolute", outside_name)
        .symlink("up", "..")
        .file("absolute/a", "a")
        .file("up/c", "c")
        .file("/d", "d")
        .symlink("target", &format!("{outside_name}/secret"))
        .file("target", "replaces the link");
    archive.unpack(&layer).unwrap();
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
    assert_eq!(
        fs::read_to_string(outside.join("secret")).unwrap(),
        "secret"
    );
    assert_eq!(fs::read_dir(target_dir.path()).unwrap().count(), 2);
    assert_eq!(
        fs::read_to_string(layer.join("c")).unwrap(),
        "c",
        "`..` at the layer's root should resolve to the root"
    );
    let inside = layer.join(outside_name.trim_start_matches('/'));
    assert_eq!(
        fs::read_to_string(inside.join("a")).unwrap(),
        "a",
        "an absolute link must resolve inside the layer"
    );
    for hard_link_archive in [
        Tar::default().hard_link("stolen", &format!("{outside_name}/secret")),
        Tar::default()
            .symlink("up", outside_name)
            .hard_link("stolen", "up/secret"),
        Tar::default().hard_link("stolen", "../outside/secret"),
    ] {
        fs::remove_dir_all(&layer).unwrap();
        let error = hard_link_archive.unpack(&layer).unwrap_err();
        assert!(matches!(error, LayerError::Broken(_)), "{error:?}");
        assert!(!layer.join("stolen").exists());
    }
}

/// Builds an archive of eight random entries from `names`. `random` returns a number below its argument.
fn random_archive(names: &[&str], random: &mut impl FnMut(usize) -> usize) -> Tar {
    let mut archive = Tar::default();
    for _ in 0..8 {
        // Begin each path with one of the first three names, which are inside the layer. A path that leads out of
        // the layer would be refused at once.
        let path = format!("{}/{}", names[random(3)], names[random(names.len())]);
        let path = if random(2) == 0 {
            names[random(3)].to_owned()
        } else {
            path
        };
        let link = names[random(names.len())];
        archive = match random(5) {
            0 => archive.directory(&path),
            1 | 2 => archive.symlink(&path, link),
            3 => archive.hard_link(&path, link),
            _ => archive.file(&path, "x"),
        };
    }
    archive
}

/// The random archives use only a few names, so that links, files and directories replace each other. Some links point
/// outside the layer.
#[test]
fn random_archives_write_nothing_outside_the_layer() {
    const ARCHIVES: u64 = 400;
    let temp_dir = TempDir::new().unwrap();
    let outside = temp_dir.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("a"), "secret").unwrap();
    let before = describe_tree(&outside);
    let outside_name = outside.to_str().unwrap();
    let names = [
        "a",
        "b",
        "c/a",
        "..",
        ".",
        "../outside",
        "../../b",
        ".wh.a",
        ".wh..wh..opq",
        outside_name,
    ];
    let (mut random_state, mut unpacked_count) = (7_u64, 0);
    // A linear congruential generator, which returns a number below `limit`.
    let mut random = |limit: usize| {
        random_state = random_state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (random_state >> 33) as usize % limit
    };
    for index in 0..ARCHIVES {
        let archive = random_archive(&names, &mut random);
        let layer = temp_dir.path().join("layer");
        match archive.unpack(&layer) {
            Ok(_) => unpacked_count += 1,
            Err(LayerError::Broken(_)) => {}
            Err(error) => panic!("archive {index}: {error:?}"),
        }
        fs::remove_dir_all(&layer).unwrap();
        assert_eq!(
            fs::read_dir(temp_dir.path()).unwrap().count(),
            1,
            "archive {index}"
        );
        assert_eq!(
            fs::read_dir(&outside).unwrap().count(),
            1,
            "archive {index}"
        );
    }
    assert_eq!(describe_tree(&outside), before);
    assert!(
        unpacked_count > 20,
        "only {unpacked_count} archives could be unpacked, which is too few for a useful test"
    );
}

#[test]
fn the_later_of_two_entries_wins_and_setuid_is_kept() {
    let target_dir = TempDir::new().unwrap();
    let summary = Tar::default()
        .file("a", "old")
        .file("a", "newer")
        .directory("b")
        .file("b/c", "c")
        .file("b", "a file now")
        .symlink("d", "a")
        .directory("d")
        .file("d/e", "e")
        .unpack(target_dir.path());
    assert!(summary.unwrap().implicit_dirs.contains(Path::new("")));
    assert_eq!(
        fs::read_to_string(target_dir.path().join("a")).unwrap(),
        "newer"
    );
    assert_eq!(
        fs::read_to_string(target_dir.path().join("b")).unwrap(),
        "a file now"
    );
    assert_eq!(
        fs::read_to_string(target_dir.path().join("d/e")).unwrap(),
        "e"
    );
    // The expected modes, owner and time are those that `Tar` gives every entry.
    let metadata = fs::metadata(target_dir.path().join("a")).unwrap();
    assert_eq!(
        (
            metadata.permissions().mode() & 0o7777,
            metadata.uid(),
            metadata.gid()
        ),
        (0o4755, 7, 8)
    );
    let metadata = fs::metadata(target_dir.path().join("d")).unwrap();
    assert_eq!(
        (metadata.permissions().mode() & 0o7777, metadata.mtime()),
        (0o1777, 1_000_000_000)
    );
}

/// A whiteout is an entry `.wh.NAME`, which hides `NAME`. The entry `.wh..wh..opq` hides all lower files of its
/// directory.
#[test]
fn whiteouts_hide_only_files_of_lower_layers() {
    let target_dir = TempDir::new().unwrap();
    let (below, above) = (target_dir.path().join("1"), target_dir.path().join("2"));
    let lower_files = [
        "gone",
        "stays",
        "opaque/old",
        "replaced/old",
        "again/old",
        "file",
    ];
    let archive = lower_files
        .iter()
        .fold(Tar::default(), |archive, path| archive.file(path, "below"));
    archive.unpack(&below).unwrap();
    Tar::default()
        .file(".wh.gone", "")
        .file("opaque/new", "above")
        .file("opaque/.wh..wh..opq", "")
        .file("opaque/newer", "above")
        .file(".wh.replaced", "")
        .directory("replaced")
        .file(".wh.again", "")
        .file("again/new", "above")
        .file("file", "above")
        .file(".wh.file", "")
        .file(".wh..wh.plnk", "")
        .unpack(&above)
        .unwrap();
    let merged = TempMount::overlay(&[&below, &above]);
    let found = describe_tree(merged.0.path());
    let found: Vec<_> = found.keys().map(|path| path.to_str().unwrap()).collect();
    assert_eq!(
        found,
        [
            "",
            "again",
            "again/new",
            "file",
            "opaque",
            "opaque/new",
            "opaque/newer",
            "replaced",
            "stays"
        ]
    );
    // These whiteouts would delete `..`, `.` and an empty name.
    for whiteout in [".wh...", ".wh..", ".wh."] {
        let error = Tar::default()
            .directory("a")
            .file(&format!("a/{whiteout}"), "")
            .unpack(&target_dir.path().join("3"));
        assert!(
            matches!(error, Err(LayerError::Broken(_))),
            "{whiteout}: {error:?}"
        );
    }
}

#[test]
fn a_layer_cannot_fill_the_disk() {
    let disk = TempMount::new("tmpfs", "size=16m,nr_inodes=2000");
    let on_disk = |name: &str| disk.0.path().join(name);
    // This archive has a file of 1 TiB of zeros.
    let mut archive_start = Tar::default().file("a", "").0;
    let mut header = tar::Header::new_gnu();
    header.set_path("bomb").unwrap();
    header.set_size(1 << 40);
    header.set_cksum();
    archive_start.extend(header.as_bytes());
    let bomb = archive_start.chain(io::repeat(0).take(1 << 40));
    let compressed = io::BufReader::new(flate2::read::GzEncoder::new(
        bomb,
        flate2::Compression::fast(),
    ));
    fs::create_dir(on_disk("1")).unwrap();
    let error = super::unpack(compressed, &on_disk("1")).unwrap_err();
    assert!(matches!(error, LayerError::Full(_)), "{error:?}");
    fs::remove_dir_all(on_disk("1")).unwrap();

    // These files need more inodes than the disk has.
    let files = (0..3000).fold(Tar::default(), |archive, index| {
        archive.file(&index.to_string(), "")
    });
    let error = files.unpack(&on_disk("2")).unwrap_err();
    assert!(matches!(error, LayerError::Full(_)), "{error:?}");
    fs::remove_dir_all(on_disk("2")).unwrap();

    // The limit holds for the padding after the archive's end, too.
    let archive = Tar::default().file("a", "").0;
    let padded_archive = archive.chain(io::repeat(0).take(1 << 40));
    fs::create_dir(on_disk("3")).unwrap();
    let error = super::unpack(io::BufReader::new(padded_archive), &on_disk("3")).unwrap_err();
    assert!(matches!(error, LayerError::Full(_)), "{error:?}");
}

#[test]
fn a_tree_that_would_be_too_deep_to_remove_is_refused() {
    let target_dir = TempDir::new().unwrap();
    // Each link points to the deepest directory so far. The tree gets very deep, although no path in the archive is long.
    let nested_path = "d/".repeat(40);
    let mut archive = Tar::default()
        .directory(&nested_path)
        .symlink("0", nested_path.trim_end_matches('/'));
    for index in 0..20 {
        let deeper = format!("{index}/{nested_path}");
        archive = archive
            .directory(&deeper)
            .symlink(&(index + 1).to_string(), deeper.trim_end_matches('/'));
    }
    let error = archive.unpack(&target_dir.path().join("1")).unwrap_err();
    assert!(matches!(error, LayerError::Broken(_)), "{error:?}");
    fs::remove_dir_all(target_dir.path().join("1")).unwrap();
}

#[test]
fn a_link_to_a_directory_in_a_lower_layer_is_followed() {
    let target_dir = TempDir::new().unwrap();
    let summary = Tar::default()
        .symlink("lib", "usr/lib")
        .file("lib/a", "a")
        .unpack(target_dir.path())
        .unwrap();
    assert_eq!(
        fs::read_to_string(target_dir.path().join("usr/lib/a")).unwrap(),
        "a"
    );
    let implicit_dirs: Vec<_> = summary
        .implicit_dirs
        .iter()
        .map(|path| path.to_str().unwrap())
        .collect();
    assert_eq!(implicit_dirs, ["", "usr", "usr/lib"]);
}

#[test]
fn damaged_archive_is_refused() {
    let target_dir = TempDir::new().unwrap();
    let intact = Tar::default().file("a", &"content".repeat(100)).0;
    let truncated = &intact[..700];
    let mut corrupted = intact.clone();
    corrupted[0] = b'b';
    for (archive, reason) in [
        (truncated, "middle"),
        (&corrupted, "checksum"),
        (&[b'<'; 600][..], "checksum"),
    ] {
        let error = super::unpack(archive, target_dir.path()).unwrap_err();
        assert!(
            matches!(&error, LayerError::Broken(message) if message.contains(reason)),
            "{error:?}"
        );
    }
    let (_, summary) = super::unpack(&b""[..], target_dir.path()).unwrap();
    assert_eq!(
        summary.bytes, 0,
        "an empty stream must unpack as an empty layer"
    );
    assert!(
        fs::symlink_metadata(target_dir.path())
            .unwrap()
            .file_type()
            .is_dir()
            && !target_dir.path().is_symlink()
    );
}

#[test]
fn a_decompression_bomb_is_refused() {
    let decompress = |content: &[u8], ratio_exempt_bytes: u64| {
        let mut compressed = Vec::new();
        let mut encoder = flate2::read::GzEncoder::new(content, flate2::Compression::fast());
        encoder.read_to_end(&mut compressed).unwrap();
        let compressed_bytes = Cell::new(0);
        let counting_reader = CountingReader {
            from: io::BufReader::with_capacity(100, &*compressed),
            bytes: &compressed_bytes,
        };
        let mut decompressed = HashingReader {
            from: decode(counting_reader).unwrap(),
            hasher: Hasher::sha256(),
            free_bytes_left: u64::MAX,
            bytes: 0,
            compressed_bytes: &compressed_bytes,
            ratio_exempt_bytes,
        };
        io::copy(&mut decompressed, &mut io::sink()).map_err(|error| error.kind())
    };
    let zeros = vec![0; 10 << 20];
    assert_eq!(decompress(&zeros, 20 << 20), Ok(10 << 20));
    assert_eq!(decompress(&zeros, 1 << 20), Err(io::ErrorKind::InvalidData));
    // Consecutive numbers compress poorly.
    let numbers: Vec<u8> = (0..1 << 20).flat_map(|n: u32| n.to_be_bytes()).collect();
    assert_eq!(decompress(&numbers, 1 << 20), Ok(4 << 20));
}
