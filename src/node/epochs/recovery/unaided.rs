//! Lets a member without a leader ask the others, and carries out what `continuation.rs` decides. It needs no object store
//! and no cloud, and has no timer while there is a leader.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use kagero_protocol::errors::stopping;
use kagero_protocol::standing::Backing;
use kagero_protocol::wire::{Answer, Call, Contact};
use kagero_raft::{PeerId, Position, RecoveryPlan, RecoveryReport};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::Status;
use tokio::time::{sleep, timeout};

use super::continuation::{Obstacle, Testimony, Verdict, decide, supersede_attempts};
use super::{Dependencies, REPORT_TIMEOUT_MS, RecoveryAnswers, conflict};
use crate::membership::backing::{self, Backer};
use crate::membership::joiner::standing::{GetStanding, IsUnrecorded, StepAside};

/// The pause before each attempt. Most elections have ended by then.
const PAUSE: Duration = Duration::from_secs(1);
/// How long the cluster waits for an object store.
const STORE_PATIENCE: Duration = Duration::from_secs(2);

fn is_leaderless(view: &ClusterView) -> bool {
    view.soft_state.leader.is_none()
}

/// Starts the task. The node must keep a journal or copies, since it may have to start again.
pub fn start(mut deps: Dependencies) {
    kagero_interfaces::task::spawn(async move {
        let mut cluster_view = deps.cluster_view.clone();
        while cluster_view
            .wait_for(|view| view.as_ref().is_some_and(is_leaderless))
            .await
            .is_ok()
        {
            let (mut addresses, mut last_reason) = (BTreeSet::new(), String::new());
            sleep(PAUSE).await;
            while cluster_view.is(is_leaderless) {
                if let Err(Status { message, .. }) = deps.go_on(&mut addresses).await
                    && message != last_reason
                {
                    tracing::warn!(
                        reason = message,
                        "the cluster has no leader, and cannot go on by itself yet"
                    );
                    last_reason = message;
                }
                sleep(PAUSE).await;
            }
        }
    });
}

impl Dependencies {
    /// One attempt. `addresses` collects those of the members that only successors remember.
    async fn go_on(&mut self, addresses: &mut BTreeSet<String>) -> Result<(), Status> {
        let asked_in = self.cluster_view.read(|view| view.soft_state.cluster);
        let cluster = asked_in.map(|cluster| cluster.id);
        let answers = self.collect_reports(addresses.iter().cloned()).await?;
        let questions = answers
            .reports
            .iter()
            .map(|(address, report)| self.testimony(cluster, address, report));
        let testimonies: Result<Vec<_>, _> = join_all(questions).await.into_iter().collect();
        let testimonies: Vec<Testimony> = testimonies?.into_iter().flatten().collect();
        for memory in testimonies.iter().filter_map(|it| it.memory.as_ref()) {
            let remembered = &memory.remembered;
            addresses.extend(remembered.addresses.iter().cloned());
            addresses.extend(remembered.backing.iter().map(|it| it.node.address.clone()));
        }
        // A silent node delays the answers by seconds, and the cluster may have gone on meanwhile.
        let is_unchanged =
            |view: &ClusterView| is_leaderless(view) && Some(view.soft_state.cluster) == asked_in;
        if !self.cluster_view.is(is_unchanged) {
            return Ok(());
        }
        match decide(&testimonies) {
            Ok(Verdict::Recover {
                coordinator,
                position,
                is_lossless,
            }) if coordinator == self.id => {
                self.recover_unaided(&answers, &testimonies, position, is_lossless)
                    .await
            }
            Ok(Verdict::Recover { .. }) | Err(Obstacle::Settling) => Ok(()),
            Ok(Verdict::Restart) => self.joiner.send(StepAside).await.map_err(|_| stopping()),
            Err(obstacle) => Err(conflict(obstacle.to_string())),
        }
    }

