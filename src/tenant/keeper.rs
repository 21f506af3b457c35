//! [`Keeper`]: the host's leader makes each tenant what its Tenant says.
//!
//! Each tenant has a task, which `tending` describes. Without tenants there is none, and no timer.

pub(crate) mod beginning;
mod inquiry;
mod stepping;
mod tending;
mod writing;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kagero_apply::Api;
use kagero_apply::duty::{Changes, Duty};
use kagero_records::tenants::{KEY_PREFIX, Phase, TenantObject, TenantStatus};
use kagero_resource::cache::addresses::Span;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use self::tending::Tending;
use crate::objects::{NAMESPACES, Objects, TENANTS};
use crate::record::{NAMESPACE_PREFIX, Name, TENANT_LABEL};
use crate::{Program, resolve, text, turns};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Changes that come together are seen together.
const PAUSE: Duration = Duration::from_millis(10);
/// For so long after a tenant has given up an image, no other is the first to try it.
const LEFT_TIME: Duration = Duration::from_secs(10);

/// The leader's duty towards tenants.
#[doc(hidden)]
pub struct Keeper {
    pub program: Rc<dyn Program>,
}

/// What the tasks know of each other.
#[derive(Default)]
struct Board {
    /// A task writes its phase here before it awaits anything, so two never take the last turn.
    statuses: RefCell<BTreeMap<String, TenantStatus>>,
    /// The image that each tenant has last stopped wanting, and when.
    left: RefCell<BTreeMap<String, (String, Instant)>>,
    balancer_ranges: RefCell<BTreeMap<String, Vec<Span>>>,
    alarms: RefCell<BTreeMap<String, Rc<Notify>>>,
}

impl Board {
    fn post(&self, name: &str, status: Option<&TenantStatus>) {
        let mut statuses = self.statuses.borrow_mut();
        let former = match status {
            Some(status) => statuses.insert(name.to_owned(), status.clone()),
            None => statuses.remove(name),
        };
        let wanted = former.as_ref().map(|it| &it.next_image);
        if let Some(image) =
            wanted.filter(|it| !it.is_empty() && status.is_none_or(|new| new.next_image != **it))
        {
            let mut left = self.left.borrow_mut();
            left.retain(|_, (_, at)| at.elapsed() < LEFT_TIME);
            left.insert(name.to_owned(), (image.clone(), Instant::now()));
        }
        let turn = |it: &TenantStatus| (it.phase, it.next_image.clone());
        if former.as_ref().map(turn) != status.map(turn) {
            let waiting = statuses
                .iter()
                .filter(|(_, it)| it.phase == Some(Phase::Waiting));
            let alarms = self.alarms.borrow();
            waiting
                .filter_map(|(name, _)| alarms.get(name))
                .for_each(|it| it.notify_one());
        }
    }

    /// Says why the tenant `name` must wait.
    fn check_turn(&self, name: &str, new_image: Option<&str>) -> Result<(), String> {
        let left = self.left.borrow();
        let recent = left.iter().filter(|(_, (_, at))| at.elapsed() < LEFT_TIME);
        let recent: Vec<_> = recent
            .map(|(name, (image, _))| (name.clone(), image.clone()))
            .collect();
        turns::check(name, new_image, &self.statuses.borrow(), &recent)
    }

    /// Reads all Tenants, and returns their names and those of the tenants that an earlier release has made.
    async fn fill(&self, api: &dyn Api) -> anyhow::Result<Vec<String>> {
        let (cluster, mut names) = (Objects::of_cluster(api), Vec::new());
        for object in cluster.list(TENANTS).await? {
            let tenant: TenantObject = serde_json::from_value(object)?;
            let name = tenant.metadata.name.unwrap_or_default();
            self.post(&name, Some(&tenant.status));
            self.balancer_ranges
                .borrow_mut()
                .insert(name.clone(), resolve::balancer_ranges(&tenant.spec));
            names.push(name);
        }
        let namespaces = cluster.list(NAMESPACES).await?;
        names.extend(
            namespaces
                .iter()
                .map(|it| text(&it["metadata"]["labels"][TENANT_LABEL]).to_owned()),
        );
        Ok(names)
    }
}

#[async_trait(?Send)]
impl Duty for Keeper {
    fn subject_of<'a>(&self, key: &'a str) -> Option<&'a str> {
        if let Some(name) = key.strip_prefix(KEY_PREFIX) {
            return Some(name);
        }
        let namespace = match key.split_once('/')? {
            ("namespaces", rest) => rest.strip_prefix('/')?,
            ("configmaps" | "pods" | "secrets" | "services", rest) => rest.split_once('/')?.0,
            _ => return None,
        };
        namespace.strip_prefix(NAMESPACE_PREFIX)
    }

    async fn run(&self, api: &dyn Api, changes: &Changes) {
        let board = Board::default();
        let mut changed = loop {
            match board.fill(api).await {
                Ok(names) => break names,
                Err(error) => tracing::warn!("cannot read the tenants: {error:#}"),
            }
            sleep(RETRY_INTERVAL).await;
        };
        let mut tasks = FuturesUnordered::new();
        loop {
            for name in changed
                .drain(..)
                .filter_map(|name| name.parse::<Name>().ok())
            {
                let mut alarms = board.alarms.borrow_mut();
                if let Some(alarm) = alarms.get(name.as_str()) {
                    alarm.notify_one();
                } else {
                    let alarm = Rc::new(Notify::new());
                    alarms.insert(name.to_string(), alarm.clone());
                    tasks.push(Box::pin(tend(api, &board, &*self.program, name, alarm)));
                }
            }
            tokio::select! {
                biased;
                names = changes.take() => changed.extend(names),
                Some((name, alarm)) = tasks.next() => {
                    board.alarms.borrow_mut().remove(name.as_str());
                    // The tenant may have appeared after the task's last look.
                    if futures::FutureExt::now_or_never(alarm.notified()).is_some() {
                        changed.push(name.to_string());
                    }
                }
            }
        }
    }
}

/// Returns once there is no such tenant.
async fn tend(
    api: &dyn Api,
    board: &Board,
    program: &dyn Program,
    name: Name,
    alarm: Rc<Notify>,
) -> (Name, Rc<Notify>) {
    let mut tending = Tending::new(api, board, program, name.clone());
    while let Some(rest) = Box::pin(tending.pass()).await {
        // Either ends the rest.
        _ = timeout(rest, alarm.notified()).await;
        sleep(PAUSE).await;
    }
    board.post(name.as_str(), None);
    board.balancer_ranges.borrow_mut().remove(name.as_str());
    (name, alarm)
}
