//! The answers that Compose projects need: bare names, lasting addresses, and `tasks.NAME`.

use std::net::IpAddr;

use hickory_proto::rr::RecordType;

use super::answer::Found;
use super::{DnsRecords, DnsService, ServiceName};

impl DnsRecords {
    /// Searches the domains of the pod `client` for a name, as its C library would.
    pub(super) fn find_bare(
        &self,
        labels: &[&str],
        kind: RecordType,
        client: IpAddr,
    ) -> Option<Found> {
        if labels.is_empty() {
            return None;
        }
        let asker = self.askers.as_ref()?.get(client)?;
        let zone = format!(".{}", self.zone.to_ascii());
        let zone = zone.trim_end_matches('.');
        let own = format!("{}.svc", asker.own.namespace);
        let others = asker.domains.iter().filter_map(|it| it.strip_suffix(zone));
        std::iter::once(own.as_str())
            .chain(others)
            .find_map(|domain| {
                let full: Vec<_> = labels.iter().copied().chain(domain.split('.')).collect();
                self.find_in_cluster(&full, kind, client)
            })
    }

    /// What a Service's name gives if it resolves to another's cluster IPs.
    ///
    /// Its own pods get their own address first, since a program may listen at the name, and then those of their peers.
    pub(super) fn find_lasting(&self, name: &ServiceName, client: IpAddr) -> Option<Found> {
        let holder = self.resolves_to.get(name)?;
        let DnsService::ClusterIp { addresses, .. } = self.services.get(holder)? else {
            return None;
        };
        // A new pod is not among the endpoints yet, and one that an earlier release started is no asker.
        let is_own = self.pods_of(name).any(|pod| pod == client)
            || (self.askers.as_ref().and_then(|askers| askers.get(client)))
                .is_some_and(|asker| asker.own == *holder);
        if !is_own {
            return Some(Found::addresses(addresses));
        }
        let peers = self.pods_of(name).filter(|pod| *pod != client);
        let pods: Vec<_> = std::iter::once(client).chain(peers).collect();
        Some(Found {
            is_ordered: true,
            ..Found::addresses(&pods)
        })
    }

    /// Whether this alias of a Service with a lasting address gives the pods' own, as in Swarm.
    pub(super) fn is_for_tasks(&self, alias: &str, service: &ServiceName) -> bool {
        alias.starts_with("tasks.") && self.resolves_to.contains_key(service)
    }

    pub(super) fn find_tasks(&self, name: &ServiceName) -> Option<Found> {
        let pods: Vec<_> = self.pods_of(name).collect();
        (!pods.is_empty()).then(|| Found::addresses(&pods))
    }

    fn pods_of(&self, name: &ServiceName) -> impl Iterator<Item = IpAddr> {
        let endpoints = match self.services.get(name) {
            Some(DnsService::Headless(endpoints)) => Some(endpoints),
            _ => self.endpoints.get(name),
        };
        endpoints.into_iter().flatten().map(|it| it.address)
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{Message, MessageType, OpCode, Query};
    use hickory_proto::rr::Name;

    use super::super::Answer;
    use super::*;
    use crate::{Asker, Askers, DnsEndpoint, NameUpdate};

    #[test]
    fn the_answer_depends_on_the_asking_pod() {
        let run_dir = tempfile::tempdir().unwrap();
        let askers = Askers::of_node(run_dir.path());
        let pod = |last: u8| IpAddr::from([10, 42, 1, last]);
        let shared = "net.compose-network.cluster.local";
        for (last, namespace, own, domain) in [
            (5, "shop", "app--address", "example.org"),
            (6, "shop", "proxy--address", "example.org"),
            (7, "blog", "proxy--address", shared),
            (8, "blog", "app--address", "example.org"),
            (9, "shop", "proxy--address", shared),
        ] {
            let (own, domains) = (ServiceName::new(namespace, own), vec![domain.to_owned()]);
            askers
                .set(pod(last), Some(&Asker { own, domains }))
                .unwrap();
        }
        askers.set(pod(9), None).unwrap();
        let mut records = DnsRecords::new("cluster.local")
            .unwrap()
            .with_askers(askers);
        let app = ServiceName::new("shop", "app");
        let endpoint = DnsEndpoint {
            address: pod(2),
            hostname: None,
            ports: Vec::new(),
        };
        records.set(&app, Some(DnsService::Headless(vec![endpoint])));
        let lasting = DnsService::ClusterIp {
            addresses: vec![[10, 43, 0, 20].into()],
            ports: Vec::new(),
        };
        records.set(&ServiceName::new("shop", "app--address"), Some(lasting));
        let aliases = [
            "tasks.app.shop.svc",
            "my_app.lan.shop.svc",
            "app.net.compose-network",
        ];
        let aliases = aliases.map(|host| (host.to_owned(), [0; 3]));
        records.update(NameUpdate::RankedAliases(app.clone(), aliases.into()));
        records.update(NameUpdate::ResolvesTo(app, Some("app--address".into())));
        for (client, name, expected) in [
            (6, "App.", "10.43.0.20"),
            (6, "my_app.lan.", "10.43.0.20"),
            (6, "tasks.app.", "10.42.1.2"),
            (6, "example.org.", "outside"),
            (6, ".", "outside"),
            (5, "app.", "10.42.1.5 10.42.1.2"),
            (2, "app.shop.svc.cluster.local.", "10.42.1.2"),
            (7, "app.", "10.43.0.20"),
            (8, "app.", "outside"),
            (9, "app.", "outside"),
            (9, "app.shop.svc.cluster.local.", "10.43.0.20"),
        ] {
            let mut query = Message::new(1, MessageType::Query, OpCode::Query);
            query.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
            let found = match records.answer(&query, pod(client)) {
                Answer::Outside(_) => "outside".to_owned(),
                Answer::Complete(reply) => {
                    let data = reply.answers.iter().map(|it| it.data.to_string());
                    data.collect::<Vec<_>>().join(" ")
                }
            };
            assert_eq!(found, expected, "{client} asks for {name}");
        }
    }
}
