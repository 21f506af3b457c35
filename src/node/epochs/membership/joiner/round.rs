//! One round of questions to the seeds, and to the members that this node or those who answer remember.

use std::collections::BTreeSet;

use actix::Addr;
use futures::future::join_all;
use kagero_protocol::standing::Remembered;
use kagero_protocol::wire::Identity;
use kagero_replica::rpc::RpcClient;

use super::super::formation::try_ask_identity;
use super::Joiner;
use super::phases::Answers;
use super::restore_plan::memory_of;

/// How often the answers may name further nodes. Each step follows one node that knows a later configuration.
const STEPS_MAX: usize = 8;

/// Whom a node asks.
#[derive(Clone)]
pub(super) struct Round {
    pub(super) rpc_client: Addr<RpcClient>,
    /// Any cluster at one of these addresses is the node's cluster.
    pub(super) seeds: BTreeSet<String>,
    /// What its own disk says.
    pub(super) remembered: Remembered,
    /// What it would answer itself. Its own disk counts even if it cannot reach its own address.
    pub(super) own: Identity,
}

impl Joiner {
    /// Prepares the questions of one round.
    pub(super) fn round(&self) -> Round {
        let (config, caller) = (&self.core.config, self.core.contacting_leader(self.now()));
        let leader = caller.filter(|leader| !leader.is_empty());
        let seeds = config.seeds.iter().map(String::as_str).chain(leader);
        Round {
            rpc_client: self.rpc_client.clone(),
            seeds: seeds.map(str::to_owned).collect(),
            remembered: self
                .disk
                .as_ref()
                .map_or_default(|disk| disk.memory().remembered),
            own: Identity {
                id: config.id,
                contact: config.contact.clone(),
                cluster: self.core.cluster,
                leader: None,
                members: Vec::new(),
                contacted_by_leader: caller.is_some(),
                is_bootstrapping: false,
                api_addresses: Vec::new(),
                peer_addresses: Vec::new(),
                standing: Some(Box::new(self.standing())),
            },
        }
    }
}

impl Round {
    pub(super) async fn ask(self) -> Answers {
        let mut answers = Answers::default();
        let mut clusters: BTreeSet<u64> = self.remembered.cluster.into_iter().collect();
        let mut to_ask = &self.seeds | &self.remembered.addresses;
        to_ask.extend(
            self.remembered
                .backing
                .iter()
                .map(|backing| backing.node.address.clone()),
        );
        let mut has_members = self.remembered.members.is_some();
        let mut asked = BTreeSet::new();
        for _ in 0..STEPS_MAX {
            to_ask.retain(|address| asked.insert(address.clone()));
            let results = join_all(
                to_ask
                    .iter()
                    .map(|address| try_ask_identity(&self.rpc_client, address)),
            )
            .await;
            for (address, result) in std::mem::take(&mut to_ask).into_iter().zip(results) {
                match result {
                    Ok(identity) => {
                        if let Some(remembered) =
                            memory_of(&identity).map(|memory| &memory.remembered)
                        {
                            clusters.extend(remembered.cluster);
                            has_members |= remembered.members.is_some();
                            to_ask.extend(remembered.addresses.iter().cloned());
                            to_ask.extend(
                                remembered
                                    .backing
                                    .iter()
                                    .map(|backing| backing.node.address.clone()),
                            );
                        }
                        answers.identities.insert(address, identity);
                    }
                    Err(error) => {
                        answers.errors.insert(address, error);
                    }
                }
            }
        }
        if has_members
            && answers
                .identities
                .values()
                .all(|other| other.id != self.own.id)
        {
            answers
                .identities
                .insert(self.own.contact.address.clone(), self.own);
        }
        // A remembered address may serve another cluster today. And only seeds take part in a new cluster.
        answers.identities.retain(|address, identity| {
            let is_ours = identity
                .cluster
                .map_or(has_members, |cluster| clusters.contains(&cluster.id));
            is_ours || self.seeds.contains(address)
        });
        answers
    }
}
