//! Tests of pulls, from Debian's `docker-registry` and from fake registries. The fake registries break connections,
//! stall, send wrong data or ask for passwords.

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
use crate::testing::{Mounted, Tar};
use crate::{Credentials, Digest, Image, ImageError, ImageStore, Options, Progress, Timeouts};

struct Store {
    store: ImageStore,
    directory: TempDir,
}

impl Store {
    fn new() -> Self {
        Self::with(Options::default())
    }

    /// A store with timeouts that are short enough for a test.
    fn with(options: Options) -> Self {
        let timeouts = Timeouts {
            connect: Duration::from_secs(2),
            response: Duration::from_secs(2),
            stall: Duration::from_millis(500),
        };
        let directory = TempDir::new().unwrap();
        let store = ImageStore::open(
            directory.path(),
            Options {
                timeouts,
                ..options
            },
        )
        .unwrap();
        Self { store, directory }
    }

    async fn pull(&self, name: &str) -> Result<Image, ImageError> {
        self.pull_as(name, &Credentials::default()).await
    }

    async fn pull_as(&self, name: &str, credentials: &Credentials) -> Result<Image, ImageError> {
        self.store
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

fn mounted(image: &Image) -> Mounted {
    Mounted::overlay(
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
    let below = Tar::default()
        .directory("tmp/")
        .file("tmp/a", "a")
        .file("b", "b")
        .file("c", "c");
    let above = Tar::default().file(".wh.b", "").file("c", &content);
    let packed = PackedImage::new(&[below, above]);
    registry.push("team/app", "1", &packed);
    let store = Store::new();
    let name = format!("{}/team/app:1", registry.address);
    assert_eq!(store.store.find(&name).unwrap(), None);
    let image = store.pull(&name).await.unwrap();
    assert_eq!(
        (&image.id, &image.digest),
        (&packed.id, &Digest::of(&packed.manifest))
    );
    assert_eq!(image.config.entrypoint, ["/a"]);
    let root = mounted(&image);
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
            store.store.find(name).unwrap().as_ref(),
            Some(&image),
            "{name}"
        );
    }
    assert_eq!(store.store.list().unwrap(), [image]);
    let again = store.pull(&by_digest).await.unwrap();
    assert_eq!(again.names, [name.clone(), by_digest]);
    let missing = store
        .pull(&format!("{}/team/app:2", registry.address))
        .await
        .unwrap_err();
    assert!(
        matches!(&missing, ImageError::NotFound(text) if text.contains("team/app")),
        "{missing}"
    );
}

#[tokio::test]
async fn a_download_resumes_after_a_broken_or_stalled_connection() {
    for (behaviour, supports_ranges) in [("breaks", true), ("breaks", false), ("stalls", true)] {
        let packed = PackedImage::new(&[Tar::default().file("a", &random_text(100_000))]);
        let (id, layer_length) = (
            packed.id.clone(),
            packed.blobs.values().map(Vec::len).max().unwrap(),
        );
        let tries = AtomicUsize::new(0);
        let server = Server::start(move |request| {
            let answer = packed.answer(&request.path);
            if !request.path.contains("/blobs/") || request.path.contains(id.as_str()) {
                return answer;
            }
            let answer = if supports_ranges {
                answer.ranged(request.range_start())
            } else {
                answer
            };
            // Without range requests, each connection must deliver more bytes than the previous one.
            let bytes = 30_000
                * if supports_ranges {
                    1
                } else {
                    1 + tries.fetch_add(1, Ordering::Relaxed)
                };
            if behaviour == "breaks" {
                answer.breaks_after(bytes)
            } else {
                answer.stalls_after(bytes)
            }
        });
        let store = Store::new();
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
            answer.ranged(request.range_start()).breaks_after(0)
        } else {
            answer
        }
    });
    let store = Store::new();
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
        ("no archive", |packed, layer| {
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
        let store = Store::new();
        let error = store
            .pull(&format!("{}/a", server.address))
            .await
            .unwrap_err();
        assert!(matches!(error, ImageError::Corrupt(_)), "{case}: {error}");
        assert_eq!(store.layers(), [""; 0], "{case}");
        assert_eq!(store.store.list().unwrap(), []);
    }
}

