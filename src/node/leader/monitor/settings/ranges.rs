//! The address ranges that a cluster really has, whatever its nodes are told. No I/O.

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kagero_pod_network::{Range, Ranges};
use kagero_resource::{Cache, ObjectKey};

use super::super::polling::contact_of;

/// The ServiceCIDR from which Services get their addresses.
const SERVICE_CIDR_NAME: &str = "kubernetes";
/// The prefixes of ranges for 256 nodes.
const USUAL_IPV4_PREFIX: u8 = 16;
const USUAL_IPV6_PREFIX: u8 = 56;

pub(super) fn of_services(cache: &Cache) -> Option<Ranges> {
    let object = cache.get::<ServiceCIDR>(&ObjectKey::new("", SERVICE_CIDR_NAME))?;
    object.spec.as_ref()?.cidrs.as_ref()?.join(",").parse().ok()
}

/// The state has only each node's part. So the value is the saved one while a node has a part of it, and otherwise one
/// from which the oldest node can have its part. `None` if no node has a part.
pub(super) fn of_pods(
    cache: &Cache,
    saved: Option<&String>,
    default: Option<&str>,
) -> Option<String> {
    let owners = || {
        let nodes = cache.list::<Node>();
        nodes.filter_map(|(_, node)| Some((node, part_of(node)?)))
    };
    if let Some(saved) = saved.filter(|saved| owners().any(|(_, part)| has_part(saved, part))) {
        return Some(saved.clone());
    }
    let mut owners: Vec<_> = owners().collect();
    owners.sort_by_key(|(node, _)| node.metadata.creation_timestamp.as_ref().map(|it| it.0));
    let (_, part) = *owners.first()?;
    // The nodes of earlier releases tell their value there too.
    let told = owners
        .iter()
        .filter_map(|(node, _)| contact_of(node)?.pod_cidr);
    let mut candidates = told.chain(default.map(str::to_owned));
    let found = candidates.find(|whole| has_part(whole, part));
    Some(found.unwrap_or_else(|| around(part, of_services(cache))))
}

fn part_of(node: &Node) -> Option<Ranges> {
    let spec = node.spec.as_ref()?;
    let all = spec.pod_cidrs.as_ref().map(|ranges| ranges.join(","));
    all.or_else(|| spec.pod_cidr.clone())?.parse().ok()
}

fn has_part(whole: &str, part: Ranges) -> bool {
    whole.parse::<Ranges>().is_ok_and(|whole| {
        let mut pairs = whole.all().zip(part.all());
        whole.families().eq(part.families())
            && pairs.all(|(whole, part)| whole.contains(part.first()))
    })
}

/// For a cluster whose nodes were all given another value before it was saved: the usual size, or as much of it as the
/// Services leave.
fn around(part: Ranges, services: Option<Ranges>) -> String {
    let is_free = |range: &Range| {
        let mut services = services.into_iter().flat_map(Ranges::all);
        services.all(|it| !it.overlaps(*range))
    };
    let widen = |part: Range| {
        let usual = if part.first().is_ipv4() {
            USUAL_IPV4_PREFIX
        } else {
            USUAL_IPV6_PREFIX
        };
        let mut wider = (usual..part.prefix()).filter_map(|it| Range::around(part.first(), it));
        wider.find(is_free).unwrap_or(part).to_string()
    };
    part.all().map(widen).collect::<Vec<_>>().join(",")
}
