//! Starts what every node serves, whether or not it has a replica of the state: requests of other nodes, and Ingresses.
//! Also gives the node's volumes their access to the state.

use actix::Recipient;
use kagero_distribution::follow::Follower;
use kagero_distribution::follow::subscriber::Subscriber;
use kagero_distribution::registry::image_service::ImageService;
use kagero_interfaces::Env;
use kagero_local_pods::ingress;
use kagero_peer_port::server::PeerRouter;
use kagero_protocol::messages::Submit;
use kagero_protocol::workers::Topic;
use kagero_raft::PeerId;
use kagero_replica::metrics::IngressMetrics;
use kagero_replica::replica::Replica;
use kagero_store::View;
use prometheus::Registry;
use tokio::sync::watch;

use super::cluster_lane::peer_services;
use super::{NodeActors, Options};

impl NodeActors {
    /// How this node reads and writes the objects that describe its volumes. With or without a replica, the states never
    /// go back, and a record's `mod_revision` is its object's `resourceVersion`. `follow/selection.rs` lists the objects
    /// that a node without a replica gets, and `follow/worker_writes.rs` the writes that a worker may make.
    pub(super) fn volume_access(
        &self,
        env: &Env,
        options: &Options,
        id: PeerId,
    ) -> (Replica, Recipient<Submit>) {
        let (topic_view, submit) = self.subscribe(env, &options.name, Topic::Volumes);
        let replica = Replica::new(self.cluster_view.clone(), env.workers.clone())
            .with_topic(topic_view)
            .after_registration(&options.name, id);
        (replica, submit)
    }

    /// Starts to read and write a topic's objects through a member, whenever this node has no replica that is up to
    /// date.
    fn subscribe(
        &self,
        env: &Env,
        node: &str,
        topic: Topic,
    ) -> (watch::Receiver<Option<View>>, Recipient<Submit>) {
        let subscriber = Subscriber {
            follower: Follower {
                network: env.network.clone(),
                joiner: self.joiner.clone(),
                cluster_view: self.cluster_view.clone(),
                cluster: self.cluster_id.clone(),
                entropy: env.entropy.clone(),
            },
            node: node.to_owned(),
            topic,
        };
        let store_service = self.store_service.clone().recipient();
        subscriber.start(store_service, self.wiring.rpc_client.clone())
    }

    /// Starts the Ingress server, if `options` enable it.
    pub(super) fn serve_ingresses(
        &self,
        env: &Env,
        options: Options,
        trusted_proxies: ingress::AddressRanges,
        (access_log, spool): (Option<ingress::AccessLog>, Option<ingress::Spool>),
        id: PeerId,
        metrics_registry: &Registry,
    ) -> prometheus::Result<ingress::Handle> {
        let Some(ingress) = options.ingress else {
            return Ok(ingress::Handle::default());
        };
        let (topic_view, submit) = self.subscribe(env, &options.name, Topic::Ingresses);
        let ranges = options
            .service_cidr
            .iter()
            .map(String::as_str)
            .chain(options.pod_cidr.split(','));
        let ranges: Vec<_> = ranges.filter(|range| !range.is_empty()).collect();
        let inside = ingress::AddressRanges::parse(&ranges.join(",")).unwrap_or_default();
        let dependencies = ingress::Dependencies {
            incarnation: id,
            node_name: options.name,
            cluster_view: self.cluster_view.clone(),
            topic_view,
            submit,
            clock: env.clock.clone(),
            entropy: env.entropy.clone(),
            metrics: IngressMetrics::new(metrics_registry)?,
            workers: env.workers.clone(),
        };
        Ok(ingress::start_server_with(
            ingress,
            env.runtime.runs_pods().then_some(trusted_proxies),
            (access_log, spool, env.data_plane.suspects(), inside),
            &dependencies,
            env.machine.open_files_max(),
            options.process_memory_bytes,
        ))
    }

    /// Builds the router that passes other nodes' requests to this node's actors.
    pub(super) fn peer_router(&self, env: &Env, images: ImageService) -> PeerRouter {
        let (workers, followers, pod_streams) = peer_services(&env.into(), &self.wiring);
        PeerRouter {
            images,
            history: self.history.clone(),
            pod_streams,
            followers,
            workers,
            id: self.wiring.id,
            contact: self.wiring.contact.clone(),
            peer: self.wiring.peer.clone(),
            store_service: self.wiring.source.clone(),
            membership: self.membership.clone(),
            joiner: self.joiner.clone(),
            recovery_coordinator: self.recovery_coordinator.clone(),
            rpc_client: self.wiring.rpc_client.clone(),
            leader_session: self.leader_session.clone(),
            agent: self.agent.clone(),
        }
    }
}
