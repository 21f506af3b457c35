//! [`Troubles`]: what this node's Ingress server and its ACME client know, for the list of problems.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kagero_records::vitals::{INGRESS_TROUBLES_MAX, IngressEffect, IngressTrouble};
use kagero_resource::ObjectKey;

use super::acme::Held;
use super::routes::{Problem, UNGUARDED};

/// Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Troubles(Rc<RefCell<Known>>);

#[derive(Default)]
struct Known {
    of_rules: Vec<IngressTrouble>,
    of_orders: Vec<IngressTrouble>,
}

impl Troubles {
    /// Keeps one problem for each Ingress and effect, the worst effects first.
    pub(super) fn set_problems(&self, problems: &BTreeSet<Problem>) {
        let mut first = BTreeMap::new();
        for problem in problems {
            first
                .entry((effect_of(problem.reason), &problem.ingress))
                .or_insert(&problem.message);
        }
        let troubles = first
            .into_iter()
            .map(|((effect, ingress), message)| trouble(ingress, effect, message));
        self.0.borrow_mut().of_rules = troubles.take(INGRESS_TROUBLES_MAX).collect();
    }

    pub(super) fn set_held_orders(&self, held: &BTreeSet<Held>) {
        let troubles = held
            .iter()
            .map(|it| trouble(&it.ingress, it.effect, &it.cause));
        self.0.borrow_mut().of_orders = troubles.take(INGRESS_TROUBLES_MAX).collect();
    }

    pub(super) fn all(&self) -> Vec<IngressTrouble> {
        let known = self.0.borrow();
        known
            .of_rules
            .iter()
            .chain(&known.of_orders)
            .cloned()
            .collect()
    }
}

fn trouble(ingress: &ObjectKey, effect: IngressEffect, message: &str) -> IngressTrouble {
    IngressTrouble {
        ingress: ingress.clone(),
        effect,
        message: message.to_owned(),
    }
}

/// `reason` is that of the problem's Event.
fn effect_of(reason: &str) -> IngressEffect {
    match reason {
        "IngressClosed" | "HostTaken" | "TooManyRules" => IngressEffect::Closed,
        "IngressPortTaken" => IngressEffect::NoPorts,
        UNGUARDED => IngressEffect::Unguarded,
        "BadCertificate" => IngressEffect::BadCertificate,
        _ => IngressEffect::Ignored,
    }
}
