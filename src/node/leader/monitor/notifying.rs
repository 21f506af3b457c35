//! [`Sender`] delivers the messages and the heartbeats of one leader. Each call is a task of its own, so a receiver that
//! hangs delays nothing else.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::ConfigMap;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::receiver::{Call, Receiver, Undelivered};
use kagero_interfaces::task::spawn;
use kagero_problems::notify::{Format, Message, Notifier, Post, Record};
use kagero_problems::{Facts, Judgement};
use kagero_protocol::messages::Submit;
use kagero_raft::ClusterId;
use kagero_records::backups::STATE_NAMESPACE;
use kagero_records::problems::{Delivery, Problem, Trial};
use kagero_resource::cache::Partial;
use kagero_resource::{ObjectKey, ResourceName, Status, Writer};
use kagero_store::View;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Dependencies;

/// The ConfigMap in [`STATE_NAMESPACE`] that has the [`Record`], and its entry.
const RECORD_NAME: &str = "kagero-notified";
const RECORD_ENTRY: &str = "record";
const WRITER: Writer = Writer {
    user: "system:kagero:notifier",
};
/// The first round after this time sends the next heartbeat, so one comes each minute.
const HEARTBEAT_PAUSE: Duration = Duration::from_secs(54);

/// The services outside that hear from the leader.
#[derive(Clone, Default)]
pub struct Receivers {
    /// The setting `notify`.
    pub notify: Option<Notify>,
    /// The setting `heartbeat`.
    pub heartbeat: Option<Rc<dyn Receiver>>,
}

/// Where messages go, and how.
#[derive(Clone)]
pub struct Notify {
    /// The service that gets the messages.
    pub receiver: Rc<dyn Receiver>,
    /// The format that this service expects.
    pub format: Format,
    /// How long a problem must have been on the list.
    pub delay: SignedDuration,
}

pub(super) struct Sender {
    messages: Option<Rc<Messages>>,
    heartbeats: Option<Rc<Heartbeats>>,
}

struct Messages {
    notify: Notify,
    cluster: String,
    notifier: RefCell<Notifier>,
    /// The record as the cluster's state has it. The notifier's may be newer.
    stored: RefCell<Record>,
    is_sending: Cell<bool>,
    failure: RefCell<Option<String>>,
    submit: Recipient<Submit>,
    clock: Rc<dyn Clock>,
}

struct Heartbeats {
    receiver: Rc<dyn Receiver>,
    last: Cell<Option<Instant>>,
    failure: RefCell<Option<String>>,
}

impl Sender {
    /// Goes on from what earlier leaders have written into `view`.
    pub(super) fn new(deps: &Dependencies, cluster: ClusterId, view: &View) -> Self {
        let messages = deps.receivers.notify.clone().map(|notify| {
            // A record that somebody has damaged is lost, and the problems are told again.
            let record = read_record(view).unwrap_or_default();
            Rc::new(Messages {
                notifier: RefCell::new(Notifier::new(notify.delay, record.clone())),
                notify,
                cluster: format!("{:016x}", cluster.id),
                stored: RefCell::new(record),
                is_sending: Cell::new(false),
                failure: RefCell::default(),
                submit: deps.submit.clone(),
                clock: deps.clock.clone(),
            })
        });
        let heartbeats = deps.receivers.heartbeat.clone().map(|receiver| {
            Rc::new(Heartbeats {
                receiver,
                last: Cell::default(),
                failure: RefCell::default(),
            })
        });
        Self {
            messages,
            heartbeats,
        }
    }

    pub(super) fn add_to(&self, facts: &mut Facts) {
        if let Some(messages) = &self.messages {
            facts.notify_failure.clone_from(&messages.failure.borrow());
            facts.told = messages.notifier.borrow().ids();
        }
        facts.heartbeat_failure = self
            .heartbeats
            .as_ref()
            .and_then(|it| it.failure.borrow().clone());
    }

    /// Whether the end of a problem, or the record of a message, may still be due.
    pub(super) fn is_busy(&self) -> bool {
        self.messages
            .as_ref()
            .is_some_and(|it| !it.stored.borrow().is_settled() || it.is_unstored())
    }

    /// Has a past event told once, with the next round.
    pub(super) fn recount(&self, event: Problem) {
        if let Some(messages) = &self.messages {
            messages.notifier.borrow_mut().recount(event);
        }
    }

    pub(super) fn follow(&self, judgement: &Judgement, is_complete: bool) {
        let Some(messages) = &self.messages else {
            return;
        };
        let message = messages
            .notifier
            .borrow_mut()
            .follow(judgement, is_complete);
        if (message.is_some() || messages.is_unstored()) && !messages.is_sending.replace(true) {
            spawn(messages.clone().tell(message));
        }
    }

