//! Starts the backups of the state and of this node's volumes.

use std::rc::Rc;

use kagero_cluster::replica::StoreHandle;
use kagero_env::Env;
use kagero_env::task::spawn;
use kagero_keeping::archive::Archive;
use kagero_keeping::backup::state::StateBackups;
use kagero_keeping::backup::volumes::VolumeBackups;
use kagero_keeping::backup::{Backups, Reporter};
use kagero_raft::PeerId;

use super::{NodeActors, Options};

/// Returns what the API needs to list and restore backups; `None` without an object store.
pub(super) fn start(
    actors: &NodeActors,
    env: &Env,
    options: &Options,
    id: PeerId,
) -> Option<Backups> {
    let (replica, submit) = actors.volume_access(env, options, id);
    let reporter = Reporter {
        node: options.name.clone(),
        submit,
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    };
    let archive = env.objects.clone().map(Archive::new);
    let cluster_view = actors.cluster_view.clone();
    let volumes = VolumeBackups {
        archive: archive.clone(),
        runtime: env.runtime.clone(),
        is_leading: Rc::new(move || cluster_view.is_leading()),
        reporter: reporter.clone(),
    };
    spawn(volumes.run(replica));
    // Only members do the rest, and they may write any object.
    let reporter = Reporter {
        submit: actors.store_service.clone().recipient(),
        ..reporter
    };
    let archive = archive?;
    let state = StateBackups {
        archive: archive.clone(),
        cluster_view: actors.cluster_view.clone(),
        save_now: actors.save_now.clone()?,
        take_snapshot: actors.wiring.peer.clone().recipient(),
        reporter: reporter.clone(),
    };
    spawn(state.run());
    Some(Backups::new(archive, reporter, env.workers.clone()))
}
