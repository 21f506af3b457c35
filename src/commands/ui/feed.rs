//! The feed of one tab: follows the cluster, and yields lines of [`Differences`].
//!
//! Its tables are the watched resources by UID, `documents`, and `sources`. A row of `sources` says how reading went:
//! `{"namespace": …}`, or `{"problem": …, "code": …}`. The row `pulse` changes each time that the cluster proves to be alive.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use futures::stream::{self, FuturesUnordered, LocalBoxStream};
use futures::{FutureExt, StreamExt};
use kagero_client::client::ClientError;
use kagero_client::status::items;
use kagero_transport::clock::{Clock, SystemClock};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use url::form_urlencoded::byte_serialize;

use crate::cluster::Cluster;
use crate::differences::{Differences, Rows};
use crate::sources::{POLLED, Polled, WATCHED, Watched, parse_shape, prune};

/// The time between two lines. An empty one tells the page that this process lives.
const LINE_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two checks that the cluster answers, and before a failed watch is opened again.
const PULSE_INTERVAL: Duration = Duration::from_secs(1);
/// A member that takes longer for a small read counts as silent.
const PULSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Rights rarely change, and each refusal may be a line in the audit log.
const FORBIDDEN_INTERVAL: Duration = Duration::from_secs(30);
/// A watch is then opened again, which also checks the user's rights again.
const WATCH_TIME_MAX: Duration = Duration::from_secs(30);
/// The objects in one page of a list, as with kubectl.
const PAGE_ITEMS_MAX: usize = 500;

/// The lines of a new feed. All its requests end when the stream is dropped.
pub(crate) fn lines(cluster: Rc<Cluster>) -> LocalBoxStream<'static, String> {
    let feed = Rc::new(Feed {
        cluster,
        differences: RefCell::default(),
        missed_pulses: Cell::new(0),
        namespace_of_pods: RefCell::default(),
    });
    let readers = FuturesUnordered::new();
    readers.push(feed.clone().check_pulse().boxed_local());
    for source in &WATCHED {
        readers.push(feed.clone().follow(source).boxed_local());
    }
    for source in &POLLED {
        readers.push(feed.clone().poll(source).boxed_local());
    }
    let lines = stream::unfold((feed, readers), async |(feed, mut readers)| {
        let ended = timeout(LINE_INTERVAL, readers.next()).await;
        assert!(ended.is_err(), "readers never end");
        let line = feed.differences.borrow_mut().take_line();
        Some((line, (feed, readers)))
    });
    lines.boxed_local()
}

struct Feed {
    cluster: Rc<Cluster>,
    differences: RefCell<Differences>,
    missed_pulses: Cell<u64>,
    /// `None` if the pods of all namespaces are listed.
    namespace_of_pods: RefCell<Option<String>>,
}

/// Where a watch goes on.
struct Position<'a> {
    namespace: Option<&'a str>,
    version: String,
}

impl Feed {
    /// A watch of a dead or cut-off member looks like that of a quiet cluster. A list tells them apart, since it needs a
    /// majority. Unlike the status, it is open to a user with one namespace.
    async fn check_pulse(self: Rc<Self>) {
        let clock = SystemClock::new();
        let (mut beat, mut checked_at) = (0_u64, clock.wall_time());
        loop {
            // Only the wall clock shows that a laptop has slept, which ends its connections in silence.
            let previous = std::mem::replace(&mut checked_at, clock.wall_time());
            if checked_at > previous + PULSE_TIMEOUT + PULSE_INTERVAL {
                self.missed_pulses.update(|count| count + 1);
            }
            let client = self.cluster.client().clone().with_timeout(PULSE_TIMEOUT);
            let namespace = self.cluster.only.as_deref().unwrap_or(client.namespace());
            let path = format!("/api/v1/namespaces/{namespace}/pods?limit=1");
            match client.text(&path).await {
                Ok(_) => {
                    beat += 1;
                    let row = json!({"beat": beat, "address": client.current_address()});
                    self.set("sources/pulse".into(), &row);
                }
                Err(error) => {
                    self.cluster.leave(&client);
                    self.missed_pulses.update(|count| count + 1);
                    self.report_and_wait("pulse", &error, Duration::ZERO).await;
                }
            }
            sleep(PULSE_INTERVAL).await;
        }
    }

    async fn poll(self: Rc<Self>, source: &Polled) {
        let (id, shape) = (
            format!("documents/{}", source.name),
            parse_shape(source.shape),
        );
        let is_unused = |label| !self.differences.borrow().has_field("pods", label);
        loop {
            while source.needed_label.is_some_and(is_unused) {
                sleep(PULSE_INTERVAL).await;
            }
            let client = self.cluster.client().clone();
            let client = client.with_timeout(PULSE_TIMEOUT + source.interval);
            let path = source.path(self.namespace_of_pods.borrow().as_deref());
            match client.get(&path).await {
                Ok(document) => {
                    let document = match &self.cluster.only {
                        Some(only) => (source.narrow)(document, only),
                        None => Ok(document),
                    };
                    match document {
                        Ok(document) => {
                            self.set(id.clone(), &prune(&document, &shape));
                            self.report_success(source.name, None);
                        }
                        Err(error) => self.report(source.name, &error, None),
                    }
                    sleep(source.interval).await;
                }
                Err(error) => {
                    if matches!(error.code(), Some(403 | 404)) {
                        self.set(id.clone(), &Value::Null);
                    }
                    self.report_and_wait(source.name, &error, source.interval)
                        .await;
                }
            }
        }
    }

