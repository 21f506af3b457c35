//! Tests that pull images from a real registry (Debian's `docker-registry`) and from fake registries. The fake
//! registries break connections, stall, send wrong data or ask for passwords.

mod odd_images;
mod registries;
mod sharing;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;
use tokio::sync::watch;

use crate::testing::registry::{Answer, DockerRegistry, PackedImage, Request, Server};
use crate::testing::{Tar, TempMount};
use crate::{Credentials, Digest, Image, ImageError, ImageStore, Options, Progress, Timeouts};

struct TestStore {
    inner: ImageStore,
    directory: TempDir,
}

impl TestStore {
    fn new() -> Self {
        Self::with_options(Options::default())
    }

    /// A store with timeouts that are short enough for a test.
    fn with_options(options: Options) -> Self {
        let timeouts = Timeouts {
            connect: Duration::from_secs(2),
            response: Duration::from_secs(2),
            stall: Duration::from_millis(500),
        };
        let directory = TempDir::new().unwrap();
        let inner = ImageStore::open(
            directory.path(),
            Options {
                timeouts,
                ..options
            },
        )
        .unwrap();
        Self { inner, directory }
    }

    async fn pull(&self, name: &str) -> Result<Image, ImageError> {
        self.pull_with_credentials(name, &Credentials::default())
            .await
    }

    async fn pull_with_credentials(
        &self,
        name: &str,
        credentials: &Credentials,
    ) -> Result<Image, ImageError> {
        self.inner
            .pull(name, credentials, &watch::Sender::new(Progress::default()))
            .await
    }

    /// The directory names of complete and of unfinished layers.
    fn layers(&self) -> Vec<String> {
        let entries = fs::read_dir(self.directory.path().join("layers")).unwrap();
        entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect()
    }
}

fn mount_image(image: &Image) -> TempMount {
    TempMount::overlay(
        &image
            .layers
            .iter()
            .map(AsRef::as_ref)
            .collect::<Vec<&Path>>(),
    )
}

/// Returns pseudo-random text that compresses poorly.
fn random_text(length: usize) -> String {
    let mut state = 1_u64;
    let mut next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        char::from(b' ' + (state >> 33) as u8 % 95)
    };
    (0..length).map(|_| next()).collect()
}

#[tokio::test]
async fn an_image_from_a_real_registry_is_complete_and_found_by_every_name() {
    let registry = DockerRegistry::start();
    let content = random_text(200_000);
    let lower_layer = Tar::default()
        .directory("tmp/")
        .file("tmp/a", "a")
        .file("b", "b")
        .file("c", "c");
    // An entry named `.wh.b` is a whiteout: it deletes `b` of the lower layer.
    let upper_layer = Tar::default().file(".wh.b", "").file("c", &content);
    let packed = PackedImage::new(&[lower_layer, upper_layer]);
    registry.push("team/app", "1", &packed);
    let store = TestStore::new();
    let name = format!("{}/team/app:1", registry.address);
    assert_eq!(store.inner.find(&name).unwrap(), None);
    let image = store.pull(&name).await.unwrap();
    assert_eq!(
        (&image.id, &image.digest),
        (&packed.id, &Digest::of(&packed.manifest))
    );
    assert_eq!(image.config.entrypoint, ["/a"]);
    let root = mount_image(&image);
    assert_eq!(
        fs::read_to_string(root.0.path().join("c")).unwrap(),
        content
    );
    assert!(!root.0.path().join("b").exists());

    let by_digest = format!("{}/team/app@{}", registry.address, image.digest);
    for name in [
        &name,
        &by_digest,
        image.id.as_str(),
        image.id.hex(),
        image.digest.as_str(),
    ] {
        assert_eq!(
            store.inner.find(name).unwrap().as_ref(),
            Some(&image),
            "{name}"
        );
    }
    assert_eq!(store.inner.list().unwrap(), [image]);
    let same_image = store.pull(&by_digest).await.unwrap();
    assert_eq!(same_image.names, [name.clone(), by_digest]);
    let error = store
        .pull(&format!("{}/team/app:2", registry.address))
        .await
        .unwrap_err();
    assert!(
        matches!(&error, ImageError::NotFound(text) if text.contains("team/app")),
        "{error}"
    );
}

