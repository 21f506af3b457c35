//! Further DNS names of a Service, for names that a Service cannot have.

/// Names within the Service's namespace, separated by spaces, such as `photos_db`.
pub const ALIASES: &str = "kagero.dev/aliases";
/// Names that all namespaces share, each `NAME.NETWORK`. The oldest Service with such a name has it.
pub const NETWORK_ALIASES: &str = "kagero.dev/network-aliases";
/// The label below the cluster's domain that the shared names have. Pods search that domain, so with a top-level
/// domain here, an alias could capture the name of a site.
pub const NETWORKS_LABEL: &str = "compose-network";
/// Of each annotation.
pub const ALIASES_MAX: usize = 64;

/// Whether resolvers can ask for this name.
pub fn is_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        (1..=63).contains(&label.len()) && label.bytes().all(is_plain)
    };
    name.len() <= 128 && name.split('.').all(is_label)
}

/// The names, in lower case and without the cluster's domain, that the two annotations' values give a Service.
pub fn hosts(namespace: &str, aliases: &str, network_aliases: &str) -> Vec<String> {
    let names = |list: &str| -> Vec<String> {
        let names = list.split_whitespace().filter(|name| is_name(name));
        names.take(ALIASES_MAX).map(str::to_lowercase).collect()
    };
    let own = names(aliases).into_iter();
    let shared = names(network_aliases).into_iter();
    let shared = shared.filter(|name| name.split('.').count() == 2);
    own.map(|name| format!("{name}.{namespace}.svc"))
        .chain(shared.map(|name| format!("{name}.{NETWORKS_LABEL}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_name_cannot_stand_for_a_site() {
        assert_eq!(
            hosts("shop", "My_db a.b bad/name", "db.proxy bank.com.proxy db"),
            ["my_db.shop.svc", "a.b.shop.svc", "db.proxy.compose-network"]
        );
    }
}
