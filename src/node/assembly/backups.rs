//! Starts the backups of the state and of this node's volumes.

use std::rc::Rc;

use kagero_distribution::registry::backups::ImageBackups;
use kagero_epochs::archive::Archive;
use kagero_interfaces::Env;
use kagero_interfaces::repositories::Engine;
use kagero_interfaces::task::spawn;
use kagero_local_pods::worker::agent::storage::AvoidFolders;
use kagero_raft::PeerId;
use kagero_replica::replica::StoreHandle;
use kagero_volumes::backup::depot::{Depots, read_from};
use kagero_volumes::backup::failures::Failures;
use kagero_volumes::backup::former_key::FormerKey;
use kagero_volumes::backup::images::ImageCopies;
use kagero_volumes::backup::remote::{Lender, Members, RemoteDepot};
use kagero_volumes::backup::state::{StateBackups, refuse_requests};
use kagero_volumes::backup::volumes::Uploader;
use kagero_volumes::backup::{Backups, Reporter, defaults, disk_mark, metrics, place_keeper};

use super::{NodeActors, Options};

/// Writes as a member, which may write any object.
fn reporter(actors: &NodeActors, env: &Env, options: &Options) -> Reporter {
    Reporter {
        node: options.name.clone(),
        submit: actors.store_service.clone().recipient(),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
    }
}

/// The node's ways to the backups of volumes.
pub(super) fn depots(
    actors: &NodeActors,
    env: &Env,
    options: &Options,
    engine: Option<Rc<dyn Engine>>,
) -> Depots {
    let archive = env.objects.clone().map(Archive::new);
    let read = read_from(actors.store_service.clone().recipient());
    let mut depots = Depots::new(archive, engine, read, reporter(actors, env, options));
    if depots.own.is_some() || env.network.is_worker() {
        let members = Members {
            node: options.name.clone(),
            network: env.network.clone(),
            find: actors.joiner.clone().recipient(),
            entropy: env.entropy.clone(),
            last: None.into(),
        };
        depots.any = Some(Rc::new(RemoteDepot {
            members: Rc::new(members),
            own: depots.own.clone(),
            cluster_view: actors.cluster_view.clone(),
        }));
    }
    depots
}

/// What serves the backups of workers, and of other nodes without a replica.
pub(super) fn lender(actors: &NodeActors, options: &Options, depots: &Depots) -> Lender {
    let (depot, cluster_view) = (depots.own.clone(), actors.cluster_view.clone());
    Lender::new(depot, cluster_view, options.process_memory_bytes)
}

/// Starts what a leader does for all claims: the setting `backup-volumes`, and the metrics.
pub(super) fn watch_claims(actors: &NodeActors, every: Option<String>) -> prometheus::Result<()> {
    let submit = actors.store_service.clone().recipient();
    spawn(defaults::follow(every, actors.cluster_view.clone(), submit));
    metrics::register(&actors.wiring.registry, actors.cluster_view.clone())
}

/// Starts the backups of this node's volumes. Returns a function that says whether one lacks its last backup.
pub(super) fn start_uploader(
    actors: &NodeActors,
    env: &Env,
    options: &Options,
    id: PeerId,
    depots: Depots,
) -> Rc<dyn Fn() -> bool> {
    let (replica, submit) = actors.volume_access(env, options, id);
    let cluster_view = actors.cluster_view.clone();
    let is_leading = Rc::new(move || cluster_view.is_leading());
    let as_node = Reporter {
        submit,
        ..reporter(actors, env, options)
    };
    if env.runtime.volume_store().is_some() {
        let (replica, runtime) = (replica.clone(), env.runtime.clone());
        spawn(disk_mark::answer(replica, id, runtime, as_node.clone()));
    }
    let uploader = Uploader::new(depots, env.runtime.clone(), is_leading, as_node);
    actors
        .agent
        .do_send(AvoidFolders(uploader.outdated_folders()));
    let owes_last_backup = uploader.owes_last_backup();
    spawn(uploader.run(replica));
    owes_last_backup
}

/// Returns what the API needs to list and restore backups; `None` without an object store.
pub(super) fn start(
    actors: &NodeActors,
    env: &Env,
    options: &Options,
    depots: Depots,
    images: Option<ImageBackups>,
    failures: Failures,
) -> Option<Backups> {
    let copies = images.clone().map(|it| Rc::new(it) as Rc<dyn ImageCopies>);
    let reporter = reporter(actors, env, options);
    let depot = depots.own?;
    spawn(depot.clone().keep_up(actors.cluster_view.clone()));
    let (cluster_view, workers) = (actors.cluster_view.clone(), env.workers.clone());
    spawn(place_keeper::follow(
        cluster_view,
        reporter.clone(),
        workers,
    ));
    let archive = depot.archive().clone();
    if let Some(save_now) = actors.save_now.clone() {
        let state = StateBackups {
            archive: archive.clone(),
            cluster_view: actors.cluster_view.clone(),
            save_now,
            take_snapshot: actors.wiring.peer.clone().recipient(),
            reporter: reporter.clone(),
        };
        let former_key = FormerKey {
            objects: env.objects.clone()?,
            network: env.network.clone(),
            cluster_view: actors.cluster_view.clone(),
            save_now: state.save_now.clone(),
            reporter: reporter.clone(),
            failures: failures.clone(),
        };
        spawn(former_key.run());
        spawn(state.run_with(copies.clone(), failures.clone()));
        if let Some(images) = images {
            spawn(images.run(reporter.clone(), failures));
        }
    } else {
        spawn(refuse_requests(
            actors.cluster_view.clone(),
            reporter.clone(),
        ));
    }
    let cluster = actors.cluster_id.clone();
    Some(
        Backups::new(archive, reporter, env.workers.clone())
            .with_cluster(move || cluster.borrow().map(|cluster| cluster.id))
            .with_depot(depot)
            .with_images(copies),
    )
}
