//! Starts the actors that create, move and remove the folders of this node's volumes.

use std::rc::Rc;

use actix::Actor;
use kagero_actors::worker::folders::{self, FolderProvisioner};
use kagero_actors::worker::moves::has_unsaved_volume;
use kagero_env::Env;
use kagero_raft::PeerId;

use super::{NodeActors, Options};

/// Returns a function that reports whether this node still has volumes to save before its machine shuts down.
pub(super) fn start(
    actors: &NodeActors,
    env: &Env,
    options: &Options,
    _id: PeerId,
) -> Rc<dyn Fn() -> bool> {
    let store_service = &actors.store_service;
    FolderProvisioner(folders::Dependencies {
        node: options.name.clone(),
        runtime: env.runtime.clone(),
        objects: env.objects.clone(),
        read: store_service.clone().recipient(),
        watch: store_service.clone().recipient(),
        submit: store_service.clone().recipient(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    })
    .start();
    let (has_object_store, node) = (env.objects.is_some(), options.name.clone());
    let cluster_view = actors.cluster_view.clone();
    Rc::new(move || {
        let cluster_view = cluster_view.borrow();
        has_object_store
            && cluster_view
                .as_ref()
                .is_some_and(|cluster_view| has_unsaved_volume(&cluster_view.view, &node))
    })
}
