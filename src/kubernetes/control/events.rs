//! Builds v1 Events that have the same form as the Events of Kubernetes.
//!
//! Repeated Events are not merged here. Each caller decides whether to repeat an Event.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::request::{names, time};
use kagero_resource::{Request, ResourceName, Writer};
use rand::{Rng, RngCore};
use serde_json::json;

/// How serious an Event is: the value of its field `type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Normal operation.
    Normal,
    /// A user may have to act.
    Warning,
}

/// The component that reports an Event, and the object that the Event is about.
#[derive(Clone, Copy, Debug)]
pub struct EventSource<'a> {
    /// `reportingComponent` and `source.component`, e.g. `replicaset-controller`.
    pub component: &'static str,
    /// The involved object's apiVersion.
    pub api_version: &'a str,
    /// The involved object's kind.
    pub kind: &'static str,
    /// The involved object's metadata.
    pub meta: &'a ObjectMeta,
}

impl<'a> EventSource<'a> {
    /// For an object of the core group.
    pub fn core(component: &'static str, kind: &'static str, meta: &'a ObjectMeta) -> Self {
        Self {
            component,
            api_version: "v1",
            kind,
            meta,
        }
    }
}

/// The metadata for an Event about a Node or Namespace of which only the name is at hand.
pub fn named(name: &str) -> ObjectMeta {
    ObjectMeta {
        name: Some(name.to_owned()),
        ..ObjectMeta::default()
    }
}

/// Builds the request that creates an Event about the object in `source`.
///
/// An Event about a cluster-scoped object is created in the namespace `default`. The Event's name is the object's name,
/// a dot, and the time in hexadecimal nanoseconds (client-go, `record.makeEvent`). In the name, the fraction of the
/// second is random, because one reconciliation may write many Events with the same time, and their names must differ.
pub fn event(
    source: EventSource<'_>,
    level: Level,
    reason: &str,
    message: &str,
    now: jiff::Timestamp,
    entropy: &mut dyn RngCore,
) -> Request {
    const NANOS_PER_SECOND: i128 = 1_000_000_000;
    let meta = source.meta;
    let name = meta.name.as_deref().unwrap_or_default();
    let namespace = meta.namespace.as_deref().unwrap_or("default");
    let level = match level {
        Level::Normal => "Normal",
        Level::Warning => "Warning",
    };
    let time = time::text(now);
    let nanos =
        i128::from(now.as_second()) * NANOS_PER_SECOND + entropy.random_range(0..NANOS_PER_SECOND);
    let object = json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {
            "name": names::with_suffix(name, &format!(".{nanos:x}")),
            "namespace": namespace,
        },
        "involvedObject": {
            "apiVersion": source.api_version,
            "kind": source.kind,
            "name": name,
            "namespace": meta.namespace,
            "uid": meta.uid,
            "resourceVersion": meta.resource_version,
        },
        "reason": reason,
        "message": message,
        "type": level,
        "count": 1,
        "firstTimestamp": time,
        "lastTimestamp": time,
        "source": { "component": source.component },
        "reportingComponent": source.component,
        "reportingInstance": "",
    });
    let writer = Writer {
        user: "system:kagero:event-recorder",
    };
    writer.create(ResourceName::new("", "v1", "events"), namespace, object)
}
