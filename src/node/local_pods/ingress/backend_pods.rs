//! The pods to which a proxy connects for a backend of an Ingress.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ServicePort, ServiceSpec};
use k8s_openapi::api::networking::v1::IngressServiceBackend;
use kagero_ingress::{Pods, Prospect};
use kagero_resource::cache::sleep::WAKE_TIME_MAX;

use crate::services::slices::Slice;

/// The port of its Service that a backend means, by name or else by number.
pub(crate) fn port_of<'a>(
    service: &'a ServiceSpec,
    backend: &IngressServiceBackend,
) -> Option<&'a ServicePort> {
    let wanted = backend.port.as_ref()?;
    service.ports.iter().flatten().find(|it| match wanted.name {
        Some(_) => it.name == wanted.name,
        None => Some(it.port) == wanted.number,
    })
}

/// The pods at a port. The endpoints are those that are ready, or else the terminating ones that still serve, and at most
/// `count_max`.
pub(crate) fn pods_at(
    service: Option<&ServiceSpec>,
    slices: &[Arc<Slice>],
    port: &str,
    count_max: usize,
) -> Pods {
    // A pod appears in one slice per IP family of its Service. Only the first family is used.
    let family = service.and_then(|it| it.ip_families.as_ref()?.first());
    let family = family.filter(|family| slices.iter().any(|it| it.address_type == **family));
    let slices = slices
        .iter()
        .filter(|it| family.is_none_or(|family| it.address_type == *family));
    let (mut ready, mut terminating) = (BTreeSet::new(), BTreeSet::new());
    let mut is_coming = slices.clone().any(|slice| slice.awaits_pod);
    let may_sleep = slices.clone().any(|slice| slice.may_sleep);
    let mut fingerprint = DefaultHasher::new();
    for slice in slices {
        let found = slice.ports_named(port).first();
        let Some(port) = found.and_then(|port| u16::try_from(port.port?).ok()) else {
            continue;
        };
        for endpoint in &slice.endpoints {
            (endpoint.address, endpoint.is_terminating).hash(&mut fingerprint);
            is_coming |= !endpoint.is_terminating;
            let list = match (endpoint.is_ready, endpoint.is_serving) {
                (true, _) => &mut ready,
                (false, true) => &mut terminating,
                (false, false) => continue,
            };
            if list.len() < count_max {
                list.insert(SocketAddr::new(endpoint.address, port));
            }
        }
    }
    let (addresses, prospect) = match (ready.is_empty(), is_coming) {
        (false, _) => (ready, Prospect::Ready),
        (true, true) => (terminating, Prospect::Coming),
        (true, false) => (terminating, Prospect::Nobody),
    };
    Pods {
        endpoints: addresses.iter().map(ToString::to_string).collect(),
        prospect,
        fingerprint: fingerprint.finish(),
        wake_time: may_sleep.then_some(WAKE_TIME_MAX),
    }
}
