//! The image registry on a node's loopback address (`--registry-port`). It supports push and pull, as specified in
//! <https://github.com/opencontainers/distribution-spec/blob/main/spec.md>. `node/distribution/registry` stores the images.
//!
//! A user who can push decides what pods run. There is no password. Instead, only root and the user that runs this
//! process may connect; both can read the cluster's secret anyway. Listing and deleting images is done with `kubectl`,
//! not here.

use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, LOCATION, ORIGIN, RANGE};
use hyper::http::response::Builder;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use kagero_distribution::registry::{BlobStream, MANIFEST_BYTES_MAX, Registry, invalid, not_found};
use kagero_images::{Digest, Reference, Version};
use kagero_interfaces::local_client::LocalClient;
use kagero_interfaces::network::Listener;
use kagero_resource::Status;
use kagero_resource::limits::shorten_message;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::sync::Semaphore;

/// How many connections the other, untrusted local users may have open at once. Such a connection only gets a 403
/// response. Further connections of such users are closed at once.
const UNTRUSTED_CONNECTIONS_MAX: usize = 16;
/// How many connections the allowed users may have open at once. This process may have as many again. A connection
/// buffers about 1 MiB of a blob, and Docker needs one connection for each pod that starts.
const CONNECTIONS_MAX: usize = 256;
/// How many manifests are received at once, because each is kept in memory. Further ones wait.
const MANIFEST_UPLOADS_MAX: usize = 8;
/// How long a client may take to send a manifest, once it has its turn.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How many pieces of an upload are written together. A piece has up to 16 KiB, and each write opens the file.
const PIECES_PER_WRITE: usize = 16;
/// The size of a connection's buffers, in bytes. Also the limit for the head of a request.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// Pause after a failed accept, so that the loop does not spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const DIGEST_HEADER: &str = "docker-content-digest";

/// The head of a response, and its body.
type ResponseParts = (Builder, BlobStream);
type Body = StreamBody<LocalBoxStream<'static, Result<Frame<Bytes>, Status>>>;

/// Accepts connections forever.
pub async fn serve_registry(listener: Box<dyn Listener>, registry: Rc<Registry>) {
    serve(listener, registry, true).await;
}

/// Like [`serve_registry`], but refuses pushes.
pub async fn serve_pulls(listener: Box<dyn Listener>, registry: Rc<Registry>) {
    serve(listener, registry, false).await;
}

async fn serve(mut listener: Box<dyn Listener>, registry: Rc<Registry>, takes_pushes: bool) {
    let [allowed, this_process, untrusted] =
        [CONNECTIONS_MAX, CONNECTIONS_MAX, UNTRUSTED_CONNECTIONS_MAX]
            .map(Semaphore::new)
            .map(Arc::new);
    loop {
        let (Ok((stream, peer)), Ok(local_address)) =
            (listener.accept().await, listener.local_addr())
        else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let client = LocalClient::identify(peer.address, local_address).await;
        let is_untrusted = client == LocalClient::Stranger;
        let permits = match client {
            LocalClient::Owner => &allowed,
            LocalClient::ThisProcess => &this_process,
            LocalClient::Stranger => &untrusted,
        };
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            tracing::debug!(
                ?client,
                "the registry closed a connection, because too many are open"
            );
            continue;
        };
        let registry = Rc::clone(&registry);
        let service =
            service_fn(move |request| respond(Rc::clone(&registry), client, takes_pushes, request));
        kagero_interfaces::task::spawn(async move {
            let _permit = permit;
            let mut server = http1::Builder::new();
            // Setting a timer makes hyper close a connection that sends no request for 30 s.
            server.timer(TokioTimer::new()).keep_alive(!is_untrusted);
            server.max_buf_size(BUFFER_BYTES_MAX);
            let stream = TokioIo::new(stream);
            if let Err(error) = server.serve_connection(stream, service).await {
                tracing::debug!(%error, "a connection to the registry broke");
            }
        });
    }
}

