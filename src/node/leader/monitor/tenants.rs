//! [`TenantHealth`]: the metric with each tenant's health.

use std::cell::RefCell;
use std::collections::BTreeMap;

use kagero_records::tenants::{KEY_PREFIX, TenantObject};
use kagero_store::{Revision, View};
use prometheus::{IntGaugeVec, Opts, Registry};

pub(super) struct TenantHealth {
    gauges: IntGaugeVec,
    /// The revision of each Tenant that was read.
    read: RefCell<BTreeMap<String, Revision>>,
}

impl TenantHealth {
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let help =
            "1 if all members of a tenant serve and its objects are intact; only on the leader";
        let gauges = IntGaugeVec::new(Opts::new("kagero_tenant_healthy", help), &["tenant"])?;
        registry.register(Box::new(gauges.clone()))?;
        Ok(Self {
            gauges,
            read: RefCell::default(),
        })
    }

    /// Reads the Tenants that have changed.
    pub fn follow(&self, view: &View) {
        let mut former = self.read.take();
        for (key, record) in view.range(KEY_PREFIX) {
            let name = &key[KEY_PREFIX.len()..];
            if former.remove(name) != Some(record.mod_revision) {
                let tenant = serde_json::from_slice::<TenantObject>(&record.value);
                let is_healthy = tenant.is_ok_and(|it| it.status.is_healthy());
                self.gauges
                    .with_label_values(&[name])
                    .set(is_healthy.into());
            }
            let mut read = self.read.borrow_mut();
            read.insert(name.to_owned(), record.mod_revision);
        }
        for name in former.keys() {
            self.gauges
                .remove_label_values(&[name])
                .expect("each tenant that was read has a value");
        }
    }

    pub fn reset(&self) {
        self.gauges.reset();
        self.read.take();
    }
}
