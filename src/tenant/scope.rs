//! For whom each setting of `kagero run` is.

/// Who gets a tenant's setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Nobody: the members' pods depend on it.
    Fixed,
    /// The control plane.
    Members,
    /// Joined machines and nested nodes.
    Workers,
    /// They must agree.
    Both,
}

const SETTINGS: [(Scope, &str); 4] = [
    (
        Scope::Fixed,
        "advertise advertise-api api api-address boot-id data-dir die-with-parent dns-command init listen local-snapshots \
         machine-id name node-ip require-init run-dir runtime secret seeds token voter voters",
    ),
    (
        Scope::Members,
        "acme-email acme-server audit auto-recover backup-volumes cloud heartbeat image-quota insecure-listen \
         kubernetes-version log machine-budget machine-idle-time machine-prices machines manifests manifests-helm-image \
         manifests-interval manifests-kustomize-image manifests-mode manifests-token notify notify-after notify-format \
         oidc-ca-file oidc-client-id oidc-groups-claim oidc-groups-prefix oidc-issuer-url oidc-required-claim \
         oidc-username-claim oidc-username-prefix open-snapshots pod-security restore-from snapshot-interval snapshots \
         state-quota sync-writes",
    ),
    (
        Scope::Workers,
        "dns-upstream image-dir ingress ingress-access-log ingress-access-log-format max-pods node-labels oci-runtime \
         pod-log-files public-address reserved-cpu reserved-memory user-namespaces",
    ),
    (
        Scope::Both,
        "ingress-trusted-proxies load-balancer-range pod-cidr pod-network registry-mirrors registry-port service-cidr",
    ),
];

impl Scope {
    /// `None` for a setting that this release lacks. Members get it, because their image may be newer.
    pub fn of(setting: &str) -> Option<Self> {
        let mut scopes = SETTINGS.iter();
        scopes
            .find(|(_, names)| names.split(' ').any(|name| name == setting))
            .map(|it| it.0)
    }
}