async fn respond(
    registry: Rc<Registry>,
    client: LocalClient,
    takes_pushes: bool,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let answer = match refusal_reason(client, registry.is_worker, &request) {
        Some(why) => Err(Status::new(403, "Forbidden", why.to_owned())),
        None if !takes_pushes && !request.method().is_safe() => Err(Status::method_not_allowed()),
        None => route(&registry, request).await,
    };
    let (head, pieces) = answer.unwrap_or_else(|status| {
        let code = match status.code {
            403 => "DENIED",
            404 => "NAME_UNKNOWN",
            _ => "UNKNOWN",
        };
        let errors =
            json!({"errors": [{"code": code, "message": shorten_message(status.message)}]});
        with_body(
            head(status.code).header(CONTENT_TYPE, "application/json"),
            errors.to_string(),
        )
    });
    let response = head.body(StreamBody::new(pieces.map_ok(Frame::data).boxed_local()));
    Ok(response.expect("headers have only numbers, digests, checked names and constants"))
}

/// The reason why a request is refused; `None` if the request is allowed. `is_worker` is true if this node only runs
/// pods and does not have the cluster's secret.
fn refusal_reason<B>(
    client: LocalClient,
    is_worker: bool,
    request: &Request<B>,
) -> Option<&'static str> {
    let headers = request.headers();
    let host = headers
        .get(HOST)
        .and_then(|host| host.to_str().ok())
        .unwrap_or_default();
    let host = host.rsplit_once(':').map_or(host, |(host, _)| host);
    // A browser or a proxy may run as root, but send requests on behalf of untrusted users.
    let is_direct = matches!(host, "localhost" | "127.0.0.1" | "[::1]")
        && !headers.contains_key(ORIGIN)
        && !headers.contains_key("x-forwarded-for");
    // This process may not push, because it connects on behalf of others, for example for `kubectl port-forward`.
    let is_push = !request.method().is_safe();
    if client == LocalClient::Stranger {
        Some(
            "only root and the node's own user may use this registry: use sudo, or log in as root for a tunnel",
        )
    } else if !is_direct || (is_push && client == LocalClient::ThisProcess) {
        Some(
            "this registry cannot be used through a proxy or a browser: connect to localhost on the node",
        )
    } else if is_push && is_worker {
        Some("this node joined with --token: push to a node that has the cluster's --secret")
    } else {
        None
    }
}

async fn route(
    registry: &Rc<Registry>,
    request: Request<Incoming>,
) -> Result<ResponseParts, Status> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let not_served = || {
        not_found(format!(
            "{method} {} is not served: this registry only pushes and pulls",
            uri.path()
        ))
    };
    let path = uri.path().strip_prefix("/v2/").ok_or_else(not_served)?;
    if path.is_empty() {
        return Ok(with_body(head(200), "{}"));
    }
    // A path is `<repository>/manifests/<version>`, `<repository>/blobs/<digest>` or `<repository>/blobs/uploads/<id>`.
    let (folder, last_segment) = path.rsplit_once('/').ok_or_else(not_served)?;
    match (
        folder.rsplit_once('/').ok_or_else(not_served)?,
        method.as_str(),
    ) {
        ((repository, "manifests"), "GET" | "HEAD") => {
            get_manifest(registry, parse_reference(repository, last_segment)?).await
        }
        ((repository, "manifests"), "PUT") => {
            put_manifest(
                registry,
                parse_reference(repository, last_segment)?,
                request.into_body(),
            )
            .await
        }
        ((_, "blobs"), "GET" | "HEAD") => {
            let digest = parse_digest(last_segment)?;
            // A pushing client uses HEAD to find out which blobs it can skip. So HEAD only finds the blobs on this
            // node's own disk. `renew` returns the blob's size, and keeps garbage collection from removing the blob
            // during the push.
            let blob = if method == Method::HEAD {
                (registry.renew(&digest).await?, single_piece(Bytes::new()))
            } else {
                registry.open(&digest).await?
            };
            Ok(blob_response("application/octet-stream", &digest, blob))
        }
        ((blobs_path, "uploads"), "POST" | "PATCH" | "PUT" | "DELETE") => {
            let repository = blobs_path.strip_suffix("/blobs").ok_or_else(not_served)?;
            // This only validates the repository's name.
            parse_reference(repository, "latest")?;
            let id = match method {
                Method::POST => registry.begin_upload().await?,
                _ => last_segment.parse().map_err(|_| not_served())?,
            };
            upload(registry, repository, id, request).await
        }
        _ => Err(not_served()),
    }
}