#[tokio::test]
async fn a_pull_that_does_not_fit_on_the_disk_fails_and_leaves_no_files() {
    let disk = Mounted::new("tmpfs", "size=256k");
    let store = ImageStore::open(disk.0.path(), Options::default()).unwrap();
    let pull = async |content: &str| {
        let packed = PackedImage::new(&[Tar::default().file("a", content)]);
        let server = Server::start(move |request| packed.answer(&request.path));
        let progress = watch::Sender::new(Progress::default());
        let name = format!("{}/a", server.address);
        let pulled = store.pull(&name, &Credentials::default(), &progress).await;
        let received = progress.borrow().received;
        (pulled, received > 0)
    };
    // The second layer compresses well, so its download starts, and the disk fills up during unpacking.
    for (content, reason, should_have_received) in [
        (random_text(400_000), "MiB free", false),
        ("a".repeat(400_000), "no room for the image", true),
    ] {
        let (pulled, has_received) = pull(&content).await;
        assert!(
            matches!(&pulled, Err(ImageError::DiskFull(text)) if text.contains(reason)),
            "{pulled:?}"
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
    let tokens = AtomicUsize::new(0);
    Server::start(move |request| {
        let host = address.get_or_init(|| request.headers["host"].clone());
        let authorization = request.headers.get("authorization").map(String::as_str);
        if request.path.starts_with("/token") {
            let is_valid_login = authorization == Some("Basic bWU6c2VjcmV0")
                || request.body.contains("refresh_token=identity");
            assert!(
                format!("{}{}", request.path, request.body).contains("repository%3Aa%3Apull"),
                "{request:?}"
            );
            let number = tokens.fetch_add(1, Ordering::Relaxed);
            let token = json!({"token": if is_valid_login { format!("good{number}") } else { "anonymous".to_owned() }});
            return Answer::new(200, token.to_string().as_bytes());
        }
        // Treat the first token as expired by the time the client asks for blobs.
        let expired = request.path.contains("/blobs/") && authorization == Some("Bearer good0");
        if !expired && authorization.is_some_and(|text| text.starts_with("Bearer good")) {
            return packed.answer(&request.path);
        }
        let challenge = format!("Bearer realm=\"http://{host}/token\",service=\"test\"");
        Answer::new(401, b"{}").header("www-authenticate", &challenge)
    })
}

#[tokio::test]
async fn a_token_is_fetched_with_valid_credentials() {
    let secret = |server: &Server, login: serde_json::Value| {
        let auths = BTreeMap::from([(server.address.clone(), login)]);
        Credentials::of_secret(json!({"auths": auths}).to_string().as_bytes()).unwrap()
    };
    for login in [
        json!({"auth": "bWU6c2VjcmV0"}),
        json!({"identitytoken": "identity"}),
    ] {
        let server = registry_with_auth();
        let image = Store::new()
            .pull_as(&format!("{}/a", server.address), &secret(&server, login))
            .await;
        assert_eq!(image.unwrap().layers.len(), 1);
    }
    let server = registry_with_auth();
    let name = format!("{}/a", server.address);
    let wrong = secret(&server, json!({"username": "me", "password": "wrong"}));
    for credentials in [wrong, Credentials::default()] {
        let error = Store::new().pull_as(&name, &credentials).await.unwrap_err();
        assert!(
            matches!(&error, ImageError::Unauthorized(text) if text.contains("imagePullSecrets")),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_host_behind_a_redirect_does_not_get_the_password() {
    let other = registry_with_auth();
    let target = format!("http://{}/v2/a/manifests/latest", other.address);
    let registry = Server::start(move |_| Answer::new(307, b"").header("location", &target));
    let secret = json!({"auths": {&registry.address: {"auth": "bWU6c2VjcmV0"}}});
    let login = Credentials::of_secret(secret.to_string().as_bytes()).unwrap();
    let name = format!("{}/a", registry.address);
    Store::new().pull_as(&name, &login).await.unwrap_err();
    let requests = other.requests();
    assert!(!requests.is_empty());
    assert!(
        requests
            .iter()
            .all(|request| !request.headers.contains_key("authorization"))
    );
}

#[tokio::test]
async fn mirrors_are_asked_first_and_in_order() {
    let packed = PackedImage::new(&[Tar::default().file("a", "a")]);
    let empty = Server::start(|_| Answer::new(404, b"{}"));
    let server = Server::start(move |request| packed.answer(&request.path));
    let dead = "http://127.0.0.1:1".to_owned();
    let mirrors = vec![
        dead,
        format!("http://{}", empty.address),
        format!("http://{}/hub", server.address),
    ];
    let mirrors = BTreeMap::from([("docker.io".to_owned(), mirrors)]);
    let store = Store::with(Options {
        mirrors,
        ..Options::default()
    });
    let image = store.pull("a:1").await.unwrap();
    assert_eq!(image.names, ["docker.io/library/a:1"]);
    assert!(
        empty.requests()[0]
            .path
            .starts_with("/v2/library/a/manifests/1"),
        "{:?}",
        empty.requests()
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
async fn an_image_for_another_architecture_is_refused_and_the_error_names_it() {
    let packed = PackedImage::for_platform(&[Tar::default().file("a", "a")], "m68k");
    let server = Server::start(move |request| packed.answer(&request.path));
    let error = Store::new()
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
    let store = Store::new();
    let name = format!("{}/a", server.address);
    let (one, other) = tokio::join!(store.pull(&name), store.pull(&name));
    assert_eq!(one.unwrap(), other.unwrap());
    let is_layer =
        |request: &Request| request.path.contains("/blobs/") && !request.path.contains(id.as_str());
    assert_eq!(server.requests().into_iter().filter(is_layer).count(), 1);
}

#[tokio::test]
async fn a_stalled_download_does_not_block_pulling_the_layer_from_another_registry() {
    let packed = || PackedImage::new(&[Tar::default().file("a", &random_text(10_000))]);
    let (slow, quick) = (packed(), packed());
    let stalling = Server::start(move |request| {
        let answer = slow.answer(&request.path);
        let is_layer = request.path.contains("/blobs/") && !request.path.contains(slow.id.as_str());
        if is_layer {
            answer.stalls_after(0)
        } else {
            answer
        }
    });
    let honest = Server::start(move |request| quick.answer(&request.path));
    let store = Store::new();
    let second = async {
        // Wait until the first pull has begun to unpack.
        while store.layers().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        store.pull(&format!("{}/a", honest.address)).await
    };
    let name = format!("{}/a", stalling.address);
    tokio::select! {
        biased;
        first = store.pull(&name) => panic!("the second pull should finish before the stalled one, which returned {first:?}"),
        image = second => assert!(image.unwrap().layers[0].join("a").exists()),
    }
}

#[tokio::test]
async fn unchanged_image_is_not_pulled_again() {
    let packed = |content: &str| PackedImage::new(&[Tar::default().file("a", content)]);
    let head_count = AtomicUsize::new(0);
    let server = Server::start(move |request| {
        // From the second HEAD request on, the tag resolves to another image.
        let is_head = request.method == "HEAD";
        let before = head_count.fetch_add(usize::from(is_head), Ordering::Relaxed);
        let image = packed(if before == 0 { "old" } else { "new" });
        let digest = Digest::of(&image.manifest);
        image
            .answer(&request.path)
            .header("docker-content-digest", digest.as_str())
    });
    let store = Store::new();
    let name = format!("{}/a", server.address);
    let first = store.pull(&name).await.unwrap();
    let before = server.requests().len();
    assert_eq!(store.pull(&name).await.unwrap(), first);
    let methods: Vec<_> = server.requests()[before..]
        .iter()
        .map(|request| request.method.clone())
        .collect();
    assert_eq!(methods, ["HEAD"]);
    let newer = store.pull(&name).await.unwrap();
    assert_ne!(newer.id, first.id);
    assert_eq!(
        store.store.find(first.id.as_str()).unwrap().unwrap().names,
        [""; 0]
    );
}

#[tokio::test]
async fn a_layer_does_not_change_directories_that_it_does_not_describe() {
    let links = Tar::default()
        .directory("tmp/")
        .directory("usr/lib/")
        .file("usr/lib/libc", "c")
        .symlink("lib", "usr/lib");
    let twice = || Tar::default().file("twice", "2");
    let without_parents = Tar::default()
        .file("tmp/a", "a")
        .file("lib/module/b", "b")
        .directory("lib/described/")
        .file("lib/described/c", "c");
    let later = Tar::default().file("usr/lib/module/b", "newer");
    let packed = PackedImage::new(&[links, twice(), without_parents, twice(), later]);
    let server = Server::start(move |request| packed.answer(&request.path));
    let image = Store::new();
    let store = image;
    let image = store.pull(&format!("{}/a", server.address)).await.unwrap();
    let root = mounted(&image);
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
