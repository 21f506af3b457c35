//! Serves the fake cloud APIs over HTTP, so that Kagero's cloud clients can be tested over a real connection.

#![allow(
    clippy::disallowed_types,
    reason = "a test's server needs a real socket"
)]

use std::net::TcpListener as StdListener;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::{Answer, State};

/// A server on loopback that treats all requests as coming from the machine `n1`. Dropping this value stops the server.
pub struct Server {
    /// The server's URL.
    pub url: String,
    state: Arc<Mutex<State>>,
    task: JoinHandle<()>,
}

impl Server {
    /// Starts a server with an empty state.
    pub fn start() -> Self {
        let listener = StdListener::bind("127.0.0.1:0").expect("loopback should have a free port");
        let address = listener.local_addr().expect("the listener is bound");
        let state = Arc::new(Mutex::new(State::default()));
        let shared_state = state.clone();
        let handler = move |request: Request<Bytes>| {
            let state = shared_state.clone();
            async move {
                if request.uri().path() == "/metadata/scheduledevents" {
                    let delay = lock(&state).next_events_delay.take();
                    tokio::time::sleep(delay.unwrap_or_default()).await;
                }
                lock(&state).answer("n1", &request)
            }
        };
        Self {
            url: format!("http://{address}"),
            state,
            task: tokio::spawn(serve(listener, handler)),
        }
    }

    /// Locks the state. The server answers no request until the guard is dropped.
    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("the lock is not poisoned")
}

/// Uses `handler` to answer all requests that arrive at this listener. Each has its client's `IpAddr` as an extension.
pub async fn serve<A, F>(listener: StdListener, handler: A)
where
    A: Fn(Request<Bytes>) -> F + Clone + Send + 'static,
    F: Future<Output = Answer> + Send,
{
    listener
        .set_nonblocking(true)
        .expect("a listener can be non-blocking");
    let listener = TcpListener::from_std(listener).expect("a tokio runtime is running");
    loop {
        let (stream, from) = listener.accept().await.expect("accept should succeed");
        let handler = handler.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let handler = handler.clone();
            async move {
                let (mut head, body) = request.into_parts();
                head.extensions.insert(from.ip());
                let body = body.collect().await?.to_bytes();
                let response = handler(Request::from_parts(head, body)).await;
                Ok::<_, hyper::Error>(response.map(Full::new))
            }
        });
        let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        // A client that disconnects is not an error.
        tokio::spawn(async move { drop(connection.await) });
    }
}
