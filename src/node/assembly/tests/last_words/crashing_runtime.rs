//! A runtime whose containers write 150 lines, and end with code 1 at once.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use kagero_agent::{
    ContainerRecord, ContainerSpec, ContainerState, Exit, Inventory, Limits, PodRef, PodUsage,
    SandboxRecord, SandboxSpec, Volume,
};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::exec::{AttachSpec, Exec, ExecError, ExecSpec};
use kagero_interfaces::runtime::{
    ContainerRuntime, ListError, LogError, LogPieces, LogQuery, NetworkError, PullError,
    RemoveError, ResizeError, RuntimeVersion, SandboxError, StartError, StartedContainer,
    StartedSandbox, StopError, VersionError, VolumeError,
};
use tokio::sync::{mpsc, watch};

const LINE_COUNT: u64 = 150;

pub(crate) struct CrashingRuntime {
    clock: Rc<dyn Clock>,
    inventory: RefCell<Inventory>,
    changed: watch::Sender<u64>,
}

impl CrashingRuntime {
    pub(crate) fn new(clock: Rc<dyn Clock>) -> Self {
        Self {
            clock,
            inventory: RefCell::default(),
            changed: watch::Sender::new(0),
        }
    }

    fn change(&self, change: impl FnOnce(&mut Inventory)) {
        change(&mut self.inventory.borrow_mut());
        self.changed.send_modify(|count| *count += 1);
    }
}

#[async_trait(?Send)]
impl ContainerRuntime for CrashingRuntime {
    fn name(&self) -> &'static str {
        "crashing"
    }

    async fn version(&self) -> Result<RuntimeVersion, VersionError> {
        Ok(RuntimeVersion {
            runtime: "crashing://1".into(),
            kernel: "none".into(),
            os_image: "none".into(),
        })
    }

    async fn use_pod_range(&self, _: Option<&str>) -> Result<(), NetworkError> {
        Ok(())
    }

    fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    async fn list(&self) -> Result<Inventory, ListError> {
        Ok(self.inventory.borrow().clone())
    }

    async fn write_volumes(&self, _: &PodRef, _: &[Volume]) -> Result<(), VolumeError> {
        Ok(())
    }

    async fn remove_pod(&self, _: &str) -> Result<(), RemoveError> {
        Ok(())
    }

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<StartedSandbox, SandboxError> {
        let (id, ips) = (spec.pod.uid.clone(), Vec::new());
        let sandbox = SandboxRecord {
            id: id.clone(),
            pod: spec.pod.clone(),
            attempt: spec.attempt,
            running: true,
            ips: Vec::new(),
            created_at: self.clock.wall_time(),
            grace_seconds: spec.grace_seconds,
        };
        self.change(|inventory| inventory.sandboxes.push(sandbox));
        Ok(StartedSandbox { id, ips })
    }

    async fn remove_sandbox(&self, id: &str) -> Result<(), RemoveError> {
        self.change(|inventory| inventory.sandboxes.retain(|sandbox| sandbox.id != id));
        Ok(())
    }

    async fn start_container(&self, spec: &ContainerSpec) -> Result<StartedContainer, StartError> {
        let (id, started_at) = (
            format!("{}-{}", spec.pod.uid, spec.attempt),
            self.clock.wall_time(),
        );
        let container = ContainerRecord {
            id: id.clone(),
            pod: spec.pod.clone(),
            name: spec.name.clone(),
            attempt: spec.attempt,
            sandbox_id: spec.sandbox_id.clone(),
            spec_hash: spec.spec_hash.clone(),
            limits: None,
            image: spec.image.clone(),
            image_id: spec.image.clone(),
            state: ContainerState::Exited(Exit {
                code: 1,
                started_at: Some(started_at),
                finished_at: started_at,
                reason: None,
                message: String::new(),
            }),
        };
        self.change(|inventory| inventory.containers.push(container));
        Ok(StartedContainer { id, started_at })
    }

    async fn stop_container(&self, _: &str, _: Duration) -> Result<(), StopError> {
        Ok(())
    }

    async fn resize_container(&self, _: &str, _: Limits) -> Result<(), ResizeError> {
        Ok(())
    }

    async fn remove_container(&self, id: &str) -> Result<(), RemoveError> {
        self.change(|inventory| inventory.containers.retain(|container| container.id != id));
        Ok(())
    }

    async fn find_image(&self, image: &str) -> Result<Option<String>, ListError> {
        Ok(Some(image.to_owned()))
    }

    async fn pull_image(&self, image: &str, _: &[Vec<u8>]) -> Result<String, PullError> {
        Ok(image.to_owned())
    }

    async fn open_log(&self, id: &str, query: &LogQuery) -> Result<LogPieces, LogError> {
        let (_, attempt) = id.rsplit_once('-').unwrap();
        let time = if query.timestamps {
            "2027-01-01T00:00:00.000000000Z "
        } else {
            ""
        };
        let first = LINE_COUNT.saturating_sub(query.tail_lines.unwrap_or(LINE_COUNT));
        let lines =
            (first..LINE_COUNT).map(|number| format!("{time}run {attempt} line {number}\n"));
        let (sender, pieces) = mpsc::channel(1);
        sender
            .try_send(Ok(lines.collect::<Vec<_>>().concat().into()))
            .unwrap();
        Ok(pieces)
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
        Ok(Vec::new())
    }
}
