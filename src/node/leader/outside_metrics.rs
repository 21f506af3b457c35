//! [`MetricsReader`] runs on the leader. It fetches the metrics that HorizontalPodAutoscalers need from extension API
//! servers (such as prometheus-adapter), and passes them to the controllers. It is idle if no autoscaler needs them.
//!
//! If a server hangs or sends invalid data, only the autoscalers that need this server are affected. These autoscalers
//! report the error in their conditions.

use std::cell::Cell;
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
use kagero_api::extension::{connect, set_request_headers};
use kagero_api::webhooks::Webhooks;
use kagero_control::metric_queries;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::signer::Signer;
use kagero_interfaces::worker_threads::{WorkerThreads, catch_panic};
use kagero_resource::Cache;
use kagero_resource::cache::Cached;
use kagero_resource::limits::shorten_message;
use kagero_resource::outside_metrics::{MetricQuery, OutsideMetrics, Readings, Subject};
use kagero_resource::rbac::{MASTERS, User};
use kagero_store::View;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::informer::{CacheChanged, CacheCompleted, CacheEnded, CacheGrew};

/// How often a metric is read. An autoscaler reconciles at the same interval.
const READ_INTERVAL: Duration = Duration::from_secs(15);
/// The timeout for reading all metrics that are due.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between a change of an autoscaler and the next read, so that many changes cause only one read. Autoscalers
/// change often, because their status is updated.
const DEBOUNCE_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of concurrent requests to each of the two metrics APIs (custom and external).
const CONCURRENT_REQUESTS_MAX: usize = 16;
/// The memory for the values of all metrics, in bytes. About half a million values fit.
const READINGS_BYTES_MAX: usize = 32 << 20;

/// Roughly how much memory the values of a metric take.
fn readings_bytes(readings: &Readings) -> usize {
    let values = readings.as_deref().unwrap_or_default().iter();
    values
        .map(|value| size_of_val(value) + value.object_name.len())
        .sum()
}

/// Subtracts the memory of `readings` from `free_bytes`. Replaces them by an error if they do not fit.
fn limit_memory(readings: Readings, free_bytes: &Cell<usize>) -> Readings {
    let rest = free_bytes.get().checked_sub(readings_bytes(&readings));
    free_bytes.set(rest.ok_or_else(|| {
        format!("the values of all metrics together may take at most {READINGS_BYTES_MAX} bytes")
    })?);
    readings.map_err(shorten_message)
}

/// The client for extension API servers that provide metrics.
#[derive(Clone)]
pub struct MetricsClient {
    /// The client for admission webhooks. The metrics servers are reached in the same way.
    pub webhook_client: Webhooks,
    /// Signs the client certificate that the servers trust.
    pub signer: Signer,
    /// The clock.
    pub clock: Rc<dyn Clock>,
    /// Random numbers for certificates.
    pub entropy: Entropy,
}

impl MetricsClient {
    /// Reads a metric. `view` is used to find the APIService.
    async fn read(&self, view: &View, query: &MetricQuery) -> Readings {
        let found = catch_panic(|| query.server_and_path(view));
        let (server, path) = found.map_err(|error| error.to_string())??;
        let fetch = async {
            let request = hyper::Request::get(path).header("accept", "application/json");
            let mut request = request
                .body(Full::<Bytes>::default())
                .map_err(io::Error::other)?;
            // Use the account of Kubernetes' own autoscaler, because metrics servers usually grant that account access.
            let mut user = User::service_account("kube-system", "horizontal-pod-autoscaler");
            user.groups.push(MASTERS.to_owned());
            set_request_headers(request.headers_mut(), &server, &user)?;
            let client_certificate = self
                .signer
                .front_proxy_certificate(self.clock.wall_time().into(), &self.entropy)?;
            let stream =
                connect(&self.webhook_client, &server, client_certificate.as_deref()).await?;
            self.webhook_client.request_json(stream, request).await
        };
        let answer: io::Result<Value> = fetch.await;
        let answer = answer.map_err(|error| format!("{}: {error}", server.name))?;
        catch_panic(|| query.parse_response(&answer)).map_err(|error| error.to_string())?
    }