    /// Sends a heartbeat, if one is due.
    pub(super) fn beat(&self) {
        let is_due = |it: &&Rc<Heartbeats>| {
            it.last
                .get()
                .is_none_or(|last| last.elapsed() >= HEARTBEAT_PAUSE)
        };
        if let Some(heartbeats) = self.heartbeats.as_ref().filter(is_due).cloned() {
            heartbeats.last.set(Some(Instant::now()));
            spawn(async move { heartbeats.send().await });
        }
    }

    /// Sends a trial message and a heartbeat at once, for `kagero notify`.
    pub(super) async fn try_out(&self, node: &str, judgement: &Judgement) -> Trial {
        let message = Message {
            is_trial: true,
            open: judgement.overview.problems.len(),
            silenced: judgement.silenced.len(),
            ..Message::default()
        };
        let notify = async {
            let messages = self.messages.as_ref()?;
            let Notify {
                receiver, format, ..
            } = &messages.notify;
            Some(Delivery {
                receiver: format!("{} ({})", receiver.host(), format.name()),
                failure: messages
                    .send(&message)
                    .await
                    .err()
                    .map(|failure| failure.cause),
            })
        };
        let heartbeat = async {
            let heartbeats = self.heartbeats.as_ref()?;
            Some(Delivery {
                receiver: heartbeats.receiver.host().to_owned(),
                failure: heartbeats.send().await.err().map(|failure| failure.cause),
            })
        };
        let (notify, heartbeat) = futures::join!(notify, heartbeat);
        let node = node.to_owned();
        Trial {
            node,
            notify,
            heartbeat,
        }
    }
}

/// Keeps the cause of a failure, and logs the first of a series.
fn note(failure: &RefCell<Option<String>>, what: &str, result: &Result<(), Undelivered>) {
    let cause = result.as_ref().err().map(|failure| failure.cause.clone());
    if let (None, Some(cause)) = (failure.replace(cause.clone()), cause) {
        tracing::warn!("{what} was not delivered: {cause}");
    }
}

impl Heartbeats {
    async fn send(&self) -> Result<(), Undelivered> {
        let result = self.receiver.call(Call::default()).await;
        note(&self.failure, "a heartbeat", &result);
        result
    }
}

impl Messages {
    fn is_unstored(&self) -> bool {
        *self.notifier.borrow().record() != *self.stored.borrow()
    }

    async fn send(&self, message: &Message) -> Result<(), Undelivered> {
        let Post {
            parameter,
            headers,
            body,
        } = self.notify.format.post(message, &self.cluster);
        let body = Some(body);
        let result = self
            .notify
            .receiver
            .call(Call {
                parameter,
                headers,
                body,
            })
            .await;
        note(&self.failure, "a message", &result);
        result
    }

    /// The record follows the message. So a leader that dies between the two causes a repetition, and no silence.
    async fn tell(self: Rc<Self>, message: Option<Message>) {
        if let Some(message) = message {
            let result = self.send(&message).await;
            let (mut notifier, now) = (self.notifier.borrow_mut(), self.clock.wall_time());
            match result {
                Ok(()) => notifier.on_delivered(&message, now),
                Err(failure) => notifier.on_failed(failure.retry_after, now),
            }
        }
        if self.is_unstored() {
            let record = self.notifier.borrow().record().clone();
            match self.store(&record).await {
                Ok(()) => *self.stored.borrow_mut() = record,
                Err(status) => {
                    tracing::debug!(%status, "cannot record a message; trying again in the next round");
                }
            }
        }
        self.is_sending.set(false);
    }

    async fn store(&self, record: &Record) -> Result<(), Status> {
        let data = json!({RECORD_ENTRY: json!(record).to_string()});
        let key = ObjectKey::new(STATE_NAMESPACE, RECORD_NAME);
        let patch = WRITER.patch::<Partial<ConfigMap>>(&key, json!({ "data": data }));
        match Submit::one(&self.submit, patch).await {
            Err(status) if status.code == 404 => {
                let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": RECORD_NAME}, "data": data});
                let create = WRITER.create(
                    ResourceName::new("", "v1", "configmaps"),
                    STATE_NAMESPACE,
                    object,
                );
                Submit::one(&self.submit, create).await.map(drop)
            }
            result => result.map(drop),
        }
    }
}

fn read_record(view: &View) -> Option<Record> {
    let stored = view.get(&format!("configmaps/{STATE_NAMESPACE}/{RECORD_NAME}"))?;
    let config_map: Value = serde_json::from_slice(&stored.value).ok()?;
    serde_json::from_str(config_map["data"][RECORD_ENTRY].as_str()?).ok()
}
