//! A small S3 server for tests. It supports the requests that [`super::Bucket`] sends: conditional PUT, GET, LIST, bulk
//! DELETE.
//!
//! The server checks the access key id of a request, but does not verify the signature.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use actix_web::dev::ServerHandle;
use actix_web::http::{Method, header};
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, web};
use bytes::Bytes;

/// The first thing that a check finds wrong with the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Flaw {
    NoBulkDelete,
    /// Like Garage, it also reports a missing key to a deletion.
    IgnoresConditions,
    RefusesConditions,
    ListsLate,
    /// A deleted object can be read by its version.
    KeepsVersions,
    /// The key may not read versions.
    HidesVersions,
    /// It names a version of each object, but keeps none.
    NamesVersions,
    /// This server never has multipart uploads.
    #[default]
    NoMultipart,
}

/// The server's only bucket: its name, the access key id of its owner, and its objects.
#[derive(Debug, Default)]
struct State {
    bucket: &'static str,
    access_key_id: &'static str,
    flaw: Flaw,
    objects: Mutex<BTreeMap<String, Bytes>>,
}

/// A running server, stopped when this is dropped.
pub(super) struct Server {
    state: Arc<State>,
    address: SocketAddr,
    handle: ServerHandle,
}

impl Server {
    /// Serves a bucket on loopback. Only requests with the access key id `access_key_id` are allowed.
    pub(super) fn start(bucket: &'static str, access_key_id: &'static str) -> Self {
        Self::start_with(bucket, access_key_id, Flaw::default())
    }

    pub(super) fn start_with(
        bucket: &'static str,
        access_key_id: &'static str,
        flaw: Flaw,
    ) -> Self {
        let state = Arc::new(State {
            bucket,
            access_key_id,
            flaw,
            ..State::default()
        });
        let data = web::Data::from(state.clone());
        let app = move || {
            let route = web::to(handle_request);
            App::new().app_data(data.clone()).default_service(route)
        };
        let server = HttpServer::new(app).workers(1).disable_signals();
        let server = server
            .bind("127.0.0.1:0")
            .expect("loopback has a free port");
        let address = server.addrs()[0];
        let server_task = server.run();
        let handle = server_task.handle();
        kagero_interfaces::task::spawn(server_task);
        Self {
            state,
            address,
            handle,
        }
    }

    /// The address that the server listens on.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The keys of all objects in the bucket.
    pub(super) fn keys(&self) -> Vec<String> {
        let objects = self.state.objects.lock().expect("the lock is not poisoned");
        objects.keys().cloned().collect()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let graceful = false;
        drop(self.handle.stop(graceful));
    }
}

async fn handle_request(
    request: HttpRequest,
    body: Bytes,
    state: web::Data<State>,
) -> HttpResponse {
    let header = |name| request.headers().get(name).and_then(|h| h.to_str().ok());
    let credential = format!("Credential={}/", state.access_key_id);
    if !header(header::AUTHORIZATION).is_some_and(|value| value.contains(&credential)) {
        let denied = "<Error><Code>AccessDenied</Code><Message>who are you?</Message></Error>";
        return HttpResponse::Forbidden().body(denied);
    }
    let path = request.path().trim_start_matches('/');
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    if bucket != state.bucket {
        return HttpResponse::NotFound().body("<Error><Code>NoSuchBucket</Code></Error>");
    }
    let mut objects = state.objects.lock().expect("the lock is not poisoned");
    // Real stores answer 501, which the client would repeat for several seconds.
    let not_implemented =
        || HttpResponse::BadRequest().body("<Error><Code>NotImplemented</Code></Error>");
    let is_for_version = request.query_string().contains("versionId=7");
    match (request.method(), key) {
        (&Method::GET, _) if is_for_version && state.flaw == Flaw::KeepsVersions => found("old"),
        (&Method::GET, _) if is_for_version && state.flaw == Flaw::HidesVersions => {
            HttpResponse::Forbidden().body("<Error><Code>AccessDenied</Code></Error>")
        }
        (&Method::PUT, _)
            if state.flaw == Flaw::RefusesConditions && header(header::IF_NONE_MATCH).is_some() =>
        {
            not_implemented()
        }
        (&Method::POST, "") if state.flaw == Flaw::NoBulkDelete => not_implemented(),
        (&Method::GET, "") if state.flaw == Flaw::ListsLate => {
            HttpResponse::Ok().body(list_objects(&BTreeMap::new(), ""))
        }
        (&Method::PUT, _)
            if state.flaw != Flaw::IgnoresConditions
                && header(header::IF_NONE_MATCH) == Some("*")
                && objects.contains_key(key) =>
        {
            HttpResponse::PreconditionFailed()
                .body("<Error><Code>PreconditionFailed</Code></Error>")
        }
        (&Method::PUT, _) => {
            objects.insert(key.to_owned(), body);
            let mut answer = HttpResponse::Ok();
            if matches!(
                state.flaw,
                Flaw::KeepsVersions | Flaw::HidesVersions | Flaw::NamesVersions
            ) {
                answer.insert_header(("x-amz-version-id", "7"));
            }
            answer.insert_header((header::ETAG, "\"1\"")).finish()
        }
        // A bulk delete.
        (&Method::POST, "") => {
            let text = String::from_utf8_lossy(&body);
            let key_elements = text.split("<Key>").skip(1);
            let mut answer = String::from("<DeleteResult>");
            for key in key_elements.filter_map(|rest| rest.split("</Key>").next()) {
                let written = if objects.remove(key).is_none()
                    && state.flaw == Flaw::IgnoresConditions
                {
                    write!(
                        answer,
                        "<Error><Code>NoSuchKey</Code><Key>{key}</Key><Message>no</Message></Error>"
                    )
                } else {
                    write!(answer, "<Deleted><Key>{key}</Key></Deleted>")
                };
                written.expect("writing to a string never fails");
            }
            HttpResponse::Ok().body(answer + "</DeleteResult>")
        }
        (&Method::GET, "") => {
            HttpResponse::Ok().body(list_objects(&objects, request.query_string()))
        }
        (&Method::GET, _) => match objects.get(key) {
            Some(object) => found(object.clone()),
            None => HttpResponse::NotFound().body("<Error><Code>NoSuchKey</Code></Error>"),
        },
        _ => not_implemented(),
    }
}

fn found(content: impl Into<Bytes>) -> HttpResponse {
    HttpResponse::Ok()
        .insert_header((header::ETAG, "\"1\""))
        .insert_header((header::LAST_MODIFIED, "Sun, 22 Nov 2026 16:00:00 GMT"))
        .body(content.into())
}

/// Lists the objects whose keys start with the query's `prefix`, as XML.
fn list_objects(objects: &BTreeMap<String, Bytes>, query: &str) -> String {
    let parameters = web::Query::<BTreeMap<String, String>>::from_query(query);
    let parameters = parameters.expect("the client sends a valid query");
    let prefix = parameters.get("prefix").map_or("", String::as_str);
    let mut answer = String::from("<ListBucketResult><IsTruncated>false</IsTruncated>");
    for (key, object) in objects.iter().filter(|(key, _)| key.starts_with(prefix)) {
        let size = object.len();
        write!(
            answer,
            "<Contents><Key>{key}</Key><LastModified>2026-11-22T16:00:00.000Z</LastModified>\
             <ETag>\"1\"</ETag><Size>{size}</Size></Contents>"
        )
        .expect("writing to a string never fails");
    }
    answer + "</ListBucketResult>"
}