    /// Reads metrics, and gives up on those that take too long, or that do not fit into `free_bytes`.
    async fn read_all(
        &self,
        view: &View,
        queries: Vec<MetricQuery>,
        free_bytes: usize,
    ) -> BTreeMap<MetricQuery, Readings> {
        let free_bytes = Cell::new(free_bytes);
        let deadline = Instant::now() + READ_TIMEOUT;
        let read_from_one_api = async |queries: Vec<MetricQuery>| -> Vec<(MetricQuery, Readings)> {
            let readings = stream::iter(queries).map(async |query| {
                let timed_out = || {
                    let seconds = READ_TIMEOUT.as_secs();
                    Err(format!("the metrics API did not answer within {seconds} s"))
                };
                if Instant::now() >= deadline {
                    return (query, timed_out());
                }
                let readings = timeout_at(deadline, self.read(view, &query)).await;
                let readings = readings.unwrap_or_else(|_| timed_out());
                (query, limit_memory(readings, &free_bytes))
            });
            readings
                .buffer_unordered(CONCURRENT_REQUESTS_MAX)
                .collect()
                .await
        };
        // Custom and external metrics come from different servers. If one server hangs, the other is still read.
        let is_external = |query: &MetricQuery| query.subject == Subject::External;
        let (external, custom) = queries.into_iter().partition(is_external);
        let (external, custom) = join(read_from_one_api(external), read_from_one_api(custom)).await;
        external.into_iter().chain(custom).collect()
    }
}

/// The metrics servers have answered, or have timed out.
#[derive(Message)]
#[rtype(result = "()")]
struct MetricsFetched {
    leadership_id: u64,
    readings: BTreeMap<MetricQuery, Readings>,
}

/// The actor that fetches the metrics.
pub struct MetricsReader {
    client: MetricsClient,
    /// Returns the newest view of the store, in which the APIServices are looked up.
    view: Box<dyn Fn() -> Option<View>>,
    publisher: watch::Sender<OutsideMetrics>,
    /// Incremented when leadership begins and ends, so that responses from an earlier leadership are recognised.
    leadership_id: u64,
    /// The newest objects, while this node leads.
    cache: Option<Cache>,
    is_reading: bool,
    /// When all metrics are read again.
    next_full_read: Duration,
    timer: Option<SpawnHandle>,
    /// Whether the timer fires within [`DEBOUNCE_DELAY`].
    is_debouncing: bool,
}

impl MetricsReader {
    /// Returns an idle reader, and the channel on which it publishes the metrics. `view` returns the newest view of the
    /// store.
    pub fn new(
        client: MetricsClient,
        view: impl Fn() -> Option<View> + 'static,
    ) -> (Self, watch::Receiver<OutsideMetrics>) {
        let (publisher, receiver) = watch::channel(OutsideMetrics::default());
        let reader = Self {
            client,
            view: Box::new(view),
            publisher,
            leadership_id: 0,
            cache: None,
            is_reading: false,
            next_full_read: Duration::ZERO,
            timer: None,
            is_debouncing: false,
        };
        (reader, receiver)
    }

    /// Has no effect.
    #[deprecated(note = "this actor computes on its own lane")]
    #[must_use]
    pub fn with_workers(self, _: WorkerThreads) -> Self {
        self
    }

    /// Finds the metrics that the autoscalers need, and reads those that are due.
    fn read_due_metrics(&mut self, ctx: &mut Context<Self>) {
        let Some(cache) = self.cache.as_ref().filter(|_| !self.is_reading) else {
            return;
        };
        if cache.list::<HorizontalPodAutoscaler>().next().is_none() {
            self.publish(BTreeMap::new());
            return;
        }
        // A panic has been logged.
        let queries = catch_panic(|| metric_queries(cache)).unwrap_or_default();
        self.send_due_queries(queries, ctx);
    }

