//! Starts the node's registry for pushed images, and the sharing of public ones.
//!
//! Part of `node.rs`.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use actix::Actor;
use kagero_distribution::registry::Registry;
use kagero_distribution::registry::backups::ImageBackups;
use kagero_distribution::registry::image_service::ImageService;
use kagero_distribution::sharing::BlobClient;
use kagero_epochs::archive::Archive;
use kagero_http::{serve_pulls, serve_registry};
use kagero_images::{BlobCache, Blobs};
use kagero_interfaces::Env;
use kagero_interfaces::lanes::OnLane;
use kagero_local_pods::worker::agent::pushed_images::{PullPort, UsePullPort};
use kagero_protocol::blob_sharing::Holder;
use kagero_replica::rpc::RpcClient;

use super::contact::listen_error_mapper;
use super::{NodeActors, Options, StartError};

/// The settings of a node's registry for pushed images.
#[derive(Clone, Debug)]
pub struct RegistryOptions {
    /// The port at which the registry listens on `127.0.0.1` and `::1`.
    pub port: u16,
    /// The directory that stores the blobs.
    pub directory: PathBuf,
}

/// Starts the registry, if `options` or `directory` name its folder. Also returns the [`ImageService`], which answers other
/// nodes' requests about images. Every node has an `ImageService`, even without a registry.
pub(super) async fn start(
    env: &Env,
    options: &Options,
    actors: &NodeActors,
    directory: Option<PathBuf>,
) -> Result<(ImageService, Option<Rc<Registry>>), StartError> {
    let mut service = ImageService {
        blobs: None,
        cluster_view: actors.cluster_view.clone(),
        store_reader: actors.store_service.clone().recipient(),
        submit: actors.store_service.clone().recipient(),
    };
    let configured = options.registry.as_ref();
    let Some(directory) = configured.map(|it| it.directory.clone()).or(directory) else {
        return Ok((service, None));
    };
    let registry = Rc::new(Registry {
        node: options.name.clone(),
        is_worker: env.network.is_worker(),
        blobs: service.blobs.insert(Blobs(directory)).clone(),
        service: service.clone(),
        rpc_client: RpcClient::new(env.network.clone()).start(),
        replicas: actors.joiner.clone().recipient(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    });
    if let Some(RegistryOptions { port, .. }) = configured {
        listen(env, *port, &registry).await?;
    }
    let served = Rc::clone(&registry);
    let port = PullPort::new(env.network.clone(), move |listener| {
        kagero_interfaces::task::spawn(serve_pulls(listener, Rc::clone(&served)));
    });
    actors
        .agent
        .do_send(UsePullPort(OnLane::new(Rc::new(port))));
    kagero_interfaces::task::spawn(Rc::clone(&registry).run_garbage_collection());
    Ok((service, Some(registry)))
}

/// Starts to copy the blobs to this node. Returns its access to those in the object store, if there is one.
pub(super) fn replicate(
    env: &Env,
    actors: &NodeActors,
    registry: Option<&Rc<Registry>>,
) -> Option<ImageBackups> {
    let (registry, archive) = (registry?, env.objects.clone().map(Archive::new));
    let own = actors.archive_owner.as_ref().map(|it| it.archive.clone());
    let backups = archive.map(|archive| ImageBackups::new(archive, own, Rc::clone(registry)));
    kagero_interfaces::task::spawn(Rc::clone(registry).replicate(backups.clone()));
    backups
}

/// Connects the runtime's pulls to the other nodes.
pub(super) fn share_public_images(env: &Env, actors: &NodeActors, cache: BlobCache) {
    let own = Holder {
        node: actors.wiring.contact.name.clone(),
        address: actors.wiring.contact.address.clone(),
    };
    let (session, view) = (&actors.leader_session, actors.cluster_view.clone());
    let (network, session) = (env.network.clone(), session.clone().recipient());
    let neighbours = BlobClient::start(own, cache, network, session, view);
    env.runtime.share_images(neighbours);
}

async fn listen(env: &Env, port: u16, registry: &Rc<Registry>) -> Result<(), StartError> {
    // `localhost` resolves to both `127.0.0.1` and `::1`. If the registry left one of them free, any local user could
    // serve forged images at that address. A machine without IPv6 has no `::1`. So errors for `::1` are ignored, unless
    // the port is already taken.
    for (host, may_be_absent) in [("127.0.0.1", false), ("[::1]", true)] {
        let address = format!("{host}:{port}");
        match env.network.listen_for_clients(&address).await {
            Ok(listener) => drop(kagero_interfaces::task::spawn(serve_registry(
                listener,
                Rc::clone(registry),
            ))),
            Err(error) if may_be_absent && error.kind() != io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(listen_error_mapper("--registry-port", &address)(error)),
        }
    }
    Ok(())
}
