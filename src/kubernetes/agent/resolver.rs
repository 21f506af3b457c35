//! [`Resolver`]: a pod's `/etc/resolv.conf`, from its `dnsPolicy` and `dnsConfig`.
//!
//! The file is built as in the kubelet.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{PodDNSConfig, PodSpec};
use serde::{Deserialize, Serialize};

/// The DNS suffix of every Service and pod (Kubernetes' default).
pub const CLUSTER_DOMAIN: &str = kagero_resource::cache::crossings::CLUSTER_DOMAIN;

/// The C library ignores all name servers in the file after this many.
const SERVERS_MAX: usize = 3;
/// The kubelet leaves out the search domains after this many, or after a line of this length.
const SEARCHES_MAX: usize = 32;
const SEARCH_LINE_BYTES_MAX: usize = 2048;
/// Begins the item of [`Resolver::options`] with a Compose service's name. It is for the runtime, and not for the file.
const COMPOSE_OPTION: &str = "kagero-compose-service:";

/// How a pod looks up names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolver {
    /// The source of the name servers that are listed first in the file. The pod's own `servers` are listed after them.
    pub source: ResolverSource,
    /// `dnsConfig.nameservers`.
    pub servers: Vec<String>,
    /// `dnsConfig.searches`.
    pub searches: Vec<String>,
    /// `dnsConfig.options`, as `name` or `name:value`.
    pub options: Vec<String>,
}

/// The DNS servers that a `dnsPolicy` selects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResolverSource {
    /// The name servers of the host (`Default`).
    #[default]
    Host,
    /// The node's DNS server for the cluster (`ClusterFirst`). The value is the pod's namespace.
    Cluster(String),
    /// Only the pod's own name servers (`None`).
    #[serde(rename = "Nobody")]
    PodOnly,
}

impl Resolver {
    /// Takes the DNS settings from a pod's spec. As in Kubernetes, a pod with `ClusterFirst` and `hostNetwork` uses the
    /// host's name servers.
    pub fn of(spec: &PodSpec, namespace: &str) -> Self {
        let config = spec.dns_config.clone().unwrap_or_default();
        let uses_host_network = spec.host_network == Some(true);
        let source = match spec.dns_policy.as_deref() {
            Some("None") => ResolverSource::PodOnly,
            Some("Default") => ResolverSource::Host,
            Some("ClusterFirstWithHostNet") => ResolverSource::Cluster(namespace.to_owned()),
            _ if uses_host_network => ResolverSource::Host,
            _ => ResolverSource::Cluster(namespace.to_owned()),
        };
        let PodDNSConfig {
            nameservers,
            options,
            searches,
        } = config;
        let options = options.into_iter().flatten();
        let options = options.filter_map(|option| match (option.name, option.value) {
            (Some(name), Some(value)) => Some(format!("{name}:{value}")),
            (name, _) => name,
        });
        Self {
            source,
            servers: nameservers.unwrap_or_default(),
            searches: searches.unwrap_or_default(),
            options: options.collect(),
        }
    }

    /// Lets the pod look names up as in Docker, if it belongs to a Compose service.
    pub(crate) fn in_compose(mut self, service: Option<&str>) -> Self {
        let option = service.map(|service| format!("{COMPOSE_OPTION}{service}"));
        self.options.extend(option);
        self
    }

    /// The Compose service to which the pod belongs.
    #[doc(hidden)]
    pub fn compose_service(&self) -> Option<&str> {
        let mut options = self.options.iter();
        options.find_map(|option| option.strip_prefix(COMPOSE_OPTION))
    }

    /// Renders the file. `cluster_dns` is the DNS server for the cluster's names. If it is `None`, the host's name
    /// servers are used. `host_resolv_conf` is the text of the host's `resolv.conf`, and must list name servers that a
    /// pod can reach.
    pub fn text(&self, cluster_dns: Option<IpAddr>, host_resolv_conf: &str) -> String {
        let host = ResolvConf::parse(host_resolv_conf);
        let mut file = match (&self.source, cluster_dns) {
            (ResolverSource::PodOnly, _) => ResolvConf::default(),
            (ResolverSource::Cluster(namespace), Some(cluster_dns)) => {
                let mut searches = vec![
                    format!("{namespace}.svc.{CLUSTER_DOMAIN}"),
                    format!("svc.{CLUSTER_DOMAIN}"),
                    CLUSTER_DOMAIN.to_owned(),
                ];
                append_missing(&mut searches, &host.searches);
                ResolvConf {
                    servers: vec![cluster_dns.to_string()],
                    searches,
                    options: vec!["ndots:5".to_owned()],
                }
            }
            _ => host,
        };
        append_missing(&mut file.servers, &self.servers);
        append_missing(&mut file.searches, &self.searches);
        let name = |option: &str| option.split(':').next().map(str::to_owned);
        file.options.retain(|option| {
            !self
                .options
                .iter()
                .any(|pod_option| name(pod_option) == name(option))
        });
        append_missing(&mut file.options, &self.options);
        file.options.retain(|it| !it.starts_with(COMPOSE_OPTION));
        file.servers.truncate(SERVERS_MAX);
        file.searches.truncate(SEARCHES_MAX);
        while file.searches.join(" ").len() > SEARCH_LINE_BYTES_MAX {
            file.searches.pop();
        }
        file.render()
    }
}

