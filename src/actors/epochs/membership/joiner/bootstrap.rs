//! Bootstraps a cluster, which consists either of this node alone or of all seeds (the nodes in `--seeds`). A cluster
//! of all seeds starts only when a majority of its voters has accepted it.
//!
//! `joiner.rs` decides when to bootstrap.

use std::collections::{BTreeMap, BTreeSet};

use actix::prelude::*;
use kagero_cluster::replica::StoreHandle;
use kagero_protocol::wire::Identity;
use kagero_raft::{ClusterId, Configuration, PeerId};
use rand::RngCore;
use tokio::time::Instant;

use super::super::formation::{
    BootstrapReplies, all_have_answered, ask_to_join_new_cluster, first_configuration, majority,
};
use super::{Joiner, request_exit};

/// An attempt to bootstrap ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct BootstrapEnded {
    pub(super) cluster: ClusterId,
    pub(super) configuration: Configuration,
    /// The nodes that belong to the cluster now, this one included.
    pub(super) accepted: BTreeSet<PeerId>,
    /// Whether a seed refused because it knows of a running cluster.
    pub(super) vetoed: bool,
}

impl Joiner {
    /// Bootstraps a cluster of these seeds. If `seeds` is `None`, the cluster consists of this node alone. If there is
    /// an archive (backups in an object store), the initial state comes from there.
    pub(super) fn begin_bootstrap(
        &mut self,
        seeds: Option<&BTreeMap<String, Identity>>,
        ctx: &mut Context<Self>,
    ) {
        let may_vote = self.config.contact.may_vote;
        if seeds.is_none() && !may_vote {
            tracing::error!("--init needs a node that may vote");
            self.is_busy = false;
            return;
        }
        if let (Some(identities), Some(_)) = (seeds, &self.new_cluster) {
            return self.form_cluster(identities, None, ctx);
        }
        if self.advance_restore(None, ctx) {
            return;
        }
        if self.refuse_empty_cluster() {
            return;
        }
        if let Some(identities) = seeds {
            return self.form_cluster(identities, None, ctx);
        }
        self.bootstrap_alone(None);
        self.is_busy = false;
    }

    /// Bootstraps a cluster of this node alone. If `cluster` is `None`, the cluster gets a random id.
    pub(super) fn bootstrap_alone(&mut self, cluster: Option<ClusterId>) {
        let own_seed = (self.config.id, self.config.contact.clone());
        let configuration = first_configuration([own_seed].into_iter().collect(), 1);
        let cluster = cluster.unwrap_or_else(|| self.random_cluster_id());
        self.enter_cluster(cluster, Some(configuration));
    }

    fn random_cluster_id(&mut self) -> ClusterId {
        let id = self.entropy.next_u64();
        ClusterId { id, epoch: 0 }
    }

    /// Asks all other seeds to join a new cluster of all seeds. Continues the current attempt, if there is one.
    /// Otherwise the new cluster gets the id `cluster`, or a random id.
    pub(super) fn form_cluster(
        &mut self,
        identities: &BTreeMap<String, Identity>,
        cluster: Option<ClusterId>,
        ctx: &mut Context<Self>,
    ) {
        let attempt = self.new_cluster.clone();
        let (cluster, configuration) = attempt.unwrap_or_else(|| {
            // An untrusted node that may not vote could falsely report a voter's id. Sort the voters last, so that the
            // real voter overwrites that node when the seeds are collected into a map by id.
            let mut seeds: Vec<_> = identities.values().collect();
            seeds.sort_by_key(|identity| identity.contact.may_vote);
            let seeds = seeds
                .into_iter()
                .map(|identity| (identity.id, identity.contact.clone()));
            let voters_wanted = self.config.voters_wanted;
            let configuration = first_configuration(seeds.collect(), voters_wanted);
            let cluster = cluster.unwrap_or_else(|| self.random_cluster_id());
            (cluster, configuration)
        });
        if configuration.voters.is_empty() {
            tracing::error!("none of the seeds may vote; a cluster needs a voter");
            self.is_busy = false;
            return;
        }
        self.new_cluster = Some((cluster, configuration.clone()));
        let own = self.config.id;
        let requests = self.send_bootstrap_requests(identities, cluster, &configuration);
        let me = ctx.address();
        let collect_replies = async move {
            let mut accepted = BTreeSet::from([own]);
            let replies = requests.await;
            accepted.extend(replies.accepted);
            me.do_send(BootstrapEnded {
                cluster,
                configuration,
                accepted,
                vetoed: replies.vetoed,
            });
        };
        ctx.spawn(collect_replies.into_actor(self));
    }

