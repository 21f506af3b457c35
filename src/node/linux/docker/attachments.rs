//! Translates what device plug-ins add to a container for the Docker engine.

use bollard::models::{DeviceMapping, HostConfig};
use kagero_agent::devices::{Attachments, DeviceFile, Owner};

/// Fails for what the engine cannot be told.
pub(super) fn attach(config: &mut HostConfig, attachments: Attachments) -> Result<(), String> {
    if let Some(hook) = attachments.hooks.first() {
        return Err(format!(
            "a CDI device has the hook {}, which Docker cannot be given: use --runtime kagero",
            hook.path
        ));
    }
    if !attachments.devices.is_empty() {
        config.devices = Some(
            attachments
                .devices
                .into_iter()
                .map(mapping)
                .collect::<Result<_, _>>()?,
        );
    }
    if !attachments.annotations.is_empty() {
        config.annotations = Some(attachments.annotations.into_iter().collect());
    }
    Ok(())
}

/// The engine gives the file the numbers, the mode and the owner that it has on the host.
fn mapping(device: DeviceFile) -> Result<DeviceMapping, String> {
    if matches!(device.owner, Owner::Given(uid, gid) if uid.or(gid).is_some())
        || device.access.is_empty()
    {
        return Err(format!(
            "the device {} has an owner of its own or no permissions, which Docker cannot be given: use --runtime kagero",
            device.path
        ));
    }
    Ok(DeviceMapping {
        path_on_host: Some(device.host_path),
        path_in_container: Some(device.path),
        cgroup_permissions: Some(device.access),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_engine_gets_devices_and_is_not_left_to_ignore_a_hook() {
        let mut attachments = Attachments::default();
        attachments.add_device(DeviceFile::new("/dev/card", "/dev/dri/card1", "rw").unwrap());
        let mut config = HostConfig::default();
        attach(&mut config, attachments.clone()).unwrap();
        let device = json!({"PathOnHost": "/dev/dri/card1", "PathInContainer": "/dev/card", "CgroupPermissions": "rw"});
        assert_eq!(json!(config), json!({"Devices": [device]}));
        attachments.hooks.push(
            serde_json::from_value(json!({"hookName": "createContainer", "path": "/bin/hook"}))
                .unwrap(),
        );
        assert!(
            attach(&mut config, attachments)
                .unwrap_err()
                .contains("/bin/hook")
        );
    }
}
