//! Registries that redirect, throttle, or have a bad day.

use std::sync::OnceLock;

use tokio::time::Instant;

use super::*;

/// `me:secret` in base64.
const LOGIN: &str = "bWU6c2VjcmV0";

fn small_image() -> PackedImage {
    PackedImage::new(&[Tar::default().file("a", "a")])
}

fn redirect(location: &str) -> Answer {
    Answer::new(307, b"").header("location", location)
}

fn challenge(request: &Request, scope: &str) -> Answer {
    let host = &request.headers["host"];
    let challenge = format!("Bearer realm=\"http://{host}/token\",scope=\"{scope}\"");
    Answer::new(401, b"{}").header("www-authenticate", &challenge)
}

fn token(value: &str) -> Answer {
    Answer::new(200, json!({"token": value}).to_string().as_bytes())
}

fn authorization(request: &Request) -> &str {
    request
        .headers
        .get("authorization")
        .map_or("", String::as_str)
}

/// Pulls the image `short` from `registry`, with a login for `logged_in`.
async fn pull(registry: &Server, logged_in: &Server) -> Result<Image, ImageError> {
    let secret = json!({"auths": {&logged_in.address: {"auth": LOGIN}}});
    let login = Credentials::from_secret(secret.to_string().as_bytes()).unwrap();
    let name = format!("{}/short", registry.address);
    TestStore::new().pull_with_credentials(&name, &login).await
}

#[tokio::test]
async fn no_hop_on_another_host_gets_the_token_or_the_password() {
    let image = small_image();
    let other = Server::start(move |request| match request.path.strip_prefix("/second") {
        None => redirect(&format!("/second{}", request.path)),
        Some(path) if path.starts_with("/token") => token("good"),
        Some(path) => image.answer(path),
    });
    let address = other.address.clone();
    let registry = Server::start(move |request| match authorization(request) {
        "" => challenge(request, ""),
        _ => redirect(&format!("http://{address}{}", request.path)),
    });
    pull(&registry, &registry).await.unwrap();
    let requests = other.requests();
    // Two hops each for the token, the manifest, the configuration and the layer.
    assert_eq!(
        requests.iter().map(authorization).collect::<Vec<_>>(),
        [""; 8]
    );
}

#[tokio::test]
async fn the_registry_behind_a_redirect_gets_its_own_login() {
    let real = registry_with_auth();
    let base = format!("http://{}/v2/a", real.address);
    let vanity = Server::start(move |request| redirect(&request.path.replace("/v2/short", &base)));
    pull(&vanity, &real).await.unwrap();
    let requests = vanity.requests();
    assert!(requests.iter().map(authorization).all(str::is_empty));
}

#[tokio::test]
async fn the_token_has_the_scope_that_the_registry_asks_for() {
    let image = small_image();
    let registry = Server::start(move |request| match authorization(request) {
        "Bearer good" => image.answer(&request.path),
        _ if request.path.contains("scope=repository%3Along%3Apull") => token("good"),
        _ => challenge(request, "repository:long:pull"),
    });
    pull(&registry, &registry).await.unwrap();
}

#[tokio::test]
async fn a_circle_of_redirects_ends() {
    let registry = Server::start(|request| redirect(&request.path));
    let error = pull(&registry, &registry).await.unwrap_err();
    assert!(error.to_string().contains("redirects too often"), "{error}");
}

#[tokio::test]
async fn an_expired_link_is_replaced_by_a_new_one() {
    let (image, count) = (small_image(), AtomicUsize::new(0));
    let cdn = Server::start(move |request| match count.fetch_add(1, Ordering::Relaxed) {
        0 => Answer::new(403, b""),
        _ => image.answer(&request.path),
    });
    let registry =
        Server::start(move |request| redirect(&format!("http://{}{}", cdn.address, request.path)));
    pull(&registry, &registry).await.unwrap();
}

#[tokio::test]
async fn a_failure_of_the_token_server_does_not_discard_the_login() {
    let (image, count) = (small_image(), AtomicUsize::new(0));
    let registry = Server::start(move |request| match authorization(request) {
        login if login.ends_with(LOGIN) => match count.fetch_add(1, Ordering::Relaxed) {
            0 => token("expiring"),
            1 => Answer::new(502, b""),
            _ => token("good"),
        },
        "Bearer expiring" if request.path.contains("/manifests/") => image.answer(&request.path),
        "Bearer good" => image.answer(&request.path),
        _ => challenge(request, ""),
    });
    pull(&registry, &registry).await.unwrap();
}

#[tokio::test]
async fn retry_after_is_obeyed_for_tokens_manifests_and_blobs() {
    let blobs = small_image().blobs.into_keys().map(|blob| blob.to_string());
    let paths = blobs.chain(["/token".to_owned(), "/manifests/".to_owned()]);
    let pull_throttled = async |path: String| {
        let (image, throttled_at) = (small_image(), OnceLock::new());
        let registry = Server::start(move |request| {
            if request.path.contains(&path) {
                if throttled_at.set(Instant::now()).is_ok() {
                    return Answer::new(429, b"").header("retry-after", "2");
                }
                if throttled_at.get().unwrap().elapsed() < Duration::from_secs(2) {
                    return Answer::new(404, br#"{"details": "asked too early"}"#);
                }
            }
            match authorization(request) {
                "" => challenge(request, ""),
                "Bearer good" => image.answer(&request.path),
                _ => token("good"),
            }
        });
        pull(&registry, &registry).await.unwrap();
    };
    futures::future::join_all(paths.map(pull_throttled)).await;
}

#[tokio::test]
async fn a_long_pause_is_told_at_once_and_nothing_more_is_asked() {
    let image = small_image();
    let registry = Server::start(move |request| match request.method.as_str() {
        "HEAD" => Answer::new(429, b"").header("retry-after", "3600"),
        _ => image.answer(&request.path),
    });
    let (store, name) = (TestStore::new(), format!("{}/a", registry.address));
    store.pull(&name).await.unwrap();
    let before = registry.requests().len();
    let error = store.pull(&name).await.unwrap_err();
    assert!(error.to_string().contains("a pause of 3600 s"), "{error}");
    assert_eq!(registry.requests().len(), before + 1);
}

#[tokio::test]
async fn a_throttled_mirror_is_left_for_the_registry() {
    let image = small_image();
    let mirror = Server::start(|_| Answer::new(429, b"").header("retry-after", "10"));
    let registry = Server::start(move |request| image.answer(&request.path));
    let urls = vec![format!("http://{}", mirror.address)];
    let store = TestStore::with_options(Options {
        mirrors: BTreeMap::from([(registry.address.clone(), urls)]),
        ..Options::default()
    });
    store
        .pull(&format!("{}/a", registry.address))
        .await
        .unwrap();
    assert_eq!(mirror.requests().len(), 1);
}
