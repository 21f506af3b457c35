//! [`Api`]: a client of the Kubernetes API that writes and reads ConfigMaps over HTTP/1.1, with one request at a time
//! on each connection.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use anyhow::{Result, ensure};
use base64::Engine as _;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use kagero::actors::protocol::messages::ClusterStatus;
use kagero::env::network::Network;

use super::load::{LocalFuture, Store};

/// API path of the ConfigMaps that the benchmark writes and reads.
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Connections to one node. A request uses an idle connection or opens a new connection.
pub struct Api {
    address: String,
    network: Rc<dyn Network>,
    idle_connections: RefCell<Vec<SendRequest<Full<Bytes>>>>,
}

impl Api {
    /// Creates a client that connects to the API at `address` through `network`.
    pub fn new(address: &str, network: Rc<dyn Network>) -> Self {
        Self {
            network,
            address: address.to_owned(),
            idle_connections: RefCell::default(),
        }
    }

    /// Takes an idle connection, or opens a new one.
    async fn connection(&self) -> Result<SendRequest<Full<Bytes>>> {
        if let Some(connection) = self.idle_connections.borrow_mut().pop() {
            return Ok(connection);
        }
        let stream = self.network.connect(&self.address).await?;
        #[expect(clippy::disallowed_methods, reason = "a test's own client")]
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::task::spawn_local(async move {
            if let Err(error) = connection.await {
                eprintln!("a connection to the API ended: {error}");
            }
        });
        Ok(sender)
    }

    /// Sends a request. Returns the status code and the body of the response.
    pub async fn request(&self, method: &str, path: &str, body: Bytes) -> Result<(u16, Bytes)> {
        let mut connection = self.connection().await?;
        let response = self.send(&mut connection, method, path, body).await?;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await?.to_bytes();
        self.idle_connections.borrow_mut().push(connection);
        Ok((status, body))
    }

    /// Sends a GET whose response never ends, such as a watch. The connection is not reused afterwards.
    pub async fn open_stream(&self, path: &str) -> Result<Incoming> {
        let mut connection = self.connection().await?;
        let response = self
            .send(&mut connection, "GET", path, Bytes::new())
            .await?;
        ensure!(response.status() == 200, "{}", response.status());
        Ok(response.into_body())
    }

    async fn send(
        &self,
        connection: &mut SendRequest<Full<Bytes>>,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.address)
            .header("content-type", "application/json")
            .body(Full::new(body))?;
        connection.ready().await?;
        Ok(connection.send_request(request).await?)
    }
}

impl Api {
    /// Writes a ConfigMap. Repeats an update that the node gave up after too many conflicts, as a client would.
    async fn write(&self, method: &str, path: String, name: String, value: Bytes) -> Result<()> {
        // A ConfigMap contains text. Base64 adds a third, so encode only 3/4 of the value. The text is then as long
        // as the value.
        let text = base64::engine::general_purpose::STANDARD.encode(&value[..value.len() * 3 / 4]);
        let body = Bytes::from(format!(
            r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}"}},"data":{{"value":"{text}"}}}}"#
        ));
        loop {
            match self.request(method, &path, body.clone()).await? {
                (200 | 201, _) => return Ok(()),
                (409, _) if method == "PUT" => {}
                (status, answer) => anyhow::bail!("{status}: {}", String::from_utf8_lossy(&answer)),
            }
        }
    }

    /// Whether the node that this client connects to is the leader.
    pub async fn is_leader(&self) -> Result<bool> {
        let (status, response_body) = self
            .request("GET", "/kagero/v1/status", Bytes::new())
            .await?;
        ensure!(status == 200, "{status}");
        let cluster: ClusterStatus = serde_json::from_slice(&response_body)?;
        let leader = cluster
            .members
            .iter()
            .find(|member| member.role == "leader");
        Ok(leader.is_some_and(|leader| leader.api == self.address))
    }
}

/// Turns a key of the benchmark into an object name that Kubernetes allows.
fn object_name(key: &str) -> String {
    key.replace('/', "-")
}

impl Store for Api {
    fn create(&self, key: String, value: Bytes) -> LocalFuture<'_, ()> {
        Box::pin(self.write("POST", CONFIG_MAPS.to_owned(), object_name(&key), value))
    }

    fn put(&self, key: String, value: Bytes) -> LocalFuture<'_, ()> {
        let name = object_name(&key);
        Box::pin(self.write("PUT", format!("{CONFIG_MAPS}/{name}"), name, value))
    }

    fn get(&self, key: String) -> LocalFuture<'_, usize> {
        Box::pin(async move {
            let path = format!("{CONFIG_MAPS}/{}", object_name(&key));
            let (status, response_body) = self.request("GET", &path, Bytes::new()).await?;
            ensure!(
                status == 200,
                "{status}: {}",
                String::from_utf8_lossy(&response_body)
            );
            let object: serde_json::Value = serde_json::from_slice(&response_body)?;
            Ok(object["data"]["value"].as_str().map_or(0, str::len))
        })
    }

    fn watch(&self, _: usize, _: Rc<Cell<u64>>) -> LocalFuture<'_, ()> {
        Box::pin(async { anyhow::bail!("watches are measured on the store, not through the API") })
    }
}
