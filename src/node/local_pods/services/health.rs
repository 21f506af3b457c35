//! [`HealthChecks`] serves a Service's `healthCheckNodePort`. External load balancers use this port to check whether this
//! machine has pods of the Service. With `externalTrafficPolicy: Local`, a load balancer may send the Service's
//! connections only to machines that have such pods.
//!
//! Any client can connect to the port, so connections are limited in number and time. Slow clients cannot block others.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use kagero_interfaces::connection_limiter::ConnectionLimiter;
use kagero_interfaces::network::{BoxStream, Listener, Network};
use kagero_resource::ObjectKey;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The maximum number of concurrent clients per port. At this limit, a new connection evicts an existing connection. The
/// limit is high enough, because load balancers check only a few times a minute.
const CLIENTS_MAX: usize = 64;
const CLIENT_TIMEOUT_SECONDS: u64 = 5;
/// The maximum size of a request, in bytes. Load balancers send only a request line and a few headers.
const REQUEST_BYTES_MAX: usize = 4 << 10;
/// The delay before listening is tried again on a port that is in use. If several nodes share a machine, only one node
/// can listen on the port.
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The open health check ports, by Service.
pub(super) struct HealthChecks {
    network: Rc<dyn Network>,
    open_ports: BTreeMap<ObjectKey, OpenPort>,
}

struct OpenPort {
    address: SocketAddr,
    /// The number of ready pods on this machine. The port is closed when this sender is dropped.
    ready_pods: watch::Sender<usize>,
}

impl HealthChecks {
    pub(super) fn new(network: Rc<dyn Network>) -> Self {
        Self {
            network,
            open_ports: BTreeMap::new(),
        }
    }

    /// Sets a Service's health check port, and the number of the Service's ready pods on this machine. `None` closes the
    /// port.
    pub(super) fn set(&mut self, service: &ObjectKey, wanted: Option<(SocketAddr, usize)>) {
        let Some((address, ready_pods)) = wanted else {
            self.open_ports.remove(service);
            return;
        };
        match self.open_ports.get(service) {
            Some(open_port) if open_port.address == address => {
                open_port.ready_pods.send_replace(ready_pods);
            }
            _ => {
                let (sender, receiver) = watch::channel(ready_pods);
                let (network, name) = (self.network.clone(), service.clone());
                kagero_interfaces::task::spawn(serve(network, name, address, receiver));
                let open_port = OpenPort {
                    address,
                    ready_pods: sender,
                };
                self.open_ports.insert(service.clone(), open_port);
            }
        }
    }
}

/// Answers clients until the Service no longer has this port.
async fn serve(
    network: Rc<dyn Network>,
    service: ObjectKey,
    port: SocketAddr,
    ready_pods: watch::Receiver<usize>,
) {
    let mut receiver = ready_pods.clone();
    let sender_dropped = async { while receiver.changed().await.is_ok() {} };
    let answering = async {
        loop {
            // No TLS, because load balancers are not nodes and use plain HTTP.
            match network.listen_for_clients(&port.to_string()).await {
                Ok(listener) => accept(listener, &service, &ready_pods).await,
                Err(error) => {
                    tracing::debug!(%service, %port, %error, "cannot listen for health checks");
                }
            }
            sleep(LISTEN_RETRY_DELAY).await;
        }
    };
    tokio::select! {
        biased;
        () = sender_dropped => {}
        () = answering => {}
    }
}

async fn accept(
    mut listener: Box<dyn Listener>,
    service: &ObjectKey,
    ready_pods: &watch::Receiver<usize>,
) {
    let limiter = ConnectionLimiter::new(CLIENTS_MAX);
    while let Ok((stream, from)) = listener.accept().await {
        let answer = http_response(service, *ready_pods.borrow());
        kagero_interfaces::task::spawn(limiter.admit(from.address.ip(), async move {
            let time_limit = Duration::from_secs(CLIENT_TIMEOUT_SECONDS);
            // An error only means that the client left early.
            let _ = timeout(time_limit, respond(stream, &answer)).await;
        }));
    }
}

/// Builds the HTTP response, in the same format as kube-proxy.
fn http_response(service: &ObjectKey, ready_pods: usize) -> String {
    let code = match ready_pods {
        0 => "503 Service Unavailable",
        _ => "200 OK",
    };
    let name = json!({"namespace": service.namespace, "name": service.name});
    let body = json!({"service": name, "localEndpoints": ready_pods, "serviceProxyHealthy": true});
    let body = body.to_string();
    let length = body.len();
    let weight = format!("X-Load-Balancing-Endpoint-Weight: {ready_pods}");
    format!(
        "HTTP/1.1 {code}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\nConnection: close\r\n{weight}\r\n\r\n{body}"
    )
}

/// Reads a request up to the end of its headers, and then sends `answer`.
async fn respond(mut stream: BoxStream, answer: &str) -> std::io::Result<()> {
    let mut request = Vec::new();
    while !request.windows(4).any(|end| end == b"\r\n\r\n") {
        let bytes_read = stream.read_buf(&mut request).await?;
        if bytes_read == 0 || request.len() > REQUEST_BYTES_MAX {
            return Ok(());
        }
    }
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use kagero_interfaces::tcp::Tcp;
    use kagero_interfaces::test_ports::reserve_address;

    use super::*;

    async fn get_health(port: u16) -> std::io::Result<String> {
        let mut stream = Tcp.connect(&format!("127.0.0.1:{port}")).await?;
        stream
            .write_all(b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n")
            .await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok(answer)
    }

    #[actix::test]
    async fn health_check_reports_whether_there_are_pods() {
        let port = reserve_address().port();
        let mut checks = HealthChecks::new(Rc::new(Tcp));
        let service = ObjectKey::new("default", "web");
        for (ready_pods, code) in [(2, "200"), (0, "503")] {
            checks.set(&service, Some((([0, 0, 0, 0], port).into(), ready_pods)));
            let answer = loop {
                match get_health(port).await {
                    Ok(answer) => break answer,
                    Err(_) => tokio::task::yield_now().await,
                }
            };
            assert!(answer.starts_with(&format!("HTTP/1.1 {code}")), "{answer}");
            assert!(
                answer.contains(&format!("\"localEndpoints\":{ready_pods}")),
                "{answer}"
            );
        }
        checks.set(&service, None);
        // The test ends only if the port is closed.
        while get_health(port).await.is_ok() {}
    }
}
