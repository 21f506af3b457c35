//! [`RecoveryCoordinator`] recovers a cluster that lost its majority: it collects reports from the nodes, makes a plan,
//! and carries it out once an operator confirms it. The plan picks a *winner*: the survivor whose log the cluster
//! continues in a new *epoch* (generation). If there is an *archive* (an object store with backups), the epoch is
//! *claimed* (reserved for the winner) there.
//!
//! `consensus/raft/recovery.rs` makes the recovery safe. Any node may coordinate, and several nodes may coordinate at once. A
//! coordinator that dies midway leaves nothing to clean up. A member counts as dead if another process answers in its
//! place, if the cloud's API reports its machine as gone, or if the operator declares it dead. A recovery starts
//! by itself if it loses nothing (`unaided.rs`), or with `--auto-recover` (`automatic.rs`).

mod automatic;
pub mod continuation;
pub mod unaided;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::future::join_all;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::cloud::Cloud;
use kagero_interfaces::entropy::Entropy;
use kagero_protocol::current_leader::GetCurrentLeader;
use kagero_protocol::errors::stopping;
use kagero_protocol::messages::{Recover, Recovery, RecoveryRecord};
use kagero_protocol::recovery::{BeginEpoch, MakePromise, Promise, PromiseRefused};
use kagero_protocol::registration::registered_nodes;
use kagero_protocol::wire::{Answer, Call, Contact};
use kagero_raft::{
    ClusterId, Configuration, PeerId, Position, ProcessInfo, RaftSummary, RecoveryPlan,
    RecoveryRefused, RecoveryReport, plan_recovery,
};
use kagero_replica::epoch::recovery_record;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::RaftPeer;
use kagero_replica::raft::peer::recovery::GetRaftSummary;
use kagero_replica::replica::StoreHandle;
use kagero_replica::rpc as client;
use kagero_replica::rpc::{RpcClient, RpcError};
use kagero_resource::Status;
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::request::time;
use kagero_store::Revision;
use tokio::sync::watch;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};

use self::automatic::{AutoRecovery, Inquiry};
use super::archive::lineage::Start;
use super::archive::ownership::{ArchiveOwner, OwnershipError};
use super::archive::{EpochClaim, ListedNode, Purpose};
use super::death::{proof_of_death, reporting_node};
use super::membership::cloud;
use super::membership::joiner::standing::BackItself;
use super::membership::joiner::{EnterEpoch, Joiner};

/// A node that does not answer within this time counts as unreachable. This is twice the timeout for dialling.
const REPORT_TIMEOUT_MS: u64 = 2_000;
/// The timeout for each of the two steps of a recovery: the survivors promise to leave the old epoch, and the winner
/// begins the new epoch. Either step may take some seconds on a machine that is swapping.
const STEP_TIMEOUT_MS: u64 = 15_000;
/// The timeout for reading the epoch claims in the archive, and for writing a claim. The CLI waits 60 s for a
/// recovery. Two of these timeouts, two step timeouts and all query rounds together must be shorter than 60 s.
const ARCHIVE_TIMEOUT_MS: u64 = 8_000;
/// The maximum number of query rounds. Each round queries the members named in the previous round's reports. Members
/// named after the last round are ignored.
const ROUNDS_MAX: usize = 4;
/// The maximum number of bystanders: further nodes that are asked whether they have a leader. This is enough to find a
/// leader without flooding the network.
const BYSTANDERS_MAX: usize = 64;

/// Asks for this node's identity and its Raft state.
#[derive(Message)]
#[rtype(result = "Result<RecoveryReport, Status>")]
pub struct GetRecoveryReport;

/// The actors and services that the coordinator uses. The steps of a recovery are methods of this type.
#[derive(Clone)]
pub struct Dependencies {
    /// The Raft id of this process.
    pub id: PeerId,
    /// This node's name and addresses.
    pub contact: Contact,
    /// The seeds: addresses of other nodes that the operator configured.
    pub seeds: Vec<String>,
    /// This node's Raft peer.
    pub peer: Addr<RaftPeer>,
    /// The session with the leader. On a node without a vote, only this session knows whether there is a leader.
    pub leader_session: Recipient<GetCurrentLeader>,
    /// The actor that is notified when this node begins a new epoch.
    pub joiner: Addr<Joiner>,
    /// Sends requests to other nodes.
    pub rpc_client: Addr<RpcClient>,
    /// Claims the next epoch in the archive; `None` if there is no archive.
    pub archive_owner: Option<ArchiveOwner>,
    /// This node's view of its cluster.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// Provides the timestamps for the stored description of the recovery.
    pub clock: Rc<dyn Clock>,
    /// Provides the random UIDs for the stored description of the recovery.
    pub entropy: Entropy,
    /// Reports whether the machines of unreachable members still exist.
    pub cloud: Rc<dyn Cloud>,
    /// `--auto-recover`: recover without an operator once all missing members are proven dead.
    pub unattended: bool,
}