fn append_missing(list: &mut Vec<String>, additions: &[String]) {
    for item in additions {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
}

/// The content of a `resolv.conf`.
#[derive(Default)]
struct ResolvConf {
    servers: Vec<String>,
    searches: Vec<String>,
    options: Vec<String>,
}

impl ResolvConf {
    fn parse(text: &str) -> Self {
        let mut file = Self::default();
        for line in text.trim_start_matches('\u{feff}').lines() {
            let line = line.split(['#', ';']).next().unwrap_or_default();
            let mut words = line.split_ascii_whitespace().map(str::to_owned);
            match words.next().as_deref() {
                Some("nameserver") => file.servers.extend(words.next()),
                Some("search" | "domain") => {
                    // The last such line wins. systemd-resolved writes `search .` for none, on which musl fails.
                    let domains = words.map(|word| word.trim_end_matches('.').to_owned());
                    file.searches = domains.filter(|domain| !domain.is_empty()).collect();
                }
                Some("options") => file.options.extend(words),
                _ => {}
            }
        }
        file
    }

    fn render(&self) -> String {
        let mut text = String::new();
        for server in &self.servers {
            text.extend(["nameserver ", server, "\n"]);
        }
        for (word, values) in [("search", &self.searches), ("options", &self.options)] {
            if !values.is_empty() {
                text.extend([word, " ", &values.join(" "), "\n"]);
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const HOST_RESOLV_CONF: &str =
        "# by hand\nnameserver 9.9.9.9\nsearch home.example\noptions edns0 ndots:1\n";

    /// The `resolv.conf` of a pod with this spec.
    fn text(mut spec: Value) -> String {
        spec["containers"] = json!([]);
        let spec = serde_json::from_value(spec).unwrap();
        let cluster_dns = "10.42.1.1".parse().unwrap();
        Resolver::of(&spec, "shop").text(Some(cluster_dns), HOST_RESOLV_CONF)
    }

    #[test]
    fn the_dns_policy_selects_the_name_servers() {
        let cluster = "nameserver 10.42.1.1\nsearch shop.svc.cluster.local svc.cluster.local cluster.local home.example\noptions ndots:5\n";
        let host = "nameserver 9.9.9.9\nsearch home.example\noptions edns0 ndots:1\n";
        assert_eq!(text(json!({"dnsPolicy": "ClusterFirst"})), cluster);
        assert_eq!(
            text(json!({"dnsPolicy": "ClusterFirst", "hostNetwork": true})),
            host
        );
        let cluster_first_on_host_network =
            json!({"dnsPolicy": "ClusterFirstWithHostNet", "hostNetwork": true});
        assert_eq!(text(cluster_first_on_host_network), cluster);
        assert_eq!(text(json!({"dnsPolicy": "Default"})), host);
    }

    /// Conformance: `dns-pod-config`.
    #[test]
    fn dns_config_extends_or_replaces_the_resolver_settings() {
        // `dnsConfig` is added to the settings of `dnsPolicy`. With the policy `None`, only `dnsConfig` is used.
        let config = json!({"nameservers": ["1.1.1.1"], "searches": ["resolv.conf.local"],
            "options": [{"name": "ndots", "value": "2"}, {"name": "rotate"}]});
        let pod_only = "nameserver 1.1.1.1\nsearch resolv.conf.local\noptions ndots:2 rotate\n";
        assert_eq!(
            text(json!({"dnsPolicy": "None", "dnsConfig": config})),
            pod_only
        );
        let extended = text(json!({"dnsPolicy": "Default", "dnsConfig": config}));
        let expected = "nameserver 9.9.9.9\nnameserver 1.1.1.1\nsearch home.example resolv.conf.local\noptions edns0 ndots:2 rotate\n";
        assert_eq!(extended, expected);
    }

    #[test]
    fn the_hosts_search_domains_come_between_the_clusters_and_the_pods() {
        let resolver = Resolver {
            source: ResolverSource::Cluster("shop".to_owned()),
            searches: vec!["own".to_owned()],
            ..Resolver::default()
        };
        let appended = |host: &str| {
            let text = resolver.text(Some([10, 42, 1, 1].into()), host);
            let words = text.lines().nth(1).unwrap().split(' ');
            words.skip(4).map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(appended("search .\n"), ["own"]);
        assert_eq!(
            appended("search old\r\nsearch lan. lan cluster.local # DHCP\r\n"),
            ["lan", "own"]
        );
        for (width, count) in [(2, 29), (200, 9)] {
            let domains: Vec<_> = (0..40).map(|n| format!("{n:0width$}")).collect();
            assert_eq!(
                appended(&format!("search {}", domains.join(" "))),
                domains[..count]
            );
        }
    }

    #[test]
    fn a_compose_service_is_not_in_the_file() {
        let resolver = Resolver::default().in_compose(Some("app"));
        assert_eq!(resolver.compose_service(), Some("app"));
        assert_eq!(resolver.text(None, ""), "");
    }

    #[test]
    fn without_cluster_dns_a_pod_uses_the_hosts_name_servers() {
        let spec = serde_json::from_value(json!({"containers": []})).unwrap();
        let text = Resolver::of(&spec, "shop").text(None, HOST_RESOLV_CONF);
        assert!(text.starts_with("nameserver 9.9.9.9\n"), "{text}");
    }
}
