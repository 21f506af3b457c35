//! [`Monitor`] keeps the list of problems while this node leads, and answers the questions about it.
//!
//! The list is in the leader's memory alone, so it causes no write, and is there while the state is full. The other
//! members ask the leader for it. The decisions are in `kagero_problems`. Each round also reviews the nodes' [`settings`].

mod gathering;
mod notifying;
mod outage_log;
mod polling;
pub mod settings;
mod tenants;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::network::Network;
use kagero_interfaces::task::spawn;
use kagero_interfaces::timers;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_problems::{Judge, Judgement, SkippedChecks};
use kagero_protocol::errors::{is_not_leader, no_leader, not_leader};
use kagero_protocol::inquiry::{AskLeader, Inquiry, InquiryError, Question, inquire};
use kagero_protocol::messages::{DescribeCluster, Submit};
use kagero_raft::{ClusterId, Term};
use kagero_records::problems::Severity;
use kagero_records::settings::Report;
use kagero_records::vitals::{Leaderless, Vitals};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::Status;
use kagero_resource::rbac::{Policy, User};
use kagero_trust::ClusterSecret;
pub use notifying::{Notify, Receivers};
use prometheus::{IntGaugeVec, Opts, Registry};
use serde::Serialize;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use self::notifying::Sender;
use self::outage_log::OutageLog;
use self::polling::Polls;
use self::settings::Saver;
use crate::informer::GetCache;
use crate::machines::DescribeFleet;

/// How often the leader looks whether anything has changed.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// Without any change, only time can make a problem, such as a certificate that ends.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// Questions cause at most one list in this time, so that many readers cost no more than one.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(1);
/// The time for a question to the leader, with an election. A trial waits 10 s for its receivers.
const ASK_TIMEOUT: Duration = Duration::from_secs(20);
const ASK_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Measures this node.
pub type MeasureVitals = Box<dyn Fn() -> LocalBoxFuture<'static, Vitals>>;

/// What the monitor needs from its node.
pub struct Dependencies {
    /// This node's name.
    pub node: String,
    /// This node's view of its cluster.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// Provides the leader's cache of decoded objects.
    pub informer: Recipient<GetCache>,
    /// Knows the voters, the quota and the object store.
    pub cluster: Recipient<DescribeCluster>,
    /// Knows the cloud's machines.
    pub machines: Recipient<DescribeFleet>,
    /// Measures this node.
    pub vitals: MeasureVitals,
    /// This node's settings. Without them, it neither compares nor saves those of the others.
    pub settings: Option<Report>,
    /// The Pod Security level of namespaces that have no label for it.
    pub pod_security: kagero_resource::PodSecurity,
    /// Stores in the cluster's state which problems were notified, and the settings.
    pub submit: Recipient<Submit>,
    /// The outside services that get the notifications and the heartbeats.
    pub receivers: Receivers,
    /// Connects to other nodes.
    pub network: Rc<dyn Network>,
    /// Provides the times in the list of problems.
    pub clock: Rc<dyn Clock>,
    /// Computes the list of problems, so that the monitor's lane stays free.
    pub workers: WorkerThreads,
}

/// The actor that answers questions about problems. It runs on every node, but only the leader's makes the list.
pub struct Monitor(Rc<Post>);

struct Post {
    deps: Dependencies,
    problem_counts: IntGaugeVec,
    tenant_health: tenants::TenantHealth,
    shift: RefCell<Option<Rc<Shift>>>,
    outage_log: OutageLog,
}

/// What belongs to one term as the leader.
struct Shift {
    term: (ClusterId, Term),
    /// Locked during a round, which is one computation of the list.
    state: Mutex<ShiftState>,
    sender: Sender,
    saver: Saver,
    /// Whether the last round has made a list.
    is_judging: Cell<bool>,
}

#[derive(Default)]
struct ShiftState {
    judge: Judge,
    polls: Polls,
    skipped_checks: SkippedChecks,
    last: Option<Round>,
}

struct Round {
    began: Instant,
    at: Instant,
    revision: u64,
    /// With another one, the secret settings must be sealed anew.
    secret: Option<ClusterSecret>,
    judgement: Arc<Judgement>,
}

impl Monitor {
    /// Fails if the registry has the metric already.
    pub fn new(deps: Dependencies, registry: &Registry) -> prometheus::Result<Self> {
        let help =
            "The problems on the list, without their effects. Only the leader has this metric.";
        let problem_counts = IntGaugeVec::new(Opts::new("kagero_problems", help), &["severity"])?;
        registry.register(Box::new(problem_counts.clone()))?;
        Ok(Self(Rc::new(Post {
            deps,
            problem_counts,
            tenant_health: tenants::TenantHealth::new(registry)?,
            shift: RefCell::default(),
            outage_log: OutageLog::default(),
        })))
    }
}

