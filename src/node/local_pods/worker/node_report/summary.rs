//! Writes a [`Sample`] as the kubelet's `/stats/summary` (`stats/v1alpha1`). A figure that is not known is left out.

use kagero_agent::{Resource, Supply};
use kagero_interfaces::runtime::stats::{ContainerStats, Figure, FiguresByDevice};
use serde_json::{Value, json};

use super::Sample;
use super::series::total;

const MEMORY_FIELDS: [(&str, Figure); 5] = [
    ("usageBytes", Figure::MemoryBytes),
    ("workingSetBytes", Figure::WorkingSetBytes),
    ("rssBytes", Figure::RssBytes),
    ("pageFaults", Figure::PageFaults),
    ("majorPageFaults", Figure::MajorPageFaults),
];
const INTERFACE_FIELDS: [(&str, Figure); 4] = [
    ("rxBytes", Figure::ReceivedBytes),
    ("rxErrors", Figure::ReceiveErrors),
    ("txBytes", Figure::SentBytes),
    ("txErrors", Figure::SendErrors),
];
/// The figures of this device are repeated outside the list of devices.
const DEFAULT_INTERFACE: &str = "eth0";

pub(super) fn summary(sample: &Sample) -> Value {
    let pods: Vec<Value> = sample.pods().map(|one| pod(sample, one)).collect();
    let mut summary = json!({"node": node(sample), "pods": pods});
    remove_nulls(&mut summary);
    summary
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        _ => {}
    }
}

fn time_text(time: jiff::Timestamp) -> String {
    format!("{time:.0}")
}

fn node(sample: &Sample) -> Value {
    let time = time_text(sample.time);
    let amount = |resource| sample.amounts.get(&resource);
    let earlier_nanos = sample.earlier.machine.map(|usage| usage.cpu_nanos);
    json!({
        "nodeName": sample.node,
        "startTime": sample.stats.booted_at.map(time_text),
        "cpu": sample.machine.map(|usage| cpu(sample, Some(usage.cpu_nanos), earlier_nanos)),
        "memory": sample.machine.map(|usage| json!({
            "time": time,
            "availableBytes": amount(Resource::Memory).map(|memory| memory.available),
            "workingSetBytes": usage.memory_bytes,
        })),
        "network": network(sample, &sample.stats.interfaces),
        "fs": on_node_disk(sample, amount(Resource::Disk).map(used)),
        "rlimit": amount(Resource::Pids).map(|pids| {
            json!({"time": time, "maxpid": pids.capacity, "curproc": used(pids)})
        }),
    })
}

fn used(supply: &Supply) -> u64 {
    supply.capacity.saturating_sub(supply.available)
}

fn pod(sample: &Sample, containers: &[ContainerStats]) -> Value {
    let pod = &containers[0].pod;
    let disk_use = sample.disk_usage.get(&pod.uid);
    let container_values = containers.iter().map(|container| {
        let mut value = resources(sample, std::slice::from_ref(container));
        value["name"] = json!(container.name);
        let bytes = disk_use.and_then(|disk_use| disk_use.containers.get(&container.name));
        value["rootfs"] = on_node_disk(sample, bytes.copied());
        value
    });
    let empty_dirs = disk_use.iter().flat_map(|disk_use| &disk_use.volumes);
    let empty_dirs = empty_dirs.map(|(name, bytes)| {
        let mut value = on_node_disk(sample, Some(*bytes));
        value["name"] = json!(name);
        value
    });
    let claims = sample.claims.iter();
    let claims = claims.filter(|(claim, _)| claim.pod_uid == pod.uid);
    let claims = claims.map(|(claim, stats)| {
        json!({
            "time": time_text(sample.time),
            "name": claim.volume,
            "pvcRef": {"name": claim.claim, "namespace": claim.namespace},
            "availableBytes": stats.available_bytes,
            "capacityBytes": stats.capacity_bytes,
            "usedBytes": stats.used_bytes,
            "inodes": stats.inodes,
            "inodesFree": stats.free_inodes,
            "inodesUsed": stats.used_inodes(),
        })
    });
    let mut value = resources(sample, containers);
    value["podRef"] = json!({"name": pod.name, "namespace": pod.namespace, "uid": pod.uid});
    value["containers"] = container_values.collect();
    value["network"] = network(sample, &containers[0].counters.interfaces);
    value["volume"] = empty_dirs.chain(claims).collect();
    value["ephemeral-storage"] =
        on_node_disk(sample, disk_use.map(kagero_agent::PodDiskUse::total));
    value
}

/// The start time, CPU and memory of one container, or of all containers of a pod.
fn resources(sample: &Sample, containers: &[ContainerStats]) -> Value {
    let earlier_nanos = containers.iter().map(|container| {
        let mut pods = sample.earlier.pods.iter();
        let pod = pods.find(|pod| pod.uid == container.pod.uid)?;
        Some(pod.containers.get(&container.name)?.cpu_nanos)
    });
    let mut memory = json!({"time": time_text(sample.time)});
    for (name, figure) in MEMORY_FIELDS {
        memory[name] = json!(total(containers, figure));
    }
    let available_bytes = containers.iter().map(|container| {
        let figures = &container.counters.figures;
        let limit = figures
            .get(&Figure::MemoryLimitBytes)
            .filter(|bytes| **bytes > 0)?;
        Some(limit.saturating_sub(*figures.get(&Figure::WorkingSetBytes)?))
    });
    memory["availableBytes"] = json!(available_bytes.sum::<Option<u64>>());
    json!({
        "startTime": containers.iter().map(|one| one.started_at).min().map(time_text),
        "cpu": cpu(sample, total(containers, Figure::CpuNanos), earlier_nanos.sum()),
        "memory": memory,
    })
}

/// There is no rate if a container has started between the two measurements.
fn cpu(sample: &Sample, nanos: Option<u64>, earlier_nanos: Option<u64>) -> Value {
    let used = nanos.and_then(|nanos| nanos.checked_sub(earlier_nanos?));
    let rate = used.map(|used| (used as f64 / sample.earlier.age.as_secs_f64()) as u64);
    json!({"time": time_text(sample.time), "usageNanoCores": rate, "usageCoreNanoSeconds": nanos})
}

fn network(sample: &Sample, interfaces: &FiguresByDevice) -> Value {
    if interfaces.is_empty() {
        return Value::Null;
    }
    let interface = |name: &str| {
        let figures = interfaces.get(name)?;
        let mut value = json!({"name": name});
        for (field, figure) in INTERFACE_FIELDS {
            value[field] = json!(figures.get(&figure));
        }
        Some(value)
    };
    let mut value = interface(DEFAULT_INTERFACE).unwrap_or_else(|| json!({"name": ""}));
    value["time"] = json!(time_text(sample.time));
    value["interfaces"] = interfaces
        .keys()
        .filter_map(|name| interface(name))
        .collect();
    value
}

/// The figures of something that uses `used_bytes` of the disk on which containers write.
fn on_node_disk(sample: &Sample, used_bytes: Option<u64>) -> Value {
    let disk = sample.amounts.get(&Resource::Disk);
    json!(used_bytes.map(|bytes| json!({
        "time": time_text(sample.time),
        "availableBytes": disk.map(|disk| disk.available),
        "capacityBytes": disk.map(|disk| disk.capacity),
        "usedBytes": bytes,
    })))
}
