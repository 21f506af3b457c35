//! The registry row of Pods.

use serde_json::{Value, json};

use super::{AGE, NAME, SUBRESOURCE_VERBS, VERBS, field, pod_cells, proxy, status, text, wide};
use crate::resource::defaults;
use crate::resource::kinds::row::{Kind, Rules, SelectableField, Subresource};
use crate::resource::schema::json::{copy_field, is_non_empty_list};
use crate::resource::validate::{self, pod_update};

pub(super) const KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "Pod",
    plural: "pods",
    singular: "pod",
    short_names: &["po"],
    categories: &["all"],
    namespaced: true,
    verbs: VERBS,
    subresources: &[
        Subresource {
            name: "attach",
            group: "",
            version: "v1",
            kind: "PodAttachOptions",
            verbs: &["create", "get"],
        },
        Subresource {
            name: "binding",
            group: "",
            version: "v1",
            kind: "Binding",
            verbs: &["create"],
        },
        Subresource {
            name: "ephemeralcontainers",
            group: "",
            version: "v1",
            kind: "Pod",
            verbs: SUBRESOURCE_VERBS,
        },
        Subresource {
            name: "eviction",
            group: "policy",
            version: "v1",
            kind: "Eviction",
            verbs: &["create"],
        },
        Subresource {
            name: "exec",
            group: "",
            version: "v1",
            kind: "PodExecOptions",
            verbs: &["create", "get"],
        },
        Subresource {
            name: "log",
            group: "",
            version: "v1",
            kind: "Pod",
            verbs: &["get"],
        },
        Subresource {
            name: "portforward",
            group: "",
            version: "v1",
            kind: "PodPortForwardOptions",
            verbs: &["create", "get"],
        },
        proxy("PodProxyOptions"),
        Subresource {
            name: "resize",
            group: "",
            version: "v1",
            kind: "Pod",
            verbs: SUBRESOURCE_VERBS,
        },
        status("", "Pod"),
    ],
    columns: &[
        NAME,
        text("Ready", "Ready containers / all containers"),
        text("Status", "Its current state"),
        text("Restarts", "How often its containers were restarted"),
        AGE,
        wide("IP", "Its address"),
        wide("Node", "Node to which it is bound"),
        wide(
            "Nominated Node",
            "Node where it will run when other pods have made room",
        ),
        wide(
            "Readiness Gates",
            "Readiness gates that are true / all readiness gates",
        ),
    ],
    cells: pod_cells::cells,
    fields: &[
        field("spec.nodeName", &["/spec/nodeName"]),
        field("spec.restartPolicy", &["/spec/restartPolicy"]),
        field("spec.schedulerName", &["/spec/schedulerName"]),
        field("spec.serviceAccountName", &["/spec/serviceAccountName"]),
        SelectableField {
            label: "spec.hostNetwork",
            pointers: &["/spec/hostNetwork"],
            absent: "false",
        },
        field("status.phase", &["/status/phase"]),
        field("status.podIP", &["/status/podIP"]),
        field("status.podIPs", &["/status/podIPs/0/ip"]),
        field("status.nominatedNodeName", &["/status/nominatedNodeName"]),
    ],
    rules: Rules {
        generation: true,
        returns_deleted: true,
        pod_spec: Some("/spec"),
        default: |object| defaults::pod::spec(&mut object["spec"]),
        prepare,
        // Admission added these fields when the pod was created, so they are missing if a client resends its manifest.
        restore_fields: |new, current| {
            for field in ["priority", "preemptionPolicy", "priorityClassName"] {
                if new["spec"][field].is_null() {
                    copy_field(&mut new["spec"], &current["spec"], field);
                }
            }
        },
        validate: |object, causes| validate::pod::spec(&object["spec"], "spec", causes),
        validate_update: pod_update::check,
        ..Rules::NONE
    },
};

fn prepare(object: &mut Value) {
    let class = defaults::pod::quality_of_service(&object["spec"]);
    object["status"] = json!({"phase": "Pending", "qosClass": class});
    if is_non_empty_list(&object["spec"]["schedulingGates"]) {
        object["status"]["conditions"] = json!([{
            "type": "PodScheduled",
            "status": "False",
            "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates",
        }]);
    }
}
