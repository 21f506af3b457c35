//! [`Surveyor`] finds what takes the room on the pods' disk, while that is nearly full.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kagero_agent::{Agent, Resource, Supply};
use kagero_interfaces::runtime::ContainerRuntime;
use kagero_interfaces::volumes::Reach;
use kagero_records::vitals::{DiskContent, DiskPart, DiskUse, is_filling};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// How long an answer waits for a survey that it has started. A slower survey serves a later answer.
const WAIT_MAX: Duration = Duration::from_millis(1_500);
/// A survey reads many files, so it is repeated only after this time.
const AGE_MAX: Duration = Duration::from_secs(3_600);
/// It is repeated after this time if the free space has changed by a [`CHANGE_DIVISOR`]th of the disk.
const AGE_MIN: Duration = Duration::from_secs(30);
const CHANGE_DIVISOR: u64 = 100;

/// Runs one survey at a time, and keeps the last result.
#[derive(Default)]
pub(super) struct Surveyor(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    is_running: bool,
    last: Option<Survey>,
}

struct Survey {
    ended_at: Instant,
    disk: Supply,
    found: Option<DiskUse>,
}

/// The `NAMESPACE/NAME` of each pod, by its UID.
pub(super) fn pod_names(agent: &Agent) -> BTreeMap<String, String> {
    let named = agent.assignments().filter_map(|assignment| {
        let meta = &assignment.pod.metadata;
        let name = format!("{}/{}", meta.namespace.as_ref()?, meta.name.as_ref()?);
        Some((meta.uid.clone()?, name))
    });
    named.collect()
}

fn reach(disk: Supply) -> Reach {
    if Resource::Disk.is_short(disk) {
        Reach::Disk
    } else {
        Reach::Node
    }
}

impl Survey {
    fn is_outdated(&self, disk: Supply) -> bool {
        let has_changed = self.disk.available.abs_diff(disk.available)
            > disk.capacity / CHANGE_DIVISOR
            || reach(disk) != reach(self.disk);
        self.ended_at.elapsed() >= if has_changed { AGE_MIN } else { AGE_MAX }
    }
}

impl Surveyor {
    /// What takes the room. Nothing is measured unless the disk is filling.
    pub(super) async fn disk_use(
        &self,
        runtime: &Rc<dyn ContainerRuntime>,
        disk: Supply,
        pods: BTreeMap<String, String>,
    ) -> Option<DiskUse> {
        if !is_filling(disk) {
            self.0.borrow_mut().last = None;
            return None;
        }
        let is_due = {
            let state = self.0.borrow();
            !state.is_running && state.last.as_ref().is_none_or(|it| it.is_outdated(disk))
        };
        if is_due {
            self.0.borrow_mut().is_running = true;
            let (state, runtime) = (Rc::clone(&self.0), Rc::clone(runtime));
            let (running, ended) = oneshot::channel::<()>();
            kagero_interfaces::task::spawn(async move {
                let found = survey(&*runtime, reach(disk), pods).await;
                let last = Some(Survey {
                    ended_at: Instant::now(),
                    disk,
                    found,
                });
                *state.borrow_mut() = State {
                    is_running: false,
                    last,
                };
                drop(running);
            });
            // In time or not, the answer is the last result.
            let _ = timeout(WAIT_MAX, ended).await;
        }
        self.0.borrow().last.as_ref()?.found.clone()
    }
}

async fn survey(
    runtime: &dyn ContainerRuntime,
    reach: Reach,
    mut pods: BTreeMap<String, String>,
) -> Option<DiskUse> {
    let mut found = runtime.volume_store()?.survey(reach).await?;
    let uids: Vec<String> = pods.keys().cloned().collect();
    let (_, by_pod) = runtime.disk_usage(&uids).await;
    found.add(by_pod.iter().filter_map(|(uid, used)| {
        Some(DiskPart {
            content: DiskContent::Pod,
            name: pods.remove(uid)?,
            bytes: used.total(),
        })
    }));
    Some(found)
}
