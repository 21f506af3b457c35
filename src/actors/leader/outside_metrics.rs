//! [`MetricsReader`] runs on the leader. It fetches the metrics that HorizontalPodAutoscalers need from extension API
//! servers (such as prometheus-adapter), and passes them to the controllers. It is idle if no autoscaler needs them.
//!
//! A server that hangs or sends invalid data affects only the autoscalers that need it. Their conditions report that.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use futures::future::join;
use futures::stream::{self, StreamExt};
use http_body_util::Full;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::informer::{CacheBegan, CacheChanged, CacheEnded, CacheGrew};
use crate::actors::api::extension::{address, connect};
use crate::actors::api::webhooks::Webhooks;
use crate::control::metric_queries;
use crate::env::clock::Clock;
use crate::env::entropy::Entropy;
use crate::env::signer::Signer;
use crate::resource::Cache;
use crate::resource::cache::Cached;
use crate::resource::outside_metrics::{MetricQuery, OutsideMetrics, Readings, Subject};
use crate::resource::rbac::{MASTERS, User};
use crate::store::View;

/// Time between two readings of a metric, as long as between two looks of an autoscaler.
const INTERVAL: Duration = Duration::from_secs(15);
/// The time for all requests of one reading together.
const ANSWERS_MAX: Duration = Duration::from_secs(10);
/// Time to collect changes of autoscalers, most of which are only their own reports.
const SOON: Duration = Duration::from_secs(1);
/// The maximum number of concurrent requests to each of the two metrics APIs.
const AT_ONCE_MAX: usize = 16;
/// The maximum number of metrics read per namespace, and in total. Each needs its own connection, which costs a
/// millisecond of CPU time.
const OF_NAMESPACE_MAX: usize = 32;
const METRICS_MAX: usize = 1_024;

/// The client for extension API servers that provide metrics.
#[derive(Clone)]
pub struct MetricServers {
    /// Connects to the servers.
    pub servers: Webhooks,
    /// Signs the client certificate that the servers trust.
    pub signer: Signer,
    /// The clock.
    pub clock: Rc<dyn Clock>,
    /// Random numbers for certificates.
    pub entropy: Entropy,
}

impl MetricServers {
    /// Reads a metric. `view` is used to find the APIService and the endpoints of its Service.
    pub async fn read(&self, view: &View, query: &MetricQuery) -> Readings {
        let (server, target) = query.server_and_path(view)?;
        let ask = async {
            let request = hyper::Request::get(target).header("accept", "application/json");
            let mut request = request
                .body(Full::<Bytes>::default())
                .map_err(io::Error::other)?;
            // Use the account of Kubernetes' own autoscaler, because the manifests of such servers grant access to it.
            let mut user = User::service_account("kube-system", "horizontal-pod-autoscaler");
            user.groups.push(MASTERS.to_owned());
            address(request.headers_mut(), &server, &user)?;
            let own = self.signer.front_proxy_certificate(self.clock.wall().into(), &self.entropy)?;
            let stream = connect(&self.servers, view, &server, own.as_deref()).await?;
            self.servers.converse(stream, request).await
        };
        let answer: io::Result<Value> = ask.await;
        let answer = answer.map_err(|error| format!("{}: {error}", server.name))?;
        query.read(&answer)
    }

    /// Reads metrics, and gives up on those that take too long.
    async fn read_all(
        &self,
        view: &View,
        queries: Vec<MetricQuery>,
    ) -> BTreeMap<MetricQuery, Readings> {
        let deadline = Instant::now() + ANSWERS_MAX;
        let read = async |queries: Vec<MetricQuery>| -> Vec<(MetricQuery, Readings)> {
            let readings = stream::iter(queries).map(async |query| {
                let readings = timeout_at(deadline, self.read(view, &query)).await;
                let late = || {
                    let seconds = ANSWERS_MAX.as_secs();
                    Err(format!("the metrics API did not answer within {seconds} s"))
                };
                (query, readings.unwrap_or_else(|_| late()))
            });
            readings.buffer_unordered(AT_ONCE_MAX).collect().await
        };
        // Custom and external metrics come from different servers. One that hangs must not delay the other.
        let is_external = |query: &MetricQuery| query.subject == Subject::External;
        let (external, custom) = queries.into_iter().partition(is_external);
        let (external, custom) = join(read(external), read(custom)).await;
        external.into_iter().chain(custom).collect()
    }
}

/// Splits the queries into those within the limits and those beyond them.
fn within_bounds(queries: BTreeSet<MetricQuery>) -> (Vec<MetricQuery>, Vec<MetricQuery>) {
    let (mut of_namespaces, mut all) = (BTreeMap::<String, usize>::new(), 0);
    queries.into_iter().partition(|query| {
        let count = of_namespaces.entry(query.namespace.clone()).or_default();
        *count += 1;
        let accepted = *count <= OF_NAMESPACE_MAX && all < METRICS_MAX;
        all += usize::from(accepted);
        accepted
    })
}

/// Metrics were read.
#[derive(Message)]
#[rtype(result = "()")]
struct MetricsRead {
    leadership: u64,
    readings: BTreeMap<MetricQuery, Readings>,
}

/// The actor that fetches the metrics.
pub struct MetricsReader {
    servers: MetricServers,
    /// The newest state, with the APIServices.
    view: Box<dyn Fn() -> Option<View>>,
    publisher: watch::Sender<OutsideMetrics>,
    /// Incremented when leadership begins and ends, so that responses from an earlier leadership are recognised.
    leadership: u64,
    /// The newest objects, while this node leads.
    cache: Option<Cache>,
    reading: bool,
    /// When all metrics are read again.
    due: Duration,
    timer: Option<SpawnHandle>,
    /// Whether the timer ends within [`SOON`].
    is_soon: bool,
}

