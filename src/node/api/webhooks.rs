//! [`Webhooks`] calls servers outside of the control plane, at a URL or behind a Service.
//!
//! A webhook that misbehaves harms only the requests that need it. Each call has its own connection and a timeout, the
//! size of the response is limited, and redirects are followed only within the same server.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONTENT_TYPE, HOST, LOCATION, USER_AGENT};
use kagero_http_client::{AbruptEndAllowed, WholeRecords, http1_handshake};
use kagero_interfaces::memory::{Class, Memory, Reservation};
use kagero_interfaces::network::{BoxStream, Network};
use kagero_interfaces::tls::TlsClient;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::errors::stopping;
use kagero_protocol::messages::{Consistency, GetView};
use kagero_protocol::streams::OpenStream;
use kagero_resource::external_calls::{Address, Answer, Question, Server};
use kagero_resource::kinds::registry;
use kagero_resource::schema::document;
use kagero_resource::urls;
use kagero_trust::{ChainAndKey, certificate_pem, key_pem};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde_json::Value;
use tokio::sync::{Mutex, SemaphorePermit};
use tokio::time::timeout;
use url::{Position, Url};

use super::ports::{Backend, port_stream, service_endpoint};

/// The maximum size of a response, in bytes. It is enough for a base64-encoded patch that replaces the largest possible
/// object.
const RESPONSE_BYTES_MAX: usize = 3 << 20;
/// The longest head of a response (its status line and headers), in bytes. Thousands of calls may hold this much each.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// How many requests a call and its redirects may take, as in Kubernetes.
const REQUESTS_MAX: usize = 10;

/// A response that is no failure.
enum Response {
    Body((Bytes, Reservation)),
    /// The `Location` at which the same request is to be repeated.
    Redirect(String),
}

/// The body of a response, and an empty list.
pub type ResponseText<'a> = (Bytes, Vec<SemaphorePermit<'a>>);

/// The HTTP client for webhooks. Cheap to clone.
#[derive(Clone)]
pub struct Webhooks {
    network: Rc<dyn Network>,
    pod_connector: Recipient<OpenStream>,
    store_reader: Recipient<GetView>,
    workers: WorkerThreads,
    pub(super) memory: Memory,
    /// Counts the calls, so that the pods of a Service are called in turn.
    call_count: Rc<Cell<usize>>,
}

impl Webhooks {
    /// Connects to URLs through `network`, and to pods through `pod_connector`. Looks up Services through
    /// `store_reader`, so that callers keep no view while they wait: a view keeps replaced objects in memory.
    pub fn new(
        network: Rc<dyn Network>,
        pod_connector: Recipient<OpenStream>,
        store_reader: Recipient<GetView>,
        workers: WorkerThreads,
    ) -> Self {
        Self {
            network,
            pod_connector,
            store_reader,
            workers,
            memory: Memory::default(),
            call_count: Rc::default(),
        }
    }

    /// The same client, whose computations and memory belong to the flow `name`.
    #[must_use]
    pub fn for_flow(&self, name: &str) -> Self {
        Self {
            workers: self.workers.for_flow(name),
            memory: self.memory.for_flow(name),
            ..self.clone()
        }
    }

    /// Sends `question`, which is the request for one webhook. The call fails after the webhook's timeout.
    ///
    /// The calls of one write share `parse_lock`. Otherwise many parsed answers could arrive on this thread together,
    /// before their memory is counted.
    pub async fn ask(&self, question: &Question, parse_lock: &Mutex<()>) -> Answer {
        let body = Bytes::from(question.body.to_string());
        let (text, _reservation) = self.call(question, body).await?;
        // An AdmissionReview concerns one object, so the limits for a client's request body apply to its answer. A
        // ConversionReview has higher limits, because its answer may contain many objects.
        let is_admission_review = question.body["kind"] == "AdmissionReview";
        let _lock = parse_lock.lock().await;
        let answer = self.parse(text, is_admission_review).await;
        answer.map_err(|error| error.to_string())
    }

    /// Like [`Self::ask`], but sends `body` instead of the question's body, and does not parse the answer.
    pub async fn call(
        &self,
        question: &Question,
        body: Bytes,
    ) -> Result<(Bytes, Reservation), String> {
        let limit = Duration::from_secs(question.timeout_seconds.into());
        match timeout(limit, self.send_question(question, body)).await {
            Ok(answer) => answer.map_err(|error| error.to_string()),
            Err(_) => Err(format!(
                "context deadline exceeded: no answer within {} s",
                question.timeout_seconds
            )),
        }
    }