impl Actor for Monitor {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Self::Context) {
        spawn(self.0.clone().keep_watch());
    }
}

impl Handler<Question> for Monitor {
    type Result = ResponseFuture<Result<Bytes, Status>>;

    fn handle(&mut self, question: Question, _: &mut Self::Context) -> Self::Result {
        let post = self.0.clone();
        Box::pin(async move { post.answer(question).await })
    }
}

impl Handler<AskLeader> for Monitor {
    type Result = ResponseFuture<Result<Bytes, Status>>;

    fn handle(&mut self, AskLeader(question): AskLeader, _: &mut Self::Context) -> Self::Result {
        let post = self.0.clone();
        Box::pin(async move { post.ask_leader(question).await })
    }
}

fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value)
        .expect("answers have only text as keys")
        .into()
}

impl Post {
    /// This term's shift; `None` unless this node leads.
    fn shift(&self) -> Option<Rc<Shift>> {
        let state = self
            .deps
            .cluster_view
            .newest()
            .filter(|it| it.soft_state.is_leading);
        let term = state
            .as_ref()
            .map(|it| (it.soft_state.cluster, it.soft_state.term));
        let mut shift = self.shift.borrow_mut();
        if shift.as_ref().map(|shift| shift.term) != term {
            self.problem_counts.reset();
            self.tenant_health.reset();
            *shift = state.zip(term).map(|(state, term)| {
                Rc::new(Shift {
                    term,
                    state: Mutex::default(),
                    sender: Sender::new(&self.deps, term.0, &state.view),
                    saver: Saver::default(),
                    is_judging: Cell::new(false),
                })
            });
        }
        shift.clone()
    }

    /// Tells the outage log if this node knows a leader, and returns what it remembers. Only messages need that.
    fn look_for_leader(&self) -> Option<Leaderless> {
        let deps = &self.deps;
        deps.receivers.notify.as_ref()?;
        let leader = deps.cluster_view.read(|state| {
            let soft = &state.soft_state;
            soft.leader.map(|_| (soft.cluster.epoch, soft.term))
        })??;
        let (now, time) = (deps.clock.now(), deps.clock.wall_time());
        Some(self.outage_log.see(leader, now, time))
    }

    async fn keep_watch(self: Rc<Self>) {
        let mut cluster_view = self.deps.cluster_view.clone();
        loop {
            // A node without a replica needs no timer.
            if cluster_view.wait_for(Option::is_some).await.is_err() {
                return;
            }
            timers::sleep(ROUND_INTERVAL).await;
            self.look_for_leader();
            let Some(shift) = self.shift() else { continue };
            let result = self.round(&shift, false).await;
            if shift.is_judging.replace(result.is_ok())
                && let Err(status) = &result
                && !is_not_leader(status)
            {
                tracing::warn!(%status, "cannot make the list of problems");
            }
            match result {
                Ok(_) => shift.sender.beat(),
                Err(_) => self.problem_counts.reset(),
            }
        }
    }

    /// Makes the list anew, unless the last one still holds.
    async fn round(&self, shift: &Shift, is_asked: bool) -> Result<Arc<Judgement>, Status> {
        let asked = Instant::now();
        let mut state = shift.state.lock().await;
        if let Some(last) = state
            .last
            .as_ref()
            .filter(|last| is_asked && last.at.elapsed() < ANSWER_AGE_MAX)
        {
            // An answer includes what was written before the question, such as a backup that has just ended.
            let revision = self.deps.cluster_view.read(|state| state.view.revision());
            if last.began > asked || revision == Some(last.revision) {
                return Ok(last.judgement.clone());
            }
            sleep_until(last.at + ANSWER_AGE_MAX).await;
        }
        let began = Instant::now();
        let cache = self
            .deps
            .informer
            .send(GetCache)
            .await
            .ok()
            .flatten()
            .ok_or_else(not_leader)?;
        let has_news = state.polls.refresh(self, &cache, is_asked).await;
        let (revision, secret) = (cache.revision(), self.deps.network.secret());
        let holds = |last: &&Round| {
            let is_idle = last.judgement.open.is_empty() && !shift.sender.is_busy();
            is_idle
                && !has_news
                && !is_asked
                && last.revision == revision
                && last.secret == secret
                && last.at.elapsed() < IDLE_INTERVAL
        };
        if let Some(last) = state.last.as_ref().filter(holds) {
            return Ok(last.judgement.clone());
        }
        let mut facts = gathering::facts(&self.deps, cache).await?;
        self.tenant_health.follow(&facts.view);
        facts.nodes = state.polls.answers();
        shift.sender.add_to(&mut facts);
        let mut judge = std::mem::take(&mut state.judge);
        let (reviews, sealing) = (self.deps.settings.is_some(), secret.clone());
        facts.skipped_checks = std::mem::take(&mut state.skipped_checks);
        // A node that was not asked yet may contradict the witnesses of an outage.
        let recounts = self.deps.receivers.notify.is_some() && state.polls.is_complete();
        let epoch = shift.term.0.epoch;
        let judging = self.deps.workers.compute(move || {
            gathering::add_from_state(&mut facts);
            let unsaved = reviews.then(|| settings::review(&mut facts, sealing.as_ref()));
            let judgement = judge.judge(&facts);
            let past = recounts.then(|| {
                facts.epochs = gathering::epochs(&facts.view, epoch);
                kagero_problems::past(&facts)
            });
            let memory = (judge, facts.skipped_checks);
            (memory, Arc::new(judgement), unsaved.flatten(), past)
        });
        let (memory, judgement, unsaved, past) = judging.await?;
        (state.judge, state.skipped_checks) = memory;
        if self
            .shift()
            .is_none_or(|current| current.term != shift.term)
        {
            return Err(not_leader());
        }
        if let Some(record) = unsaved {
            shift.saver.save(&self.deps.submit, record);
        }
        for severity in [Severity::Warning, Severity::Critical] {
            let problems = judgement.overview.problems.iter();
            let count = problems
                .filter(|problem| problem.severity == severity)
                .count();
            self.problem_counts
                .with_label_values(&[severity.name()])
                .set(count as i64);
        }
        for event in past.into_iter().flatten() {
            shift.sender.recount(event);
        }
        shift.sender.follow(&judgement, state.polls.is_complete());
        state.last = Some(Round {
            began,
            at: Instant::now(),
            revision,
            secret,
            judgement: judgement.clone(),
        });
        Ok(judgement)
    }

