//! [`StatusReporter`] adds what this node knows to the leader's description of the cluster: what would be lost if all
//! machines stopped, or why there is no cluster.

use actix::prelude::*;
use kagero_epochs::disk::copy_writer::CopyWriter;
use kagero_epochs::disk::risk;
use kagero_epochs::membership::joiner::Joiner;
use kagero_epochs::membership::joiner::standing::GetStanding;
use kagero_protocol::errors::no_cluster;
use kagero_protocol::messages::{ClusterStatus, DescribeCluster};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::Status;
use tokio::sync::watch;

#[derive(Clone)]
pub(super) struct StatusReporter {
    pub(super) leader: Recipient<DescribeCluster>,
    pub(super) joiner: Addr<Joiner>,
    pub(super) copy_writer: Option<CopyWriter>,
    pub(super) cluster_view: watch::Receiver<Option<ClusterView>>,
}

impl StatusReporter {
    async fn describe(self) -> Result<ClusterStatus, Status> {
        let stopping = |_| Status::unavailable("this node is stopping");
        let waits_for = self
            .joiner
            .send(GetStanding)
            .await
            .map_err(stopping)?
            .waits_for;
        if !waits_for.is_empty() {
            return Err(no_cluster(&waits_for));
        }
        let mut status = self
            .leader
            .send(DescribeCluster)
            .await
            .map_err(stopping)??;
        let keepers = self.cluster_view.newest().map_or(0, |cluster_view| {
            let members = cluster_view.soft_state.configuration.members();
            let contacts = members.filter_map(|id| cluster_view.contact(id));
            contacts
                .filter(|contact| contact.keeps_copy && contact.may_vote)
                .count()
        });
        let journal_problem = self
            .copy_writer
            .as_ref()
            .and_then(|it| it.disk.journal_problem());
        let own = self
            .copy_writer
            .filter(|copy_writer| copy_writer.disk.keeps_copies());
        let own = own.map(|copy_writer| copy_writer.status.borrow().clone());
        // A leader of release 51897ac5 drops `keeps_copy` from the contacts that it admits.
        let keepers = keepers.max(usize::from(own.is_some()));
        let at_risk = risk::describe(own.as_ref(), keepers, status.snapshots.as_deref());
        status.at_risk = Some(match journal_problem {
            Some(problem) => format!("{at_risk} (FAILING: {problem})"),
            None => at_risk,
        });
        Ok(status)
    }
}

impl Actor for StatusReporter {
    type Context = Context<Self>;
}

impl Handler<DescribeCluster> for StatusReporter {
    type Result = ResponseFuture<Result<ClusterStatus, Status>>;

    fn handle(&mut self, _: DescribeCluster, _: &mut Self::Context) -> Self::Result {
        Box::pin(self.clone().describe())
    }
}