async fn upload(
    registry: &Registry,
    repository: &str,
    id: u64,
    request: Request<Incoming>,
) -> Result<ResponseParts, Status> {
    if request.method() == Method::DELETE {
        registry.cancel_upload(id).await?;
        return Ok(with_body(head(204), ""));
    }
    let query = request.uri().query().unwrap_or_default();
    let digest_parameter =
        url::form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == "digest");
    let digest = digest_parameter
        .map(|(_, text)| parse_digest(&text))
        .transpose()?;
    let pieces = request
        .into_body()
        .into_data_stream()
        .try_chunks(PIECES_PER_WRITE)
        .map_ok(|pieces| Bytes::from(pieces.concat()))
        .map_err(|error| invalid(&error));
    let size = registry
        .append(id, pieces.boxed_local(), digest.clone())
        .await?;
    if let Some(digest) = digest {
        return Ok(created_response(repository, "blobs", &digest));
    }
    let head = head(202)
        .header(LOCATION, format!("/v2/{repository}/blobs/uploads/{id}"))
        .header("docker-upload-uuid", id)
        .header(RANGE, format!("0-{}", size.saturating_sub(1)));
    Ok(with_body(head, ""))
}

async fn get_manifest(registry: &Rc<Registry>, name: Reference) -> Result<ResponseParts, Status> {
    let digest = match name.version {
        Version::Tag(tag) => {
            registry
                .resolve(format!("{}:{tag}", name.repository))
                .await?
        }
        Version::Digest(digest) => digest,
    };
    let media_type = registry.parse_manifest(&digest, media_type_of).await??;
    Ok(blob_response(
        media_type,
        &digest,
        registry.open(&digest).await?,
    ))
}

/// The `Content-Type` of a manifest. Needs no memory for the manifest's other fields.
fn media_type_of(manifest: &[u8]) -> Result<&'static str, Status> {
    const OCI_IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
    const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
    const DOCKER_TYPES: [&str; 2] = [
        "application/vnd.docker.distribution.manifest.v2+json",
        "application/vnd.docker.distribution.manifest.list.v2+json",
    ];
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct TypeFields {
        media_type: Option<String>,
        manifests: Option<IgnoredAny>,
    }
    let fields: TypeFields = serde_json::from_slice(manifest).map_err(|error| invalid(&error))?;
    // A manifest in a Docker format always has a `mediaType`. An OCI manifest may omit it.
    let oci_type = fields.manifests.map_or(OCI_IMAGE, |_| OCI_INDEX);
    let docker_type = DOCKER_TYPES
        .into_iter()
        .find(|media_type| fields.media_type.as_deref() == Some(media_type));
    Ok(docker_type.unwrap_or(oci_type))
}

fn blob_response(
    media_type: &str,
    digest: &Digest,
    (size, pieces): (u64, BlobStream),
) -> ResponseParts {
    let head = head(200)
        .header(CONTENT_TYPE, media_type)
        .header(DIGEST_HEADER, digest.as_str())
        .header(CONTENT_LENGTH, size);
    (head, pieces)
}

async fn put_manifest(
    registry: &Rc<Registry>,
    name: Reference,
    body: Incoming,
) -> Result<ResponseParts, Status> {
    static UPLOAD_PERMITS: Semaphore = Semaphore::const_new(MANIFEST_UPLOADS_MAX);
    let permit = UPLOAD_PERMITS.acquire().await;
    let text = receive_manifest(body).await?;
    let digest = match &name.version {
        Version::Tag(_) => Digest::of(&text),
        Version::Digest(digest) => digest.clone(),
    };
    registry.write(&digest, single_piece(text)).await?;
    drop(permit);
    // Only a tagged manifest is published. An untagged one is a part of a multi-platform image, whose tagged index is
    // pushed later.
    if let Version::Tag(tag) = &name.version {
        registry
            .publish_image(format!("{}:{tag}", name.repository), digest.clone())
            .await?;
    }
    Ok(created_response(&name.repository, "manifests", &digest))
}