    /// Sends the queries that are due. A new query is due at once, and all queries are due every [`READ_INTERVAL`].
    fn send_due_queries(&mut self, queries: BTreeSet<MetricQuery>, ctx: &mut Context<Self>) {
        let mut readings = BTreeMap::clone(&self.publisher.borrow());
        readings.retain(|query, _| queries.contains(query));
        let view = (!queries.is_empty()).then(&self.view).flatten();
        let Some(view) = view else {
            self.publish(readings);
            // Check again later. An autoscaler may have no queries only because its workload does not exist yet.
            self.schedule_read(READ_INTERVAL, ctx);
            return;
        };
        let now = self.client.clock.now();
        let all_are_due = now >= self.next_full_read;
        if all_are_due {
            self.next_full_read = now + READ_INTERVAL;
        }
        self.schedule_read(self.next_full_read.saturating_sub(now), ctx);
        let is_due = |query: &MetricQuery| all_are_due || !readings.contains_key(query);
        let due_queries: Vec<MetricQuery> = queries.into_iter().filter(is_due).collect();
        let kept = readings.values().filter(|_| !all_are_due);
        let free_bytes = READINGS_BYTES_MAX.saturating_sub(kept.map(readings_bytes).sum());
        self.publish(readings);
        if due_queries.is_empty() {
            return;
        }
        self.is_reading = true;
        let (client, leadership_id, me) = (self.client.clone(), self.leadership_id, ctx.address());
        let read = async move {
            let readings = client.read_all(&view, due_queries, free_bytes).await;
            me.do_send(MetricsFetched {
                leadership_id,
                readings,
            });
        };
        ctx.spawn(read.into_actor(self));
    }

    /// Schedules the next read after `delay`. Replaces the current timer, unless that timer fires within
    /// [`DEBOUNCE_DELAY`].
    fn schedule_read(&mut self, delay: Duration, ctx: &mut Context<Self>) {
        if self.is_debouncing {
            return;
        }
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        self.is_debouncing = delay <= DEBOUNCE_DELAY;
        self.timer = Some(ctx.run_later(delay, |reader, ctx| {
            reader.is_debouncing = false;
            reader.read_due_metrics(ctx);
        }));
    }

    fn publish(&self, readings: BTreeMap<MetricQuery, Readings>) {
        self.publisher.send_if_modified(|published| {
            let is_new = **published != readings;
            if is_new {
                *published = Arc::new(readings);
            }
            is_new
        });
    }

    fn reset(&mut self, cache: Option<Cache>) {
        self.leadership_id += 1;
        self.cache = cache;
        self.is_reading = false;
        self.next_full_read = Duration::ZERO;
        self.publish(BTreeMap::new());
    }
}

impl Actor for MetricsReader {
    type Context = Context<Self>;
}

impl Handler<MetricsFetched> for MetricsReader {
    type Result = ();

    fn handle(&mut self, message: MetricsFetched, ctx: &mut Context<Self>) {
        if message.leadership_id != self.leadership_id {
            return;
        }
        self.is_reading = false;
        let mut readings = BTreeMap::clone(&self.publisher.borrow());
        readings.extend(message.readings);
        self.publish(readings);
        self.read_due_metrics(ctx);
    }
}

impl Handler<CacheGrew> for MetricsReader {
    type Result = ();

    fn handle(&mut self, _: CacheGrew, _: &mut Context<Self>) {}
}

impl Handler<CacheCompleted> for MetricsReader {
    type Result = ();

    fn handle(&mut self, message: CacheCompleted, ctx: &mut Context<Self>) {
        self.reset(Some(message.cache));
        self.read_due_metrics(ctx);
    }
}

impl Handler<CacheChanged> for MetricsReader {
    type Result = ();

    fn handle(&mut self, message: CacheChanged, ctx: &mut Context<Self>) {
        self.cache = Some(message.cache);
        let mut changes = message.changes.iter();
        let affects_autoscalers =
            changes.any(|change| change.kind_prefix == HorizontalPodAutoscaler::KIND_PREFIX);
        if affects_autoscalers {
            self.schedule_read(DEBOUNCE_DELAY, ctx);
        }
    }
}

impl Handler<CacheEnded> for MetricsReader {
    type Result = ();

    fn handle(&mut self, _: CacheEnded, ctx: &mut Context<Self>) {
        self.reset(None);
        self.is_debouncing = false;
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_resource::outside_metrics::Reading;

    use super::*;

    #[test]
    fn the_values_of_all_metrics_share_one_memory_limit() {
        let free_bytes = Cell::new(1_000);
        let fits = |name_bytes| {
            let (object_name, millis) = ("a".repeat(name_bytes), 1);
            limit_memory(
                Ok([Reading {
                    object_name,
                    millis,
                }]
                .into()),
                &free_bytes,
            )
            .is_ok()
        };
        assert_eq!([600, 600, 100].map(fits), [true, false, true]);
    }
}
