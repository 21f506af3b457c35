//! The host paths that are lost, so that no restore can bring them back. This file does no I/O.
//!
//! Data is named unless each disk on which it has been is proved to be in the cluster and to have it, or its loss was accepted.

use std::collections::BTreeMap;

use kagero_records::problems::Object;
use kagero_resource::Request;
use kagero_resource::cache::split_key;
use kagero_store::View;

use super::host_data::{self, HostData, is_used};
use super::places::{Place, Places, sightings};
use super::plan::{Plan, Stage, Step};
use super::{Outcome, RestoreRequest};

/// The objects that have gone on without a host path, each with the cause.
pub fn losses(view: &View) -> BTreeMap<Object, String> {
    let open = Places::of(view)
        .0
        .into_values()
        .filter(|it| !it.is_accepted);
    let lost = open.filter_map(|it| Some((it.absence(view).filter(|how| how.is_final())?, it)));
    let (mut found, mut losses) = (None, BTreeMap::new());
    for (how, Place { data, node, .. }) in lost {
        let found = found.get_or_insert_with(|| host_data::find(view));
        if is_used(view, found, &data) {
            let cause = format!(
                "its host path {} was on node {node}, which {how}",
                data.path
            );
            losses.insert(data.object, cause);
        }
    }
    losses
}

/// Names the lost data of the objects in `saved` and in `live`, and takes out of the plan what would start without it.
/// Returns the write that accepts these losses, if the request does.
pub(super) fn add_to(
    plan: &mut Plan,
    (saved, live): (&View, &View),
    request: &RestoreRequest,
) -> Option<Request> {
    let (mut record, mut verdicts) = (Places::of(live), BTreeMap::new());
    let namespace = request.namespace.as_deref();
    for (key, mut place, verb) in candidates(saved, live, namespace) {
        let (how, acceptance) = match place.absence(live) {
            Some(how) => (how.to_string(), &mut place.is_accepted),
            None if !place.may_be_emptied && place.was_emptied(live) => (
                "has lost its files while a pod used them, by a mistake or by that program's work"
                    .to_owned(),
                &mut place.may_be_emptied,
            ),
            None => continue,
        };
        let was_accepted = std::mem::replace(acceptance, true);
        let (data, node) = (place.data.clone(), &place.node);
        let note = format!(
            "its host path {} {verb} on node {node}, which {how}, and no backup has host paths",
            data.path
        );
        // What is not accepted sorts first.
        let verdict = (was_accepted, note);
        if verdicts.get(&data).is_none_or(|other| verdict < *other) {
            verdicts.insert(data.clone(), verdict);
        }
        if !data.is_on_each_machine() {
            record.0.insert(key, place);
        }
    }
    for (data, (is_accepted, mut note)) in verdicts {
        let object = if data.is_of_claim() {
            let Object {
                namespace, name, ..
            } = &data.object;
            format!("the data of claim {namespace}/{name}")
        } else {
            format!("the data of {}", data.object)
        };
        if is_accepted || request.allow_empty_volumes || data.is_on_each_machine() {
            plan.report.skipped.push(Outcome { object, note });
            continue;
        }
        if hold_back(plan, &data) {
            note.push_str(". It stays missing, since its pods would start on an empty path");
        }
        note.push_str(". Bring that disk back, or copy the files by hand; --allow-empty-volumes accepts the loss for good");
        plan.report.failed.push(Outcome { object, note });
    }
    let accepts = request.allow_empty_volumes && !request.dry_run;
    record.request(live).filter(|_| accepts)
}

/// Each place of the data that matters to a restore, with its key, and a verb that says how sure it is.
fn candidates(
    saved: &View,
    live: &View,
    namespace: Option<&str>,
) -> Vec<(String, Place, &'static str)> {
    let states = [saved, live].map(|view| (view, host_data::find(view)));
    let matters = |data: &HostData| {
        namespace.is_none_or(|it| it == data.object.namespace)
            && (states.iter()).any(|(view, found)| is_used(view, found, data))
    };
    // The record forgets deleted workloads, and earlier releases keep none.
    let mut places = Places::of(live);
    let seen = states.iter().flat_map(|(it, found)| sightings(it, found));
    for place in Places::of(saved).0.into_values().chain(seen) {
        places.add(place);
    }
    let mut guesses = Places::default();
    for (view, found) in &states {
        let is_placed = |data: &HostData| places.0.values().any(|place| place.data == *data);
        for data in found.keys().filter(|it| it.is_of_claim() && !is_placed(it)) {
            for (_, node) in view.range("nodes/").filter_map(|(key, _)| split_key(key)) {
                guesses.add(Place::new(view, data, &node.name));
            }
        }
    }
    let all = [(places, "was"), (guesses, "may have been")].into_iter();
    all.flat_map(|(places, verb)| places.0.into_iter().map(move |(key, it)| (key, it, verb)))
        .filter(|(_, place, _)| matters(&place.data))
        .collect()
}

/// Returns whether the plan would have created the data's object.
fn hold_back(plan: &mut Plan, data: &HostData) -> bool {
    let is_owner =
        |step: &Step| Object::new(step.kind, &step.key.namespace, &step.key.name) == data.object;
    let Some(index) = plan.steps.iter().position(is_owner) else {
        return false;
    };
    let step = plan.steps.remove(index);
    if step.stage == Stage::Claims {
        plan.lost_claims.push(step);
    }
    true
}

#[cfg(test)]
mod tests;