impl MetricsReader {
    /// Returns an idle reader, and the channel on which it publishes the metrics. `view` returns the newest state.
    pub fn new(
        servers: MetricServers,
        view: impl Fn() -> Option<View> + 'static,
    ) -> (Self, watch::Receiver<OutsideMetrics>) {
        let (publisher, receiver) = watch::channel(OutsideMetrics::default());
        let reader = Self {
            servers,
            view: Box::new(view),
            publisher,
            leadership: 0,
            cache: None,
            reading: false,
            due: Duration::ZERO,
            timer: None,
            is_soon: false,
        };
        (reader, receiver)
    }

    /// Reads what is due: all metrics each [`INTERVAL`], and new ones at once.
    fn look(&mut self, ctx: &mut Context<Self>) {
        let Some(cache) = self.cache.as_ref().filter(|_| !self.reading) else {
            return;
        };
        if cache.list::<HorizontalPodAutoscaler>().next().is_none() {
            self.publish(BTreeMap::new());
            return;
        }
        let queries = metric_queries(cache);
        let mut current = BTreeMap::clone(&self.publisher.borrow());
        current.retain(|query, _| queries.contains(query));
        let view = (!queries.is_empty()).then(&self.view).flatten();
        let Some(view) = view else {
            self.publish(current);
            // An autoscaler may be older than its workload.
            self.look_in(INTERVAL, ctx);
            return;
        };
        let now = self.servers.clock.now();
        let all_are_due = now >= self.due;
        if all_are_due {
            self.due = now + INTERVAL;
        }
        self.look_in(self.due.saturating_sub(now), ctx);
        let (accepted, refused) = within_bounds(queries);
        for query in refused {
            let reason = format!(
                "Kagero reads at most {OF_NAMESPACE_MAX} metrics of other API servers for a namespace, and {METRICS_MAX} for all"
            );
            current.insert(query, Err(reason));
        }
        let is_due = |query: &MetricQuery| all_are_due || !current.contains_key(query);
        let read: Vec<MetricQuery> = accepted.into_iter().filter(is_due).collect();
        self.publish(current);
        if read.is_empty() {
            return;
        }
        self.reading = true;
        let (servers, leadership, me) = (self.servers.clone(), self.leadership, ctx.address());
        let read = async move {
            let readings = servers.read_all(&view, read).await;
            me.do_send(MetricsRead {
                leadership,
                readings,
            });
        };
        ctx.spawn(read.into_actor(self));
    }

    /// Looks again after this time, and not before.
    fn look_in(&mut self, time: Duration, ctx: &mut Context<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        self.is_soon = time <= SOON;
        self.timer = Some(ctx.run_later(time, |reader, ctx| {
            reader.is_soon = false;
            reader.look(ctx);
        }));
    }

    fn publish(&self, current: BTreeMap<MetricQuery, Readings>) {
        self.publisher.send_if_modified(|known| {
            let is_new = **known != current;
            if is_new {
                *known = Arc::new(current);
            }
            is_new
        });
    }

    fn lead(&mut self, cache: Option<Cache>) {
        self.leadership += 1;
        self.cache = cache;
        self.reading = false;
        self.due = Duration::ZERO;
        self.publish(BTreeMap::new());
    }
}

impl Actor for MetricsReader {
    type Context = Context<Self>;
}

impl Handler<MetricsRead> for MetricsReader {
    type Result = ();

    fn handle(&mut self, message: MetricsRead, ctx: &mut Context<Self>) {
        if message.leadership != self.leadership {
            return;
        }
        self.reading = false;
        let mut current = BTreeMap::clone(&self.publisher.borrow());
        current.extend(message.readings);
        self.publish(current);
        self.look(ctx);
    }
}

impl Handler<CacheGrew> for MetricsReader {
    type Result = ();

    fn handle(&mut self, _: CacheGrew, _: &mut Context<Self>) {}
}

impl Handler<CacheBegan> for MetricsReader {
    type Result = ();

    fn handle(&mut self, message: CacheBegan, ctx: &mut Context<Self>) {
        self.lead(Some(message.cache));
        self.look(ctx);
    }
}

impl Handler<CacheChanged> for MetricsReader {
    type Result = ();

    fn handle(&mut self, message: CacheChanged, ctx: &mut Context<Self>) {
        self.cache = Some(message.cache);
        let mut changes = message.changes.iter();
        let concerns = changes.any(|change| change.prefix == HorizontalPodAutoscaler::PREFIX);
        if concerns && !self.is_soon {
            self.look_in(SOON, ctx);
        }
    }
}

impl Handler<CacheEnded> for MetricsReader {
    type Result = ();

    fn handle(&mut self, _: CacheEnded, ctx: &mut Context<Self>) {
        self.lead(None);
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_with_many_metrics_does_not_starve_others() {
        let query = |namespace: &str, number: usize| MetricQuery {
            namespace: namespace.to_owned(),
            metric: format!("m{number:03}"),
            selector: String::new(),
            subject: Subject::External,
        };
        let mut queries: BTreeSet<_> = (0..100).map(|number| query("a", number)).collect();
        queries.insert(query("b", 0));
        let (accepted, refused) = within_bounds(queries);
        assert_eq!((accepted.len(), refused.len()), (OF_NAMESPACE_MAX + 1, 68));
        assert_eq!(accepted.last(), Some(&query("b", 0)));
    }
}
