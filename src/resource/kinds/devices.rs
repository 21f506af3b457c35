//! The registry rows of `resource.k8s.io`. Drivers use this API to offer devices, and pods use it to claim devices.
//! Kagero does not allocate devices yet, so a pod that claims a device is refused.

use serde_json::{Value, json};

use super::{AGE, BASE_ROW, NAME, status, text};
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{age, name, text_or};
use crate::resource::schema::json::{items, set_default};
use crate::resource::validate::kept;

const GROUP: &str = "resource.k8s.io";

/// The fields that these rows share.
const DEVICE_ROW: Kind = Kind {
    group: GROUP,
    rules: Rules {
        returns_deleted: true,
        no_effect_reason: Some("Kagero only keeps it: no devices are given to pods yet"),
        validate: kept::required,
        ..Rules::NONE
    },
    ..BASE_ROW
};

pub(super) const CLASS: Kind = Kind {
    kind: "DeviceClass",
    plural: "deviceclasses",
    singular: "deviceclass",
    rules: Rules {
        generation: true,
        ..DEVICE_ROW.rules
    },
    ..DEVICE_ROW
};

pub(super) const TAINT_RULE: Kind = Kind {
    kind: "DeviceTaintRule",
    plural: "devicetaintrules",
    singular: "devicetaintrule",
    subresources: &[status(GROUP, "DeviceTaintRule")],
    rules: Rules {
        generation: true,
        ..DEVICE_ROW.rules
    },
    ..DEVICE_ROW
};

pub(super) const CLAIM: Kind = Kind {
    kind: "ResourceClaim",
    plural: "resourceclaims",
    singular: "resourceclaim",
    namespaced: true,
    subresources: &[status(GROUP, "ResourceClaim")],
    columns: &[
        NAME,
        text("State", "Whether it has devices, and whether pods use them"),
        AGE,
    ],
    cells: |object, now| vec![name(object), json!(state(object)), age(object, now)],
    rules: Rules {
        default: |object| default_requests(object.pointer_mut("/spec/devices")),
        validate: kept::claim,
        validate_update: |new, current, causes| {
            kept::immutable(new, current, &["spec"], causes);
        },
        ..DEVICE_ROW.rules
    },
    ..DEVICE_ROW
};

pub(super) const CLAIM_TEMPLATE: Kind = Kind {
    kind: "ResourceClaimTemplate",
    plural: "resourceclaimtemplates",
    singular: "resourceclaimtemplate",
    namespaced: true,
    rules: Rules {
        default: |object| default_requests(object.pointer_mut("/spec/spec/devices")),
        validate: kept::claim_template,
        ..CLAIM.rules
    },
    ..DEVICE_ROW
};

pub(super) const SLICE: Kind = Kind {
    kind: "ResourceSlice",
    plural: "resourceslices",
    singular: "resourceslice",
    columns: &[
        NAME,
        text("Node", "The node that has the devices"),
        text("Driver", "The driver that offers the devices"),
        text("Pool", "The pool that the devices belong to"),
        AGE,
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
        generation: true,
        validate: kept::slice,
        validate_update: |new, current, causes| {
            let fields = ["spec.driver", "spec.pool.name", "spec.nodeName"];
            kept::immutable(new, current, &fields, causes);
        },
        ..DEVICE_ROW.rules
    },
    ..DEVICE_ROW
};

/// Sets the defaults of device requests. A request without a count is for one device.
fn default_requests(devices: Option<&mut Value>) {
    fn default_request(request: &mut Value) {
        set_default(request, "allocationMode", "ExactCount");
        if request["allocationMode"] == "ExactCount" {
            set_default(request, "count", 1);
        }
    }
    for request in devices
        .into_iter()
        .flat_map(|devices| items(devices, "requests"))
    {
        if let Some(exactly) = request.get_mut("exactly").filter(|value| value.is_object()) {
            default_request(exactly);
        }
        items(request, "firstAvailable").for_each(default_request);
    }
}

fn state(claim: &Value) -> String {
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
        .is_some_and(|users| !users.is_empty())
    {
        words.push("reserved");
    }
    words.join(",")
}
