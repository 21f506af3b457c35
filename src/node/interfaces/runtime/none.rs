//! [`NoRuntime`]: `--runtime none`.

use std::time::Duration;

use async_trait::async_trait;
use kagero_agent::{ContainerSpec, Inventory, Limits, PodRef, PodUsage, SandboxSpec, Volume};
use tokio::sync::watch;

use super::{
    ContainerRuntime, ListError, LogError, LogPieces, LogQuery, PullError, RemoveError,
    ResizeError, RuntimeVersion, SandboxError, StartError, StartedContainer, StartedSandbox,
    StopError, VersionError, VolumeError,
};
use crate::exec::{AttachSpec, Exec, ExecError, ExecSpec};

const REFUSAL: &str = "this node has --runtime none";

/// The runtime of a member that only serves the control plane. It has nothing, and refuses to make anything.
#[derive(Default)]
pub struct NoRuntime {
    changes: watch::Sender<u64>,
}

#[async_trait(?Send)]
impl ContainerRuntime for NoRuntime {
    fn name(&self) -> &'static str {
        "none"
    }

    fn runs_pods(&self) -> bool {
        false
    }

    async fn version(&self) -> Result<RuntimeVersion, VersionError> {
        Ok(RuntimeVersion {
            runtime: self.name().into(),
            kernel: String::new(),
            os_image: String::new(),
        })
    }

    fn changed(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    async fn write_volumes(&self, _: &PodRef, _: &[Volume]) -> Result<(), VolumeError> {
        Err(VolumeError::Write {
            volume: String::new(),
            reason: REFUSAL.into(),
        })
    }

    async fn list(&self) -> Result<Inventory, ListError> {
        Ok(Inventory::default())
    }

    async fn remove_pod(&self, _: &str) -> Result<(), RemoveError> {
        Ok(())
    }

    async fn start_sandbox(&self, _: &SandboxSpec) -> Result<StartedSandbox, SandboxError> {
        Err(SandboxError::Engine(REFUSAL.into()))
    }

    async fn remove_sandbox(&self, _: &str) -> Result<(), RemoveError> {
        Ok(())
    }

    async fn start_container(&self, _: &ContainerSpec) -> Result<StartedContainer, StartError> {
        Err(StartError::Engine(REFUSAL.into()))
    }

    async fn stop_container(&self, _: &str, _: Duration) -> Result<(), StopError> {
        Ok(())
    }

    async fn resize_container(&self, _: &str, _: Limits) -> Result<(), ResizeError> {
        Ok(())
    }

    async fn remove_container(&self, _: &str) -> Result<(), RemoveError> {
        Ok(())
    }

    async fn find_image(&self, _: &str) -> Result<Option<String>, ListError> {
        Ok(None)
    }

    async fn pull_image(&self, _: &str, _: &[Vec<u8>]) -> Result<String, PullError> {
        Err(PullError::Unavailable(REFUSAL.into()))
    }

    async fn open_log(&self, id: &str, _: &LogQuery) -> Result<LogPieces, LogError> {
        Err(LogError::NotFound(id.into()))
    }

    async fn exec(&self, id: &str, _: &ExecSpec) -> Result<Exec, ExecError> {
        Err(ExecError::NotRunning(id.into()))
    }

    async fn attach(&self, id: &str, _: &AttachSpec) -> Result<Exec, ExecError> {
        Err(ExecError::NotRunning(id.into()))
    }

    async fn connect(&self, id: &str, _: u16) -> Result<Exec, ExecError> {
        Err(ExecError::NotRunning(id.into()))
    }

    async fn usage(&self) -> Result<Vec<PodUsage>, ListError> {
        Ok(Vec::new())
    }
}
