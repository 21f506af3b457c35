//! Tests the import of image archives from `docker docker_save` and other tools.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;
use tempfile::TempDir;

use crate::testing::registry::PackedImage;
use crate::testing::{Tar, run};
use crate::{Digest, ImageError, ImageStore, Options};

fn new_store() -> (TempDir, ImageStore) {
    let directory = TempDir::new().unwrap();
    let store = ImageStore::open(directory.path(), Options::default()).unwrap();
    (directory, store)
}

#[test]
fn output_of_docker_save_is_imported_through_a_pipe() {
    let layer = Tar::default()
        .directory("bin/")
        .file("bin/a", &"a".repeat(1000));
    let temp_dir = TempDir::new().unwrap();
    let archive = temp_dir.path().join("rootfs.tar");
    std::fs::write(&archive, &layer.0).unwrap();
    let name = format!("kagero-test-{}:1", std::process::id());
    run(Command::new("docker")
        .args(["import", "-c", "ENTRYPOINT [\"/bin/a\"]"])
        .arg(&archive)
        .arg(&name));
    let mut docker_save = Command::new("docker")
        .args(["save", &name])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (_directory, store) = new_store();
    let images = store.import(docker_save.stdout.take().unwrap(), None);
    assert!(docker_save.wait().unwrap().success());
    let id = run(Command::new("docker").args(["image", "inspect", "-f", "{{.Id}}", &name]));
    run(Command::new("docker").args(["image", "rm", &name]));
    let [image] = &images.unwrap()[..] else {
        panic!("the archive should hold exactly one image");
    };
    assert_eq!(image.id.as_str(), id.trim());
    assert_eq!(image.names, [format!("docker.io/library/{name}")]);
    assert_eq!(
        std::fs::read(image.layers[0].join("bin/a")).unwrap().len(),
        1000
    );
    assert_eq!(store.find(&name).unwrap().as_ref(), Some(image));
}

/// Builds a tar archive in the OCI layout, with one image. The index gets `annotations`, which may name the image.
fn oci_layout(image: &PackedImage, annotations: &serde_json::Value) -> Tar {
    let digest = Digest::of(&image.manifest);
    let index = json!({"schemaVersion": 2, "manifests": [{"mediaType": "application/vnd.oci.image.manifest.v1+json",
        "digest": digest, "size": image.manifest.len(), "annotations": annotations}]});
    let mut tar = Tar::default().file("oci-layout", "{\"imageLayoutVersion\": \"1.0.0\"}");
    for (digest, blob) in image.blobs.iter().chain([(&digest, &image.manifest)]) {
        // The path is short enough for the 100-byte name field of a tar header. `b'0'` is the type of a regular file.
        tar = tar.entry(&format!("blobs/sha256/{}", digest.hex()), b'0', "", blob);
    }
    tar.file("index.json", &index.to_string())
}

#[test]
fn an_oci_image_gets_the_name_from_its_archive_or_from_the_caller() {
    let packed_image =
        PackedImage::new(&[Tar::default().file("a", "a"), Tar::default().file("b", "b")]);
    let (_directory, store) = new_store();
    let named_archive = oci_layout(
        &packed_image,
        &json!({"io.containerd.image.name": "docker.io/me/app:2"}),
    );
    let images = store.import(&named_archive.0[..], None).unwrap();
    assert_eq!(
        (images.len(), &images[0].names[..]),
        (1, &["docker.io/me/app:2".to_owned()][..])
    );
    assert_eq!(images[0].digest, Digest::of(&packed_image.manifest));
    // A tag alone is not a name. This archive holds the same image, so the image gets a second name.
    let unnamed_archive = oci_layout(
        &packed_image,
        &json!({"org.opencontainers.image.ref.name": "latest"}),
    );
    let images = store
        .import(&unnamed_archive.0[..], Some("localhost/app"))
        .unwrap();
    assert_eq!(
        images[0].names,
        ["docker.io/me/app:2", "localhost/app:latest"]
    );
    assert_eq!(images[0].layers.len(), 2);
}

#[test]
fn only_the_image_for_this_machines_platform_is_imported() {
    let native_image = PackedImage::new(&[Tar::default().file("a", "a")]);
    let foreign_image = PackedImage::for_platform(&[Tar::default().file("b", "b")], "m68k");
    let mut tar = Tar::default();
    let mut manifests = Vec::new();
    for image in [&foreign_image, &native_image] {
        let digest = Digest::of(&image.manifest);
        manifests.push(json!({"digest": digest, "size": image.manifest.len()}));
        for (digest, blob) in image.blobs.iter().chain([(&digest, &image.manifest)]) {
            // `b'0'` is the type of a regular file.
            tar = tar.entry(&format!("blobs/sha256/{}", digest.hex()), b'0', "", blob);
        }
    }
    let index = |manifests: &[serde_json::Value]| {
        json!({"schemaVersion": 2, "manifests": manifests}).to_string()
    };
    let archive_with_both = Tar(tar.0.clone()).file("index.json", &index(&manifests));
    let (_directory, store) = new_store();
    let images = store.import(&archive_with_both.0[..], Some("app")).unwrap();
    assert_eq!((images.len(), &images[0].id), (1, &native_image.id));
    let only_foreign = tar.file("index.json", &index(&manifests[..1]));
    let error = store.import(&only_foreign.0[..], None).unwrap_err();
    assert!(
        matches!(&error, ImageError::NoPlatform(text) if text.contains("m68k")),
        "{error}"
    );
}

#[test]
fn an_incomplete_or_invalid_archive_is_refused() {
    let mut packed_image = PackedImage::new(&[Tar::default().file("a", "a")]);
    // Keep only the configuration, whose digest is the image's id.
    packed_image
        .blobs
        .retain(|digest, _| *digest == packed_image.id);
    let without_layer = oci_layout(&packed_image, &json!({}));
    let docker_export = Tar::default().file("bin/sh", "#!");
    let truncated = Tar(without_layer.0[..700].to_vec());
    for (archive, reason) in [
        (&without_layer, "lacks the layer"),
        (&docker_export, "docker save"),
        (&truncated, "cannot be read"),
    ] {
        let (directory, store) = new_store();
        let error = store.import(&archive.0[..], None).unwrap_err();
        assert!(
            matches!(&error, ImageError::Corrupt(text) if text.contains(reason)),
            "{error}"
        );
        assert_eq!(entry_count(&directory.path().join("layers")), 0);
    }
}

fn entry_count(directory: &Path) -> usize {
    std::fs::read_dir(directory).unwrap().count()
}

#[test]
fn a_root_file_system_becomes_an_image_of_one_layer() {
    let (_directory, store) = new_store();
    let root = Tar::default().directory("bin/").file("bin/a", "a");
    let config = json!({"Entrypoint": ["/bin/a"], "Labels": {"made": "here"}});
    let image = store.import_root(&root.0[..], &config, "me/app:1").unwrap();
    assert_eq!(image.config.entrypoint, ["/bin/a"]);
    assert_eq!(image.config.labels["made"], "here");
    assert_eq!(std::fs::read(image.layers[0].join("bin/a")).unwrap(), b"a");
    assert_eq!(store.find("me/app:1").unwrap(), Some(image));
    assert!(
        store
            .import_root(&b"no archive"[..], &config, "me/app:2")
            .is_err()
    );
}