/// The actor that plans recoveries and carries them out.
pub struct RecoveryCoordinator {
    deps: Dependencies,
    /// Whether a confirmed recovery is being carried out.
    is_busy: bool,
    auto: AutoRecovery,
}

impl RecoveryCoordinator {
    /// Creates the actor.
    pub fn new(deps: impl Into<Dependencies>) -> Self {
        Self {
            deps: deps.into(),
            is_busy: false,
            auto: AutoRecovery::default(),
        }
    }
}

impl Actor for RecoveryCoordinator {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if self.deps.unattended {
            self.start_auto_recovery(ctx);
        }
    }
}

impl Handler<GetRecoveryReport> for RecoveryCoordinator {
    type Result = ResponseFuture<Result<RecoveryReport, Status>>;

    fn handle(&mut self, _: GetRecoveryReport, _: &mut Self::Context) -> Self::Result {
        let (deps, is_busy) = (self.deps.clone(), self.is_busy);
        Box::pin(async move {
            let mut report = deps.own_report().await?;
            report.is_coordinating = is_busy;
            Ok(report)
        })
    }
}

impl Handler<Recover> for RecoveryCoordinator {
    type Result = ResponseActFuture<Self, Result<Recovery, Status>>;

    fn handle(&mut self, recover: Recover, _: &mut Self::Context) -> Self::Result {
        if self.is_busy {
            let error = conflict("this node already coordinates a recovery");
            return Box::pin(async { Err(error) }.into_actor(self));
        }
        let is_confirmed = recover.confirm.is_some();
        self.is_busy = is_confirmed;
        let recovery = self
            .deps
            .clone()
            .recover(recover, self.auto.inquiry.clone());
        Box::pin(
            recovery
                .into_actor(self)
                .map(move |result, coordinator, _| {
                    coordinator.is_busy &= !is_confirmed;
                    result
                }),
        )
    }
}

/// The reports of all nodes that answered, by the address that was asked. Also holds the contacts of all members that
/// the reports list.
#[derive(Default)]
struct RecoveryAnswers {
    reports: BTreeMap<String, RecoveryReport>,
    contacts: BTreeMap<PeerId, Contact>,
}

impl RecoveryAnswers {
    /// Adds a report. Returns the addresses of the members that the report lists.
    fn add_report(&mut self, address: String, report: RecoveryReport) -> BTreeSet<String> {
        let configuration = report
            .summary
            .as_ref()
            .map(|summary| &summary.configuration);
        let mut addresses = BTreeSet::new();
        for (id, contact) in configuration.into_iter().flat_map(decode_contacts) {
            addresses.insert(contact.address.clone());
            self.contacts.insert(id, contact);
        }
        self.reports.insert(address, report);
        addresses
    }

    /// The members that are listed in a report, but have not answered themselves.
    fn silent_members(&self) -> impl Iterator<Item = (PeerId, ListedNode)> {
        let silent = self
            .contacts
            .iter()
            .filter(|(id, contact)| !self.has_answered(&id.to_string(), &contact.name));
        silent.map(|(id, contact)| (*id, contact.clone().into()))
    }

    /// The standbys that answer, but have not learned of their admission. They have no state, and can commit nothing.
    fn empty_standbys(&self) -> impl Iterator<Item = PeerId> {
        let summaries = || self.reports.values().filter_map(|it| it.summary.as_ref());
        let empty = self.reports.values().filter(move |report| {
            let contact = self.contacts.get(&report.id);
            report.summary.is_none()
                && contact.is_some_and(|contact| contact.name == report.process.name)
                && summaries().all(|it| !it.configuration.is_voter(report.id))
        });
        empty.map(|report| report.id)
    }

