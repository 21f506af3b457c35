//! Turns the mounter's calls into gRPC, and the drivers' answers back.

use std::path::Path;
use std::time::Duration;

use kagero_csi::calls::{Ability, Call, Driver, Fault, FaultKind, Gauge, Mounting, Step};
use kagero_csi::report::DriverInfo;
use kagero_plugins::grpc::{self, Code, Error, Message};
use kagero_plugins::storage as csi;

use crate::runtime::stats::FileSystemStats;

/// The time limit of each call of a registration. A node's report waits for its first round.
const REGISTRATION_LIMIT: Duration = Duration::from_secs(10);

async fn ask<A: Message + Default>(
    endpoint: &str,
    method: &str,
    request: &impl Message,
    limit: Duration,
) -> Result<A, Error> {
    grpc::call(
        Path::new(endpoint),
        &format!("{}{method}", csi::NODE_SERVICE),
        request,
        limit,
    )
    .await
}

pub(super) async fn register(socket: &Path) -> Result<Option<Driver>, String> {
    let plugin: csi::PluginInfo = grpc::call(socket, csi::GET_INFO, &(), REGISTRATION_LIMIT)
        .await
        .map_err(|error| {
            format!("GetInfo: {error}. If its driver is uninstalled, remove that file")
        })?;
    if plugin.kind != csi::CSI_PLUGIN {
        return Ok(None);
    }
    let endpoint = if plugin.endpoint.is_empty() {
        socket.to_string_lossy().into_owned()
    } else {
        plugin.endpoint.clone()
    };
    let driver = describe(&plugin, endpoint)
        .await
        .map_err(|why| format!("the driver {:.80}: {why}", plugin.name));
    let status = csi::RegistrationStatus {
        plugin_registered: driver.is_ok(),
        error: driver.clone().err().unwrap_or_default(),
    };
    let told = grpc::call::<()>(socket, csi::NOTIFY, &status, REGISTRATION_LIMIT).await;
    // A registrar that is refused exits, and may not answer.
    let driver = driver?;
    told.map_err(|error| format!("NotifyRegistrationStatus: {error}"))?;
    Ok(Some(driver))
}

async fn describe(plugin: &csi::PluginInfo, endpoint: String) -> Result<Driver, String> {
    if !plugin
        .supported_versions
        .iter()
        .any(|version| version.trim_start_matches('v').starts_with("1."))
    {
        return Err("it does not speak CSI 1.x".to_owned());
    }
    let node: csi::NodeInfo = ask(&endpoint, "NodeGetInfo", &(), REGISTRATION_LIMIT)
        .await
        .map_err(|error| format!("NodeGetInfo: {error}"))?;
    let listed: csi::Capabilities = ask(&endpoint, "NodeGetCapabilities", &(), REGISTRATION_LIMIT)
        .await
        .map_err(|error| format!("NodeGetCapabilities: {error}"))?;
    let info = DriverInfo {
        node_id: node.node_id,
        volumes_max: (node.max_volumes_per_node > 0)
            .then(|| i32::try_from(node.max_volumes_per_node).unwrap_or(i32::MAX)),
        topology: node.accessible_topology.map_or_default(|it| it.segments),
    };
    info.check(&plugin.name)?;
    let is_listed = |ability: &Ability| {
        listed
            .capabilities
            .iter()
            .filter_map(|it| it.rpc.as_ref())
            .any(|rpc| rpc.number == *ability as i32)
    };
    let abilities = Ability::ALL.into_iter().filter(is_listed).collect();
    Ok(Driver {
        name: plugin.name.clone(),
        endpoint,
        info,
        abilities,
    })
}

fn capability(mounting: &Mounting) -> csi::VolumeCapability {
    csi::VolumeCapability {
        mount: Some(csi::MountVolume {
            fs_type: mounting.fs_type.clone(),
            mount_flags: mounting.flags.clone(),
            volume_mount_group: mounting.group.map_or_default(|group| group.to_string()),
        }),
        access_mode: Some(csi::Numbered {
            number: mounting.mode as i32,
        }),
    }
}