    /// Asks these nodes, except this node, to join a new cluster.
    fn send_bootstrap_requests(
        &self,
        identities: &BTreeMap<String, Identity>,
        cluster: ClusterId,
        configuration: &Configuration,
    ) -> impl Future<Output = BootstrapReplies> + use<> {
        let own = self.config.id;
        let others = identities.iter().filter(|(_, identity)| identity.id != own);
        let others = others.map(|(address, identity)| (identity.id, address.clone()));
        let (rpc_client, others) = (self.rpc_client.clone(), others.collect());
        ask_to_join_new_cluster(rpc_client, others, cluster, configuration.clone())
    }

    /// Forwards the request for a new cluster to the other seeds until a leader connects. The bootstrapping seed may
    /// die before it has reached all seeds. Forwarding cannot create a second cluster, because every node forwards the
    /// same configuration, and a process starts Raft with that configuration at most once.
    pub(super) fn forward_new_cluster(
        &mut self,
        identities: &BTreeMap<String, Identity>,
        ctx: &mut Context<Self>,
    ) {
        let Some((cluster, configuration)) = self.new_cluster.clone() else {
            return;
        };
        let has_not_joined = |(_, identity): &(&String, &Identity)| {
            identity.cluster.is_none() && configuration.contacts.contains_key(&identity.id)
        };
        let remaining_seeds = identities.iter().filter(has_not_joined);
        let remaining_seeds =
            remaining_seeds.map(|(address, identity)| (address.clone(), identity.clone()));
        let requests =
            self.send_bootstrap_requests(&remaining_seeds.collect(), cluster, &configuration);
        ctx.spawn(requests.into_actor(self).map(|_, _, _| ()));
        self.exit_if_no_leader_is_possible(identities, &configuration);
    }

    /// Exits if a majority of the initial voters has restarted or left before the first commit, because then no
    /// leader can ever be elected. Exiting is safe, because this process has voted only in the cluster that has failed.
    pub(super) fn exit_if_no_leader_is_possible(
        &self,
        identities: &BTreeMap<String, Identity>,
        configuration: &Configuration,
    ) {
        let all_answered = all_have_answered(&self.config.seeds, identities);
        let own = self.cluster();
        let is_available =
            |identity: &&Identity| identity.cluster.is_none() || identity.cluster == own;
        let available = identities
            .values()
            .filter(is_available)
            .map(|identity| identity.id);
        let voters = configuration
            .voters
            .intersection(&available.collect())
            .count();
        let has_commits = self.state.is(|state| state.view.revision() > 0);
        if !has_commits && all_answered && voters < majority(configuration) {
            request_exit(
                &self.exit_reason,
                "a majority of its cluster's first voters died before it had a leader: it must be started again"
                    .to_owned(),
            );
        }
    }
}

impl Handler<BootstrapEnded> for Joiner {
    type Result = ();

    fn handle(
        &mut self,
        BootstrapEnded {
            cluster,
            configuration,
            accepted,
            vetoed,
        }: BootstrapEnded,
        _: &mut Self::Context,
    ) {
        self.is_busy = false;
        if vetoed && self.cluster().is_none() {
            // Treat the refusal like contact from a leader with an unknown address. Otherwise a seed that has accepted
            // the new cluster could forward it to this node, and this node would join.
            tracing::warn!("a seed knows of a living cluster: no new one is bootstrapped");
            self.new_cluster = None;
            self.leader_contact = Some((String::new(), Instant::now()));
            return;
        }
        // Without a majority of voters, the cluster could not elect a leader. In that case this node asks the seeds
        // again later. The seeds that have accepted stay in the new cluster and wait for the other seeds.
        let voters = configuration.voters.intersection(&accepted).count();
        if self.cluster().is_none() && voters >= majority(&configuration) {
            tracing::info!(cluster = %format_args!("{:016x}", cluster.id), voters, "bootstrapped a new cluster");
            self.enter_cluster(cluster, Some(configuration));
        }
    }
}