    async fn follow(self: Rc<Self>, source: &Watched) {
        let mut position = None;
        loop {
            let result = match &mut position {
                None => self.list_widest(source).await.map(|at| position = Some(at)),
                Some(position) => self.watch(source, position).await,
            };
            let Err(error) = result else { continue };
            // A member that is dead, busy or without a leader says nothing against the position.
            if !matches!(error.code(), None | Some(429 | 503)) {
                position = None;
            }
            if error.code() == Some(403) {
                self.differences
                    .borrow_mut()
                    .replace(source.resource, Rows::new());
            }
            self.report_and_wait(source.resource, &error, PULSE_INTERVAL)
                .await;
        }
    }

    /// Lists the chosen namespace. Without one, lists all, or the context's if that is forbidden.
    async fn list_widest(&self, source: &Watched) -> Result<Position<'_>, ClientError> {
        let mut namespace = self
            .cluster
            .only
            .as_deref()
            .filter(|_| source.is_namespaced);
        loop {
            let can_narrow = source.is_namespaced && namespace.is_none();
            match self.list(source, namespace).await {
                Err(error) if can_narrow && error.code() == Some(403) => {
                    namespace = Some(self.cluster.client().namespace());
                }
                result => return result.map(|version| Position { namespace, version }),
            }
        }
    }

    /// Replaces the source's table, and returns the list's resourceVersion.
    async fn list(&self, source: &Watched, namespace: Option<&str>) -> Result<String, ClientError> {
        let (path, shape) = (source.path(namespace), parse_shape(source.shape));
        let (mut rows, mut token) = (Rows::new(), String::new());
        loop {
            let path = format!("{path}&limit={PAGE_ITEMS_MAX}&continue={token}");
            let page = self.cluster.client().get(&path).await?;
            for object in items(&page) {
                rows.insert(row_id(source, object), prune(object, &shape).to_string());
            }
            token = byte_serialize(metadata(&page, "continue").as_bytes()).collect();
            if token.is_empty() {
                if source.resource == "pods" {
                    self.namespace_of_pods.replace(namespace.map(str::to_owned));
                }
                self.differences.borrow_mut().replace(source.resource, rows);
                self.report_success(source.resource, namespace);
                return Ok(metadata(&page, "resourceVersion").to_owned());
            }
        }
    }

    /// Applies changes until the watch ends, or its member is in doubt.
    async fn watch(&self, source: &Watched, at: &mut Position<'_>) -> Result<(), ClientError> {
        let (path, shape) = (source.path(at.namespace), parse_shape(source.shape));
        let version = &at.version;
        let path = format!("{path}&watch=true&allowWatchBookmarks=true&resourceVersion={version}");
        let contact = || {
            (
                self.cluster.client().current_address(),
                self.missed_pulses.get(),
            )
        };
        let (first_contact, opened_at) = (contact(), Instant::now());
        let mut watch = self.cluster.client().watch(&path).await?;
        self.report_success(source.resource, at.namespace);
        while contact() == first_contact && opened_at.elapsed() < WATCH_TIME_MAX {
            let event = match watch.next(PULSE_INTERVAL).await {
                Err(ClientError::Timeout { .. }) => continue,
                result => result?,
            };
            let Some(event) = event else { break };
            let object = &event["object"];
            match event["type"].as_str() {
                Some("ERROR") => return Err(refusal(object)),
                Some("BOOKMARK") => {}
                Some("DELETED") => self.set(row_id(source, object), &Value::Null),
                _ => self.set(row_id(source, object), &prune(object, &shape)),
            }
            metadata(object, "resourceVersion").clone_into(&mut at.version);
        }
        // A member that is stopping may end each watch at once.
        tokio::time::sleep_until(opened_at + PULSE_INTERVAL).await;
        Ok(())
    }

    fn set(&self, id: String, row: &Value) {
        self.differences.borrow_mut().set(id, row.to_string());
    }

    fn report_success(&self, name: &str, namespace: Option<&str>) {
        let row = json!({"namespace": namespace});
        self.set(format!("sources/{name}"), &row);
    }

    fn report(&self, name: &str, error: &dyn Display, code: Option<u16>) {
        let row = json!({"problem": error.to_string(), "code": code});
        self.set(format!("sources/{name}"), &row);
    }

    async fn report_and_wait(&self, name: &str, error: &ClientError, delay: Duration) {
        self.report(name, error, error.code());
        let is_forbidden = error.code() == Some(403);
        sleep(if is_forbidden {
            FORBIDDEN_INTERVAL
        } else {
            delay
        })
        .await;
    }
}

fn metadata<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

fn row_id(source: &Watched, object: &Value) -> String {
    format!("{}/{}", source.resource, metadata(object, "uid"))
}

/// The error for the Status with which a watch ends, such as 410 for a resourceVersion that is too old.
fn refusal(status: &Value) -> ClientError {
    let text = |field: &str| status[field].as_str().unwrap_or_default().to_owned();
    ClientError::Refused {
        code: status["code"].as_u64().unwrap_or(500) as u16,
        reason: text("reason"),
        message: text("message"),
    }
}