pub(super) async fn send(driver: &Driver, call: Call, limit: Duration) -> Result<(), Fault> {
    let (endpoint, method) = (driver.endpoint.as_str(), call.step.method());
    let (volume_id, staging_target_path) = (call.handle, call.staging.unwrap_or_default());
    let answer: Result<(), Error> = match call.step {
        Step::Stage(mounting) => {
            let request = csi::StageRequest {
                volume_id,
                staging_target_path,
                volume_capability: Some(capability(&mounting)),
                publish_context: mounting.publish_context,
                secrets: mounting.secrets.0,
                volume_context: mounting.volume_context,
            };
            ask(endpoint, method, &request, limit).await
        }
        Step::Publish {
            target,
            mounting,
            read_only,
            ..
        } => {
            let request = csi::PublishRequest {
                volume_id,
                staging_target_path,
                target_path: target,
                readonly: read_only,
                volume_capability: Some(capability(&mounting)),
                publish_context: mounting.publish_context,
                secrets: mounting.secrets.0,
                volume_context: mounting.volume_context,
            };
            ask(endpoint, method, &request, limit).await
        }
        Step::Expand { .. } if !driver.can(Ability::Expand) => Err(Error::status(
            Code::Unimplemented,
            "the driver cannot grow file systems",
        )),
        Step::Expand {
            target,
            mounting,
            bytes,
        } => {
            let request = csi::ExpandRequest {
                volume_id,
                staging_target_path,
                volume_path: target,
                capacity_range: Some(csi::CapacityRange {
                    required_bytes: i64::try_from(bytes).unwrap_or(i64::MAX),
                }),
                volume_capability: Some(capability(&mounting)),
                secrets: mounting.secrets.0,
            };
            ask(endpoint, method, &request, limit).await
        }
        Step::Unpublish { target } => {
            ask(
                endpoint,
                method,
                &csi::UnmountRequest {
                    volume_id,
                    path: target,
                },
                limit,
            )
            .await
        }
        Step::Unstage => {
            ask(
                endpoint,
                method,
                &csi::UnmountRequest {
                    volume_id,
                    path: staging_target_path,
                },
                limit,
            )
            .await
        }
    };
    answer.map_err(|error| Fault {
        kind: kind_of(&error),
        message: format!("{method} of the driver {}: {error}", driver.name),
    })
}

/// The codes after which the driver may go on are the kubelet's.
fn kind_of(error: &Error) -> FaultKind {
    match error {
        Error::Status {
            code:
                Code::Canceled
                | Code::DeadlineExceeded
                | Code::Unavailable
                | Code::ResourceExhausted
                | Code::Aborted,
            ..
        } => FaultKind::Unfinished,
        Error::Status { .. } => FaultKind::Refused,
        Error::Unreachable(_) | Error::Timeout(_) | Error::Nonsense(_) => FaultKind::Broken,
    }
}

pub(super) async fn measure(gauge: Gauge, limit: Duration) -> Option<FileSystemStats> {
    let request = csi::StatsRequest {
        volume_id: gauge.handle,
        volume_path: gauge.target,
    };
    let answer = ask::<csi::Stats>(&gauge.endpoint, "NodeGetVolumeStats", &request, limit).await;
    let stats = answer
        .inspect_err(|error| tracing::debug!(%error, request.volume_id, "cannot measure a volume"))
        .ok()?;
    let usage = |unit: i32| {
        let usage = stats.usage.iter().find(|it| it.unit == unit)?;
        Some(
            [usage.total, usage.available, usage.used]
                .map(|amount| u64::try_from(amount).unwrap_or_default()),
        )
    };
    let [capacity_bytes, available_bytes, used_bytes] = usage(csi::BYTES)?;
    let [inodes, free_inodes, _] = usage(csi::INODES).unwrap_or_default();
    Some(FileSystemStats {
        capacity_bytes,
        available_bytes,
        used_bytes,
        inodes,
        free_inodes,
    })
}
