//! The API definition of Pods.

use serde_json::{Value, json};

use super::{
    AGE_COLUMN, NAME_COLUMN, SUBRESOURCE_VERBS, VERBS, pod_cells, proxy_subresource,
    selectable_field, status_subresource, text_column, wide_column,
};
use crate::defaults;
use crate::kinds::info::{Kind, Rules, SelectableField, Subresource};
use crate::schema::json::{copy_field, is_non_empty_list};
use crate::validate::{self, pod_update};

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
        proxy_subresource("PodProxyOptions"),
        Subresource {
            name: "resize",
            group: "",
            version: "v1",
            kind: "Pod",
            verbs: SUBRESOURCE_VERBS,
        },
        status_subresource("", "Pod"),
    ],
    columns: &[
        NAME_COLUMN,
        text_column("Ready", "Ready containers / all containers"),
        text_column("Status", "Its current state"),
        text_column("Restarts", "How often its containers were restarted"),
        AGE_COLUMN,
        wide_column("IP", "Its address"),
        wide_column("Node", "Node to which it is bound"),
        wide_column(
            "Nominated Node",
            "Node where it will run when other pods have made room",
        ),
        wide_column(
            "Readiness Gates",
            "Readiness gates that are true / all readiness gates",
        ),
    ],
    cells: pod_cells::cells,
    selectable_fields: &[
        selectable_field("spec.nodeName", &["/spec/nodeName"]),
        selectable_field("spec.restartPolicy", &["/spec/restartPolicy"]),
        selectable_field("spec.schedulerName", &["/spec/schedulerName"]),
        selectable_field("spec.serviceAccountName", &["/spec/serviceAccountName"]),
        SelectableField {
            label: "spec.hostNetwork",
            pointers: &["/spec/hostNetwork"],
            value_if_absent: "false",
        },
        selectable_field("status.phase", &["/status/phase"]),
        selectable_field("status.podIP", &["/status/podIP"]),
        selectable_field("status.podIPs", &["/status/podIPs/0/ip"]),
        selectable_field("status.nominatedNodeName", &["/status/nominatedNodeName"]),
    ],
    rules: Rules {
        has_generation: true,
        metadata_through_status: &["annotations", "finalizers", "labels"],
        returns_deleted_object: true,
        pod_spec_pointer: Some("/spec"),
        set_defaults: |object| defaults::pod::spec(&mut object["spec"]),
        prepare_for_create,
        // The server adds the priority fields when a pod is created. A client that sends its original manifest again
        // does not include them, so keep their stored values.
        restore_fields: |new, current| {
            for field in ["priority", "preemptionPolicy", "priorityClassName"] {
                if new["spec"][field].is_null() {
                    copy_field(&mut new["spec"], &current["spec"], field);
                }
            }
            defaults::pod::set_account(&mut new["spec"]);
            // The spec is immutable, so a pod that was stored without divisors stays so.
            if !defaults::pod::lacks_divisors(&current["spec"]) {
                defaults::pod::set_divisors(&mut new["spec"]);
            }
        },
        validate: validate::pod::check,
        validate_update: pod_update::check,
        ..Rules::DEFAULT
    },
};

fn prepare_for_create(object: &mut Value) {
    defaults::pod::set_account(&mut object["spec"]);
    defaults::pod::set_divisors(&mut object["spec"]);
    let qos_class = defaults::pod::quality_of_service(&object["spec"]);
    object["status"] = json!({"phase": "Pending", "qosClass": qos_class});
    if is_non_empty_list(&object["spec"]["schedulingGates"]) {
        object["status"]["conditions"] = json!([{
            "type": "PodScheduled",
            "status": "False",
            "lastTransitionTime": object["metadata"]["creationTimestamp"],
            "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates",
        }]);
    }
}
