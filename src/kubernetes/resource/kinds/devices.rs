//! The API definitions of `resource.k8s.io`. Drivers use this API to offer devices, and pods use it to claim devices.
//! Kagero does not allocate devices yet, so a pod that claims a device is refused. The objects are only validated (in
//! `validate::kept`) and stored.

use serde_json::{Value, json};

use super::{AGE_COLUMN, BASE_KIND, NAME_COLUMN, status_subresource, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name, text_or};
use crate::schema::json::{items_mut, set_default};
use crate::validate::kept;

const GROUP: &str = "resource.k8s.io";

/// The values shared by all kinds in this file.
const BASE_DEVICE_KIND: Kind = Kind {
    group: GROUP,
    rules: Rules {
        metadata_through_status: &[],
        returns_deleted_object: true,
        no_effect_reason: Some("Kagero only keeps it: no devices are given to pods yet"),
        validate: kept::check_required,
        ..Rules::DEFAULT
    },
    ..BASE_KIND
};

pub(super) const CLASS: Kind = Kind {
    kind: "DeviceClass",
    plural: "deviceclasses",
    singular: "deviceclass",
    rules: Rules {
        has_generation: true,
        ..BASE_DEVICE_KIND.rules
    },
    ..BASE_DEVICE_KIND
};

pub(super) const TAINT_RULE: Kind = Kind {
    kind: "DeviceTaintRule",
    plural: "devicetaintrules",
    singular: "devicetaintrule",
    subresources: &[status_subresource(GROUP, "DeviceTaintRule")],
    rules: Rules {
        has_generation: true,
        ..BASE_DEVICE_KIND.rules
    },
    ..BASE_DEVICE_KIND
};

pub(super) const CLAIM: Kind = Kind {
    kind: "ResourceClaim",
    plural: "resourceclaims",
    singular: "resourceclaim",
    namespaced: true,
    subresources: &[status_subresource(GROUP, "ResourceClaim")],
    columns: &[
        NAME_COLUMN,
        text_column("State", "Whether it has devices, and whether pods use them"),
        AGE_COLUMN,
    ],
    cells: |object, now| vec![name(object), json!(claim_state(object)), age(object, now)],
    rules: Rules {
        set_defaults: |object| set_device_request_defaults(object.pointer_mut("/spec/devices")),
        validate: kept::resource_claim,
        validate_update: |new, current, causes| {
            kept::check_immutable(new, current, &["spec"], causes);
        },
        ..BASE_DEVICE_KIND.rules
    },
    ..BASE_DEVICE_KIND
};

pub(super) const CLAIM_TEMPLATE: Kind = Kind {
    kind: "ResourceClaimTemplate",
    plural: "resourceclaimtemplates",
    singular: "resourceclaimtemplate",
    namespaced: true,
    rules: Rules {
        set_defaults: |object| {
            set_device_request_defaults(object.pointer_mut("/spec/spec/devices"));
        },
        validate: kept::resource_claim_template,
        ..CLAIM.rules
    },
    ..BASE_DEVICE_KIND
};

pub(super) const SLICE: Kind = Kind {
    kind: "ResourceSlice",
    plural: "resourceslices",
    singular: "resourceslice",
    columns: &[
        NAME_COLUMN,
        text_column("Node", "The node that has the devices"),
        text_column("Driver", "The driver that offers the devices"),
        text_column("Pool", "The pool that the devices belong to"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        vec![
            name(object),
            text_or(&spec["nodeName"], "<unset>"),
            text_or(&spec["driver"], ""),
            text_or(&spec["pool"]["name"], ""),
            age(object, now),
        ]
    },
    rules: Rules {
        has_generation: true,
        validate: kept::resource_slice,
        validate_update: |new, current, causes| {
            let fields = ["spec.driver", "spec.pool.name", "spec.nodeName"];
            kept::check_immutable(new, current, &fields, causes);
        },
        ..BASE_DEVICE_KIND.rules
    },
    ..BASE_DEVICE_KIND
};

/// Sets the defaults of device requests. A request without a count is for one device.
fn set_device_request_defaults(devices: Option<&mut Value>) {
    fn set_mode_and_count(request: &mut Value) {
        set_default(request, "allocationMode", "ExactCount");
        if request["allocationMode"] == "ExactCount" {
            set_default(request, "count", 1);
        }
    }
    for request in devices
        .into_iter()
        .flat_map(|devices| items_mut(devices, "requests"))
    {
        if let Some(exact_request) = request.get_mut("exactly").filter(|value| value.is_object()) {
            set_mode_and_count(exact_request);
        }
        items_mut(request, "firstAvailable").for_each(set_mode_and_count);
    }
}

fn claim_state(claim: &Value) -> String {
    let (status, mut words) = (&claim["status"], Vec::new());
    if !claim["metadata"]["deletionTimestamp"].is_null() {
        words.push("deleted");
    }
    words.push(match status["allocation"] {
        Value::Null => "pending",
        _ => "allocated",
    });
    if status["reservedFor"]
        .as_array()
        .is_some_and(|consumers| !consumers.is_empty())
    {
        words.push("reserved");
    }
    words.join(",")
}
