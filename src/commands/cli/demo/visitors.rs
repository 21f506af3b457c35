//! [`Visitors`]: HTTP clients that request pages from the demo's pods, through a Service and through an Ingress, and
//! count the failures.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use kagero_client::client::Client;
use kagero_client::wait::{Deadline, Unmet, Wait};
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::cli::cluster::LocalCluster;
use crate::cli::real_env;

const SERVICES_PATH: &str = "/api/v1/namespaces/default/services";
const INGRESSES_PATH: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
/// The time between two requests of a visitor, and between two attempts of one request.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// An attempt fails if it gets no answer within this time.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of attempts for one request. The demo kills one machine, by default one of three. Until the
/// cluster notices this, the Service sends about every third attempt to a dead pod.
const ATTEMPTS_MAX: usize = 20;
/// A new Service and a new Ingress must deliver a page from a pod within this time. They usually need less than a
/// second.
const FIRST_PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The counts of a visitor's requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// All requests.
    pub requests: usize,
    /// Requests whose first attempt failed.
    pub retried: usize,
    /// Requests for which all attempts failed.
    pub failed: usize,
}

/// One visitor. Like a browser, it uses one address until a request fails, and then tries the next address.
struct Visitor {
    clients: Vec<Client>,
    current_index: Cell<usize>,
    request_counts: Cell<RequestCounts>,
}

impl Visitor {
    fn new(addresses: impl IntoIterator<Item = String>, first_index: usize) -> Rc<Self> {
        let client =
            |address| Client::new(real_env::network(), address).with_timeout(ATTEMPT_TIMEOUT);
        Rc::new(Self {
            clients: addresses.into_iter().map(client).collect(),
            current_index: Cell::new(first_index),
            request_counts: Cell::default(),
        })
    }

    fn client(&self) -> &Client {
        &self.clients[self.current_index.get() % self.clients.len()]
    }

    /// Makes one request, retries it after failures, and counts the result.
    async fn visit(&self) {
        let mut failures = 0;
        while failures < ATTEMPTS_MAX && self.client().text("/").await.is_err() {
            failures += 1;
            self.current_index.set(self.current_index.get() + 1);
            sleep(REQUEST_INTERVAL).await;
        }
        let mut request_counts = self.request_counts.get();
        request_counts.requests += 1;
        request_counts.retried += usize::from(failures > 0);
        request_counts.failed += usize::from(failures == ATTEMPTS_MAX);
        self.request_counts.set(request_counts);
    }
}

/// Two visitors: one for the Service and one for the Ingress. Both stop when this value is dropped.
pub struct Visitors {
    visitors: [Rc<Visitor>; 2],
    tasks: Vec<JoinHandle<()>>,
}

impl Visitors {
    /// Creates the Service and the Ingress. Requests to the Ingress first go to the node with the index `first_index`.
    pub async fn prepare(cluster: &LocalCluster, first_index: usize) -> anyhow::Result<Self> {
        let (api, metadata) = (cluster.client(0), json!({"name": "web"}));
        let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]});
        let service =
            json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        let service = api
            .post(SERVICES_PATH, &service)
            .await
            .context("creating the Service")?;
        let address = service["spec"]["clusterIP"]
            .as_str()
            .context("the Service has no address")?;
        let spec = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
        let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec});
        api.post(INGRESSES_PATH, &ingress)
            .await
            .context("creating the Ingress")?;
        let ingress_addresses = cluster.nodes.iter().map(|node| node.ingress[0].clone());
        Ok(Self {
            visitors: [
                Visitor::new([format!("{address}:80")], 0),
                Visitor::new(ingress_addresses, first_index),
            ],
            tasks: Vec::new(),
        })
    }

    /// Waits until each visitor gets a page. Returns one line per visitor, with the name of the pod that answered.
    pub async fn wait_for_first_pages(&self, deadline: Deadline) -> anyhow::Result<Vec<String>> {
        let wait = Wait::new(deadline.at_most(FIRST_PAGE_TIMEOUT))
            .every(REQUEST_INTERVAL)
            .quietly();
        let mut lines = Vec::new();
        for (route, visitor) in ["Service", "Ingress"].into_iter().zip(&self.visitors) {
            // The Ingress answers 404 until it has its rule.
            let page =
                wait.until(async || visitor.client().text("/").await.map_err(Unmet::passing));
            let page = page
                .await
                .with_context(|| format!("no page through the {route}"))?;
            let (address, pod) = (visitor.client().address(), page.trim());
            lines.push(format!("{route} http://{address}/ leads to {pod}"));
        }
        Ok(lines)
    }

    /// Starts both visitors' request loops.
    pub fn start(&mut self) {
        for visitor in self.visitors.clone() {
            self.tasks.push(kagero_interfaces::task::spawn(async move {
                loop {
                    visitor.visit().await;
                    sleep(REQUEST_INTERVAL).await;
                }
            }));
        }
    }

    /// Stops both visitors. Returns the request counts for the Service and for the Ingress.
    pub fn finish(self) -> [RequestCounts; 2] {
        self.visitors
            .each_ref()
            .map(|visitor| visitor.request_counts.get())
    }
}

impl Drop for Visitors {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// An address at which no program listens.
    const DEAD_ADDRESS: &str = "127.0.0.1:1";

    #[actix::test]
    async fn a_request_counts_as_failed_only_if_all_attempts_fail() {
        let mut server = real_env::network().listen("127.0.0.1:0").await.unwrap();
        let live_address = server.local_addr().unwrap().to_string();
        tokio::task::spawn_local(async move {
            loop {
                let (mut client, _) = server.accept().await.unwrap();
                assert_ne!(client.read(&mut [0; 999]).await.unwrap(), 0);
                let page = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
                client.write_all(page).await.unwrap();
            }
        });
        for (second_address, retried, failed) in
            [(live_address, 1, 0), (DEAD_ADDRESS.to_owned(), 2, 2)]
        {
            let visitor = Visitor::new([DEAD_ADDRESS.to_owned(), second_address], 0);
            visitor.visit().await;
            visitor.visit().await;
            let expected = RequestCounts {
                requests: 2,
                retried,
                failed,
            };
            assert_eq!(visitor.request_counts.get(), expected);
        }
    }
}
