//! [`Server`]: HTTP on loopback.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures::stream::{self, FuturesUnordered, LocalBoxStream};
use futures::{FutureExt, StreamExt};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use kagero_client::output::print_stderr;
use kagero_transport::network::{BoxStream, Listener, Network};
use kagero_transport::tcp::Tcp;
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::guard::{Keys, Refusal, check_sender};
use crate::lookup::Lookup;
use crate::{feed, files};

/// A browser opens six. The bound keeps other users of the machine from taking all file descriptors of `dev`.
const CONNECTIONS_MAX: usize = 128;
/// The pause after a failure to accept, which is usually a lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_secs(1);
/// Longer than the flight of a pod on the page.
const LOOK_TIME: Duration = Duration::from_secs(3);
/// Nothing from outside, nothing inline but one line of `index.html`, and no way for a script to turn text into markup.
const POLICY: &str = "default-src 'none'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    script-src 'self' 'sha256-s/41C6A27gMFBI6JmpCsks3h0J7idzQV/Gt9xnAoPNo='; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";
const PLAIN: &str = "text/plain; charset=utf-8";

type Answer = Response<StreamBody<LocalBoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;

/// Serves the page until it is dropped.
pub struct Server {
    address: SocketAddr,
    site: Rc<Site>,
    task: JoinHandle<()>,
}

impl Server {
    /// Listens on 127.0.0.1; port 0 picks a free one.
    pub async fn start(cluster: Cluster, port: u16) -> anyhow::Result<Self> {
        let address = format!("127.0.0.1:{port}");
        let listener = Tcp.listen(&address).await;
        let listener = listener.with_context(|| format!("cannot serve the page at {address}"))?;
        let (cluster, keys) = (Rc::new(cluster), Keys::new());
        let site = Rc::new(Site { cluster, keys });
        Ok(Self {
            address: listener.local_addr()?,
            task: kagero_transport::task::spawn(site.clone().accept(listener)),
            site,
        })
    }

    /// The page's URL, with the key.
    pub fn link(&self) -> String {
        format!("http://{}/#{}", self.address, self.site.keys.key)
    }

    /// If a tab is visible, waits until its user has had time to see the present state.
    pub async fn let_viewers_look(&self) {
        let feeds = Rc::strong_count(&self.site.cluster) - 1;
        if feeds > 0 {
            tokio::time::sleep(LOOK_TIME).await;
        }
    }

    /// A link for a browser's command line, which every user of the machine can read.
    pub(crate) fn single_use_link(&self) -> String {
        format!("http://{}/#{}", self.address, self.site.keys.issue_ticket())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Site {
    cluster: Rc<Cluster>,
    keys: Keys,
}

impl Site {
    async fn accept(self: Rc<Self>, mut listener: Box<dyn Listener>) {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(()) = connections.next() => {}
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((stream, _)) => connections.push(self.serve(stream).boxed_local()),
                    Err(error) => {
                        print_stderr(format_args!("the page cannot accept a connection: {error}"));
                        tokio::time::sleep(ACCEPT_DELAY).await;
                    }
                }
            }
        }
    }

    async fn serve(&self, stream: BoxStream) {
        let service = service_fn(|request: Request<Incoming>| async move {
            let answer = self.answer(&request.map(drop)).await;
            let refuse = |(code, problem): Refusal| whole(code, PLAIN, problem.to_owned());
            Ok::<_, Infallible>(answer.unwrap_or_else(refuse))
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()); // closes a connection that sends no request for 30 s
        // Each tab that closes ends its connection with an error.
        let _ = builder
            .serve_connection(TokioIo::new(stream), service)
            .await;
    }

    async fn answer(&self, request: &Request<()>) -> Result<Answer, Refusal> {
        const NOT_FOUND: Refusal = (StatusCode::NOT_FOUND, "the page has no such route");
        check_sender(request)?;
        let path = request.uri().path();
        if let Some((content_type, text)) = files::find(path) {
            return Ok(whole(StatusCode::OK, content_type, text.to_owned()));
        }
        self.keys.check(request)?;
        Ok(match path.strip_prefix("/api/").ok_or(NOT_FOUND)? {
            "key" => whole(StatusCode::OK, PLAIN, self.keys.key.clone()),
            "feed" => {
                let lines = feed::lines(self.cluster.clone());
                streamed(StatusCode::OK, "application/x-ndjson", lines)
            }
            route => {
                let lookup = Lookup::parse(route, self.cluster.only.as_deref()).ok_or(NOT_FOUND)?;
                let (code, text) = match lookup.fetch(self.cluster.client()).await {
                    Ok(text) => (StatusCode::OK, text),
                    Err(error) => match error.code() {
                        Some(403) => (StatusCode::FORBIDDEN, error.to_string()),
                        Some(404) => (StatusCode::NOT_FOUND, error.to_string()),
                        _ => (StatusCode::BAD_GATEWAY, error.to_string()),
                    },
                };
                whole(code, PLAIN, text)
            }
        })
    }
}

fn whole(code: StatusCode, content_type: &str, text: String) -> Answer {
    streamed(code, content_type, stream::iter([text]).boxed_local())
}

fn streamed(
    code: StatusCode,
    content_type: &str,
    parts: LocalBoxStream<'static, String>,
) -> Answer {
    let frames = parts.map(|part| Ok(Frame::data(Bytes::from(part))));
    Response::builder()
        .status(code)
        .header("content-type", content_type)
        .header("content-security-policy", POLICY)
        .header("cross-origin-resource-policy", "same-origin")
        .header("x-content-type-options", "nosniff")
        .header("cache-control", "no-store")
        .body(StreamBody::new(frames.boxed_local()))
        .expect("the headers are constants")
}