#[tokio::test]
async fn a_download_resumes_after_a_broken_or_stalled_connection() {
    for (behaviour, supports_ranges) in [("breaks", true), ("breaks", false), ("stalls", true)] {
        let packed = PackedImage::new(&[Tar::default().file("a", &random_text(100_000))]);
        // The image's id is the digest of its configuration. Every other blob is a layer.
        let (id, layer_length) = (
            packed.id.clone(),
            packed.blobs.values().map(Vec::len).max().unwrap(),
        );
        let attempts = AtomicUsize::new(0);
        let server = Server::start(move |request| {
            let answer = packed.answer(&request.path);
            if !request.path.contains("/blobs/") || request.path.contains(id.as_str()) {
                return answer;
            }
            let answer = if supports_ranges {
                answer.starting_at(request.range_start())
            } else {
                answer
            };
            // Without range requests, each connection must deliver more bytes than the previous one.
            let bytes = 30_000
                * if supports_ranges {
                    1
                } else {
                    1 + attempts.fetch_add(1, Ordering::Relaxed)
                };
            if behaviour == "breaks" {
                answer.breaks_after(bytes)
            } else {
                answer.stalls_after(bytes)
            }
        });
        let store = TestStore::new();
        let image = store.pull(&format!("{}/a", server.address)).await.unwrap();
        let content = fs::read_to_string(image.layers[0].join("a")).unwrap();
        assert_eq!(
            content,
            random_text(100_000),
            "{behaviour} {supports_ranges}"
        );
        let requests = server.requests();
        let offsets: Vec<usize> = requests
            .iter()
            .filter(|request| request.headers.contains_key("range"))
            .map(Request::range_start)
            .collect();
        assert!(
            offsets.len() >= 2
                && offsets
                    .iter()
                    .all(|offset| (1..layer_length).contains(offset)),
            "{offsets:?}"
        );
    }
}

#[tokio::test]
async fn a_download_without_progress_fails() {
    let packed = PackedImage::new(&[Tar::default().file("a", &random_text(10_000))]);
    let id = packed.id.clone();
    let server = Server::start(move |request| {
        let answer = packed.answer(&request.path);
        let is_layer = request.path.contains("/blobs/") && !request.path.contains(id.as_str());
        if is_layer {
            answer.starting_at(request.range_start()).breaks_after(0)
        } else {
            answer
        }
    });
    let store = TestStore::new();
    let error = store
        .pull(&format!("{}/a", server.address))
        .await
        .unwrap_err();
    assert!(matches!(error, ImageError::Unavailable(_)), "{error}");
    assert_eq!(store.layers(), [""; 0]);
}

#[tokio::test]
async fn a_corrupt_blob_is_refused_and_leaves_no_files() {
    type Corruption = fn(&mut PackedImage, &Digest);
    let corruptions: [(&str, Corruption); 4] = [
        ("another layer", |packed, layer| {
            let mut content = random_text(10_000).into_bytes();
            content.reverse(); // keeps the compressed length
            let content = String::from_utf8(content).unwrap();
            let other = PackedImage::new(&[Tar::default().file("a", &content)]);
            let blob = other
                .blobs
                .into_iter()
                .find(|(digest, _)| *digest != other.id)
                .unwrap()
                .1;
            packed.blobs.insert(layer.clone(), blob);
        }),
        ("a longer layer", |packed, layer| {
            packed.blobs.get_mut(layer).unwrap().extend([0; 1000]);
        }),
        ("not a tar archive", |packed, layer| {
            let length = packed.blobs[layer].len();
            packed.blobs.insert(layer.clone(), vec![b'x'; length]);
        }),
        ("another configuration", |packed, _| {
            packed.blobs.insert(packed.id.clone(), b"{}".to_vec());
        }),
    ];
    for (case, corrupt) in corruptions {
        let mut packed = PackedImage::new(&[Tar::default().file("a", &random_text(10_000))]);
        let layer = packed
            .blobs
            .keys()
            .find(|digest| **digest != packed.id)
            .unwrap()
            .clone();
        corrupt(&mut packed, &layer);
        let server = Server::start(move |request| packed.answer(&request.path));
        let store = TestStore::new();
        let error = store
            .pull(&format!("{}/a", server.address))
            .await
            .unwrap_err();
        assert!(matches!(error, ImageError::Corrupt(_)), "{case}: {error}");
        assert_eq!(store.layers(), [""; 0], "{case}");
        assert_eq!(store.inner.list().unwrap(), []);
    }
}

