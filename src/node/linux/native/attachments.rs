//! Translates what device plug-ins add to a container into the types of the crate `kagero-containers`.

use kagero_agent::devices::{Attachments, Owner};
use kagero_containers::{ContainerDescription, DeviceOwner, Hook, HostDevice};

pub(super) fn attach(description: &mut ContainerDescription, attachments: Attachments) {
    let devices = attachments.devices.into_iter().map(|device| HostDevice {
        destination: device.path.into(),
        source: device.host_path.into(),
        access: device.access,
        number: device.number,
        mode: device.mode,
        owner: match device.owner {
            Owner::AsOnHost => DeviceOwner::AsOnHost,
            Owner::Given(uid, gid) => DeviceOwner::Given(uid, gid),
        },
    });
    description.devices.extend(devices);
    for hook in attachments.hooks {
        let of_stage = description.hooks.entry(hook.hook_name).or_default();
        of_stage.push(Hook {
            path: hook.path,
            args: hook.args,
            env: hook.env,
            timeout: hook.timeout,
        });
    }
    for (key, value) in attachments.annotations {
        // The labels say whose container it is.
        description.labels.entry(key).or_insert(value);
    }
}
