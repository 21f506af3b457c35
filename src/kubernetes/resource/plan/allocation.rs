//! Allocates the addresses and node ports of a Service, in the transaction that writes the Service.
//!
//! Each allocated address or port has its own key in the store. The transaction that allocates an address or port
//! requires that the key is absent. So two Services never get the same address or port, even if different nodes planned
//! the requests. The transaction that removes the Service, or changes the Service's type, removes the key too.
//!
//! An address is stored as `networking.k8s.io/v1 IPAddress`, which clients can read. The keys of node ports are not
//! visible in the API.

mod families;
mod pool;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bytes::Bytes;
use kagero_store::{Compare, Operation, Transaction, View};
use pool::{Pool, ranges};
use serde_json::{Value, json};

use super::super::defaults::service::{has_health_check, has_node_ports};
use super::super::ip_range::Range;
use super::super::kinds::registry::KindInfo;
use super::super::request::{PlanInputs, Status, names, time};
use super::super::schema::json::{ensure_object, items_mut};
use super::super::validate::Causes;
use super::super::validate::service::family_of;
use super::{Context, codec};
pub use pool::{SERVICE_RANGE, first_service_address};

/// The store key of an IPAddress is this prefix, followed by the address.
pub(super) const ADDRESS_KEY_PREFIX: &str = "ipaddresses.networking.k8s.io//";
/// The store key of an allocated node port is this prefix, followed by the port number.
pub(super) const NODE_PORT_KEY_PREFIX: &str = "nodeports//";

/// The label, and its value, of the IPAddresses that are written together with their Services.
const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
const MANAGER: &str = "ipallocator.k8s.io";

/// The addresses and ports that are allocated or released when a Service is written.
#[derive(Debug, Default)]
pub(super) struct AllocationChanges {
    /// The store keys to create, each with its value.
    allocated: Vec<(String, Bytes)>,
    /// The store keys that must be absent afterwards.
    released: Vec<String>,
}

impl AllocationChanges {
    /// Adds these changes to the transaction that writes the Service.
    pub(super) fn add_to(self, transactions: &mut [Transaction]) {
        let Some(transaction) = transactions.first_mut() else {
            return;
        };
        for (key, value) in self.allocated {
            // Revision 0 requires that the key is absent.
            transaction.compare.push(Compare {
                key: key.clone(),
                mod_revision: 0,
            });
            transaction.operations.push(Operation::Put { key, value });
        }
        transaction.operations.retain(
            |operation| !matches!(operation, Operation::Put { key, .. } if self.released.contains(key)),
        );
        transaction.operations.extend(deletions(self.released));
    }
}

/// The operations that release all addresses and ports of an object that is removed.
pub(super) fn release(
    kind: &KindInfo<'_>,
    object: &Value,
) -> impl Iterator<Item = Operation> + use<> {
    deletions(allocated_keys(kind, object))
}

fn deletions(keys: impl IntoIterator<Item = String>) -> impl Iterator<Item = Operation> {
    keys.into_iter().map(|key| Operation::Delete { key })
}

/// Allocates the addresses and node ports that a valid Service still needs, and sets them in its spec. `current` is the
/// stored version of the Service, if any. Of the other kinds, only an IPAddress causes a change: see [`release_copy`].
///
/// # Errors
/// 422 if a requested address or port is taken or out of range; 500 if no address or port is free.
pub(super) fn allocate(
    ctx: &Context<'_>,
    service: &mut Value,
    current: Option<&Value>,
    inputs: &mut PlanInputs<'_>,
) -> Result<AllocationChanges, Status> {
    if ctx.kind.built_in_kind() != "Service" {
        return Ok(release_copy(ctx, service));
    }
    let old_keys = current.map_or_else(BTreeSet::new, |current| allocated_keys(ctx.kind, current));
    let mut causes = Causes::default();
    let mut pool = Pool::new(ctx.view, &old_keys, inputs.entropy);
    let spec = ensure_object(service, "spec");
    if spec["type"] != "ExternalName" {
        let ranges = ranges(ctx.view);
        let old_spec = current.map(|current| &current["spec"]);
        families::set_families(spec, old_spec, &pool::families(&ranges), &mut causes);
        if causes.is_empty() {
            allocate_addresses(spec, &ranges, &mut pool, &mut causes)?;
        }
    }
    if has_node_ports(spec) {
        allocate_node_ports(spec, &mut pool, &mut causes)?;
    }
    if has_health_check(spec) {
        allocate_health_check_port(spec, &mut pool, &mut causes)?;
    }
    if !causes.is_empty() {
        let name = service["metadata"]["name"].as_str().unwrap_or_default();
        return Err(Status::invalid(ctx.kind, name, &causes));
    }
    let new_keys = allocated_keys(ctx.kind, service);
    let added_keys = new_keys.difference(&old_keys);
    Ok(AllocationChanges {
        allocated: added_keys
            .map(|key| (key.clone(), allocation_record(key, service, inputs)))
            .collect(),
        released: old_keys.difference(&new_keys).cloned().collect(),
    })
}

