//! Tells the [`Ledger`](crate::devices::Ledger) what the node's pods ask for, and which of them have ended.

use std::collections::BTreeSet;

use super::Agent;
use crate::devices::{Wish, counts_of};
use crate::render::{init_containers, is_sidecar, main_containers};

impl Agent {
    /// The devices that a container asks for; `None` if it asks for none.
    #[doc(hidden)]
    pub fn device_wish(&self, uid: &str, container: &str) -> Option<Wish> {
        let assignment = self.pods.get(uid)?.desired.as_ref()?;
        let init = init_containers(assignment).map(|it| (it, !is_sidecar(it)));
        let mut all = init.chain(main_containers(assignment).map(|it| (it, false)));
        let (definition, is_init) = all.find(|(it, _)| it.name == container)?;
        let wish = Wish {
            uid: uid.to_owned(),
            container: container.to_owned(),
            is_init,
            counts: counts_of(definition)
                .map(|(name, count)| (name.clone(), count))
                .collect(),
        };
        Some(wish).filter(|wish| !wish.counts.is_empty())
    }

    /// False only if no container of the pod runs, and none will.
    #[doc(hidden)]
    pub fn may_use_devices(&self, uid: &str) -> bool {
        let pod = self.pods.get(uid);
        !self.knows_its_pods() || pod.is_some_and(|pod| pod.is_active() || pod.is_stopping())
    }

    /// The resources that active pods ask for; `None` until the pods are known.
    #[doc(hidden)]
    pub fn wanted_devices(&self) -> Option<BTreeSet<String>> {
        let active = self.pods.values().filter(|pod| pod.is_active());
        let containers = active
            .filter_map(|pod| pod.desired.as_ref())
            .flat_map(|it| init_containers(it).chain(main_containers(it)));
        let names = containers.flat_map(counts_of).map(|(name, _)| name.clone());
        self.knows_its_pods().then(|| names.collect())
    }

    fn knows_its_pods(&self) -> bool {
        self.has_inventory && self.full_set_leader.is_some()
    }
}
