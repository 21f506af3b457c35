//! Starts what every node serves, whether or not it has a replica of the state: requests of other nodes, and Ingresses.

use actix::Recipient;
use kagero_actors::ingress;
use kagero_actors::membership::workers::{CallQueue, RevocationCache, WorkerService};
use kagero_actors::metrics::IngressMetrics;
use kagero_actors::protocol::messages::Submit;
use kagero_actors::protocol::wire::Contact;
use kagero_actors::registry::image_service::ImageService;
use kagero_actors::replica::Replica;
use kagero_actors::server::{PeerRouter, PodStreams};
use kagero_env::Env;
use kagero_env::signer::Signer;
use kagero_raft::PeerId;
use prometheus::Registry;

use super::{NodeActors, Options};

impl NodeActors {
    /// How this node reads and writes the objects that describe its volumes.
    pub(super) fn volume_access(
        &self,
        env: &Env,
        options: &Options,
        id: PeerId,
    ) -> (Replica, Recipient<Submit>) {
        let replica = Replica::new(self.cluster_view.clone(), env.workers.clone())
            .with_fallback(self.partial_view.clone())
            .after_registration(&options.name, id);
        (replica, self.store_service.clone().recipient())
    }

    /// Starts the Ingress server, if `options` enable it.
    pub(super) fn serve_ingresses(
        &self,
        env: &Env,
        options: Options,
        id: PeerId,
        metrics_registry: &Registry,
    ) -> prometheus::Result<()> {
        let Some(ingress) = options.ingress else {
            return Ok(());
        };
        let dependencies = ingress::Dependencies {
            incarnation: id,
            node_name: options.name,
            cluster_view: self.cluster_view.clone(),
            submit: self.store_service.clone().recipient(),
            clock: env.clock.clone(),
            entropy: env.entropy.clone(),
            metrics: IngressMetrics::new(metrics_registry)?,
            workers: env.workers.clone(),
        };
        ingress::start(
            ingress,
            &dependencies,
            env.machine.open_files_max(),
            options.process_memory_bytes,
        );
        Ok(())
    }

    /// Builds the router that passes other nodes' requests to this node's actors.
    pub(super) fn peer_router(
        &self,
        env: &Env,
        options: &Options,
        id: PeerId,
        contact: Contact,
        images: ImageService,
    ) -> PeerRouter {
        PeerRouter {
            images,
            pod_streams: PodStreams::new(env.clock.clone(), options.memory_shortage(env)),
            workers: WorkerService {
                network: env.network.clone(),
                signer: Signer::new(env.network.clone()),
                clock: env.clock.clone(),
                entropy: env.entropy.clone(),
                cluster_view: self.cluster_view.clone(),
                revocation_cache: RevocationCache::default(),
                queue: CallQueue::default(),
            },
            id,
            contact,
            peer: self.peer.clone(),
            store_service: self.store_service.clone(),
            membership: self.membership.clone(),
            joiner: self.joiner.clone(),
            recovery_coordinator: self.recovery_coordinator.clone(),
            rpc_client: self.rpc_client.clone(),
            leader_session: self.leader_session.clone(),
            agent: self.agent.clone(),
        }
    }
}
