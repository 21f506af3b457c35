//! Pulls with neighbours, whom the test plays.

use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use tokio::sync::{mpsc, oneshot};

use super::*;
use crate::{BlobCache, Limits, Neighbours, Transfer, Turn, Want};

const LOGIN: &str = "Basic YTpi";

fn image() -> PackedImage {
    PackedImage::new(&[Tar::default().file("a", &random_text(100_000))])
}

fn parts() -> BTreeMap<Digest, Vec<u8>> {
    let image = image();
    let mut parts = image.blobs;
    parts.insert(Digest::of(&image.manifest), image.manifest);
    parts
}

/// Wants a token, and gives paths that contain `private` only for that of [`LOGIN`].
fn registry(private: &'static str) -> Server {
    server(private, "GET HEAD")
}

fn server(private: &'static str, methods: &'static str) -> Server {
    let image = image();
    Server::start(move |request| {
        if !methods.contains(&request.method) {
            return Answer::new(405, b"");
        }
        let authorization = request.headers.get("authorization").map(String::as_str);
        if request.path.starts_with("/token") {
            let token =
                json!({"token": if authorization == Some(LOGIN) { "a" } else { "anybody" }});
            return Answer::new(200, token.to_string().as_bytes());
        }
        let is_public = !request.path.contains(private);
        if authorization == Some("Bearer a") || (is_public && authorization.is_some()) {
            let digest = Digest::of(&image.manifest);
            return (image.answer(&request.path)).header("docker-content-digest", digest.as_str());
        }
        let challenge = format!("Bearer realm=\"http://{}/token\"", request.headers["host"]);
        Answer::new(401, b"{}").header("www-authenticate", &challenge)
    })
}

fn downloads(server: &Server) -> usize {
    let is_download = |it: &&Request| {
        it.method == "GET"
            && it.path.starts_with("/v2/")
            && it.headers.contains_key("authorization")
    };
    server.requests().iter().filter(is_download).count()
}

/// Pulls `a` into a new store. `deliver` returns what a neighbour sends, or `None` for the turn to download. Also returns
/// the number of turns.
async fn pull(
    server: &Server,
    has_login: bool,
    deliver: impl Fn(&Want) -> Option<Vec<u8>>,
) -> (TestStore, Result<Image, ImageError>, usize) {
    pull_into(TestStore::new(), server, has_login, deliver).await
}

async fn pull_into(
    store: TestStore,
    server: &Server,
    has_login: bool,
    deliver: impl Fn(&Want) -> Option<Vec<u8>>,
) -> (TestStore, Result<Image, ImageError>, usize) {
    let turns = Mutex::new(0);
    let (wants, mut queue) = mpsc::unbounded_channel::<Want>();
    let exist = Arc::new(|| true);
    store.inner.share_with(Neighbours { exist, wants });
    let neighbours = async {
        while let Some(want) = queue.recv().await {
            *turns.lock().unwrap() += 1;
            let transfer = deliver(&want).map(|content| {
                let (sender, chunks) = mpsc::channel(1);
                sender.try_send(content.into()).unwrap();
                Transfer {
                    holder: "n2".to_owned(),
                    should_keep: false,
                    chunks,
                }
            });
            let kept = oneshot::channel().0;
            assert!(want.reply.send(Turn { transfer, kept }).is_ok());
        }
    };
    let auths = json!({"auths": {&server.address: {"username": "a", "password": "b"}}});
    let login = Credentials::from_secret(auths.to_string().as_bytes()).unwrap();
    let credentials = if has_login {
        login
    } else {
        Credentials::default()
    };
    let name = format!("{}/a", server.address);
    let pulled = tokio::select! {
        pulled = store.pull_with_credentials(&name, &credentials) => pulled,
        () = neighbours => unreachable!(),
    };
    (store, pulled, turns.into_inner().unwrap())
}

fn cache_of(store: &TestStore) -> BlobCache {
    BlobCache::of_store(store.directory.path())
}

#[tokio::test]
async fn a_public_image_is_kept_as_it_came_and_a_neighbour_spares_all_downloads() {
    for has_login in [false, true] {
        let server = registry("nothing");
        let (first, pulled, _) = pull(&server, has_login, |_| None).await;
        assert_eq!((pulled.unwrap().id, downloads(&server)), (image().id, 3));
        let deliver = |want: &Want| {
            let blob = cache_of(&first).open(&want.blob, SystemTime::UNIX_EPOCH);
            Some(blob.unwrap().next_chunk(1 << 20).unwrap())
        };
        let (second, pulled, _) = pull(&server, has_login, deliver).await;
        let file = fs::read_to_string(pulled.unwrap().layers[0].join("a")).unwrap();
        assert_eq!((file, downloads(&server)), (random_text(100_000), 3));
        assert!(cache_of(&second).list().unwrap().is_empty());
    }
}