#[tokio::test]
async fn a_pull_that_does_not_fit_on_the_disk_fails_and_leaves_no_files() {
    let disk = TempMount::new("tmpfs", "size=256k");
    let store = ImageStore::open(disk.0.path(), Options::default()).unwrap();
    // Pulls an image with one file. Returns the result, and whether any bytes of the layer were received.
    let pull = async |content: &str| {
        let packed = PackedImage::new(&[Tar::default().file("a", content)]);
        let server = Server::start(move |request| packed.answer(&request.path));
        let progress = watch::Sender::new(Progress::default());
        let name = format!("{}/a", server.address);
        let result = store.pull(&name, &Credentials::default(), &progress).await;
        let received = progress.borrow().received;
        (result, received > 0)
    };
    // The random text is too large even when compressed, so it is refused before the download. The repeated letter
    // compresses well, so its download starts, and the disk fills up during unpacking.
    for (content, reason, should_have_received) in [
        (random_text(400_000), "MiB free", false),
        ("a".repeat(400_000), "no room for the image", true),
    ] {
        let (result, has_received) = pull(&content).await;
        assert!(
            matches!(&result, Err(ImageError::DiskFull(text)) if text.contains(reason)),
            "{result:?}"
        );
        assert_eq!(has_received, should_have_received, "{reason}");
        let layers = fs::read_dir(disk.0.path().join("layers")).unwrap();
        assert_eq!((layers.count(), store.list().unwrap().len()), (0, 0));
    }
    pull(&"a".repeat(100_000)).await.0.unwrap();
}

/// A registry that requires a token, and issues one for a password or an identity token.
fn registry_with_auth() -> Server {
    let packed = PackedImage::new(&[Tar::default().file("a", "a")]);
    let address = std::sync::OnceLock::new();
    let token_count = AtomicUsize::new(0);
    Server::start(move |request| {
        let host = address.get_or_init(|| request.headers["host"].clone());
        let authorization = request.headers.get("authorization").map(String::as_str);
        if request.path.starts_with("/token") {
            // `bWU6c2VjcmV0` is `me:secret` in base64.
            let is_valid_login = authorization == Some("Basic bWU6c2VjcmV0")
                || request.body.contains("refresh_token=identity");
            assert!(
                format!("{}{}", request.path, request.body).contains("repository%3Aa%3Apull"),
                "{request:?}"
            );
            let number = token_count.fetch_add(1, Ordering::Relaxed);
            let token = json!({"token": if is_valid_login { format!("good{number}") } else { "anonymous".to_owned() }});
            return Answer::new(200, token.to_string().as_bytes());
        }
        // Treat the first token as expired by the time the client asks for blobs.
        let is_expired = request.path.contains("/blobs/") && authorization == Some("Bearer good0");
        if !is_expired && authorization.is_some_and(|text| text.starts_with("Bearer good")) {
            return packed.answer(&request.path);
        }
        let challenge = format!("Bearer realm=\"http://{host}/token\",service=\"test\"");
        Answer::new(401, b"{}").header("www-authenticate", &challenge)
    })
}

#[tokio::test]
async fn a_token_is_fetched_with_valid_credentials() {
    let credentials_for = |server: &Server, login: serde_json::Value| {
        let auths = BTreeMap::from([(server.address.clone(), login)]);
        Credentials::from_secret(json!({"auths": auths}).to_string().as_bytes()).unwrap()
    };
    for login in [
        json!({"auth": "bWU6c2VjcmV0"}),
        json!({"identitytoken": "identity"}),
    ] {
        let server = registry_with_auth();
        let image = TestStore::new()
            .pull_with_credentials(
                &format!("{}/a", server.address),
                &credentials_for(&server, login),
            )
            .await;
        assert_eq!(image.unwrap().layers.len(), 1);
    }
    let server = registry_with_auth();
    let name = format!("{}/a", server.address);
    let wrong_credentials =
        credentials_for(&server, json!({"username": "me", "password": "wrong"}));
    for credentials in [wrong_credentials, Credentials::default()] {
        let error = TestStore::new()
            .pull_with_credentials(&name, &credentials)
            .await
            .unwrap_err();
        assert!(
            matches!(&error, ImageError::Unauthorized(text) if text.contains("imagePullSecrets")),
            "{error}"
        );
    }
}

