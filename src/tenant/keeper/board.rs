//! [`Board`]: what the tenants' tasks know of each other.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kagero_apply::Api;
use kagero_records::tenants::{Phase, TenantObject, TenantStatus};
use kagero_resource::cache::addresses::Span;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::objects::{NAMESPACES, Objects, TENANTS};
use crate::record::TENANT_LABEL;
use crate::{resolve, text, turns};

/// For so long after a tenant has given up an image, no other is the first to try it.
const LEFT_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Board {
    /// A task writes its phase here before it awaits anything, so two never take the last turn.
    statuses: RefCell<BTreeMap<String, TenantStatus>>,
    /// The image that each tenant has last stopped wanting, and when.
    left: RefCell<BTreeMap<String, (String, Instant)>>,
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
    pub fn check_turn(&self, name: &str, new_image: Option<&str>) -> Result<(), String> {
        let left = self.left.borrow();
        let recent = left.iter().filter(|(_, (_, at))| at.elapsed() < LEFT_TIME);
        let recent: Vec<_> = recent
            .map(|(name, (image, _))| (name.clone(), image.clone()))
            .collect();
        turns::check(name, new_image, &self.statuses.borrow(), &recent)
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
        Ok(names)
    }
}