    /// The record of a plan that was made from these answers.
    fn describe(&self, plan: &RecoveryPlan, coordinator: &str) -> RecoveryRecord {
        let mut record = recovery_record::describe(plan, coordinator);
        let empty: Vec<String> = self.empty_standbys().map(|id| id.to_string()).collect();
        for member in &mut record.members {
            if empty.contains(&member.incarnation) {
                "a standby without any state".clone_into(&mut member.dead_reason);
            }
        }
        record
    }

    /// The successor of `node`, if one has answered at its address.
    fn process_in_place_of(&self, node: &ListedNode) -> Option<&ProcessInfo> {
        let report = self.reports.get(&node.address)?;
        proof_of_death(node, &reporting_node(report), None).map(|_| &report.process)
    }

    /// The members' processes, each replaced by its successor if it has one. The plan takes a report that equals it as
    /// the proof.
    fn processes(&self) -> BTreeMap<PeerId, ProcessInfo> {
        let processes = self.contacts.iter().map(|(id, contact)| {
            let present = self.process_in_place_of(&contact.clone().into()).cloned();
            (*id, present.unwrap_or_else(|| process_of(contact)))
        });
        processes.collect()
    }

    /// Whether the process with this Raft id (as text) has answered. The name must match too, because an untrusted
    /// worker node can report any id, but only its own name.
    fn has_answered(&self, id: &str, name: &str) -> bool {
        let mut reports = self.reports.values();
        reports.any(|report| report.id.to_string() == id && report.process.name == name)
    }
}

impl Dependencies {
    /// Makes a plan. Carries the plan out if `request.confirm` matches the plan's token.
    async fn recover(mut self, request: Recover, inquiry: Rc<Inquiry>) -> Result<Recovery, Status> {
        let known_nodes = if request.unattended {
            self.known_nodes().await?
        } else {
            BTreeMap::new()
        };
        let answers = self
            .collect_reports(known_nodes.values().map(|node| node.address.clone()))
            .await?;
        // An automatic recovery needs the death of all silent members. It plans with that, and then looks for the proof.
        let gone = if request.unattended {
            answers.silent_members().map(|(id, _)| id).collect()
        } else {
            cloud::gone_members(&*self.cloud, answers.silent_members()).await
        };
        let mut plan = self.plan(&answers, &gone, &request.dead)?;
        if request.unattended {
            self.ensure_winner(&plan)?;
            self.ensure_dead(known_nodes, &answers, &inquiry).await?;
        }
        self.choose_epoch(&mut plan).await?;
        let plan_token = plan.token();
        let Some(confirmed_token) = request.confirm else {
            return Ok(Recovery {
                record: answers.describe(&plan, &self.contact.name),
                confirm: plan_token,
                revision: None,
            });
        };
        if confirmed_token != plan_token {
            return Err(conflict(
                "the plan has changed since it was confirmed: look at the new plan",
            ));
        }
        plan.position = self.collect_promises(&plan).await?;
        self.claim_epoch(&plan).await?;
        let mut record = answers.describe(&plan, &self.contact.name);
        let revision = Some(
            self.begin_epoch(&plan, &mut record, Some(plan.position.term))
                .await?,
        );
        Ok(Recovery {
            record,
            confirm: plan_token,
            revision,
        })
    }

    fn plan(
        &self,
        answers: &RecoveryAnswers,
        gone: &BTreeSet<PeerId>,
        declared_dead: &BTreeSet<String>,
    ) -> Result<RecoveryPlan, Status> {
        plan_recovery(
            self.id,
            &answers.reports,
            &answers.processes(),
            &answers
                .empty_standbys()
                .chain(gone.iter().copied())
                .collect(),
            declared_dead,
        )
        .map_err(|refused| conflict(refused.to_string()))
    }

    /// Checks in the archive that no other cluster has continued from this cluster's state, and chooses the epoch to
    /// claim. Does nothing if there is no archive.
    async fn choose_epoch(&self, plan: &mut RecoveryPlan) -> Result<(), Status> {
        let Some(archive_owner) = &self.archive_owner else {
            return Ok(());
        };
        let epoch = archive_owner.next_recovery_epoch(plan);
        let time_limit = Duration::from_millis(ARCHIVE_TIMEOUT_MS);
        plan.epoch = timeout(time_limit, epoch)
            .await
            .map_err(archive_timeout)??;
        Ok(())
    }

