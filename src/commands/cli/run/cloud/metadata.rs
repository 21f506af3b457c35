//! [`Metadata`] gets the machine's id from the cloud's metadata service, however late that answers.
//!
//! After a short wait the node starts without its cloud. Once the service answers, notices and the cloud's API work at
//! once. But the id and the zone are part of a process's registration, so the process then restarts. Its pods keep running.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::rc::Rc;

use anyhow::Context;
use kagero_assembly::Node;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::cloud::CloudError;
use kagero_interfaces::cloud::detect::{CONNECT_TIMEOUT, LateCloud};
use kagero_resource::request::time;
use tokio::time::{Instant, timeout};
use tracing::{debug, info};

use super::troubles::{METADATA_LATE, Troubles};

/// What a starting node has learned from its cloud.
pub(in crate::cli::run) struct Metadata {
    /// The configured id, or else the cloud's, if any.
    pub(in crate::cli::run) machine_id: Option<String>,
    /// The cloud, if it has not answered in time.
    awaited: Option<Rc<LateCloud>>,
    troubles: Troubles,
}

impl Metadata {
    pub(super) fn new(machine_id: Option<String>, troubles: Troubles) -> Self {
        Self {
            machine_id,
            awaited: None,
            troubles,
        }
    }

    /// Tries for [`CONNECT_TIMEOUT`]. All failed tries together are one trouble.
    pub(super) async fn connect(&mut self, cloud: Rc<LateCloud>, clock: &dyn Clock) {
        let (started_at, date) = (Instant::now(), time::text(clock.wall_time()));
        let mut failure = None;
        let answer = timeout(
            CONNECT_TIMEOUT,
            cloud.connect(|CloudError(why)| failure = Some(why)),
        )
        .await;
        let outcome = if let Ok(cloud_id) = answer {
            self.machine_id.get_or_insert(cloud_id);
            format!("It answered {} s later", started_at.elapsed().as_secs())
        } else {
            self.awaited = Some(cloud);
            failure.get_or_insert_with(|| "no answer in time".to_owned());
            "The node keeps trying; until it succeeds, it gets no termination notices and starts no machines. If this \
             machine has no such service, set `cloud: none`"
                .to_owned()
        };
        if let Some(failure) = failure {
            let message = format!(
                "The cloud's metadata service did not answer at {date} ({failure}). {outcome}"
            );
            self.troubles.note(METADATA_LATE, &message);
        }
    }

    /// Tells the troubles of the start, and keeps trying the cloud. Returns only when the process must restart.
    pub(in crate::cli::run) async fn until_restart(&self, node: &Node) {
        let (troubles, warnings) = (self.troubles.clone(), node.warnings.clone());
        kagero_interfaces::task::spawn(async move {
            troubles
                .tell(async |reason: &str, message: &str| warnings.write(reason, message).await)
                .await;
        });
        self.until_new_id().await;
        info!(
            "this process will restart to take its cloud's machine id, as soon as the cluster can spare it"
        );
        node.wait_for_restart_turn().await;
        info!("restarting; containers keep running");
    }

    async fn until_new_id(&self) {
        if let Some(cloud) = &self.awaited {
            cloud
                .connect(|error| debug!(%error, "the metadata service does not answer yet"))
                .await;
            if self.machine_id.is_none() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }
}

/// Runs this program again in this process, so that no service manager is needed. Returns only if that fails.
pub(in crate::cli::run) fn restart_process() -> anyhow::Result<()> {
    let restart = |program| {
        Err(Command::new(program)
            .args(std::env::args_os().skip(1))
            .exec())
    };
    std::env::current_exe()
        .and_then(restart)
        .context("cannot restart to take the cloud's machine id; start the node again")
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::path::Path;
    use std::time::Duration;

    use fake_clouds::{Power, State, refuse};
    use kagero_interfaces::clock::SystemClock;
    use kagero_interfaces::cloud::detect::Provider;
    use kagero_interfaces::cloud::{Cloud, Notice, Web};

    use super::super::troubles::tests::events;
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Connects to a cloud that answers 410 until `delay` has passed. Also returns the count of these answers.
    async fn start(
        provider: Provider,
        delay: Duration,
        id: Option<&str>,
        run_dir: &Path,
    ) -> (Metadata, Rc<LateCloud>, Rc<Cell<u32>>) {
        let (clock, started_at) = (Rc::new(SystemClock::new()), Instant::now());
        let state = RefCell::new(State {
            machines: [("n1".to_owned(), (Some("main"), Power::On))].into(),
            terminations: [("n1".to_owned(), clock.wall_time())].into(),
            ..State::default()
        });
        let refusals = Rc::new(Cell::new(0));
        let counter = refusals.clone();
        let web = Web::without_network(Rc::new(move |request| {
            Box::pin(std::future::ready(if started_at.elapsed() < delay {
                counter.set(counter.get() + 1);
                refuse(410, "not yet")
            } else {
                state.borrow_mut().answer("n1", &request)
            }))
        }));
        let cloud = Rc::new(LateCloud::new(web.unwrap(), provider, clock.clone()));
        let mut metadata = Metadata::new(id.map(str::to_owned), Troubles::new(run_dir));
        metadata.connect(cloud.clone(), &*clock).await;
        (metadata, cloud, refusals)
    }

    #[tokio::test(start_paused = true)]
    async fn a_metadata_service_that_is_an_hour_late_is_used_and_told_once() {
        for provider in [Provider::Azure, Provider::Aws, Provider::Gcp] {
            let (run_dir, started_at) = (tempfile::tempdir().unwrap(), Instant::now());
            let (metadata, cloud, refusals) = start(provider, HOUR, None, run_dir.path()).await;
            assert_eq!(
                (started_at.elapsed().as_secs(), &metadata.machine_id),
                (20, &None)
            );
            assert_eq!(cloud.notice().await, Ok(None));
            timeout(HOUR + Duration::from_secs(30), metadata.until_new_id())
                .await
                .unwrap();
            assert!(refusals.get() < 600, "{provider:?}: {refusals:?}");
            assert!(matches!(
                cloud.notice().await,
                Ok(Some(Notice::Termination { .. }))
            ));
            assert_eq!(cloud.machines().await.unwrap().unwrap().len(), 1);
            let events = events(run_dir.path()).await;
            assert!(
                matches!(&*events, [one] if one.contains("410")),
                "{events:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_starts_with_its_id_never_restarts() {
        for (seconds, id, expected_id, event_count) in [
            (0, None, "azure://", 0),
            (10, None, "azure://", 1),
            (70, Some("mine"), "mine", 1),
        ] {
            let run_dir = tempfile::tempdir().unwrap();
            let (metadata, cloud, _) = start(
                Provider::Azure,
                Duration::from_secs(seconds),
                id,
                run_dir.path(),
            )
            .await;
            assert!(timeout(HOUR, metadata.until_new_id()).await.is_err());
            assert!(metadata.machine_id.unwrap().starts_with(expected_id));
            assert!(cloud.notice().await.unwrap().is_some());
            assert_eq!(
                events(run_dir.path()).await.len(),
                event_count,
                "{seconds} s"
            );
        }
    }
}
