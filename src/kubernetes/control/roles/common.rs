//! The roles and bindings that every cluster has.
//!
//! `cluster-admin`, `admin`, `edit`, `view` and `system:…` are copied from Kubernetes. Rules for resources that Kagero
//! does not serve are omitted. Of the roles of Kubernetes' components, only those exist that add-ons are bound to, such
//! as a second scheduler.

use kagero_resource::rbac::{
    AUTHENTICATED, GROUP as RBAC_API_GROUP, MASTERS, Rule, UNAUTHENTICATED,
};
use serde_json::{Value, json};

use super::{aggregation_label, default_object};

// Lists of verbs, separated by spaces.
const READ: &str = "get list watch";
const WRITE: &str = "create delete deletecollection patch update";
const READ_WRITE: &str = "create delete deletecollection get list patch update watch";

/// A ClusterRole.
pub(super) struct Role {
    pub(super) name: &'static str,
    /// The aggregated roles (`admin`, `edit` or `view`) that include this role's rules.
    aggregate_to: &'static [&'static str],
    /// Whether this role collects the rules of all ClusterRoles with the label `aggregate-to-<name>`.
    is_aggregated: bool,
    /// Each rule is `(verbs, API group, resources)`, or `(verbs, "/", URL paths)`. List items are separated by spaces.
    /// `resources=names` limits a rule to the objects with these names.
    rules: &'static [(&'static str, &'static str, &'static str)],
}

/// A ClusterRoleBinding.
pub(super) struct Binding {
    pub(super) name: &'static str,
    role: &'static str,
    /// The groups of users that get the role.
    groups: &'static [&'static str],
}

const fn role(
    name: &'static str,
    rules: &'static [(&'static str, &'static str, &'static str)],
) -> Role {
    Role {
        name,
        aggregate_to: &[],
        is_aggregated: false,
        rules,
    }
}

const fn binding(
    name: &'static str,
    role: &'static str,
    groups: &'static [&'static str],
) -> Binding {
    Binding { name, role, groups }
}