/// Releases an IPAddress that has the allocator's label although its Service has another address, or does not exist. It
/// is a copy from another cluster, and would block its address for ever. Kubernetes accepts and deletes it too.
fn release_copy(ctx: &Context<'_>, object: &Value) -> AllocationChanges {
    let (mut changes, meta) = (AllocationChanges::default(), &object["metadata"]);
    if ctx.kind.built_in_kind() == "IPAddress"
        && meta["labels"][MANAGED_BY] == MANAGER
        && service_using(ctx.view, ctx.kind, object).is_none()
    {
        let name = meta["name"].as_str().unwrap_or_default();
        changes.released.push(ctx.kind.key(None, name));
        ctx.warn(format!(
            "no Service has the address {name}, so this IPAddress is not kept; to reserve the address, leave out the label {MANAGED_BY}"
        ));
    }
    changes
}

/// The keys of all addresses and ports that are allocated to an object.
pub(super) fn allocated_keys(kind: &KindInfo<'_>, object: &Value) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    if kind.built_in_kind() != "Service" {
        return keys;
    }
    let spec = &object["spec"];
    let addresses = spec["clusterIPs"].as_array().into_iter().flatten();
    let addresses = addresses.filter_map(|text| text.as_str()?.parse().ok());
    keys.extend(addresses.map(address_key));
    let mut add_port = |port: &Value| keys.extend(port.as_i64().map(port_key));
    if has_node_ports(spec) {
        let ports = spec["ports"].as_array().into_iter().flatten();
        ports.for_each(|port| add_port(&port["nodePort"]));
    }
    if has_health_check(spec) {
        add_port(&spec["healthCheckNodePort"]);
    }
    keys
}

fn address_key(address: IpAddr) -> String {
    format!("{ADDRESS_KEY_PREFIX}{address}")
}

pub(super) fn port_key(port: i64) -> String {
    format!("{NODE_PORT_KEY_PREFIX}{port}")
}

/// The value to store under the key of an address or port. It names the Service that holds the address or port.
fn allocation_record(key: &str, service: &Value, inputs: &mut PlanInputs<'_>) -> Bytes {
    let (namespace, name) = (
        &service["metadata"]["namespace"],
        &service["metadata"]["name"],
    );
    let owner = json!({"resource": "services", "namespace": namespace, "name": name});
    let Some(address) = key.strip_prefix(ADDRESS_KEY_PREFIX) else {
        return codec::encode(&json!({"metadata": {}, "parentRef": owner}));
    };
    let family = address.parse().map_or("", family_of);
    codec::encode(&json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IPAddress",
        "metadata": {
            "name": address,
            "uid": names::uid(inputs.entropy),
            "creationTimestamp": time::text(inputs.now),
            "generation": 1,
            "labels": {
                "ipaddress.kubernetes.io/ip-family": family,
                MANAGED_BY: MANAGER,
            },
        },
        "spec": {"parentRef": owner},
    }))
}

/// Returns `namespace/name` of the Service that uses an IPAddress, if any. An IPAddress in use must not be deleted,
/// because then another Service could get the address.
pub(super) fn service_using(view: &View, kind: &KindInfo<'_>, object: &Value) -> Option<String> {
    let parent = &object["spec"]["parentRef"];
    if kind.built_in_kind() != "IPAddress" || parent["resource"] != "services" {
        return None;
    }
    let owner = format!(
        "{}/{}",
        parent["namespace"].as_str()?,
        parent["name"].as_str()?
    );
    let record = view.get(&format!("services/{owner}"))?;
    let service: Value = serde_json::from_slice(&record.value).ok()?;
    let addresses = service["spec"]["clusterIPs"].as_array()?;
    addresses
        .contains(&object["metadata"]["name"])
        .then_some(owner)
}