    /// Claims the planned epoch for the winner, after all survivors have promised it.
    async fn claim_epoch(&self, plan: &RecoveryPlan) -> Result<(), Status> {
        let Some(archive_owner) = &self.archive_owner else {
            return Ok(());
        };
        let winner = &plan.members[&plan.winner].process;
        let claim = EpochClaim {
            cluster: plan.from.id,
            epoch: plan.epoch,
            purpose: Purpose::Recovery,
            claimant: plan.winner,
            node: winner.name.clone(),
            address: winner.address.clone(),
            machine: winner.machine.clone(),
            seeds: self.seeds.iter().cloned().collect(),
            time: time::text(self.clock.wall_time()),
        };
        let time_limit = Duration::from_millis(ARCHIVE_TIMEOUT_MS);
        let claiming = async {
            if archive_owner.may_claim_after(plan.from).await? {
                archive_owner.claim_recovery(&claim).await?;
            }
            Ok::<_, OwnershipError>(())
        };
        timeout(time_limit, claiming)
            .await
            .map_err(archive_timeout)?
            .map_err(|error| match error {
                OwnershipError::Archive(error) => {
                    Status::unavailable(format!("no recovery was started: {error}"))
                }
                OwnershipError::ClaimRefused(refused) => conflict(refused.to_string()),
            })
    }

    async fn own_report(&self) -> Result<RecoveryReport, Status> {
        let summary = self
            .peer
            .send(GetRaftSummary)
            .await
            .map_err(|_| stopping())?;
        let leader = self
            .leader_session
            .send(GetCurrentLeader)
            .await
            .map_err(|_| stopping())?;
        // A leader contacts non-voting nodes and removed members only through their sessions, not through Raft.
        let summary = summary.map(|summary| RaftSummary {
            hears_leader: summary.hears_leader
                || leader.is_some_and(|leader| leader.cluster.id == summary.cluster.id),
            ..summary
        });
        Ok(RecoveryReport {
            id: self.id,
            process: process_of(&self.contact),
            contact: self.contact.encode(),
            is_coordinating: false,
            summary,
        })
    }

    /// Collects reports from the members, the seeds, some other known nodes, and `extra_addresses`. If a report lists
    /// further members, those members are asked too.
    async fn collect_reports(
        &self,
        extra_addresses: impl Iterator<Item = String>,
    ) -> Result<RecoveryAnswers, Status> {
        let mut collected = RecoveryAnswers::default();
        let own_address = self.contact.address.clone();
        let mut to_ask = collected.add_report(own_address.clone(), self.own_report().await?);
        to_ask.extend(self.seeds.iter().cloned());
        to_ask.extend(self.bystander_addresses()?);
        to_ask.extend(extra_addresses);
        let mut asked = BTreeSet::from([own_address]);
        for _ in 0..ROUNDS_MAX {
            to_ask.retain(|address| asked.insert(address.clone()));
            let requests = to_ask.iter().map(|address| self.get_report(address));
            let answers = join_all(requests).await;
            let addresses = std::mem::take(&mut to_ask);
            for (address, report) in addresses.into_iter().zip(answers) {
                // Skip this node's own report, which arrives if this node was asked at another of its addresses.
                if let Some(report) = report.filter(|report| report.id != self.id) {
                    to_ask.extend(collected.add_report(address, report));
                }
            }
        }
        Ok(collected)
    }

    /// The addresses of the bystanders. They may be in contact with a leader that no known member can reach. Ready nodes
    /// come first.
    ///
    /// Fails if this node has no replica. Such a node is not a member, and cannot verify that there is no leader.
    fn bystander_addresses(&self) -> Result<Vec<String>, Status> {
        let no_replica = || conflict(RecoveryRefused::NoReplica.to_string());
        let view = self.cluster_view.view().ok_or_else(no_replica)?;
        let contacts =
            registered_nodes(&view).map(|(node, _, contact)| (!is_ready(&node), contact.address));
        let mut contacts: Vec<_> = contacts.collect();
        contacts.sort();
        let addresses = contacts.into_iter().map(|(_, address)| address);
        Ok(addresses.take(BYSTANDERS_MAX).collect())
    }