pub(super) static ROLES: &[Role] = &[
    role("cluster-admin", &[("*", "*", "*"), ("*", "/", "*")]),
    Role {
        is_aggregated: true,
        ..role("admin", &[])
    },
    Role {
        is_aggregated: true,
        aggregate_to: &["admin"],
        ..role("edit", &[])
    },
    Role {
        is_aggregated: true,
        aggregate_to: &["edit"],
        ..role("view", &[])
    },
    Role {
        aggregate_to: &["admin"],
        ..role(
            "system:aggregate-to-admin",
            &[
                (
                    "create",
                    "authorization.k8s.io",
                    "localsubjectaccessreviews",
                ),
                (READ_WRITE, RBAC_API_GROUP, "rolebindings roles"),
            ],
        )
    },
    Role {
        aggregate_to: &["edit"],
        ..role(
            "system:aggregate-to-edit",
            &[
                (
                    READ,
                    "",
                    "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy",
                ),
                ("impersonate", "", "serviceaccounts"),
                (
                    WRITE,
                    "",
                    "configmaps events persistentvolumeclaims pods pods/attach pods/exec pods/portforward pods/proxy \
                     replicationcontrollers replicationcontrollers/scale secrets serviceaccounts services services/proxy",
                ),
                ("create", "", "pods/eviction serviceaccounts/token"),
                (
                    WRITE,
                    "apps",
                    "daemonsets deployments deployments/scale replicasets replicasets/scale statefulsets \
                     statefulsets/scale",
                ),
                (WRITE, "autoscaling", "horizontalpodautoscalers"),
                (WRITE, "batch", "cronjobs jobs"),
                (READ_WRITE, "coordination.k8s.io", "leases"),
                (WRITE, "networking.k8s.io", "ingresses networkpolicies"),
                (WRITE, "policy", "poddisruptionbudgets"),
                (
                    WRITE,
                    "resource.k8s.io",
                    "resourceclaims resourceclaimtemplates",
                ),
            ],
        )
    },
    role(
        "system:cluster-trust-bundle-discovery",
        &[(READ, "certificates.k8s.io", "clustertrustbundles")],
    ),
    // The same role as in Kubernetes' metrics-server.
    Role {
        aggregate_to: &["view"],
        ..role(
            "system:aggregated-metrics-reader",
            &[(READ, "metrics.k8s.io", "nodes pods")],
        )
    },
    Role {
        aggregate_to: &["view"],
        ..role(
            "system:aggregate-to-view",
            &[
                (
                    READ,
                    "",
                    "bindings configmaps endpoints events limitranges namespaces namespaces/status \
                     persistentvolumeclaims persistentvolumeclaims/status pods pods/log pods/status \
                     replicationcontrollers replicationcontrollers/scale replicationcontrollers/status resourcequotas \
                     resourcequotas/status serviceaccounts services services/status",
                ),
                (
                    READ,
                    "apps",
                    "controllerrevisions daemonsets daemonsets/status deployments deployments/scale deployments/status \
                     replicasets replicasets/scale replicasets/status statefulsets statefulsets/scale \
                     statefulsets/status",
                ),
                (
                    READ,
                    "autoscaling",
                    "horizontalpodautoscalers horizontalpodautoscalers/status",
                ),
                (READ, "batch", "cronjobs cronjobs/status jobs jobs/status"),
                (READ, "discovery.k8s.io", "endpointslices"),
                (READ, "metrics.k8s.io", "nodes pods"),
                (
                    READ,
                    "networking.k8s.io",
                    "ingresses ingresses/status networkpolicies",
                ),
                (
                    READ,
                    "policy",
                    "poddisruptionbudgets poddisruptionbudgets/status",
                ),
                (
                    READ,
                    "resource.k8s.io",
                    "resourceclaims resourceclaims/status resourceclaimtemplates",
                ),
            ],
        )
    },
    role(
        "system:auth-delegator",
        &[
            ("create", "authentication.k8s.io", "tokenreviews"),
            ("create", "authorization.k8s.io", "subjectaccessreviews"),
        ],
    ),
    role(
        "system:basic-user",
        &[
            ("create", "authentication.k8s.io", "selfsubjectreviews"),
            (
                "create",
                "authorization.k8s.io",
                "selfsubjectaccessreviews selfsubjectrulesreviews",
            ),
        ],
    ),
    role(
        "system:discovery",
        &[(
            "get",
            "/",
            "/api /api/* /apis /apis/* /healthz /livez /openapi /openapi/* /readyz /version /version/",
        )],
    ),
    role(
        "system:kube-scheduler",
        &[
            ("create patch update", "", "events"),
            ("create patch update", "events.k8s.io", "events"),
            ("create", "coordination.k8s.io", "leases"),
            (
                "get list update watch",
                "coordination.k8s.io",
                "leases=kube-scheduler",
            ),
            (
                READ,
                "",
                "namespaces nodes persistentvolumeclaims persistentvolumes pods replicationcontrollers services",
            ),
            ("delete", "", "pods"),
            ("create", "", "bindings pods/binding"),
            ("patch update", "", "pods/status"),
            (READ, "apps", "replicasets statefulsets"),
            (READ, "policy", "poddisruptionbudgets"),
            (
                READ,
                "storage.k8s.io",
                "csidrivers csinodes csistoragecapacities volumeattachments",
            ),
            ("create", "authentication.k8s.io", "tokenreviews"),
            ("create", "authorization.k8s.io", "subjectaccessreviews"),
        ],
    ),
    role(
        "system:volume-scheduler",
        &[
            (
                "get list patch update watch",
                "",
                "persistentvolumeclaims persistentvolumes",
            ),
            (READ, "storage.k8s.io", "storageclasses"),
        ],
    ),
    role(
        "system:node-problem-detector",
        &[
            ("get", "", "nodes"),
            ("patch", "", "nodes/status"),
            ("create patch update", "", "events"),
            ("create patch update", "events.k8s.io", "events"),
        ],
    ),
    role(
        "system:persistent-volume-provisioner",
        &[
            ("create delete get list watch", "", "persistentvolumes"),
            ("get list update watch", "", "persistentvolumeclaims"),
            (READ, "storage.k8s.io", "storageclasses"),
            ("create patch update watch", "", "events"),
            ("create patch update", "events.k8s.io", "events"),
        ],
    ),
    role(
        "system:monitoring",
        &[(
            "get",
            "/",
            "/healthz /healthz/* /livez /livez/* /metrics /readyz /readyz/*",
        )],
    ),
    role(
        "system:public-info-viewer",
        &[("get", "/", "/healthz /livez /readyz /version /version/")],
    ),
    role(
        "system:service-account-issuer-discovery",
        &[(
            "get",
            "/",
            "/.well-known/openid-configuration /openid/v1/jwks",
        )],
    ),
    // What the page of `kagero ui` reads of the cluster as a whole. The status has the age of the last backup.
    role(
        "kagero:ui",
        &[
            ("get", "/", "/kagero/v1/history /kagero/v1/status"),
            (READ, "", "nodes"),
            (READ, "metrics.k8s.io", "nodes"),
            (READ, "", "configmaps=kagero-machines"),
        ],
    ),
];