#[tokio::test]
async fn what_needs_a_login_is_not_kept_and_a_private_image_asks_no_neighbour() {
    let server = registry("/v2/");
    let (store, pulled, turns) = pull(&server, true, |_| None).await;
    assert_eq!((pulled.unwrap().id, turns), (image().id, 0));
    assert!(cache_of(&store).list().unwrap().is_empty());

    let (store, pulled, turns) = pull(&server, false, |want| parts().remove(&want.blob)).await;
    assert!(
        matches!(pulled, Err(ImageError::Unauthorized(_))),
        "{pulled:?}"
    );
    assert_eq!((turns, store.layers().len()), (0, 0));

    // With a public manifest the pull takes its turns, but keeps no other part.
    let (store, pulled, _) = pull(&registry("/blobs/"), true, |_| None).await;
    pulled.unwrap();
    let manifest = Digest::of(&image().manifest);
    assert_eq!(cache_of(&store).list().unwrap(), [manifest]);
}

#[tokio::test]
async fn a_registry_that_refuses_head_still_has_its_layers_shared() {
    for has_login in [false, true] {
        let server = server("nothing", "GET");
        let (store, pulled, _) = pull(&server, has_login, |_| None).await;
        pulled.unwrap();
        let mut cached = cache_of(&store).list().unwrap();
        cached.sort();
        assert_eq!(cached, Vec::from_iter(image().blobs.into_keys()));
    }
}

#[tokio::test]
async fn a_nearly_full_disk_keeps_nothing_and_the_cache_makes_way_for_an_image() {
    let (disk, server) = (TempMount::new("tmpfs", "size=64m"), registry("nothing"));
    let on_disk = |name: &str| {
        let directory = TempDir::new_in(disk.0.path()).unwrap();
        let inner = ImageStore::open(directory.path(), Options::default()).unwrap();
        fs::create_dir(directory.path().join("cache")).unwrap();
        fs::write(directory.path().join(name), vec![0; 38 << 20]).unwrap();
        TestStore { inner, directory }
    };
    fs::write(disk.0.path().join("other"), vec![0; 20 << 20]).unwrap();
    let (store, pulled, turns) = pull_into(on_disk("data"), &server, false, |_| None).await;
    assert_eq!((pulled.unwrap().id, turns), (image().id, 1));
    assert!(cache_of(&store).list().unwrap().is_empty());
    drop(store);

    let store = on_disk(&format!("cache/{}", Digest::of(b"old")));
    let large = PackedImage::new(&[Tar::default().file("a", &random_text(7 << 20))]);
    let server = Server::start(move |request| large.answer(&request.path));
    store.pull(&format!("{}/a", server.address)).await.unwrap();
    assert!(cache_of(&store).list().unwrap().is_empty());
}

#[tokio::test]
async fn a_wrong_part_from_a_neighbour_is_never_used() {
    let damages: [fn(&mut Vec<u8>); 4] = [
        |content| content[40] ^= 1,
        |content| content.truncate(content.len() - 1),
        |content| content.push(b' '),
        |content| *content = Tar::default().file("a", "forged").0,
    ];
    for damage in damages {
        let server = registry("nothing");
        let deliver = |want: &Want| {
            let mut content = parts().remove(&want.blob).unwrap();
            damage(&mut content);
            want.failed_holder.is_none().then_some(content)
        };
        let (store, pulled, turns) = pull(&server, false, deliver).await;
        let file = fs::read_to_string(pulled.unwrap().layers[0].join("a")).unwrap();
        assert_eq!((file, turns), (random_text(100_000), 6));
        assert_eq!((downloads(&server), store.layers().len()), (3, 1));
    }
    // Neighbours that never deliver are not asked for the next part.
    let (_, pulled, turns) = pull(&registry("nothing"), false, |_| Some(Vec::new())).await;
    assert_eq!((pulled.unwrap().id, turns), (image().id, 8));
}

#[tokio::test]
async fn cached_parts_go_when_they_are_damaged_or_unused_and_with_a_removed_image() {
    let (store, pulled, _) = pull(&registry("nothing"), false, |_| None).await;
    let (cache, name) = (cache_of(&store), pulled.unwrap().names.remove(0));
    let [damaged, unused, used]: [Digest; 3] = cache.list().unwrap().try_into().unwrap();
    let day = |number: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(number * 86_400);
    let path = store.directory.path().join("cache").join(damaged.as_str());
    fs::write(path, "torn").unwrap();
    let mut blob = cache.open(&damaged, day(9)).unwrap();
    assert_eq!(blob.next_chunk(9).unwrap(), b"torn");
    blob.next_chunk(9).unwrap_err();
    cache.open(&unused, day(1)).unwrap();
    cache.open(&used, day(3)).unwrap();
    store.inner.collect(Limits::default(), day(9)).unwrap();
    assert_eq!(cache.list().unwrap(), [used]);
    store.inner.remove(&name).unwrap();
    assert!(cache.list().unwrap().is_empty());
}
