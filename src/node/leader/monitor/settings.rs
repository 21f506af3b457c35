//! The cluster knows its settings: each node reports them with its vitals, and the leader compares them and saves them with
//! the state.

mod comparing;
mod ranges;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::rc::Rc;

use actix::Recipient;
use jiff::Timestamp;
use kagero_apply::sealed::{open_value, seal_value};
use kagero_interfaces::task::spawn;
use kagero_problems::Facts;
use kagero_protocol::messages::Submit;
use kagero_records::backups::STATE_NAMESPACE;
use kagero_records::settings::{NAME, Report, Saved, sealed_path};
use kagero_resource::{Request, ResourceName, Verb, Writer};
use kagero_settings::{Roles, Row, Scope, Settings, TABLE};
use kagero_trust::ClusterSecret;
use kagero_trust::sealed_object::SealingKey;
use serde_json::json;

use self::comparing::{Agreement, Comparison};

const WRITER: Writer = Writer {
    user: "system:kagero:settings",
};

/// What a node that has started at `since` tells the leader. `None` without any setting, as in the simulation.
pub fn report(settings: &Settings, is_worker: bool, since: Timestamp) -> Option<Report> {
    let given = settings.given();
    let rows = TABLE.iter().filter(|row| is_reported(row, is_worker));
    let reported = rows.filter_map(|row| Some((row.name.to_owned(), given.get(row.name)?.clone())));
    (!given.is_empty()).then(|| Report {
        since,
        given: reported.collect(),
    })
}

fn is_reported(row: &Row, is_worker: bool) -> bool {
    match row.scope {
        Scope::Identity | Scope::Machine => false,
        Scope::Node => !is_worker,
        Scope::Cluster => !is_worker || row.roles != Roles::Members,
    }
}

/// Adds the disagreements to `facts`. Returns the record that the state should have, unless it has it.
pub(super) fn review(facts: &mut Facts, secret: Option<&ClusterSecret>) -> Option<Saved> {
    let stored = Saved::find(&facts.view);
    let mut wanted = stored.clone().unwrap_or_default();
    let Comparison {
        disagreements,
        agreements,
    } = comparing::compare(facts, &wanted);
    facts.disagreements = disagreements;
    // An empty record would say that the cluster has only defaults.
    if stored.is_none() && agreements.is_empty() {
        return None;
    }
    if let Some(secret) = secret {
        seal_anew(&mut wanted, secret);
    }
    for agreement in agreements {
        adopt(&mut wanted, agreement, secret);
    }
    Some(wanted).filter(|wanted| stored.as_ref() != Some(wanted))
}

/// A value that no member reports any more must outlive the secret that has sealed it.
fn seal_anew(saved: &mut Saved, secret: &ClusterSecret) {
    let keys = SealingKey::all(secret);
    for (name, sealed) in &mut saved.sealed {
        let path = sealed_path(name);
        // Otherwise an earlier leader had a newer secret than this one.
        if let Ok(value) = open_value(&path, &sealed.0, &keys) {
            sealed.0 = seal_value(&path, &value, secret);
        }
    }
}

/// A cluster without a secret saves no secret value.
fn adopt(saved: &mut Saved, Agreement { row, text }: Agreement, secret: Option<&ClusterSecret>) {
    let earlier = saved.plain.remove(row.name);
    saved.sealed.remove(row.name);
    let (name, Some(text)) = (row.name.to_owned(), text) else {
        return;
    };
    if !row.is_secret {
        let earlier = earlier.filter(|earlier| row.same(&**earlier, &*text));
        saved.plain.insert(name, earlier.unwrap_or(text));
    } else if let Some(secret) = secret {
        let sealed = seal_value(&sealed_path(&name), text.as_bytes(), secret);
        saved.sealed.insert(name, k8s_openapi::ByteString(sealed));
    }
}

/// It is refused if the record has changed since the review.
fn write(record: Saved) -> Request {
    let (name, verb): (_, fn(_) -> Verb) = match record.revision {
        Some(_) => (Some(NAME), Verb::Update),
        None => (None, Verb::Create),
    };
    let resource = ResourceName::new("", "v1", "configmaps");
    let verb = verb(json!(record.into_config_map()));
    WRITER.request(resource, STATE_NAMESPACE, name, verb)
}

/// Writes the record for one leader. After a failure, the next [`review`] asks for it again.
#[derive(Default)]
pub(super) struct Saver {
    is_failing: Rc<Cell<bool>>,
}

impl Saver {
    /// Does not wait, because the list of problems must be there while the cluster takes no writes.
    pub(super) fn save(&self, submit: &Recipient<Submit>, record: Saved) {
        let request = write(record);
        let (submit, is_failing) = (submit.clone(), self.is_failing.clone());
        spawn(async move {
            match Submit::one(&submit, request).await {
                Ok(_) => is_failing.set(false),
                // The state has changed since the review, or has no namespaces yet.
                Err(status) if matches!(status.code, 404 | 409) => {}
                Err(_) if is_failing.replace(true) => {}
                Err(status) => tracing::warn!(%status, "cannot save the cluster's settings"),
            }
        });
    }
}