    /// Like [`Self::call`].
    #[deprecated = "use `call`, which keeps the answer's memory reserved"]
    pub async fn ask_with_text(
        &self,
        question: &Question,
        body: Bytes,
    ) -> Result<ResponseText<'_>, String> {
        Ok((self.call(question, body).await?.0, Vec::new()))
    }

    async fn send_question(
        &self,
        question: &Question,
        body: Bytes,
    ) -> io::Result<(Bytes, Reservation)> {
        let mut url = urls::parse(&question.server.url()).map_err(io::Error::other)?;
        // Kubernetes cleans the path too. Go's servers would redirect `//a`, and not know `/a/`.
        let segments = url.path().split('/').filter(|it| !it.is_empty());
        let path = segments.collect::<Vec<_>>().join("/");
        url.set_path(&path);
        url.set_query(Some(&format!("timeout={}s", question.timeout_seconds)));
        for _ in 0..REQUESTS_MAX {
            let location = match self.post(&question.server, &url, body.clone()).await? {
                Response::Body(body) => return Ok(body),
                Response::Redirect(location) => location,
            };
            let target = urls::join(&url, &location).map_err(io::Error::other)?;
            // The question may hold a Secret, and only this server is registered for it.
            if target.origin() != url.origin() {
                let other = target.origin().ascii_serialization();
                return Err(io::Error::other(format!(
                    "the server redirects to another one, {other}; name that in the webhook's clientConfig"
                )));
            }
            url = target;
        }
        let why = format!("stopped after {REQUESTS_MAX} redirects");
        Err(io::Error::other(why))
    }

    async fn post(&self, server: &Server, url: &Url, body: Bytes) -> io::Result<Response> {
        let host = url.host_str().unwrap_or_default();
        let stream = self.connect(&server.address, url).await?;
        let (network, name) = (self.network.clone(), host.trim_matches(['[', ']']));
        let tls = TlsClient::new(network, &server.ca_bundle, None, name)?;
        let stream = tls.handshake(stream).await?;
        let request = hyper::Request::post(&url[Position::BeforePath..Position::AfterQuery])
            .header(HOST, &url[Position::BeforeHost..Position::AfterPort])
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "kagero-admission")
            .body(Full::new(body))
            .map_err(io::Error::other)?;
        self.request(stream, request).await
    }

    /// Sends a request over a connection, and reads the JSON of its answer.
    pub async fn request_json(
        &self,
        stream: BoxStream,
        request: hyper::Request<Full<Bytes>>,
    ) -> io::Result<Value> {
        let Response::Body((text, _reservation)) = self.request(stream, request).await? else {
            return Err(io::Error::other("the server answered with a redirect"));
        };
        let is_one_object = false;
        self.parse(text, is_one_object).await
    }

    /// Parses an answer. If `is_one_object` is true, the answer must meet the same size limits as a client's request
    /// body. Otherwise the higher limits for lists apply (see `kubernetes/resource/limits.rs`).
    async fn parse(&self, text: Bytes, is_one_object: bool) -> io::Result<Value> {
        let bytes = text.len();
        let parse = move || {
            let document = if is_one_object {
                document::from_json(&text)
            } else {
                document::list_from_json(&text)
            };
            document
                .map(|document| document.value)
                .map_err(io::Error::other)
        };
        let parsed = self.workers.run(bytes, parse).await;
        parsed.map_err(io::Error::other)?
    }

    /// Sends a request over a connection, and reads its answer.
    async fn request(
        &self,
        stream: BoxStream,
        request: hyper::Request<Full<Bytes>>,
    ) -> io::Result<Response> {
        let handshake_result =
            http1_handshake(AbruptEndAllowed(stream), Some(HEAD_BYTES_MAX)).await;
        let (mut sender, connection) = handshake_result.map_err(io::Error::other)?;
        let response_text = async {
            let response = sender.send_request(request).await;
            let response = response.map_err(io::Error::other)?;
            let (head, body) = response.into_parts();
            let location = head.headers.get(LOCATION).and_then(|it| it.to_str().ok());
            match (head.status.as_u16(), location) {
                (200..=206, _) => self.read_body(body).await.map(Response::Body),
                // The other redirects turn a POST into a GET without the question.
                (307 | 308, Some(location)) => Ok(Response::Redirect(location.to_owned())),
                _ => Err(io::Error::other(format!(
                    "the server answered {}",
                    head.status
                ))),
            }
        };
        tokio::select! {
            biased;
            result = response_text => result,
            Err(error) = connection => Err(io::Error::other(error)),
        }
    }

    /// Connects to a port of a Service, without TLS.
    pub async fn connect_to_service(
        &self,
        namespace: &str,
        name: &str,
        port: &str,
    ) -> io::Result<BoxStream> {
        let call_number = self.call_count.get();
        self.call_count.set(call_number.wrapping_add(1));
        let view = GetView(Consistency::AtLeast(0)).to(&self.store_reader);
        let view = view.await.map_err(io::Error::other)?;
        let services = registry::find("", "v1", "services").expect("services are served");
        if view.get(&services.key(Some(namespace), name)).is_none() {
            // Programs look for these words of Kubernetes, which are not those of its 404.
            return Err(io::Error::other(format!("service {name:?} not found")));
        }
        let [namespace, name, port] = [namespace, name, port].map(str::to_owned);
        let find_endpoint = move || service_endpoint(&view, &namespace, &name, &port, call_number);
        // The search may decode a large Service, a large pod, and all EndpointSlices of the namespace.
        let backend = self.workers.compute(find_endpoint).await;
        let backend = backend.map_err(io::Error::other)?;
        match backend.map_err(io::Error::other)? {
            Backend::Address(address) => self.network.connect_to_backend(&address).await,
            Backend::Pod(open) => {
                let opened = self.pod_connector.send(open).await;
                let opened = opened.unwrap_or_else(|_| Err(stopping()));
                Ok(Box::new(port_stream(opened.map_err(io::Error::other)?)))
            }
        }
    }

    /// Starts TLS on `stream`. The server's certificate must be signed by one of `authorities` (PEM). If `authorities`
    /// is `None`, the server's certificate is not verified.
    pub async fn start_tls(
        &self,
        stream: BoxStream,
        authorities: Option<&[u8]>,
        client_identity: Option<&ChainAndKey>,
        host: &str,
    ) -> io::Result<BoxStream> {
        let Some(authorities) = authorities else {
            let client_identity = client_identity.map(|client_identity| {
                let chain = client_identity
                    .chain
                    .iter()
                    .cloned()
                    .map(CertificateDer::from);
                let key = PrivatePkcs8KeyDer::from(client_identity.key.clone());
                (chain.collect(), key.into())
            });
            return Ok(Box::new(
                kagero_ingress::connect_tls_unverified(stream, client_identity).await?,
            ));
        };
        let client_identity = client_identity.map(|client_identity| {
            let chain: String = client_identity
                .chain
                .iter()
                .map(|der| certificate_pem(der))
                .collect();
            (chain, key_pem(&client_identity.key))
        });
        let client_identity = client_identity
            .as_ref()
            .map(|(chain, key)| (chain.as_bytes(), key.as_bytes()));
        let tls_client = TlsClient::new(self.network.clone(), authorities, client_identity, host)?;
        let stream = Box::new(WholeRecords::new(stream));
        tls_client.handshake(stream).await
    }

    /// Connects to a webhook server, without TLS.
    async fn connect(&self, server: &Address, url: &Url) -> io::Result<BoxStream> {
        match server {
            Address::Url(_) => {
                let port = url.port_or_known_default().unwrap_or_default();
                let address = format!("{}:{port}", url.host_str().unwrap_or_default());
                self.network.connect_to_backend(&address).await
            }
            Address::Service {
                namespace,
                name,
                port,
                ..
            } => {
                self.connect_to_service(namespace, name, &port.to_string())
                    .await
            }
        }
    }

    /// Reads a response. Fails if it is too large, or if all responses together use too much memory.
    async fn read_body(&self, mut body: Incoming) -> io::Result<(Bytes, Reservation)> {
        let mut buffer = BytesMut::new();
        // `Class::Webhooks` has the questions. If they left no room here, a webhook that may fail would be skipped.
        let mut reservation = self.memory.empty_reservation(Class::WebhookTexts);
        while let Some(frame) = body.frame().await {
            let Ok(chunk) = frame.map_err(io::Error::other)?.into_data() else {
                continue;
            };
            if buffer.len() + chunk.len() > RESPONSE_BYTES_MAX {
                let reason = format!("the answer has more than {RESPONSE_BYTES_MAX} bytes");
                return Err(io::Error::other(reason));
            }
            reservation.grow(chunk.len()).map_err(io::Error::other)?;
            buffer.extend_from_slice(&chunk);
        }
        Ok((buffer.freeze(), reservation))
    }
}
