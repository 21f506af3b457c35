//! Submits the controllers' writes. Writes that are made on behalf of a user go through the admission webhooks.
//!
//! A pod that a ReplicaSet creates is admitted as if the user had created it. Only that ReplicaSet waits for the
//! webhooks; all other writes are submitted meanwhile. Status updates, Events, and a pod's [`Move`] and
//! [`Verdict`] skip admission, because no user requested them.
//!
//! A *key* is the namespace and name of an object that a controller reconciles.

use std::mem::{Discriminant, discriminant};

use actix::prelude::*;
use futures::stream::{self, StreamExt};
use kagero_api::admission::Admission;
use kagero_protocol::messages::{SUBMIT_REQUESTS_MAX, Submit};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::cache::spreading::Move;
use kagero_resource::cache::trial::Verdict;
use kagero_resource::plan::may_need_webhooks;
use kagero_resource::schema::json::memory_bytes;
use kagero_resource::{Reply, Request, ResourceName, Status, Verb};
use kagero_store::View;
use tokio::sync::watch;

use super::batch::{Batch, KeyWrites};
use super::{ControllerHost, Duration, WORK_SHARE};

/// The maximum number of keys that are reconciled in a row, however quick they are.
const KEYS_PER_ROUND_MAX: usize = 4_096;
/// The maximum number of keys that wait for webhooks at once. Further keys are retried after [`RETRY_DELAY`].
const BACKLOG_KEYS_MAX: usize = 256;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of writes of one key that go through webhooks concurrently.
const CONCURRENT_WRITES_MAX: usize = 8;

/// The memory limit for all writes that wait for webhooks. A limit is needed because one key alone can produce 16 MiB
/// of writes, and a slow webhook can delay them for minutes.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// Each key may use this many bytes even if [`BACKLOG_BYTES_MAX`] is reached, so that a slow webhook does not stop
/// other keys.
const GUARANTEED_BYTES_PER_KEY: usize = BACKLOG_BYTES_MAX / BACKLOG_KEYS_MAX;

/// Counts the writes that wait for webhooks.
#[derive(Default)]
pub(super) struct AdmissionBacklog {
    keys: usize,
    bytes: usize,
}

impl AdmissionBacklog {
    /// Adds as many requests of one key as fit into the limits, and removes the others from `requests`. Returns the
    /// size of the added requests in bytes, or `None` if no request fits.
    fn add(&mut self, requests: &mut Vec<Request>) -> Option<usize> {
        if self.keys >= BACKLOG_KEYS_MAX {
            return None;
        }
        let free_bytes = BACKLOG_BYTES_MAX.saturating_sub(self.bytes);
        let (mut count, mut bytes) = (0, 0);
        for request in &*requests {
            let request_bytes = match &request.verb {
                Verb::Create(body) | Verb::Update(body) | Verb::Patch(_, body) => {
                    memory_bytes(body)
                }
                _ => 0,
            };
            if bytes + request_bytes > free_bytes.max(GUARANTEED_BYTES_PER_KEY) {
                break;
            }
            count += 1;
            bytes += request_bytes;
        }
        if count == 0 {
            return None;
        }
        requests.truncate(count);
        self.keys += 1;
        self.bytes += bytes;
        Some(bytes)
    }

    fn remove(&mut self, bytes: usize) {
        self.keys -= 1;
        self.bytes -= bytes;
    }
}

/// Sends writes through the admission webhooks.
#[derive(Clone)]
pub(super) struct AdmissionClient {
    admission: Admission,
    cluster_view: watch::Receiver<Option<ClusterView>>,
}

/// The replies to a batch of writes that was submitted directly, without webhooks.
#[derive(Message)]
#[rtype(result = "()")]
struct Submitted {
    /// Identifies the leadership in which the writes were sent. If that leadership has ended, this message is ignored.
    leadership_id: u64,
    keys: Vec<KeyWrites>,
    replies: Vec<Result<Reply, Status>>,
}

/// The replies to the writes of one key that went through the admission webhooks.
#[derive(Message)]
#[rtype(result = "()")]
struct Admitted {
    /// See [`Submitted::leadership_id`].
    leadership_id: u64,
    writes: KeyWrites,
    /// The size of these writes, as counted by [`AdmissionBacklog::add`].
    bytes: usize,
    replies: Vec<Result<Reply, Status>>,
}

impl AdmissionClient {
    /// If a webhook applies to any of these writes, returns the view of the store in which the webhook was found.
    fn view_if_webhook_applies(
        &self,
        requests: &[Request],
        lookup: &mut WebhookLookup,
    ) -> Option<View> {
        self.cluster_view.view_if(|state| {
            requests
                .iter()
                .any(|request| lookup.needs_admission(&state.view, request))
        })
    }

