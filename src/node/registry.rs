//! Starts the node's registry for pushed images.
//!
//! Part of `node.rs`.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use actix::Actor;
use kagero_actors::protocol::client::RpcClient;
use kagero_actors::registry::Registry;
use kagero_actors::registry::image_service::ImageService;
use kagero_env::Env;
use kagero_http::serve_registry;
use kagero_images::Blobs;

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

/// Starts the registry, if the options enable it. Returns the [`ImageService`], which answers other nodes' requests about
/// images. Every node has an `ImageService`, even without a registry.
pub(super) async fn start(
    env: &Env,
    options: &Options,
    actors: &NodeActors,
) -> Result<ImageService, StartError> {
    let mut service = ImageService {
        blobs: None,
        cluster_view: actors.cluster_view.clone(),
        store_reader: actors.store_service.clone().recipient(),
        submit: actors.store_service.clone().recipient(),
    };
    let Some(RegistryOptions { port, directory }) = &options.registry else {
        return Ok(service);
    };
    let registry = Rc::new(Registry {
        node: options.name.clone(),
        is_worker: env.network.is_worker(),
        blobs: service.blobs.insert(Blobs(directory.clone())).clone(),
        service: service.clone(),
        rpc_client: RpcClient::new(env.network.clone()).start(),
        replicas: actors.joiner.clone().recipient(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    });
    // `localhost` resolves to both `127.0.0.1` and `::1`. If the registry left one of them free, any local user could
    // serve forged images at that address. A machine without IPv6 has no `::1`. So errors for `::1` are ignored, unless
    // the port is already taken.
    for (host, may_be_absent) in [("127.0.0.1", false), ("[::1]", true)] {
        let address = format!("{host}:{port}");
        match env.network.listen_for_clients(&address).await {
            Ok(listener) => drop(kagero_env::task::spawn(serve_registry(
                listener,
                Rc::clone(&registry),
            ))),
            Err(error) if may_be_absent && error.kind() != io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(listen_error_mapper("--registry-port", &address)(error)),
        }
    }
    kagero_env::task::spawn(Rc::clone(&registry).run_replication());
    kagero_env::task::spawn(registry.run_garbage_collection());
    Ok(service)
}