async fn receive_manifest(
    body: impl hyper::body::Body<Data = Bytes, Error = hyper::Error>,
) -> Result<Bytes, Status> {
    // Each piece is copied, because a piece of one byte may keep a whole buffer of the connection in memory.
    let pieces = Limited::new(body, MANIFEST_BYTES_MAX).into_data_stream();
    match tokio::time::timeout(MANIFEST_TIMEOUT, pieces.try_collect::<BytesMut>()).await {
        Ok(Ok(text)) => Ok(text.freeze()),
        Ok(Err(error)) => Err(invalid(&format!(
            "cannot read a manifest of up to {MANIFEST_BYTES_MAX} bytes: {error}"
        ))),
        Err(_) => Err(invalid(&format!(
            "the manifest did not arrive within {} s: push again",
            MANIFEST_TIMEOUT.as_secs()
        ))),
    }
}

/// Parses the name of an image. `version` is a tag or a digest.
fn parse_reference(repository: &str, version: &str) -> Result<Reference, Status> {
    let separator = if version.contains(':') { '@' } else { ':' };
    let name = format!("localhost/{repository}{separator}{version}");
    name.parse()
        .map_err(|error| invalid(&format!("{name}: {error}")))
}

fn parse_digest(text: &str) -> Result<Digest, Status> {
    text.parse::<Digest>().map_err(|error| invalid(&error))
}

fn created_response(repository: &str, folder: &str, digest: &Digest) -> ResponseParts {
    let head = head(201).header(LOCATION, format!("/v2/{repository}/{folder}/{digest}"));
    with_body(head.header(DIGEST_HEADER, digest.as_str()), "")
}

fn head(code: u16) -> Builder {
    Response::builder()
        .status(code)
        .header("docker-distribution-api-version", "registry/2.0")
}

fn with_body(head: Builder, body: impl Into<Bytes>) -> ResponseParts {
    let body = body.into();
    (head.header(CONTENT_LENGTH, body.len()), single_piece(body))
}

fn single_piece(piece: Bytes) -> BlobStream {
    stream::iter([Ok(piece)]).boxed_local()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_manifest_that_stalls_or_is_too_long_is_refused() {
        for (bytes, reason) in [(1, "did not arrive"), (MANIFEST_BYTES_MAX + 1, "of up to")] {
            let frames = stream::iter([Ok(Frame::data(Bytes::from(vec![b' '; bytes])))]);
            let body = StreamBody::new(frames.chain(stream::pending()));
            let message = receive_manifest(body).await.unwrap_err().message;
            assert!(message.contains(reason), "{message}");
        }
    }

    #[test]
    fn a_manifests_type_is_dockers_only_if_the_manifest_says_so() {
        let docker = "application/vnd.docker.distribution.manifest.list.v2+json";
        let type_of = |manifest: serde_json::Value| media_type_of(manifest.to_string().as_bytes());
        assert_eq!(type_of(json!({"mediaType": docker})), Ok(docker));
        assert_eq!(
            type_of(json!({"manifests": []})),
            Ok("application/vnd.oci.image.index.v1+json")
        );
        assert_eq!(
            type_of(json!({"mediaType": "text/html"})),
            Ok("application/vnd.oci.image.manifest.v1+json")
        );
        assert_eq!(type_of(json!(1)).unwrap_err().code, 400);
    }

    #[test]
    fn requests_through_a_browser_or_proxy_are_refused_even_for_root() {
        use LocalClient::{Owner, ThisProcess};
        // `Owner` is root, or the user that runs this process.
        let is_worker = false;
        for (client, method, host, header, is_allowed) in [
            (Owner, "PUT", "localhost:5000", "accept", true),
            (Owner, "GET", "rebound.example:5000", "accept", false),
            (Owner, "POST", "localhost:5000", "origin", false),
            (ThisProcess, "GET", "[::1]:5000", "accept", true),
            (ThisProcess, "GET", "localhost", "x-forwarded-for", false),
            (ThisProcess, "PUT", "localhost:5000", "accept", false),
        ] {
            let request = Request::builder().method(method).header(HOST, host);
            let request = request.header(header, "a").body(()).unwrap();
            assert_eq!(
                refusal_reason(client, is_worker, &request).is_none(),
                is_allowed,
                "{client:?} {request:?}"
            );
        }
    }
}