#[tokio::test]
async fn the_target_of_a_redirect_does_not_get_the_password() {
    let redirect_target = registry_with_auth();
    let url = format!("http://{}/v2/a/manifests/latest", redirect_target.address);
    let registry = Server::start(move |_| Answer::new(307, b"").header("location", &url));
    let secret = json!({"auths": {&registry.address: {"auth": "bWU6c2VjcmV0"}}});
    let login = Credentials::from_secret(secret.to_string().as_bytes()).unwrap();
    let name = format!("{}/a", registry.address);
    TestStore::new()
        .pull_with_credentials(&name, &login)
        .await
        .unwrap_err();
    let requests = redirect_target.requests();
    assert!(!requests.is_empty());
    assert!(
        requests
            .iter()
            .filter_map(|request| request.headers.get("authorization"))
            .all(|authorization| authorization == "Bearer anonymous")
    );
}

#[tokio::test]
async fn a_registry_that_is_its_own_mirror_gives_the_error() {
    let server = Server::start(|request| {
        if request.path.contains("?ns=") {
            Answer::new(429, b"{}").header("retry-after", "600")
        } else {
            Answer::new(502, b"{}")
        }
    });
    let own = (
        server.address.clone(),
        vec![format!("http://{}", server.address)],
    );
    let store = TestStore::with_options(Options {
        mirrors: BTreeMap::from([own]),
        ..Options::default()
    });
    let error = store
        .pull(&format!("{}/a", server.address))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("429 Too Many"), "{error}");
}

#[tokio::test]
async fn mirrors_are_asked_first_and_in_order() {
    let packed = PackedImage::new(&[Tar::default().file("a", "a")]);
    let empty_mirror = Server::start(|_| Answer::new(404, b"{}"));
    let server = Server::start(move |request| packed.answer(&request.path));
    let unreachable_mirror = "http://127.0.0.1:1".to_owned();
    let mirrors = vec![
        unreachable_mirror,
        format!("http://{}", empty_mirror.address),
        format!("http://{}/hub", server.address),
    ];
    let mirrors = BTreeMap::from([("docker.io".to_owned(), mirrors)]);
    let store = TestStore::with_options(Options {
        mirrors,
        ..Options::default()
    });
    let image = store.pull("a:1").await.unwrap();
    assert_eq!(image.names, ["docker.io/library/a:1"]);
    assert!(
        empty_mirror.requests()[0]
            .path
            .starts_with("/v2/library/a/manifests/1"),
        "{:?}",
        empty_mirror.requests()
    );
    let requests = server.requests();
    assert!(
        requests.iter().all(
            |request| request.path.starts_with("/v2/hub/library/a/") && request.method == "GET"
        ),
        "{requests:?}"
    );
}

#[tokio::test]
async fn an_image_for_another_architecture_is_refused_and_the_error_names_the_architecture() {
    let packed = PackedImage::for_platform(&[Tar::default().file("a", "a")], "m68k");
    let server = Server::start(move |request| packed.answer(&request.path));
    let error = TestStore::new()
        .pull(&format!("{}/a", server.address))
        .await
        .unwrap_err();
    assert!(
        matches!(&error, ImageError::NoPlatform(text) if text.contains("m68k")),
        "{error}"
    );
}

#[tokio::test]
async fn concurrent_pulls_download_a_layer_only_once() {
    let packed = PackedImage::new(&[Tar::default().file("a", &random_text(300_000))]);
    let id = packed.id.clone();
    let server = Server::start(move |request| packed.answer(&request.path));
    let store = TestStore::new();
    let name = format!("{}/a", server.address);
    let (first, second) = tokio::join!(store.pull(&name), store.pull(&name));
    assert_eq!(first.unwrap(), second.unwrap());
    let is_layer =
        |request: &Request| request.path.contains("/blobs/") && !request.path.contains(id.as_str());
    assert_eq!(server.requests().into_iter().filter(is_layer).count(), 1);
}