pub(super) static BINDINGS: &[Binding] = &[
    binding("cluster-admin", "cluster-admin", &[MASTERS]),
    binding("kagero:admins", "cluster-admin", &["kagero:admins"]),
    binding("system:basic-user", "system:basic-user", &[AUTHENTICATED]),
    binding(
        "system:cluster-trust-bundle-discovery",
        "system:cluster-trust-bundle-discovery",
        &["system:serviceaccounts"],
    ),
    binding("system:discovery", "system:discovery", &[AUTHENTICATED]),
    binding(
        "system:monitoring",
        "system:monitoring",
        &["system:monitoring"],
    ),
    binding(
        "system:public-info-viewer",
        "system:public-info-viewer",
        &[AUTHENTICATED, UNAUTHENTICATED],
    ),
    binding(
        "system:service-account-issuer-discovery",
        "system:service-account-issuer-discovery",
        &["system:serviceaccounts"],
    ),
];

impl Role {
    pub(super) fn rules(&self) -> Vec<Rule> {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        let rule = |(verbs, group, targets): &(&str, &str, &str)| match *group {
            "/" => Rule {
                verbs: words(verbs),
                urls: words(targets),
                ..Rule::default()
            },
            group => {
                let (resources, names) = targets.split_once('=').unwrap_or((targets, ""));
                Rule {
                    verbs: words(verbs),
                    api_groups: vec![group.to_owned()],
                    resources: words(resources),
                    resource_names: words(names),
                    ..Rule::default()
                }
            }
        };
        self.rules.iter().map(rule).collect()
    }

    pub(super) fn object(&self) -> Value {
        let mut role = default_object("ClusterRole", self.name, self.aggregate_to);
        if self.is_aggregated {
            let labels = json!({aggregation_label(self.name): "true"});
            role["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": labels}]});
        } else {
            role["rules"] = json!(self.rules());
        }
        role
    }
}

impl Binding {
    pub(super) fn object(&self) -> Value {
        let mut binding = default_object("ClusterRoleBinding", self.name, &[]);
        binding["roleRef"] =
            json!({"apiGroup": RBAC_API_GROUP, "kind": "ClusterRole", "name": self.role});
        let group_subject =
            |name: &&str| json!({"apiGroup": RBAC_API_GROUP, "kind": "Group", "name": name});
        binding["subjects"] = self.groups.iter().map(group_subject).collect();
        binding
    }
}

#[cfg(test)]
mod tests {
    use kagero_resource::rbac::{Access, Policy, User};

    use super::super::Roles;
    use super::*;
    use crate::world::{Reconcile, World};

    #[test]
    fn a_second_scheduler_may_bind_pods_and_hold_only_its_own_lease() {
        let mut world = World::new();
        for role in ["system:kube-scheduler", "system:volume-scheduler"] {
            let binding = json!({"metadata": {"name": role}, "roleRef": {"kind": "ClusterRole", "name": role},
                "subjects": [{"kind": "Group", "name": "schedulers"}]});
            world.create("clusterrolebindings.rbac.authorization.k8s.io", binding);
        }
        world.settle(&[&Roles]);
        let (view, user) = (world.view(), User::new("u", &["schedulers"]));
        let allows = |verb, group, resource, name| {
            Policy::of(&view).allows(&user, &Access::to(verb, group, resource, "a").named(name))
        };
        assert!(allows("create", "", "pods/binding", "a"));
        assert!(allows("update", "", "persistentvolumeclaims", "a"));
        assert!(allows(
            "update",
            "coordination.k8s.io",
            "leases",
            "kube-scheduler"
        ));
        assert!(!allows("update", "coordination.k8s.io", "leases", "other"));
    }
}
