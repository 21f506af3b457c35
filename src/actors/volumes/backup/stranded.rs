//! [`Stranded`]: the host paths that a restore cannot bring back. This file does no I/O.
//!
//! A pod that has lost its machine starts on another one, with an empty path. Only earlier snapshots tell where it ran.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::split_key;
use kagero_store::View;

use super::host_data::{self, HostData};
use super::source::is_left_behind;
use super::{Outcome, RestoreReport, RestoreRequest};
use crate::moves::read_object;

pub(super) struct Stranded {
    live: View,
    traces: BTreeMap<HostData, Trace>,
    /// One machine of the snapshots that is away.
    any_away: Option<String>,
}

/// What the snapshots have told about some data.
#[derive(PartialEq, Eq)]
enum Trace {
    Unplaced,
    Present,
    /// Names the machine, and says how it is away.
    Away(String),
}

impl Stranded {
    /// Looks for the data of the objects in `saved` and in `live`.
    pub(super) fn new(saved: &View, live: &View, namespace: Option<&str>) -> Self {
        let found = [saved, live].map(host_data::find);
        let sought = found.into_iter().flat_map(BTreeMap::into_keys);
        let sought = sought.filter(|data| namespace.is_none_or(|it| it == data.object.namespace));
        let this = Self {
            live: live.clone(),
            traces: sought.map(|data| (data, Trace::Unplaced)).collect(),
            any_away: None,
        };
        this.after(live).after(saved)
    }

    /// Whether a further snapshot may change the result.
    pub(super) fn is_open(&self) -> bool {
        let mut traces = self.traces.values();
        traces.any(|trace| !matches!(trace, Trace::Away(_)))
    }

    /// Takes in where the data was in this state.
    pub(super) fn after(mut self, then: &View) -> Self {
        if !self.is_open() {
            return self;
        }
        let mut names = then.range("nodes/").filter_map(|(key, _)| split_key(key));
        if self.any_away.is_none() {
            self.any_away = names.find_map(|(_, key)| absence(&key.name, then, &self.live));
        }
        for (data, nodes) in host_data::find(then) {
            let open = self.traces.get_mut(&data);
            let open = open.filter(|trace| !matches!(trace, Trace::Away(_)));
            if let Some(trace) = open.filter(|_| !nodes.is_empty()) {
                let away = nodes.iter().find_map(|it| absence(it, then, &self.live));
                *trace = away.map_or(Trace::Present, Trace::Away);
            }
        }
        self
    }

    /// Names the data whose machine is away.
    pub(super) fn add_to(self, report: &mut RestoreReport, request: &RestoreRequest) {
        for (data, trace) in self.traces {
            let place = match (trace, &self.any_away) {
                (Trace::Away(node), _) => format!("was on {node}"),
                (Trace::Unplaced, Some(node)) if data.is_of_claim() => {
                    format!("may have been on {node}")
                }
                _ => continue,
            };
            let HostData { object, path } = &data;
            let object = if data.is_of_claim() {
                format!("the data of claim {}/{}", object.namespace, object.name)
            } else {
                format!("the data of {object}")
            };
            let mut note = format!("its host path {path} {place}, and no backup has host paths");
            if request.allow_empty_volumes || data.is_on_each_machine() {
                report.skipped.push(Outcome { object, note });
            } else {
                note.push_str(
                    ". Bring that machine back, or copy the files by hand; --allow-empty-volumes goes on without them",
                );
                report.failed.push(Outcome { object, note });
            }
        }
    }
}

/// How the machine that was this node in the state `then` is away; `None` if it is there.
fn absence(name: &str, then: &View, live: &View) -> Option<String> {
    let node = |view: &View| read_object::<Node>(view, &format!("nodes//{name}"));
    let machine = |node: Node| Some(node.status?.node_info?.machine_id).filter(|id| !id.is_empty());
    let how = match node(live) {
        None => "is deleted",
        Some(now) if is_left_behind(live, &now) => "has not joined the restored cluster",
        Some(now) if !is_ready(&now) => "is not ready",
        Some(now) => {
            let (earlier, present) = node(then).and_then(machine).zip(machine(now))?;
            (earlier != present).then_some("is another machine by now")?
        }
    };
    Some(format!("node {name}, which {how}"))
}

