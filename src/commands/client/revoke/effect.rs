//! Watches a revocation take effect: the members have it, and the revoked workers' Nodes are gone.
//!
//! The leader's status says which members have the write. They are not asked themselves, because the user's computer
//! may reach only one of them.

use std::time::Duration;

use anyhow::anyhow;

use super::{Kind, Subject, config_map_path};
use crate::client::Client;
use crate::gate;
use crate::output::print_stderr;
use crate::wait::{Deadline, Unmet, Wait, not_yet};

/// Nodes check their open connections within this time.
const RECHECK_TIME: Duration = Duration::from_secs(5);
/// A member that has been silent this long is off or cut off. A dead one must not make each revocation fail.
const SILENT_MS_MAX: u64 = 3_000;

pub(super) async fn wait_for(
    client: &Client,
    subject: &Subject,
    workers: &[&str],
    deadline: Deadline,
) -> anyhow::Result<()> {
    let mut written_index = None;
    let wait = Wait::new(deadline).holding(RECHECK_TIME).quietly();
    let away = wait.until(async || {
        match client.get(&config_map_path()).await {
            // The user has revoked the login of this very command.
            Err(error) if error.code() == Some(401) && subject.kind == Kind::User => {
                return Ok(Vec::new());
            }
            Ok(config_map) if !subject.is_listed_in(&config_map) => {
                return Err(Unmet::Failed(anyhow!(
                    "something has taken the name out of the ConfigMap again; if that is among your manifests, add the name there"
                )));
            }
            answer => answer?,
        };
        for name in workers {
            match client.get(&format!("/api/v1/nodes/{name}")).await {
                Err(error) if error.code() == Some(404) => {}
                Err(error) => return Err(error.into()),
                Ok(_) => return not_yet(format!("the Node {name} is still there")),
            }
        }
        let members = gate::cluster_status(client).await?.members;
        let newest = members.iter().map(|member| member.matched).max();
        let index = *written_index.get_or_insert(newest.unwrap_or_default());
        let mut away = Vec::new();
        for member in members.into_iter().filter(|it| it.matched < index) {
            if member.silent_ms < SILENT_MS_MAX {
                return not_yet(format!("the member {} does not have it", member.name));
            }
            away.push(member.name);
        }
        Ok(away)
    });
    for name in away.await? {
        print_stderr(format_args!(
            "{name} does not answer the leader. If it still runs, it follows when it reconnects."
        ));
    }
    Ok(())
}
