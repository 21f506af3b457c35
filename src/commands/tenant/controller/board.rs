//! [`Board`]: what the tenants' tasks know of each other.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use kagero_apply::Api;
use kagero_records::tenants::{Phase, TenantObject, TenantStatus};
use kagero_resource::cache::addresses::Span;
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

use crate::host::Host;
use crate::objects::{NAMESPACES, Objects, TENANTS};
use crate::record::{Name, TENANT_LABEL};
use crate::resolve::version::are_same;
use crate::turns::Need;
use crate::{resolve, text, turns};

/// A trial that has come no nearer to its verdict for so long lets another tenant try the image.
const STANDSTILL_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Board {
    /// A task writes its phase here before it awaits anything, so two never take the last turn.
    statuses: RefCell<BTreeMap<String, TenantStatus>>,
    /// When each tenant's turn has last changed, or its trial has come nearer to a verdict.
    advances: RefCell<BTreeMap<String, Instant>>,
    /// The last reading of the host's Nodes.
    host: Mutex<Option<Rc<Host>>>,
    /// When this leader read the Tenants.
    filled: OnceCell<Instant>,
    pub balancer_ranges: RefCell<BTreeMap<String, Vec<Span>>>,
    pub alarms: RefCell<BTreeMap<String, Rc<Notify>>>,
}

impl Board {
    pub fn post(&self, name: &str, status: Option<&TenantStatus>) {
        let mut statuses = self.statuses.borrow_mut();
        let former = match status {
            Some(status) => statuses.insert(name.to_owned(), status.clone()),
            None => statuses.remove(name),
        };
        let turn = |it: &TenantStatus| (it.phase, it.next_image.clone(), it.on_trial.clone());
        if former.as_ref().map(turn) != status.map(turn) {
            match status {
                Some(_) => self.note_advance(name),
                None => _ = self.advances.borrow_mut().remove(name),
            }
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
    pub fn check_turn(&self, name: &str, need: Need<'_>) -> Result<(), String> {
        let advances = self.advances.borrow();
        let stands_still = |other: &str| {
            let last = advances.get(other);
            last.is_some_and(|it| it.elapsed() >= STANDSTILL_MAX)
        };
        turns::check(name, need, &self.statuses.borrow(), stands_still)
    }

    pub fn note_advance(&self, name: &str) {
        let mut advances = self.advances.borrow_mut();
        advances.insert(name.to_owned(), Instant::now());
    }

    /// A reading of the host that is newer than `used`. So one reading serves a pass of each tenant.
    pub async fn host_after(&self, api: &dyn Api, used: &Weak<Host>) -> anyhow::Result<Rc<Host>> {
        let mut last = self.host.lock().await;
        match &*last {
            Some(host) if !Rc::downgrade(host).ptr_eq(used) => Ok(host.clone()),
            _ => Ok(last.insert(Rc::new(Host::read(api).await?)).clone()),
        }
    }

    /// Makes the next reading of the host a new one.
    pub async fn forget_host(&self) {
        self.host.lock().await.take();
    }

    /// The tenants that serve with this image, and not on trial. The pod of a member that hangs stays ready.
    pub fn users_of(&self, image: &str) -> Vec<Name> {
        let statuses = self.statuses.borrow();
        let users = statuses.iter().filter(|(_, it)| {
            let serves = it.health.as_ref().is_some_and(|it| !it.leader.is_empty());
            serves && are_same(&it.image, image) && it.on_trial.is_empty()
        });
        users.filter_map(|(name, _)| name.parse().ok()).collect()
    }

    pub fn wake_all(&self) {
        self.alarms.borrow().values().for_each(|it| it.notify_one());
    }

    /// For how long this leader's controller has run.
    pub fn age(&self) -> Duration {
        self.filled.get().map_or_default(Instant::elapsed)
    }

    /// Reads all Tenants, and returns their names and those of the tenants that an earlier release has made.
    pub async fn fill(&self, api: &dyn Api) -> anyhow::Result<Vec<String>> {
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
        self.filled.get_or_init(Instant::now);
        Ok(names)
    }
}