    async fn get_report(&self, address: &str) -> Option<RecoveryReport> {
        match self
            .call(address, Call::GetRecoveryReport, REPORT_TIMEOUT_MS)
            .await
        {
            Ok(Answer::RecoveryReport(report)) => Some(report),
            Ok(other) => {
                tracing::warn!(address, ?other, "a node sent the wrong kind of answer");
                None
            }
            Err(error) => {
                tracing::debug!(address, %error, "a node does not answer");
                None
            }
        }
    }

    async fn call(&self, address: &str, call: Call, timeout_ms: u64) -> Result<Answer, RpcError> {
        let request = client::RpcRequest {
            address: address.to_owned(),
            call,
            deadline: Instant::now() + Duration::from_millis(timeout_ms),
        };
        let answer = self.rpc_client.send(request).await;
        answer.unwrap_or_else(|_| Err(RpcError::Refused(stopping())))
    }

    /// Collects the promises of all survivors, and returns the end of the winner's log. A log may have grown between
    /// the plan and the promise. So this also checks that the winner's log is still the most up to date.
    async fn collect_promises(&self, plan: &RecoveryPlan) -> Result<Position, Status> {
        let promise = |id: PeerId| MakePromise {
            cluster: plan.from.id,
            promise: Promise {
                epoch: plan.epoch,
                winner: plan.winner,
            },
            to: Some(id),
        };
        let requests = plan.survivors().map(async |(id, member, _)| {
            let promised = self
                .get_promise(id, &member.process.address, promise(id))
                .await;
            promised.map(|position| (id, position)).map_err(|status| {
                let name = &member.process.name;
                conflict(format!(
                    "{name} did not promise ({}); no recovery was started, try again",
                    status.message
                ))
            })
        });
        let log_ends: Result<BTreeMap<_, _>, _> = join_all(requests).await.into_iter().collect();
        let log_ends = log_ends?;
        let winner_position = log_ends[&plan.winner];
        if log_ends
            .values()
            .any(|end| end.has_state() && *end > winner_position)
        {
            return Err(conflict(
                "a log grew while the survivors were asked; no recovery was started, try again",
            ));
        }
        Ok(winner_position)
    }

