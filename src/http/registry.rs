//! The image registry on a node's loopback address (`--registry-port`). It supports push and pull, as specified in
//! <https://github.com/opencontainers/distribution-spec/blob/main/spec.md>. `actors/registry` stores the images.
//!
//! A user who can push decides what pods run. There is no password. Instead, only root and the user that runs this
//! process may connect; both can read the cluster's secret anyway. Listing and deleting images is done with `kubectl`,
//! not here.

use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, LOCATION, ORIGIN, RANGE};
use hyper::http::response::Builder;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use kagero_images::{Digest, Reference, Version};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::actors::registry::{BlobStream, MANIFEST_BYTES_MAX, Registry, invalid, not_found};
use crate::env::local_client::LocalClient;
use crate::env::network::Listener;
use crate::resource::Status;

/// How many connections the other, untrusted local users may have open at once. Such a connection only gets a 403
/// response. Further connections of such users are closed at once. Connections of allowed users are not limited.
const UNTRUSTED_CONNECTIONS_MAX: usize = 16;
/// Pause after a failed accept, so that the loop does not spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const DIGEST_HEADER: &str = "docker-content-digest";

/// The head of a response, and its body.
type ResponseParts = (Builder, BlobStream);
type Body = StreamBody<LocalBoxStream<'static, Result<Frame<Bytes>, Status>>>;

/// Accepts connections forever.
pub async fn serve_registry(mut listener: Box<dyn Listener>, registry: Rc<Registry>) {
    let untrusted_slots = Arc::new(Semaphore::new(UNTRUSTED_CONNECTIONS_MAX));
    loop {
        let (Ok((stream, peer)), Ok(local_address)) =
            (listener.accept().await, listener.local_addr())
        else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let client = LocalClient::identify(peer.address, local_address).await;
        let is_untrusted = client == LocalClient::Stranger;
        let permit = is_untrusted.then(|| untrusted_slots.clone().try_acquire_owned());
        let Ok(permit) = permit.transpose() else {
            continue;
        };
        let registry = Rc::clone(&registry);
        let service = service_fn(move |request| respond(Rc::clone(&registry), client, request));
        tokio::task::spawn_local(async move {
            let _permit = permit;
            let mut server = http1::Builder::new();
            // Setting a timer makes hyper close a connection that sends no request for 30 s.
            server.timer(TokioTimer::new()).keep_alive(!is_untrusted);
            if let Err(error) = server.serve_connection(TokioIo::new(stream), service).await {
                tracing::debug!(%error, "a connection to the registry broke");
            }
        });
    }
}

async fn respond(
    registry: Rc<Registry>,
    client: LocalClient,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let answer = match refusal_reason(client, registry.is_worker, &request) {
        Some(why) => Err(Status::new(403, "Forbidden", why.to_owned())),
        None => route(&registry, request).await,
    };
    let (head, pieces) = answer.unwrap_or_else(|status| {
        let code = match status.code {
            403 => "DENIED",
            404 => "NAME_UNKNOWN",
            _ => "UNKNOWN",
        };
        let errors = json!({"errors": [{"code": code, "message": status.message}]});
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
            let (size, pieces) = if method == Method::HEAD {
                (registry.renew(&digest).await?, single_piece(Bytes::new()))
            } else {
                registry.open(&digest).await?
            };
            let head = head(200).header(CONTENT_TYPE, "application/octet-stream");
            Ok((
                head.header(DIGEST_HEADER, digest.as_str())
                    .header(CONTENT_LENGTH, size),
                pieces,
            ))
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
    const OCI_IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
    const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
    const DOCKER_TYPES: [&str; 2] = [
        "application/vnd.docker.distribution.manifest.v2+json",
        "application/vnd.docker.distribution.manifest.list.v2+json",
    ];
    let digest = match name.version {
        Version::Tag(tag) => {
            registry
                .resolve(format!("{}:{tag}", name.repository))
                .await?
        }
        Version::Digest(digest) => digest,
    };
    let text = registry.manifest(&digest).await?;
    let parsed: Value = serde_json::from_slice(&text).map_err(|error| invalid(&error))?;
    // A manifest in a Docker format always has a `mediaType`. An OCI manifest may omit it.
    let oci_type = if parsed["manifests"].is_array() {
        OCI_INDEX
    } else {
        OCI_IMAGE
    };
    let docker_type = DOCKER_TYPES
        .into_iter()
        .find(|media_type| parsed["mediaType"] == *media_type);
    let head = head(200).header(CONTENT_TYPE, docker_type.unwrap_or(oci_type));
    Ok(with_body(head.header(DIGEST_HEADER, digest.as_str()), text))
}

async fn put_manifest(
    registry: &Rc<Registry>,
    name: Reference,
    body: Incoming,
) -> Result<ResponseParts, Status> {
    let text = Limited::new(body, MANIFEST_BYTES_MAX).collect().await;
    let text = text
        .map_err(|error| {
            invalid(&format!(
                "cannot read a manifest of up to {MANIFEST_BYTES_MAX} bytes: {error}"
            ))
        })?
        .to_bytes();
    let digest = match &name.version {
        Version::Tag(_) => Digest::of(&text),
        Version::Digest(digest) => digest.clone(),
    };
    registry.write(&digest, single_piece(text)).await?;
    // Only a tagged manifest is published. An untagged one is a part of a multi-platform image, whose tagged index is
    // pushed later.
    if let Version::Tag(tag) = &name.version {
        registry
            .publish_image(format!("{}:{tag}", name.repository), digest.clone())
            .await?;
    }
    Ok(created_response(&name.repository, "manifests", &digest))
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
