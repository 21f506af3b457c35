//! [`LateRuntime`]: stands in for a container runtime that could not be opened, so that the rest of the node can start.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use kagero_agent::devices::Attachments;
use kagero_agent::{
    ContainerRecord, ContainerSpec, Inventory, Limits, PodDiskUse, PodRef, PodUsage, SandboxSpec,
    Supply, Volume,
};
use kagero_backoff::Backoff;
use kagero_images::Neighbours;
use kagero_interfaces::exec::{AttachSpec, Exec, ExecError, ExecSpec};
use kagero_interfaces::runtime::stats::Stats;
use kagero_interfaces::runtime::{
    ContainerRuntime, Fence, FreezeError, Frozen, FrozenContainers, Gate, GateError, Gateway,
    ListError, LogError, LogPieces, LogQuery, NetworkError, PullError, RemoveError, ResizeError,
    RuntimeVersion, SandboxError, StartError, StartedContainer, StartedSandbox, StopError,
    VersionError, VolumeError,
};
use kagero_interfaces::volumes::VolumeStore;
use kagero_records::image_facts::ImageFacts;
use tokio::sync::watch;
use tracing::{info, warn};

/// The delays between attempts. An engine that starts with the machine is only seconds late, and an attempt is cheap.
const OPEN_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));

/// Fails each call about containers with the reason, which makes the node not ready. In particular it lists nothing,
/// because containers may be running. Once the real runtime has opened, it passes all calls on.
pub struct LateRuntime {
    name: &'static str,
    runtime: OnceCell<Rc<dyn ContainerRuntime>>,
    /// Why the last attempt failed.
    problem: RefCell<String>,
    /// The folders of PersistentVolumes need no runtime, and must not seem lost meanwhile.
    volumes: VolumeStore,
    pod_range: RefCell<Option<String>>,
    /// What the real runtime is told when it works.
    listed_addresses: RefCell<Vec<IpAddr>>,
    neighbours: RefCell<Option<Neighbours>>,
    /// `None` if the runtime will never have a gateway.
    gateway: Option<watch::Sender<Option<Gateway>>>,
    network_warning: watch::Sender<Option<String>>,
    changed: watch::Sender<u64>,
}

impl LateRuntime {
    /// Stands in for the runtime `name`, which has failed with `problem`.
    pub fn new(
        name: &'static str,
        problem: String,
        volumes: VolumeStore,
        has_pod_network: bool,
    ) -> Self {
        Self {
            name,
            runtime: OnceCell::new(),
            problem: RefCell::new(problem),
            volumes,
            pod_range: RefCell::default(),
            listed_addresses: RefCell::default(),
            neighbours: RefCell::default(),
            gateway: has_pod_network.then(watch::Sender::default),
            network_warning: watch::Sender::default(),
            changed: watch::Sender::default(),
        }
    }

    /// Calls `open` until it succeeds.
    pub async fn keep_opening(
        self: Rc<Self>,
        open: impl AsyncFn() -> Result<Rc<dyn ContainerRuntime>, String>,
    ) {
        let mut delay = OPEN_BACKOFF.first();
        let runtime = loop {
            tokio::time::sleep(delay).await;
            delay = OPEN_BACKOFF.after(delay);
            match open().await {
                Ok(runtime) => break runtime,
                Err(problem) => *self.problem.borrow_mut() = problem,
            }
        };
        // Without this, pods would fail to start until the leader's next poll names the range again.
        if let Some(range) = self.pod_range.take()
            && let Err(error) = runtime.use_pod_range(Some(&range)).await
        {
            warn!(%error, "trying again when the leader is heard");
        }
        runtime.note_listed_addresses(self.listed_addresses.take());
        if let Some(neighbours) = self.neighbours.take() {
            runtime.share_images(neighbours);
        }
        let runtime = self.runtime.get_or_init(|| runtime);
        if let Some(gateway) = &self.gateway {
            relay(runtime.gateway(), gateway.clone());
        }
        relay(runtime.network_warning(), self.network_warning.clone());
        relay(runtime.changed(), self.changed.clone());
        info!(runtime = self.name, "the container runtime works");
    }