/// Allocates one address for each of the Service's IP families, unless the Service is headless.
fn allocate_addresses(
    spec: &mut Value,
    ranges: &[Range],
    pool: &mut Pool<'_>,
    causes: &mut Causes,
) -> Result<(), Status> {
    let mut cluster_ips = spec["clusterIPs"].as_array().cloned().unwrap_or_default();
    if cluster_ips.first().is_some_and(|first| first == "None") {
        return Ok(());
    }
    let families = spec["ipFamilies"].as_array().cloned().unwrap_or_default();
    for (index, family) in families.iter().enumerate() {
        if let Some(text) = cluster_ips.get(index) {
            let address = text.as_str().and_then(|text| text.parse().ok());
            let refusal = address.and_then(|address| pool.claim_address(address, ranges));
            if let Some(why) = refusal {
                let text = text.as_str().unwrap_or_default();
                let detail = format!("failed to allocate IP {text}: {why}");
                causes.invalid("spec.clusterIPs", &spec["clusterIPs"], &detail);
            }
        } else {
            let ranges_of_family = ranges.iter().filter(|range| range.family() == family);
            let address = ranges_of_family
                .into_iter()
                .find_map(|range| pool.allocate_address(range));
            let range_full_error =
                || Status::internal("failed to allocate a serviceIP: range is full");
            cluster_ips.push(json!(address.ok_or_else(range_full_error)?.to_string()));
        }
    }
    spec["clusterIP"] = cluster_ips.first().cloned().unwrap_or_default();
    spec["clusterIPs"] = cluster_ips.into();
    Ok(())
}

/// Allocates a node port for each port of the Service. Ports that differ only in protocol, such as 53/TCP and 53/UDP,
/// get the same node port.
fn allocate_node_ports(
    spec: &mut Value,
    pool: &mut Pool<'_>,
    causes: &mut Causes,
) -> Result<(), Status> {
    let mut node_port_by_service_port: BTreeMap<i64, i64> = BTreeMap::new();
    // The pairs (protocol, node port) that this Service uses.
    let mut used_node_ports: BTreeSet<(String, i64)> = BTreeSet::new();
    let protocol = |port: &Value| port["protocol"].as_str().unwrap_or_default().to_owned();
    for (index, port) in items_mut(spec, "ports").enumerate() {
        let Some(requested) = port["nodePort"].as_i64() else {
            continue;
        };
        if let Some(why) = pool.claim_port(requested) {
            let path = format!("spec.ports[{index}].nodePort");
            causes.invalid(path, &port["nodePort"], &why);
        }
        used_node_ports.insert((protocol(port), requested));
        node_port_by_service_port.insert(port["port"].as_i64().unwrap_or(0), requested);
    }
    if spec["type"] == "LoadBalancer" && spec["allocateLoadBalancerNodePorts"] == false {
        return Ok(());
    }
    for port in items_mut(spec, "ports").filter(|port| port["nodePort"].is_null()) {
        let number = port["port"].as_i64().unwrap_or(0);
        let shared_node_port = node_port_by_service_port.get(&number).copied();
        let node_port = match shared_node_port.filter(|shared_node_port| {
            !used_node_ports.contains(&(protocol(port), *shared_node_port))
        }) {
            Some(shared_node_port) => shared_node_port,
            None => pool.allocate_port().ok_or_else(ports_exhausted_error)?,
        };
        used_node_ports.insert((protocol(port), node_port));
        node_port_by_service_port.insert(number, node_port);
        port["nodePort"] = node_port.into();
    }
    Ok(())
}

/// Allocates the port at which load balancers check whether a node has endpoints.
fn allocate_health_check_port(
    spec: &mut Value,
    pool: &mut Pool<'_>,
    causes: &mut Causes,
) -> Result<(), Status> {
    let requested = spec["healthCheckNodePort"].as_i64();
    match requested.filter(|port| *port != 0) {
        Some(requested) => {
            if let Some(why) = pool.claim_port(requested) {
                causes.invalid("spec.healthCheckNodePort", &json!(requested), &why);
            }
        }
        None => {
            spec["healthCheckNodePort"] = pool
                .allocate_port()
                .ok_or_else(ports_exhausted_error)?
                .into();
        }
    }
    Ok(())
}

fn ports_exhausted_error() -> Status {
    Status::internal("failed to allocate a nodePort: range is full")
}
