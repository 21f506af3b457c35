//! Images that bend the specification, and that containerd accepts.

use super::*;

#[tokio::test]
async fn the_platform_in_an_index_overrules_the_configuration() {
    let this_machine = json!({"os": "linux", "architecture": std::env::consts::ARCH});
    for (platform, is_accepted) in [(this_machine, true), (json!(null), false)] {
        let image = PackedImage::for_platform(&[Tar::default().file("a", "a")], "m68k");
        let digest = Digest::of(&image.manifest);
        let entry = json!({"digest": digest, "size": image.manifest.len(), "platform": platform});
        let index = json!({"schemaVersion": 2, "manifests": [entry]}).to_string();

        let mut archive = Tar::default().file("index.json", &index);
        for (digest, blob) in image.blobs.iter().chain([(&digest, &image.manifest)]) {
            archive = archive.entry(&format!("blobs/sha256/{}", digest.hex()), b'0', "", blob);
        }
        let imported = TestStore::new().inner.import(&archive.0[..], Some("a"));
        assert_eq!(imported.is_ok(), is_accepted, "{imported:?}");

        let server = Server::start(move |request| match request.path.as_str() {
            "/v2/a/manifests/latest" => Answer::new(200, index.as_bytes()),
            path => image.answer(path),
        });
        let pulled = TestStore::new()
            .pull(&format!("{}/a", server.address))
            .await;
        assert_eq!(pulled.is_ok(), is_accepted, "{pulled:?}");
    }
}

#[tokio::test]
async fn the_last_file_of_a_layer_needs_no_padding() {
    let mut layer = Tar::default().file("a", "content");
    layer.0.truncate(512 + "content".len());
    let image = PackedImage::new(&[layer]);
    let server = Server::start(move |request| image.answer(&request.path));
    let store = TestStore::new();
    let image = store.pull(&format!("{}/a", server.address)).await.unwrap();
    assert_eq!(fs::read(image.layers[0].join("a")).unwrap(), b"content");
}

#[test]
fn a_hard_link_gives_its_mode_to_a_file_but_not_through_a_symbolic_link() {
    for (target, expected) in [("file", 0o640), ("symlink", 0o4755)] {
        let layer = Tar::default().file("file", "a").symlink("symlink", "file");
        let link = Tar::default().hard_link("link", target);
        let mut link = tar::Header::from_byte_slice(&link.0).clone();
        link.set_mode(0o640);
        link.set_cksum();
        let (layer, root) = (
            [&layer.0[..], link.as_bytes()].concat(),
            TempDir::new().unwrap(),
        );
        crate::layer::unpack(&layer[..], root.path()).unwrap();
        let permissions = fs::metadata(root.path().join("file"))
            .unwrap()
            .permissions();
        assert_eq!(permissions.mode() & 0o7777, expected, "{target}");
    }
}