    /// Adds what a process has kept to its report. `None` if it can be no voter of `cluster`.
    async fn testimony(
        &self,
        cluster: Option<u64>,
        address: &str,
        report: &RecoveryReport,
    ) -> Result<Option<Testimony>, Status> {
        let summary = report.summary.clone();
        let may_vote = Contact::decode(&report.contact).is_ok_and(|contact| contact.may_vote);
        if !may_vote
            || summary
                .as_ref()
                .is_some_and(|it| Some(it.cluster.id) != cluster)
        {
            return Ok(None);
        }
        let (contact, standing, is_founding) = if report.id == self.id {
            let standing = self.joiner.send(GetStanding).await;
            (
                self.contact.clone(),
                standing.map_err(|_| stopping())?,
                false,
            )
        } else {
            match self
                .call(address, Call::GetIdentity, REPORT_TIMEOUT_MS)
                .await
            {
                Ok(Answer::Identity(it)) if it.id == report.id => {
                    let is_founding =
                        it.is_bootstrapping || it.cluster.is_some() != summary.is_some();
                    (it.contact, *it.standing.unwrap_or_default(), is_founding)
                }
                _ => {
                    return Err(conflict(format!(
                        "{} has stopped answering",
                        report.process.name
                    )));
                }
            }
        };
        let memory = standing
            .memory
            .filter(|it| it.remembered.cluster.or(cluster) == cluster);
        // Unlike its report, a worker's identity cannot claim a vote.
        Ok(contact.may_vote.then(|| Testimony {
            id: report.id,
            node: contact.into(),
            summary,
            memory,
            is_busy: is_founding || standing.is_stopping || report.is_coordinating,
        }))
    }

    async fn recover_unaided(
        &mut self,
        answers: &RecoveryAnswers,
        testimonies: &[Testimony],
        position: Position,
        is_lossless: bool,
    ) -> Result<(), Status> {
        // Its backers forget who began this epoch, so this disk must know the epoch. A clean stop writes it.
        let is_unrecorded = self.joiner.send(IsUnrecorded(position.epoch)).await;
        if is_unrecorded.map_err(|_| stopping())? {
            return self.joiner.send(StepAside).await.map_err(|_| stopping());
        }
        // Each voter has answered or has a successor, so these are standbys. They can commit nothing.
        let silent = answers
            .silent_members()
            .filter(|(_, node)| answers.process_in_place_of(node).is_none());
        let silent: BTreeSet<PeerId> = silent.map(|(id, _)| id).collect();
        let mut plan = self.plan(answers, &silent, &BTreeSet::new())?;
        supersede_attempts(&mut plan, testimonies, &answers.reports);
        // This only skips the numbers of failed attempts. The leader claims the epoch, or reports why it cannot.
        let chosen = timeout(STORE_PATIENCE, self.choose_epoch(&mut plan)).await;
        if !matches!(chosen, Ok(Ok(()))) {
            tracing::warn!(cause = ?chosen, "going on without the object store");
        }
        self.collect_backing(&plan, testimonies).await?;
        if self.collect_promises(&plan).await? != position {
            return Err(conflict("a log has grown meanwhile"));
        }
        let mut record = answers.describe(&plan, &self.contact.name);
        if is_lossless {
            "nothing: the survivors had every acknowledged write"
                .clone_into(&mut record.may_be_lost);
        } else {
            record.may_be_lost = format!(
                "only what neither {} nor the voters' disks had. If those were intact and synced: the last Leases, Events and status of built-in kinds",
                record.winner
            );
        }
        for member in &mut record.members {
            if silent.iter().any(|id| id.to_string() == member.incarnation) {
                "a standby that does not answer".clone_into(&mut member.dead_reason);
            }
        }
        self.begin_epoch(&plan, &mut record, None).await.map(drop)
    }

    /// Has the successors record the winner. Otherwise they could restore the cluster beside it, if it is cut off.
    async fn collect_backing(
        &self,
        plan: &RecoveryPlan,
        testimonies: &[Testimony],
    ) -> Result<(), Status> {
        let winner = testimonies.iter().find(|it| it.id == plan.winner);
        let backing = Backing {
            epoch: plan.epoch,
            founder: plan.winner,
            node: winner
                .ok_or_else(|| conflict("the winner may not vote"))?
                .node
                .clone(),
        };
        let backers = testimonies.iter().filter(|it| it.can_back()).map(|it| {
            (
                it.id,
                Backer {
                    name: &it.node.name,
                    address: &it.node.address,
                    memory: it.memory.as_ref(),
                },
            )
        });
        let backed = backing::collect(&self.rpc_client, &backing, backers.collect()).await;
        backed.map_err(|refusal| conflict(refusal.to_string()))
    }
}