    async fn get_promise(
        &self,
        id: PeerId,
        address: &str,
        promise: MakePromise,
    ) -> Result<Position, Status> {
        if id == self.id {
            return promise_locally(&self.peer, &self.leader_session, promise).await;
        }
        match self
            .call(address, Call::Promise(promise), STEP_TIMEOUT_MS)
            .await
        {
            Ok(Answer::Promised(position)) => Ok(position),
            Ok(other) => Err(unexpected_answer(&other)),
            Err(RpcError::Refused(status)) => Err(status),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    /// Dates the record, and asks the winner to begin the epoch. `term` is [`Start::term`].
    async fn begin_epoch(
        &mut self,
        plan: &RecoveryPlan,
        record: &mut RecoveryRecord,
        term: Option<kagero_raft::Term>,
    ) -> Result<Revision, Status> {
        record.time = time::text(self.clock.wall_time());
        let mut operations = recovery_record::config_map_writes(record, &mut self.entropy);
        let start = Start {
            founder: plan.winner,
            from: plan.position.epoch,
            index: plan.position.index,
            term,
        };
        operations.push(start.write(plan.epoch));
        let survivors = plan.survivors();
        let survivors = survivors.map(|(id, member, _)| (id, member.contact.clone()));
        let cluster = ClusterId {
            epoch: plan.epoch,
            ..plan.from
        };
        let begin = BeginEpoch {
            cluster,
            term: plan.term,
            survivors: survivors.collect(),
            record: operations,
        };
        let revision = self.ask_winner(plan, begin).await?;
        tracing::warn!(
            record.epoch,
            record.winner,
            record.may_be_lost,
            "recovered from the loss of a majority"
        );
        Ok(revision)
    }

    async fn ask_winner(&self, plan: &RecoveryPlan, begin: BeginEpoch) -> Result<Revision, Status> {
        if plan.winner == self.id {
            return begin_locally(&self.peer, &self.leader_session, &self.joiner, begin).await;
        }
        let process = &plan.members[&plan.winner].process;
        match self
            .call(&process.address, Call::BeginEpoch(begin), STEP_TIMEOUT_MS)
            .await
        {
            Ok(Answer::EpochBegun(revision)) => Ok(revision),
            Ok(other) => Err(unexpected_answer(&other)),
            Err(RpcError::Refused(status)) => Err(status),
            Err(RpcError::Lost(reason)) => Err(Status::new(
                504,
                "Timeout",
                format!(
                    "{} may or may not have begun epoch {} ({reason}): try again to find out",
                    process.name, plan.epoch
                ),
            )),
            Err(error) => Err(Status::unavailable(format!(
                "no recovery was started, try again: {error}"
            ))),
        }
    }
}

/// Makes a promise on this node, at the request of a coordinator. Fails if a leader has a session with this node.
pub async fn promise_locally(
    peer: &Addr<RaftPeer>,
    leader_session: &Recipient<GetCurrentLeader>,
    promise: MakePromise,
) -> Result<Position, Status> {
    ensure_no_leader(leader_session, promise.cluster).await?;
    let promised = peer.send(promise).await.map_err(|_| stopping())?;
    promised.map_err(|refused| conflict(refused.to_string()))
}

/// Fails if a leader of the cluster has a session with this node.
async fn ensure_no_leader(
    leader_session: &Recipient<GetCurrentLeader>,
    cluster: u64,
) -> Result<(), Status> {
    let leader = leader_session
        .send(GetCurrentLeader)
        .await
        .map_err(|_| stopping())?;
    let has_leader = leader.is_some_and(|leader| leader.cluster.id == cluster);
    let refused = || conflict(PromiseRefused::LeaderAlive.to_string());
    if has_leader { Err(refused()) } else { Ok(()) }
}

/// Begins an epoch on this node, at the request of a coordinator. The promises may be old, so this checks again that no
/// leader has a session with this node.
pub async fn begin_locally(
    peer: &Addr<RaftPeer>,
    leader_session: &Recipient<GetCurrentLeader>,
    joiner: &Addr<Joiner>,
    begin: BeginEpoch,
) -> Result<Revision, Status> {
    let cluster = begin.cluster;
    let backed = joiner.send(BackItself(cluster.epoch)).await;
    backed.map_err(|_| stopping())?;
    ensure_no_leader(leader_session, cluster.id).await?;
    let revision = peer.send(begin).await.map_err(|_| stopping())?;
    let revision = revision.map_err(|refused| conflict(refused.to_string()))?;
    joiner.do_send(EnterEpoch(cluster));
    Ok(revision)
}

/// An error whose message is shown to the operator unchanged.
fn conflict(message: impl Into<String>) -> Status {
    Status::new(409, "Conflict", message)
}

/// The error for an object store that is too slow. The claim may have been created anyway. If so, the next attempt will
/// find the claim.
fn archive_timeout(_: Elapsed) -> Status {
    let seconds = Duration::from_millis(ARCHIVE_TIMEOUT_MS).as_secs();
    Status::unavailable(format!(
        "no recovery was started: the object store of the snapshots takes more than {seconds} s; try again"
    ))
}

fn unexpected_answer(answer: &Answer) -> Status {
    Status::internal(format!("a node sent the wrong kind of answer: {answer:?}"))
}

fn process_of(contact: &Contact) -> ProcessInfo {
    ProcessInfo {
        name: contact.name.clone(),
        machine: contact.machine_id.clone(),
        address: contact.address.clone(),
    }
}

/// The members' contacts. A contact that cannot be decoded is skipped, because this version cannot reach that node.
fn decode_contacts(configuration: &Configuration) -> impl Iterator<Item = (PeerId, Contact)> {
    configuration
        .contacts
        .iter()
        .filter_map(|(id, bytes)| Some((*id, Contact::decode(bytes).ok()?)))
}

#[cfg(test)]
mod tests {
    use kagero_protocol::testing::contact;

    use super::*;

    #[test]
    fn a_report_with_the_id_of_another_node_does_not_count_for_that_node() {
        let (mut answers, worker) = (RecoveryAnswers::default(), contact(4));
        let report = RecoveryReport {
            id: PeerId(1),
            process: process_of(&worker),
            contact: worker.encode(),
            is_coordinating: false,
            summary: None,
        };
        answers.add_report(worker.address.clone(), report);
        assert!(answers.has_answered(&PeerId(1).to_string(), &worker.name));
        assert!(!answers.has_answered(&PeerId(1).to_string(), &contact(1).name));
    }
}
