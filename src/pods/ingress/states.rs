//! [`States`]: which [`State`] a connection gets, by the address that it has reached.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::State;

#[derive(Debug)]
pub(crate) struct States {
    default: Arc<State>,
    by_address: BTreeMap<IpAddr, Arc<State>>,
}

impl States {
    pub(crate) fn new(default: State, by_address: BTreeMap<IpAddr, Arc<State>>) -> Self {
        Self {
            default: Arc::new(default),
            by_address,
        }
    }

    pub(crate) fn at(&self, local: IpAddr) -> &Arc<State> {
        self.by_address.get(&local).unwrap_or(&self.default)
    }

    /// The state at `local`, unless only another one has rules for exactly `host`.
    pub(crate) fn with_host(&self, local: IpAddr, host: &str) -> &Arc<State> {
        let own = self.at(local);
        let mut all = [own, &self.default]
            .into_iter()
            .chain(self.by_address.values());
        all.find(|state| state.table.has_host(host)).unwrap_or(own)
    }
}