#[cfg(test)]
mod tests {
    use kagero_cluster::testing::store::write;
    use kagero_store::Store;
    use serde_json::{Value, json};

    use super::*;

    /// Ready nodes with their machines, and pods on `place` with host paths. The claim `db` has one too.
    fn state(nodes: &[(&str, &str)], place: Option<&str>) -> View {
        let mut store = Store::new();
        let mut put = |key: &str, object: Value| write(&mut store, key, Some(&object.to_string()));
        for (name, machine) in nodes {
            let ready = [json!({"type": "Ready", "status": "True"})];
            let status = json!({"conditions": ready, "nodeInfo": {"machineID": machine}});
            put(&format!("nodes//{name}"), json!({ "status": status }));
        }
        let spec =
            json!({"hostPath": {"path": "/db"}, "claimRef": {"namespace": "a", "name": "db"}});
        let volume = json!({"spec": spec, "status": {"phase": "Bound"}});
        put("persistentvolumes//db", volume);
        for kind in ["StatefulSet", "DaemonSet"] {
            let paths = [("/data", false), ("/read", true), ("/run/x", false)];
            let mounts = paths.map(|(name, is_read)| json!({"name": name, "readOnly": is_read}));
            let volumes = paths.map(|(name, _)| json!({"name": name, "hostPath": {"path": name}}));
            let mut volumes = volumes.to_vec();
            volumes.push(json!({"name": "c", "persistentVolumeClaim": {"claimName": "db"}}));
            let spec = json!({"nodeName": place, "volumes": volumes, "containers": [{"volumeMounts": mounts}]});
            let owners = [json!({"kind": kind, "name": "web", "controller": true})];
            let metadata = json!({"namespace": "a", "name": kind, "ownerReferences": owners});
            let pod = json!({"metadata": metadata, "spec": spec});
            put(&format!("pods/a/{kind}"), pod);
        }
        store.view()
    }

    fn report(earlier: &View, live: &View, request: &RestoreRequest) -> RestoreReport {
        let mut report = RestoreReport::default();
        let stranded = Stranded::new(live, live, request.namespace.as_deref());
        stranded.after(earlier).add_to(&mut report, request);
        report
    }

    #[test]
    fn written_host_paths_fail_a_restore_once_their_machine_is_away() {
        let (earlier, request) = (state(&[("n1", "a")], Some("n1")), RestoreRequest::default());
        assert_eq!(
            report(&earlier, &earlier, &request),
            RestoreReport::default()
        );
        for (live, how) in [
            (state(&[("n2", "b")], Some("n2")), "n1, which is deleted"),
            (state(&[("n2", "b")], None), "n1, which is deleted"),
            (state(&[("n1", "b")], Some("n1")), "is another machine"),
        ] {
            let RestoreReport {
                failed, skipped, ..
            } = report(&earlier, &live, &request);
            let objects = failed.iter().chain(&skipped).map(|it| &*it.object);
            let expected = ["claim a/db", "StatefulSet a/web", "DaemonSet a/web"];
            assert!(
                objects.eq(expected.map(|it| format!("the data of {it}"))),
                "{failed:?}"
            );
            assert_eq!(failed.len(), 2);
            assert!(failed.iter().all(|it| it.note.contains(how)), "{failed:?}");
        }
    }

    #[test]
    fn a_claim_without_a_known_machine_fails_unless_it_is_allowed_or_out_of_scope() {
        let (earlier, live) = (state(&[("n1", "a")], None), state(&[("n2", "b")], None));
        for (request, expected) in [
            (json!({}), (1, 0)),
            (json!({"allowEmptyVolumes": true}), (0, 1)),
            (json!({"namespace": "b"}), (0, 0)),
        ] {
            let report = report(&earlier, &live, &serde_json::from_value(request).unwrap());
            assert_eq!((report.failed.len(), report.skipped.len()), expected);
        }
    }
}