#[tokio::test]
async fn a_stalled_download_does_not_block_pulling_the_layer_from_another_registry() {
    let packed = || PackedImage::new(&[Tar::default().file("a", &random_text(10_000))]);
    let (stalling_image, working_image) = (packed(), packed());
    let stalling_registry = Server::start(move |request| {
        let answer = stalling_image.answer(&request.path);
        let is_layer =
            request.path.contains("/blobs/") && !request.path.contains(stalling_image.id.as_str());
        if is_layer {
            answer.stalls_after(0)
        } else {
            answer
        }
    });
    let working_registry = Server::start(move |request| working_image.answer(&request.path));
    let store = TestStore::new();
    let second_pull = async {
        // Wait until the first pull has begun to unpack.
        while store.layers().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        store.pull(&format!("{}/a", working_registry.address)).await
    };
    let name = format!("{}/a", stalling_registry.address);
    tokio::select! {
        biased;
        first = store.pull(&name) => panic!("the second pull should finish before the stalled one, which returned {first:?}"),
        image = second_pull => assert!(image.unwrap().layers[0].join("a").exists()),
    }
}

#[tokio::test]
async fn unchanged_image_is_not_pulled_again() {
    let packed = |content: &str| PackedImage::new(&[Tar::default().file("a", content)]);
    let head_count = AtomicUsize::new(0);
    let server = Server::start(move |request| {
        // From the second HEAD request on, the tag resolves to another image.
        let is_head = request.method == "HEAD";
        let earlier_heads = head_count.fetch_add(usize::from(is_head), Ordering::Relaxed);
        let image = packed(if earlier_heads == 0 { "old" } else { "new" });
        let digest = Digest::of(&image.manifest);
        image
            .answer(&request.path)
            .header("docker-content-digest", digest.as_str())
    });
    let store = TestStore::new();
    let name = format!("{}/a", server.address);
    let first = store.pull(&name).await.unwrap();
    let earlier_requests = server.requests().len();
    assert_eq!(store.pull(&name).await.unwrap(), first);
    let methods: Vec<_> = server.requests()[earlier_requests..]
        .iter()
        .map(|request| request.method.clone())
        .collect();
    assert_eq!(methods, ["HEAD"]);
    let newer = store.pull(&name).await.unwrap();
    assert_ne!(newer.id, first.id);
    assert_eq!(
        store.inner.find(first.id.as_str()).unwrap().unwrap().names,
        [""; 0]
    );
}

/// A layer may have files in a directory without having an entry for the directory itself. The directory must then keep
/// its mode from the lower layers, and a link to a directory must stay a link. `Tar::directory` gives a directory the
/// mode 0o1777.
#[tokio::test]
async fn a_layer_does_not_change_directories_that_it_does_not_describe() {
    let base_layer = Tar::default()
        .directory("tmp/")
        .directory("usr/lib/")
        .file("usr/lib/libc", "c")
        .symlink("lib", "usr/lib");
    let repeated_layer = || Tar::default().file("twice", "2");
    let layer_without_parents = Tar::default()
        .file("tmp/a", "a")
        .file("lib/module/b", "b")
        .directory("lib/described/")
        .file("lib/described/c", "c");
    let top_layer = Tar::default().file("usr/lib/module/b", "newer");
    let packed = PackedImage::new(&[
        base_layer,
        repeated_layer(),
        layer_without_parents,
        repeated_layer(),
        top_layer,
    ]);
    let server = Server::start(move |request| packed.answer(&request.path));
    let store = TestStore::new();
    let image = store.pull(&format!("{}/a", server.address)).await.unwrap();
    let root = mount_image(&image);
    let path = |path: &str| root.0.path().join(path);
    assert_eq!(
        fs::metadata(path("tmp")).unwrap().permissions().mode() & 0o7777,
        0o1777
    );
    assert_eq!(
        fs::metadata(path("")).unwrap().permissions().mode() & 0o7777,
        0o755
    );
    assert_eq!(fs::read_link(path("lib")).unwrap(), Path::new("usr/lib"));
    for (file, content) in [
        ("lib/libc", "c"),
        ("lib/module/b", "newer"),
        ("usr/lib/described/c", "c"),
        ("twice", "2"),
        ("tmp/a", "a"),
    ] {
        assert_eq!(fs::read_to_string(path(file)).unwrap(), content, "{file}");
    }
    assert_eq!(
        fs::metadata(path("lib/described"))
            .unwrap()
            .permissions()
            .mode()
            & 0o7777,
        0o1777
    );
}
