//! Tests which archives become packages, and what their digests depend on.

use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};

use crate::testing::Tar;
use crate::{Digest, Package, referenced_digests};

fn layer() -> Vec<u8> {
    Tar::default().file("a", &"text ".repeat(1_000)).0
}

fn config(architecture: &str) -> String {
    let ids = [Digest::of(&layer())];
    json!({"os": "linux", "architecture": architecture, "rootfs": {"diff_ids": ids}}).to_string()
}

fn docker_archive(architecture: &str, layer: &[u8], images: usize) -> Vec<u8> {
    let entries = vec![json!({"Config": "c.json", "RepoTags": ["app:1"]}); images];
    let archive = Tar::default().entry("layer.tar", b'0', "", layer);
    let archive = archive.file("c.json", &config(architecture));
    archive.file("manifest.json", &json!(entries).to_string()).0
}

/// Lists three platforms, but has the manifests only of `present`. The layer is compressed.
fn oci_archive(present: &[&str]) -> Vec<u8> {
    let mut archive = Tar::default();
    let mut add = |blob: &[u8], is_present: bool| {
        let digest = Digest::of(blob);
        if is_present {
            let path = format!("blobs/sha256/{}", digest.hex());
            archive = std::mem::take(&mut archive).entry(&path, b'0', "", blob);
        }
        json!({"digest": digest, "size": blob.len()})
    };
    let layers = [add(&zstd::encode_all(&layer()[..], 1).unwrap(), true)];
    let manifests = ["amd64", "arm64", "unknown"].map(|architecture| {
        let config = add(config(architecture).as_bytes(), true);
        let text = json!({"schemaVersion": 2, "config": config, "layers": layers}).to_string();
        let mut descriptor = add(text.as_bytes(), present.contains(&architecture));
        descriptor["platform"] = json!({"os": "linux", "architecture": architecture});
        descriptor
    });
    let index = |list: &[Value]| json!({"schemaVersion": 2, "manifests": list}).to_string();
    let inner = add(index(&manifests).as_bytes(), true);
    archive.file("index.json", &index(&[inner])).0
}

#[test]
fn the_digest_does_not_depend_on_the_archives_format_or_on_short_reads() {
    let saved = docker_archive("arm64", &layer(), 1);
    // The first read of the layer ends within its header.
    let docker = Package::of_archive(saved[..520].chain(&saved[520..])).unwrap();
    let oci = Package::of_archive(&oci_archive(&["arm64"])[..]).unwrap();
    assert_eq!(docker.digest, oci.digest);
    assert_eq!(docker.architectures, ["arm64"]);
    assert_eq!(docker.name.unwrap(), "docker.io/library/app:1");
}

#[test]
fn each_processor_has_a_manifest_and_each_blob_has_its_digest() {
    let package = Package::of_archive(&oci_archive(&["amd64", "arm64", "unknown"])[..]).unwrap();
    let read = |digest: &Digest| package.read(digest, 0, u64::MAX).unwrap();
    let (manifests, _) = referenced_digests("a", &read(&package.digest)).unwrap();
    assert_eq!((manifests.len(), package.sizes().len()), (2, 6));
    for digest in package.sizes().keys() {
        assert_eq!(Digest::of(&read(digest)), *digest);
    }
}

#[test]
fn a_bad_archive_is_refused_with_its_reason() {
    let other = Tar::default().file("b", "b").0;
    for (archive, reason) in [
        (Vec::new(), "holds no image"),
        (layer(), "not `docker export`"),
        (vec![b'a'; 600], "not a tar archive"),
        (oci_archive(&[])[..520].to_vec(), "cannot be read"),
        (docker_archive("arm64", &other, 1), "missing or damaged"),
        (docker_archive("amd64", &layer(), 2), "holds 2 images"),
        (docker_archive("s390x", &layer(), 1), "--platform"),
    ] {
        let error = Package::of_archive(&archive[..]).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn the_digest_of_files_depends_only_on_their_content() {
    let digest = |content: &str, mode| {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, content).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
        let files = [(file.path().into(), "a".into())];
        Package::of_files(&files, "/a").unwrap().digest
    };
    assert_eq!(digest("1", 0o700), digest("1", 0o755));
    assert_ne!(digest("1", 0o755), digest("2", 0o755));
}
