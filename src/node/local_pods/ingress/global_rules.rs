//! [`GlobalRules`] closes the Ingresses that another controller's own configuration would have protected.

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kagero_replica::replica::{Objects, StateUpdate};
use kagero_resource::ObjectKey;
use kagero_resource::cache::ingresses::{CLASS, class_of};
use kagero_resource::validate::ingress::NGINX_PREFIX;
use kagero_resource::validate::ingress::global::{
    CONFIGURATIONS, Controller, GlobalRule, Restriction, global_rules, is_controllers_namespace,
};
use serde::Deserialize;
use serde_json::Value;

use super::annotations::AnnotationSettings;
use super::picked::Picked;
use super::sources::INGRESSES_PREFIX;

pub(super) struct GlobalRules {
    /// Each with the name of its kind.
    sources: [(&'static str, Picked<Vec<GlobalRule>>); CONFIGURATIONS.len()],
    /// The Ingresses whose writer has named the class, which the others have by default. `None` while there is no rule.
    with_chosen_class: Option<Picked<()>>,
}

impl GlobalRules {
    pub(super) fn new() -> Self {
        Self {
            sources: CONFIGURATIONS.map(|(kind, prefix)| (kind, Picked::new(prefix))),
            with_chosen_class: None,
        }
    }

    /// Returns whether an Ingress may have opened or closed.
    pub(super) async fn update(&mut self, state_update: &StateUpdate) -> bool {
        let mut has_changed = false;
        for (_, picked) in &mut self.sources {
            has_changed |= !picked.update(state_update, global_rules).await.is_empty();
        }
        if self.sources.iter().all(|(_, it)| it.by_key.is_empty()) {
            self.with_chosen_class = None;
        } else if let Some(picked) = &mut self.with_chosen_class {
            has_changed |= !picked.update(state_update, chosen_class).await.is_empty();
        } else {
            let all = Picked::of(INGRESSES_PREFIX, &state_update.view, chosen_class);
            self.with_chosen_class = Some(all.await);
        }
        has_changed
    }

    /// Why the Ingress is closed, if it is written for a controller that is not installed, and that has a rule for it.
    pub(super) fn closed_reason(
        &self,
        (key, ingress): (&ObjectKey, &Ingress),
        settings: &AnnotationSettings,
        classes: &Objects<IngressClass>,
    ) -> Option<String> {
        let is_chosen = self.with_chosen_class.as_ref()?.by_key.contains_key(key);
        let spec = ingress.spec.as_ref();
        let has_default = spec.and_then(|it| it.ingress_class_name.as_deref()) == Some(CLASS);
        let class = class_of(ingress).filter(|_| is_chosen || !has_default);
        let is_installed = |controller| {
            let mut all = classes
                .iter()
                .filter_map(|(_, it)| it.spec.as_ref()?.controller.as_ref());
            all.any(|name| Controller::named_in(name) == Some(controller))
        };
        let is_written_for = |controller| match class {
            None => !is_installed(controller),
            Some(name) => {
                name != CLASS
                    && classes.get(&ObjectKey::new("", name)).is_none()
                    && Controller::named_in(name).is_none_or(|it| it == controller)
            }
        };
        let is_replaced = |restriction| match restriction {
            Restriction::Allowlist => settings.allowed_from.is_some(),
            Restriction::Denylist => settings.denied_from.is_some(),
            Restriction::Login => settings.external_auth.is_some() || declines_login(ingress),
            Restriction::Other => false,
        };
        self.sources.iter().find_map(|(kind, picked)| {
            let mut in_reach = picked.by_key.iter().filter(|(source, _)| {
                source.namespace == key.namespace || is_controllers_namespace(&source.namespace)
            });
            in_reach.find_map(|(source, rules)| {
                let mut rules = rules.iter();
                let rule = rules.find(|it| is_written_for(it.controller) && !is_replaced(it.restriction))?;
                Some(format!(
                    "closed: the {kind} {source} has {} for all sites of its controller, which Kagero does not \
                     enforce; give each private Ingress a rule of its own before you remove that one",
                    rule.name
                ))
            })
        })
    }
}

fn declines_login(ingress: &Ingress) -> bool {
    let annotations = ingress.metadata.annotations.as_ref();
    let value = annotations.and_then(|it| it.get(&format!("{NGINX_PREFIX}enable-global-auth")));
    value.is_some_and(|it| it == "false")
}

/// A writer owns what it has sent, and not what admission has added.
fn chosen_class(ingress: &[u8]) -> Option<()> {
    #[derive(Deserialize)]
    struct Stored {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        managed_fields: Vec<Value>,
    }
    let owners = serde_json::from_slice::<Stored>(ingress)
        .ok()?
        .metadata
        .managed_fields;
    let has_class = |owner: &Value| owner["fieldsV1"]["f:spec"]["f:ingressClassName"].is_object();
    owners.iter().any(has_class).then_some(())
}
