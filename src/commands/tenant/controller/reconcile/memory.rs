//! [`Memory`]: the leader's copy of what nothing else tells: a tenant's record, its ports and its Secrets.
//!
//! A leader reads them in its first pass. What is gone by then comes from the copy that would bring a deleted tenant back.

use std::collections::BTreeMap;

use kagero_resource::Status;
use serde_json::{Value, json};

use crate::network::Ports;
use crate::record::{Name, RECORD, ROLE_LABEL, Record, SECRET, Stored, decoded, keys_of};
use crate::template::{self, INPUTS, PLAN, REVISION_LABEL};
use crate::{digest, items, name_of};

/// The field manager of the commands of 617c2f7c, which write the record themselves.
const EARLIER_MANAGER: &str = "kagero-tenant";

#[derive(Default)]
pub struct Memory {
    /// What this leader has last read or written.
    pub stored: Option<Stored>,
    pub ports: Option<Ports>,
    /// The Secrets as they should be, by their names.
    secrets: BTreeMap<String, Value>,
    nested: Nested,
}

/// Where the nested nodes' pod template comes from. The record does not have it.
#[derive(Default)]
enum Nested {
    #[default]
    Unseen,
    ThisRelease,
    /// It stays until the next change, so that a newer host restarts no node.
    OtherRelease(Value),
}

impl Memory {
    /// What the record's ConfigMap should say. `None` until a creation has come far enough.
    pub fn recall_record(&mut self, live: Option<&Value>) -> anyhow::Result<Option<Stored>> {
        if let Some(live) = live
            && (self.stored.is_none() || self.is_overtaken_by(live))
        {
            (self.stored, self.ports) = (Some(Stored::of(live)?), Ports::recorded(live));
        }
        Ok(self.stored.clone())
    }

    /// Fails with a conflict if the record's ConfigMap must not be overwritten.
    pub fn check_record(&self, live: Option<&Value>) -> Result<(), Status> {
        if live.is_some_and(|it| self.is_overtaken_by(it)) {
            let message = "the command of an earlier release has written the record";
            return Err(Status::new(409, "Conflict", message));
        }
        Ok(())
    }

    fn is_overtaken_by(&self, live: &Value) -> bool {
        let has_written = |it: &Value| {
            it["manager"] == EARLIER_MANAGER
                && it["fieldsV1"]["f:data"][format!("f:{RECORD}")].is_object()
        };
        let is_other = |known: &Stored| Record::of(live).is_ok_and(|it| it != known.record);
        items(&live["metadata"]["managedFields"])
            .iter()
            .any(has_written)
            && self.stored.as_ref().is_some_and(is_other)
    }

    pub fn has_secret(&self, name: &str) -> bool {
        self.secrets.contains_key(name)
    }

    /// Forgets all Secrets but these.
    pub fn keep_secrets(&mut self, names: &[&str]) {
        self.secrets
            .retain(|name, _| names.contains(&name.as_str()));
    }

    /// What the Secret `name` should be; `None` if that is unknown, or not the controller's business. `has_answered` says
    /// whether the tenant has accepted the secret that is remembered.
    pub fn recall_secret(
        &mut self,
        tenant: &Name,
        name: &str,
        live: Option<&Value>,
        has_answered: bool,
    ) -> Option<Value> {
        let known = self.secrets.get(name);
        let accepted = live.and_then(|live| match name {
            SECRET => accept_secret(tenant, live, known.filter(|_| has_answered)),
            _ => accept_plan(tenant, live, known.is_some()),
        });
        if let Some(secret) = accepted {
            self.secrets.insert(name.to_owned(), secret);
        }
        self.secrets.get(name).cloned()
    }

    /// Gives the StatefulSet of the nested nodes the template that it should keep.
    pub fn recall_nested(&mut self, wanted: &mut Value, live: Option<&Value>) {
        let template = &mut wanted["spec"]["template"];
        if matches!(self.nested, Nested::Unseen) {
            let revision = |it: &Value| it["metadata"]["labels"][REVISION_LABEL].clone();
            let live = live.map(|it| &it["spec"]["template"]);
            let other = live.filter(|it| revision(it) != revision(template));
            self.nested = other.map_or(Nested::ThisRelease, |it| Nested::OtherRelease(it.clone()));
        }
        if let Nested::OtherRelease(kept) = &self.nested {
            template.clone_from(kept);
        }
    }

    pub fn renew_nested(&mut self) {
        self.nested = Nested::ThisRelease;
    }
}

/// A secret without any of the proven keys would lock everybody out.
fn accept_secret(tenant: &Name, live: &Value, proven: Option<&Value>) -> Option<Value> {
    let old = proven.map(keys_of);
    let is_related = |key: &String| old.as_ref().is_none_or(|it| it.contains(key));
    let body = json!({"data": {SECRET: live["data"][SECRET]}});
    let secret = template::object(tenant, "v1/Secret", SECRET, body);
    keys_of(live).iter().any(is_related).then_some(secret)
}

/// Plans and inputs are named after their content. A Secret that a spec names may also be its user's own.
fn accept_plan(tenant: &Name, live: &Value, is_known: bool) -> Option<Value> {
    let name = name_of(live);
    let (role, suffix) = name.split_once('-')?;
    let entries = live["data"].as_object()?.iter();
    let texts: BTreeMap<_, _> = entries.map(|(key, it)| (key, decoded(it))).collect();
    let is_labelled = live["metadata"]["labels"][ROLE_LABEL] == role;
    let is_genuine = suffix == digest(&json!(texts)) || is_labelled && !is_known;
    let body = json!({"data": live["data"], "immutable": true});
    let secret = template::with_role(role, template::object(tenant, "v1/Secret", name, body));
    ([PLAN, INPUTS].contains(&role) && is_genuine).then_some(secret)
}