    /// The problems that `reader` may see, as JSON, cut to the size limit of an answer.
    async fn list(&self, judgement: Arc<Judgement>, reader: Option<User>) -> Result<Bytes, Status> {
        let view = self.deps.cluster_view.read(|state| state.view.clone());
        let view = view.ok_or_else(not_leader)?;
        let listing = self.deps.workers.compute(move || {
            to_json(&kagero_problems::cut(&judgement.overview, |overview| {
                if let Some(user) = &reader {
                    kagero_problems::restrict_to(overview, &Policy::of(&view), user);
                }
            }))
        });
        Ok(listing.await?)
    }

    async fn answer(self: Rc<Self>, question: Question) -> Result<Bytes, Status> {
        let Question { inquiry, reader } = question;
        match inquiry {
            Inquiry::Vitals => return Ok(to_json(&polling::own_vitals(&self).await)),
            Inquiry::Unknown => return Err(Status::bad_request("it runs an earlier release")),
            Inquiry::Problems | Inquiry::Trial => {}
        }
        let shift = self.shift().ok_or_else(not_leader)?;
        // A round that is dropped halfway would lose what the judge remembers.
        let answering = spawn(async move {
            let judgement = self.round(&shift, true).await?;
            Ok(match inquiry {
                Inquiry::Trial => to_json(&shift.sender.try_out(&self.deps.node, &judgement).await),
                _ => self.list(judgement, reader).await?,
            })
        });
        answering
            .await
            .map_err(|error| Status::internal(error.to_string()))?
    }

    async fn ask_leader(self: Rc<Self>, question: Question) -> Result<Bytes, Status> {
        let deadline = Instant::now() + ASK_TIMEOUT;
        let asking = async {
            loop {
                match self.clone().ask_once(question.clone()).await {
                    Err(status) if is_not_leader(&status) => sleep(ASK_RETRY_DELAY).await,
                    result => return result,
                }
            }
        };
        timeout_at(deadline, asking)
            .await
            .unwrap_or_else(|_| Err(no_leader()))
    }

    async fn ask_once(self: Rc<Self>, question: Question) -> Result<Bytes, Status> {
        let leader = self.deps.cluster_view.read(|state| {
            let leader = state.soft_state.leader?;
            Some((state.contact(leader)?, leader == state.soft_state.id))
        });
        let (leader, is_this_node) = leader.flatten().ok_or_else(not_leader)?;
        if is_this_node {
            return self.answer(question).await;
        }
        let asking = inquire(
            &*self.deps.network,
            (&leader.address, &leader.name, None),
            question,
        );
        match timeout(ASK_TIMEOUT, asking)
            .await
            .map_err(|_| no_leader())?
        {
            Ok(answer) => Ok(answer),
            Err(InquiryError::Refused(status)) => Err(status),
            Err(InquiryError::Unreachable(_)) => Err(not_leader()),
            Err(InquiryError::Outdated) => {
                let why = format!(
                    "the leader {} runs a release without a list of problems: upgrade it",
                    leader.name
                );
                Err(Status::new(501, "NotImplemented", why))
            }
        }
    }
}
