//! Runs this program in a helper container that shares the host's PID and network namespaces. `commands/cli/helper.rs` uses the
//! helper to set up the pods' network for a user who is not root but may use Docker.

use bollard::models::{ContainerCreateBody, HostConfig, HostConfigCgroupnsModeEnum};
use futures::StreamExt;
use kagero_interfaces::runtime::SandboxError;

use super::{DockerRuntime, errors};
use crate::node_network::NETWORK_CAPABILITIES;

impl DockerRuntime {
    /// Runs this program as root, with these arguments and with the capabilities that the pods' network needs. Returns
    /// when the program has ended; the engine then removes the container. The container keeps running if this call is
    /// cancelled.
    pub async fn run_helper(&self, arguments: Vec<String>) -> Result<(), SandboxError> {
        let host_mode = || Some("host".to_owned());
        let capabilities = NETWORK_CAPABILITIES
            .iter_names()
            .map(|(name, _)| name.to_owned());
        let security_options = ["apparmor=unconfined", "label=disable"];
        let body = ContainerCreateBody {
            image: Some(self.pause_image().await?),
            entrypoint: Some(vec![self.options.program.path_in_image()]),
            cmd: Some(arguments),
            host_config: Some(HostConfig {
                network_mode: host_mode(),
                pid_mode: host_mode(),
                ipc_mode: host_mode(),
                uts_mode: host_mode(),
                userns_mode: host_mode(),
                cgroupns_mode: Some(HostConfigCgroupnsModeEnum::HOST),
                cap_add: Some(capabilities.collect()),
                security_opt: Some(security_options.map(str::to_owned).into()),
                auto_remove: Some(true),
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        };
        let to_sandbox_error = |error| errors::to_sandbox_error(&error);
        let created = self.docker.create_container(None, body).await;
        let id = created.map_err(to_sandbox_error)?.id;
        let started = self.docker.start_container(&id, None).await;
        started.map_err(to_sandbox_error)?;
        // The response is an exit code or "no such container". Both mean that the container has ended.
        self.docker.wait_container(&id, None).next().await;
        Ok(())
    }
}