    /// Writes all requests. Requests that need no webhook are written first, so that webhooks do not delay them.
    async fn write(
        self,
        view: View,
        requests: Vec<Request>,
        submit: Recipient<Submit>,
    ) -> Vec<Result<Reply, Status>> {
        let (indexed, mut lookup) = (requests.into_iter().enumerate(), WebhookLookup::default());
        let (with_webhooks, direct): (Vec<_>, Vec<_>) =
            indexed.partition(|(_, request)| lookup.needs_admission(&view, request));
        let (positions, direct): (Vec<usize>, Vec<Request>) = direct.into_iter().unzip();
        let mut replies = Vec::new();
        if !direct.is_empty() {
            let direct_replies = Submit(direct).to(&submit).await;
            replies.extend(positions.into_iter().zip(direct_replies));
        }
        let with_webhooks = stream::iter(with_webhooks).map(async |(index, request)| {
            // API clients use the second argument to wait for their concurrency limit. Controllers have no such limit,
            // so they pass a closure that succeeds at once.
            let reply = self.admission.write(request, async || Ok(())).await;
            (index, reply)
        });
        let mut with_webhooks =
            std::pin::pin!(with_webhooks.buffer_unordered(CONCURRENT_WRITES_MAX));
        while let Some(reply) = with_webhooks.next().await {
            replies.push(reply);
        }
        replies.sort_by_key(|(index, _)| *index);
        replies.into_iter().map(|(_, reply)| reply).collect()
    }
}

/// Remembers which resources and verbs need admission, for one view of the store. This saves time, because one round of
/// reconciliations may have thousands of writes, and a cluster may have thousands of webhooks.
#[derive(Default)]
struct WebhookLookup(Vec<LookupResult>);

struct LookupResult {
    resource: ResourceName,
    verb: Discriminant<Verb>,
    needs_admission: bool,
}

impl WebhookLookup {
    /// Whether a controller's write needs admission.
    fn needs_admission(&mut self, view: &View, request: &Request) -> bool {
        if request.subresource.is_some() || Move::is_all_of(request) || Verdict::is_all_of(request)
        {
            return false;
        }
        let verb = discriminant(&request.verb);
        let is_match =
            |result: &&LookupResult| result.resource == request.resource && result.verb == verb;
        if let Some(cached) = self.0.iter().find(is_match) {
            return cached.needs_admission;
        }
        let needs_admission = may_need_webhooks(view, request);
        self.0.push(LookupResult {
            resource: request.resource.clone(),
            verb,
            needs_admission,
        });
        needs_admission
    }
}

impl ControllerHost {
    /// Sends the controllers' writes through admission webhooks. Their configurations are read from `cluster_view`.
    #[must_use]
    pub fn with_admission(
        self,
        admission: Admission,
        cluster_view: watch::Receiver<Option<ClusterView>>,
    ) -> Self {
        let admission = Some(AdmissionClient {
            admission,
            cluster_view,
        });
        Self { admission, ..self }
    }

    /// If a webhook applies to the writes of one key, takes their requests from the end of `batch`, sends them through
    /// admission, and returns `None`. Otherwise returns `writes` unchanged.
    fn divert_to_webhooks(
        &mut self,
        mut writes: KeyWrites,
        batch: &mut Batch,
        lookup: &mut WebhookLookup,
        ctx: &mut Context<Self>,
    ) -> Option<KeyWrites> {
        let start = batch.requests.len() - writes.request_count;
        let client_and_view = self.admission.as_ref().and_then(|client| {
            let view = client.view_if_webhook_applies(&batch.requests[start..], lookup)?;
            Some((client.clone(), view))
        });
        let (Some((client, view)), Some(leading)) = (client_and_view, &mut self.leading) else {
            return Some(writes);
        };
        let mut requests = batch.requests.split_off(start);
        let Some(bytes) = leading.admission_backlog.add(&mut requests) else {
            // Too many writes wait for webhooks already. Drop these writes, and reconcile the key again later.
            let now = self.clock.now();
            let queue = &mut leading.queues[writes.work.controller];
            queue.add_at(writes.work.key.clone(), now + RETRY_DELAY);
            leading.release_key(writes.work, now);
            return None;
        };
        writes.is_truncated |= requests.len() < writes.request_count;
        writes.request_count = requests.len();
        let (leadership_id, me, submit) = (self.leadership_id, ctx.address(), self.submit.clone());
        let write = async move {
            let replies = client.write(view, requests, submit).await;
            me.do_send(Admitted {
                leadership_id,
                writes,
                bytes,
                replies,
            });
        };
        ctx.spawn(write.into_actor(self));
        None
    }

    fn submit_batch(&mut self, batch: Batch, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        if batch.keys.is_empty() {
            return;
        }
        leading.submits_in_flight += 1;
        let answer = self.submit.send(Submit(batch.requests));
        let (leadership_id, keys, me) = (self.leadership_id, batch.keys, ctx.address());
        let wait = async move {
            // No answer means that the receiver's mailbox is closed, because the node is about to stop.
            let replies = answer.await.unwrap_or_default();
            me.do_send(Submitted {
                leadership_id,
                keys,
                replies,
            });
        };
        ctx.spawn(wait.into_actor(self));
    }