    /// The real runtime, or the problem as an `error`.
    fn opened<E>(&self, error: fn(String) -> E) -> Result<&Rc<dyn ContainerRuntime>, E> {
        let runtime = self.runtime.get();
        runtime.ok_or_else(|| error(self.problem.borrow().clone()))
    }
}

/// Passes on the present value, and each later one.
fn relay<T: Clone + 'static>(mut from: watch::Receiver<T>, to: watch::Sender<T>) {
    from.mark_changed();
    kagero_interfaces::task::spawn(async move {
        while from.changed().await.is_ok() {
            to.send_replace(from.borrow_and_update().clone());
        }
    });
}

#[async_trait(?Send)]
impl ContainerRuntime for LateRuntime {
    fn name(&self) -> &'static str {
        self.name
    }

    fn gateway(&self) -> watch::Receiver<Option<Gateway>> {
        self.gateway.clone().unwrap_or_default().subscribe()
    }

    fn network_warning(&self) -> watch::Receiver<Option<String>> {
        self.network_warning.subscribe()
    }

    fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    fn volume_store(&self) -> Option<&VolumeStore> {
        let runtime = self.runtime.get();
        runtime.map_or(Some(&self.volumes), |runtime| runtime.volume_store())
    }

    fn fence(&self) -> Option<&dyn Fence> {
        self.runtime.get()?.fence()
    }

    async fn gate(
        &self,
        sandbox_id: &str,
        addresses: &[IpAddr],
    ) -> Result<Rc<dyn Gate>, GateError> {
        self.opened(io::Error::other)?
            .gate(sandbox_id, addresses)
            .await
    }

    fn frozen(&self) -> Option<&FrozenContainers> {
        self.runtime.get()?.frozen()
    }

    async fn close(&self) {
        if let Some(runtime) = self.runtime.get() {
            runtime.close().await;
        }
    }

    async fn use_pod_range(&self, range: Option<&str>) -> Result<(), NetworkError> {
        self.pod_range.replace(range.map(str::to_owned));
        self.opened(NetworkError)?.use_pod_range(range).await
    }

    fn note_listed_addresses(&self, addresses: Vec<IpAddr>) {
        match self.runtime.get() {
            Some(runtime) => runtime.note_listed_addresses(addresses),
            None => *self.listed_addresses.borrow_mut() = addresses,
        }
    }

    async fn disk_usage(&self, uids: &[String]) -> (Option<Supply>, BTreeMap<String, PodDiskUse>) {
        match self.runtime.get() {
            Some(runtime) => runtime.disk_usage(uids).await,
            None => self.volumes.measure(uids).await,
        }
    }

    async fn write_volumes(&self, pod: &PodRef, volumes: &[Volume]) -> Result<(), VolumeError> {
        let runtime = self.opened(|reason| VolumeError::Write {
            volume: String::new(),
            reason,
        })?;
        runtime.write_volumes(pod, volumes).await
    }

    async fn version(&self) -> Result<RuntimeVersion, VersionError> {
        self.opened(VersionError::Unsupported)?.version().await
    }

    async fn clean_up_after_node(&self) -> Result<(), RemoveError> {
        self.opened(RemoveError::Engine)?
            .clean_up_after_node()
            .await
    }

    async fn list(&self) -> Result<Inventory, ListError> {
        self.opened(ListError::Unavailable)?.list().await
    }

    async fn remove_pod(&self, uid: &str) -> Result<(), RemoveError> {
        self.opened(RemoveError::Engine)?.remove_pod(uid).await
    }

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<StartedSandbox, SandboxError> {
        self.opened(SandboxError::Engine)?.start_sandbox(spec).await
    }

    async fn remove_sandbox(&self, id: &str) -> Result<(), RemoveError> {
        self.opened(RemoveError::Engine)?.remove_sandbox(id).await
    }

    async fn start_container(&self, spec: &ContainerSpec) -> Result<StartedContainer, StartError> {
        self.opened(StartError::Engine)?.start_container(spec).await
    }

    async fn start_with_devices(
        &self,
        spec: &ContainerSpec,
        attachments: Attachments,
    ) -> Result<StartedContainer, StartError> {
        self.opened(StartError::Engine)?
            .start_with_devices(spec, attachments)
            .await
    }

    async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), StopError> {
        self.opened(StopError::Engine)?
            .stop_container(id, grace)
            .await
    }

    async fn resize_container(&self, id: &str, limits: Limits) -> Result<(), ResizeError> {
        self.opened(ResizeError::Engine)?
            .resize_container(id, limits)
            .await
    }

    async fn freeze(&self, containers: &[ContainerRecord]) -> Result<Frozen, FreezeError> {
        self.opened(FreezeError)?.freeze(containers).await
    }

    async fn remove_container(&self, id: &str) -> Result<(), RemoveError> {
        self.opened(RemoveError::Engine)?.remove_container(id).await
    }

    async fn find_image(&self, image: &str) -> Result<Option<String>, ListError> {
        self.opened(ListError::Unavailable)?.find_image(image).await
    }

    async fn describe_image(&self, image: &str) -> Result<Option<ImageFacts>, ListError> {
        let runtime = self.opened(ListError::Unavailable)?;
        runtime.describe_image(image).await
    }

    fn share_images(&self, neighbours: Neighbours) {
        match self.runtime.get() {
            Some(runtime) => runtime.share_images(neighbours),
            None => *self.neighbours.borrow_mut() = Some(neighbours),
        }
    }

    async fn pull_image(&self, image: &str, secrets: &[Vec<u8>]) -> Result<String, PullError> {
        self.opened(PullError::Unavailable)?
            .pull_image(image, secrets)
            .await
    }

    async fn pull_image_from(
        &self,
        registry: SocketAddr,
        image: &str,
    ) -> Result<String, PullError> {
        self.opened(PullError::Unavailable)?
            .pull_image_from(registry, image)
            .await
    }

    async fn open_log(&self, id: &str, query: &LogQuery) -> Result<LogPieces, LogError> {
        self.opened(LogError::Engine)?.open_log(id, query).await
    }

    async fn exec(&self, id: &str, spec: &ExecSpec) -> Result<Exec, ExecError> {
        self.opened(ExecError::Engine)?.exec(id, spec).await
    }

    async fn attach(&self, id: &str, spec: &AttachSpec) -> Result<Exec, ExecError> {
        self.opened(ExecError::Engine)?.attach(id, spec).await
    }

    async fn connect(&self, sandbox_id: &str, port: u16) -> Result<Exec, ExecError> {
        self.opened(ExecError::Engine)?
            .connect(sandbox_id, port)
            .await
    }

    async fn usage(&self) -> Result<Vec<PodUsage>, ListError> {
        self.opened(ListError::Unavailable)?.usage().await
    }

    async fn stats(&self) -> Result<Stats, ListError> {
        self.opened(ListError::Unavailable)?.stats().await
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use kagero_interfaces::runtime::NoRuntime;

    use super::*;

    #[actix::test]
    async fn it_reports_the_newest_problem_until_the_runtime_opens() {
        tokio::time::pause();
        let volumes = VolumeStore::new("run", "data");
        let late = Rc::new(LateRuntime::new("docker", "first".into(), volumes, false));
        let mut changed = late.changed();
        assert!(late.gateway().has_changed().is_err());
        let attempts = Cell::new(0);
        let open = async || {
            let attempt = attempts.replace(attempts.get() + 1);
            let problem = ["first", "second"][attempt].to_owned();
            assert_eq!(
                late.list().await.err(),
                Some(ListError::Unavailable(problem))
            );
            let runtime: Rc<dyn ContainerRuntime> = Rc::new(NoRuntime::default());
            (attempt > 0).then_some(runtime).ok_or("second".to_owned())
        };
        Rc::clone(&late).keep_opening(open).await;
        changed.changed().await.unwrap();
        assert_eq!(late.version().await.unwrap().runtime, "none");
    }
}
