//! Copies the history between members. A follower asks the leader for its changes in each step. The leader asks each
//! member once in a term, because it may be younger than they are.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kagero_protocol::wire::{Answer, Call};
use kagero_raft::PeerId;
use kagero_replica::rpc::RpcRequest;
use tokio::time::Instant;

use super::{COPY_OFFSET_MS, History};

/// Enough for a whole table, 240 KB, at 1 Mbit/s.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// What has been copied from a member.
#[derive(Clone, Copy)]
enum Copied {
    /// It keeps no history. An earlier release would close the connection if it were asked, and lose other calls.
    Nothing,
    /// Its table up to this version.
    UpTo(u32),
}

impl History {
    pub(super) async fn keep_copying(self: Rc<Self>) {
        let (mut term, mut copied) = (None, BTreeMap::new());
        while let Some(cluster_view) = self.next_step(COPY_OFFSET_MS).await {
            let state = &cluster_view.soft_state;
            let (members, present_term) =
                (&state.configuration.contacts, (state.cluster, state.term));
            let is_same_term = term.replace(present_term) == Some(present_term);
            copied.retain(|id, _| is_same_term && members.contains_key(id));
            let sources: Vec<_> = members
                .keys()
                .filter(|id| **id != state.id)
                .filter(|id| {
                    state.leader == Some(**id) || (state.is_leading && !copied.contains_key(*id))
                })
                .filter_map(|id| Some((*id, cluster_view.contact(*id)?.address)))
                .collect();
            drop(cluster_view);
            for (id, address) in sources {
                match self.copy(id, &address, copied.get(&id).copied()).await {
                    Ok(progress) => {
                        copied.insert(id, progress);
                    }
                    Err(reason) => {
                        tracing::debug!(address, reason, "cannot copy the history; trying again");
                    }
                }
            }
        }
    }

    async fn copy(
        &self,
        id: PeerId,
        address: &str,
        copied: Option<Copied>,
    ) -> Result<Copied, String> {
        let after = match copied {
            Some(Copied::UpTo(version)) => version,
            None if self.is_kept_by(id, address).await? => 0,
            None | Some(Copied::Nothing) => return Ok(Copied::Nothing),
        };
        let call = Call::GetHistory { of: id, after };
        let Answer::History { version, rows } = self.call(address, call).await? else {
            return Err("it sent the wrong kind of answer".to_owned());
        };
        let merged = self.table.borrow_mut().merge(&rows, self.now());
        merged.map_err(|error| error.to_string())?;
        Ok(Copied::UpTo(version))
    }

    async fn is_kept_by(&self, id: PeerId, address: &str) -> Result<bool, String> {
        match self.call(address, Call::GetIdentity).await? {
            Answer::Identity(identity) if identity.id == id => Ok(identity
                .standing
                .is_some_and(|standing| standing.keeps_history)),
            _ => Err("another process answers there".to_owned()),
        }
    }

    async fn call(&self, address: &str, call: Call) -> Result<Answer, String> {
        let request = RpcRequest {
            address: address.to_owned(),
            call,
            deadline: Instant::now() + CALL_TIMEOUT,
        };
        let answer = self.deps.rpc_client.send(request).await;
        let answer = answer.map_err(|error| error.to_string())?;
        answer.map_err(|error| error.to_string())
    }
}