    /// Reconciles keys for one [`WORK_SHARE`], and submits their writes.
    pub(super) fn reconcile_due_keys(&mut self, now: Duration, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        leading.cache.set_usage(self.usage.borrow().clone());
        leading.cache.set_vouchers(self.vouchers.borrow().clone());
        let outside_metrics = self.outside_metrics.borrow().clone();
        leading.cache.set_outside_metrics(outside_metrics);
        let (mut batch, mut lookup) = (Batch::default(), WebhookLookup::default());
        let deadline = self.clock.now() + WORK_SHARE;
        for _ in 0..KEYS_PER_ROUND_MAX {
            let has_time = self.clock.now() < deadline;
            let Some((controller, key)) = has_time.then(|| self.next_key(now)).flatten() else {
                break;
            };
            let Some(writes) = self.reconcile(controller, key, &mut batch) else {
                continue;
            };
            let Some(writes) = self.divert_to_webhooks(writes, &mut batch, &mut lookup, ctx) else {
                continue;
            };
            batch.keys.push(writes);
            if batch.requests.len() >= SUBMIT_REQUESTS_MAX {
                self.submit_batch(batch.take_one_submit(), ctx);
            }
        }
        self.submit_batch(batch, ctx);
    }
}

impl Handler<Submitted> for ControllerHost {
    type Result = ();

    fn handle(&mut self, message: Submitted, ctx: &mut Context<Self>) {
        let Some(leading) = self.state_if_current(message.leadership_id) else {
            return;
        };
        leading.submits_in_flight -= 1;
        let now = self.clock.now();
        let mut replies = message.replies.as_slice();
        for writes in message.keys {
            let (key_replies, rest) = replies.split_at(writes.request_count.min(replies.len()));
            replies = rest;
            self.on_replies(writes, key_replies, now);
        }
        self.advance_soon(ctx);
    }
}

impl Handler<Admitted> for ControllerHost {
    type Result = ();

    fn handle(&mut self, message: Admitted, ctx: &mut Context<Self>) {
        let Some(leading) = self.state_if_current(message.leadership_id) else {
            return;
        };
        leading.admission_backlog.remove(message.bytes);
        let now = self.clock.now();
        self.on_replies(message.writes, &message.replies, now);
        self.advance_soon(ctx);
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use kagero_resource::cache::spreading::MovePhase;
    use kagero_resource::{ObjectKey, Options, Writer};
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_writes_that_wait_for_webhooks_take_limited_memory() {
        let (writer, pods) = (Writer { user: "u" }, ResourceName::new("", "v1", "pods"));
        let request = writer.create(pods, "default", json!("x".repeat(100_000)));
        let (mut admission_backlog, mut counts) = (AdmissionBacklog::default(), Vec::new());
        for _ in 0..10 {
            let mut requests = vec![request.clone(); 160];
            admission_backlog.add(&mut requests).unwrap();
            counts.push(requests.len());
        }
        // The first key adds all 160 requests. The backlog is full for the last key, which adds only the two requests
        // that fit into `GUARANTEED_BYTES_PER_KEY`.
        assert_eq!((counts[0], counts[9]), (160, 2));
        assert!(admission_backlog.bytes < 2 * BACKLOG_BYTES_MAX);
    }

    #[test]
    fn a_patch_skips_admission_if_it_changes_only_a_mark() {
        let mark = Move {
            uid: "u".to_owned(),
            since: jiff::Timestamp::UNIX_EPOCH,
            phase: MovePhase::Failed,
        };
        let mut with_label = mark.patch();
        with_label["metadata"]["labels"] = json!({"a": "b"});
        for (patch, expected) in [
            (mark.patch(), false),
            (mark.removal_patch(), false),
            (Verdict::passing_patch(&Pod::default()), false),
            (with_label, true),
            (json!({"metadata": {"uid": "u"}}), true),
        ] {
            let request = Writer { user: "u" }.patch::<Pod>(&ObjectKey::new("default", "a"), patch);
            let mut lookup = WebhookLookup(vec![LookupResult {
                resource: request.resource.clone(),
                verb: discriminant(&request.verb),
                needs_admission: true,
            }]);
            assert_eq!(lookup.needs_admission(&View::default(), &request), expected);
        }
    }

    #[test]
    fn webhooks_are_searched_once_for_each_resource_and_verb() {
        let (mut lookup, view) = (WebhookLookup::default(), View::default());
        for verb in [Verb::Create, Verb::Update, Verb::Create] {
            let request = Request {
                resource: ResourceName::new("", "v1", "pods"),
                namespace: None,
                name: None,
                subresource: None,
                verb: verb(Value::Null),
                options: Options::default(),
                user: String::new(),
                groups: Vec::new(),
            };
            assert!(!lookup.needs_admission(&view, &request));
        }
        assert_eq!(lookup.0.len(), 2);
    }
}
