//! [`Controller`]: the host's leader makes each tenant what its Tenant says.
//!
//! Each tenant has a task, which `reconcile` describes, until it is forgotten. Without tenants there is none, and no timer.

pub(crate) mod beginning;
mod board;
pub(crate) mod ending;
mod inquiry;
mod reconcile;
mod rollout_steps;
mod writing;

use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kagero_apply::Api;
use kagero_apply::duty::{Changes, Duty};
use kagero_records::tenants::KEY_PREFIX;
use kagero_resource::kept_tenants;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use self::board::Board;
use self::reconcile::Reconciler;
use crate::record::{NAMESPACE_PREFIX, Name};
use crate::{Program, kept, name_of};

/// The kinds of the objects in a tenant's namespace, as the store's keys name them.
const WATCHED: [&str; 9] = [
    "configmaps",
    "deployments.apps",
    "networkpolicies.networking.k8s.io",
    "persistentvolumeclaims",
    "poddisruptionbudgets.policy",
    "pods",
    "secrets",
    "services",
    "statefulsets.apps",
];
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a pass, so that one pass sees all the changes that come together.
const PAUSE: Duration = Duration::from_millis(10);

/// The controller of Tenants. It runs on the host's leader.
#[doc(hidden)]
pub struct Controller {
    pub program: Rc<dyn Program>,
}

#[async_trait(?Send)]
impl Duty for Controller {
    fn subject_of<'a>(&self, key: &'a str) -> Option<&'a str> {
        if let Some(name) = key.strip_prefix(KEY_PREFIX) {
            return Some(name);
        }
        if let Some(name) = key.strip_prefix(kept_tenants::KEY_PREFIX) {
            return Some(name);
        }
        let namespace = match key.split_once('/')? {
            ("namespaces", rest) => rest.strip_prefix('/')?,
            (kind, rest) if WATCHED.contains(&kind) => rest.split_once('/')?.0,
            _ => return None,
        };
        namespace.strip_prefix(NAMESPACE_PREFIX)
    }

    async fn run(&self, api: &dyn Api, changes: &Changes) {
        let board = Board::default();
        let mut changed = loop {
            match first_names(api, &board).await {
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
                    tasks.push(Box::pin(reconcile(
                        api,
                        &board,
                        &*self.program,
                        name,
                        alarm,
                    )));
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

/// The tenants that live, and those that can return.
async fn first_names(api: &dyn Api, board: &Board) -> anyhow::Result<Vec<String>> {
    let mut names = board.fill(api).await?;
    let markers = kept::list(api).await?;
    names.extend(markers.iter().map(|it| name_of(it).to_owned()));
    Ok(names)
}

/// Reconciles one tenant, pass after pass. Returns once there is no such tenant, and none can be brought back.
async fn reconcile(
    api: &dyn Api,
    board: &Board,
    program: &dyn Program,
    name: Name,
    alarm: Rc<Notify>,
) -> (Name, Rc<Notify>) {
    let mut reconciler = Reconciler::new(api, board, program, name.clone());
    while let Some(rest) = Box::pin(reconciler.pass()).await {
        // The next pass is due after this time, or as soon as one of the tenant's objects changes.
        _ = timeout(rest, alarm.notified()).await;
        sleep(PAUSE).await;
    }
    board.post(name.as_str(), None);
    board.forget_host().await;
    board.balancer_ranges.borrow_mut().remove(name.as_str());
    (name, alarm)
}
