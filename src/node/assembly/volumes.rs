//! Starts the tasks that create, move and remove the folders of this node's volumes.

use std::rc::Rc;

use actix::Recipient;
use kagero_interfaces::Env;
use kagero_protocol::messages::Submit;
use kagero_replica::replica::Replica;
use kagero_volumes::backup::depot::Depots;
use kagero_volumes::folders;

use super::{NodeActors, Options};

/// Returns a function that reports whether this node still has volumes to save before its machine shuts down.
pub(super) fn start(
    actors: &NodeActors,
    env: &Env,
    options: &Options,
    (replica, submit): (Replica, Recipient<Submit>),
    depots: Depots,
) -> Rc<dyn Fn() -> bool> {
    if !env.runtime.runs_pods() {
        return Rc::new(|| false);
    }
    let dependencies = folders::Dependencies {
        node: options.name.clone(),
        runtime: env.runtime.clone(),
        objects: env.objects.clone(),
        read: actors.store_service.clone().recipient(),
        watch: actors.store_service.clone().recipient(),
        submit,
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    };
    folders::start_with(depots, dependencies, replica)
}
