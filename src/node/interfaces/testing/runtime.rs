//! A container runtime that answers calls but runs no containers. Tests can set how long the runtime takes to report
//! its version, to list containers, and to start a sandbox.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use kagero_agent::{ContainerSpec, Inventory, Limits, PodRef, PodUsage, SandboxSpec, Volume};
use tokio::sync::{mpsc, watch};

use crate::exec::{AttachSpec, Exec, ExecError, ExecSpec};
use crate::runtime::{
    ContainerRuntime, ListError, LogError, LogPieces, LogQuery, NetworkError, PullError,
    RemoveError, ResizeError, RuntimeVersion, SandboxError, StartError, StartedContainer,
    StartedSandbox, StopError, VersionError, VolumeError,
};
use crate::volumes::VolumeStore;

/// A runtime that runs no containers.
pub struct IdleRuntime {
    changed: watch::Sender<u64>,
    /// How long `version` and `list` take.
    delay: Rc<Cell<Duration>>,
    /// How long a sandbox takes to start. With `None` it never starts.
    pub sandbox_start_delay: Option<Duration>,
    /// The sandboxes and containers that `list` returns.
    pub inventory: Inventory,
    /// If true, `usage` never returns.
    pub usage_hangs: bool,
    /// If set, `use_pod_range` fails with this message.
    pub network_problem: Option<String>,
    /// The UIDs of the pods for which `start_sandbox` was called.
    pub started_sandboxes: Rc<RefCell<Vec<String>>>,
    /// Holds the folders of PersistentVolumes.
    pub volume_store: Option<VolumeStore>,
}

impl IdleRuntime {
    /// Creates a runtime whose `version` and `list` return after `delay`.
    pub fn new(delay: Rc<Cell<Duration>>) -> Self {
        let changed = watch::Sender::new(0);
        Self {
            changed,
            delay,
            sandbox_start_delay: None,
            inventory: Inventory::default(),
            usage_hangs: false,
            network_problem: None,
            started_sandboxes: Rc::default(),
            volume_store: None,
        }
    }
}

#[async_trait(?Send)]
impl ContainerRuntime for IdleRuntime {
    fn name(&self) -> &'static str {
        "idle"
    }

    async fn version(&self) -> Result<RuntimeVersion, VersionError> {
        tokio::time::sleep(self.delay.get()).await;
        Ok(RuntimeVersion {
            runtime: "idle://1".into(),
            kernel: "none".into(),
            os_image: "none".into(),
        })
    }

    async fn use_pod_range(&self, _: Option<&str>) -> Result<(), NetworkError> {
        self.network_problem
            .clone()
            .map_or(Ok(()), |problem| Err(NetworkError(problem)))
    }

    fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    async fn list(&self) -> Result<Inventory, ListError> {
        tokio::time::sleep(self.delay.get()).await;
        Ok(self.inventory.clone())
    }

    async fn write_volumes(&self, _: &PodRef, _: &[Volume]) -> Result<(), VolumeError> {
        Ok(())
    }

    async fn remove_pod(&self, _: &str) -> Result<(), RemoveError> {
        Ok(())
    }

    fn volume_store(&self) -> Option<&VolumeStore> {
        self.volume_store.as_ref()
    }

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<StartedSandbox, SandboxError> {
        let uid = spec.pod.uid.clone();
        self.started_sandboxes.borrow_mut().push(uid.clone());
        let Some(start_delay) = self.sandbox_start_delay else {
            return std::future::pending().await;
        };
        tokio::time::sleep(start_delay).await;
        let (id, ips) = (uid, Vec::new());
        Ok(StartedSandbox { id, ips })
    }

    async fn remove_sandbox(&self, _: &str) -> Result<(), RemoveError> {
        Ok(())
    }

    async fn start_container(&self, _: &ContainerSpec) -> Result<StartedContainer, StartError> {
        std::future::pending().await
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
        std::future::pending().await
    }

    async fn open_log(&self, _: &str, _: &LogQuery) -> Result<LogPieces, LogError> {
        Ok(mpsc::channel(1).1)
    }

    async fn exec(&self, id: &str, _: &ExecSpec) -> Result<Exec, ExecError> {
        Err(ExecError::NotRunning(id.to_owned()))
    }

    async fn attach(&self, id: &str, _: &AttachSpec) -> Result<Exec, ExecError> {
        Err(ExecError::NotRunning(id.to_owned()))
    }

    async fn connect(&self, _: &str, port: u16) -> Result<Exec, ExecError> {
        Err(ExecError::Unreachable(format!("localhost:{port}")))
    }

    async fn usage(&self) -> Result<Vec<PodUsage>, ListError> {
        if self.usage_hangs {
            return std::future::pending().await;
        }
        Ok(Vec::new())
    }
}
