//! Starts the monitor, which keeps the list of problems while this node leads.

use std::cell::RefCell;
use std::rc::Rc;

use actix::prelude::*;
use kagero_interfaces::Env;
use kagero_interfaces::devices::Devices;
use kagero_leader::informer::GetCache;
use kagero_leader::monitor::{self, Monitor, Receivers};
use kagero_local_pods::ingress;
use kagero_local_pods::worker::agent::space::DescribeSpace;
use kagero_records::vitals::{IngressTrouble, Vitals};
use kagero_volumes::backup::failures::Failures;
use tokio::sync::watch;

use super::{NodeActors, Options};

/// What a node needs for the list of problems. With the default, it tells nobody outside.
#[derive(Clone, Default)]
pub struct Watching {
    /// Get the messages and the heartbeats.
    pub receivers: Receivers,
    /// Why a worker's certificate was not renewed.
    pub renewal_failure: Rc<RefCell<Option<String>>>,
}

pub(super) fn start(
    env: &Env,
    options: &Options,
    actors: &NodeActors,
    (informer, ingress, backup_failures): (Recipient<GetCache>, ingress::Handle, Failures),
    (devices, blocked_sites): (
        Option<Rc<Devices>>,
        Option<watch::Receiver<Vec<IngressTrouble>>>,
    ),
    watching: Watching,
) -> prometheus::Result<Addr<Monitor>> {
    let (agent, disk) = (
        actors.agent.clone(),
        actors.copy_writer.as_ref().map(|it| it.disk.clone()),
    );
    let orders_certificates = options.ingress.as_ref().is_some_and(|it| it.acme.is_some());
    let vitals: monitor::MeasureVitals = Box::new(move || {
        let mut ingresses = ingress.troubles();
        ingresses.extend(blocked_sites.iter().flat_map(|it| it.borrow().clone()));
        let known = Vitals {
            sites: ingress.traffic(),
            ingresses,
            journal_failure: disk
                .as_ref()
                .and_then(kagero_epochs::disk::Disk::journal_problem),
            renewal_failure: watching.renewal_failure.borrow().clone(),
            backup_failure: backup_failures.first(),
            orders_certificates,
            devices: devices.iter().flat_map(|it| it.troubles()).collect(),
            ..Vitals::default()
        };
        let measuring = agent.send(DescribeSpace);
        Box::pin(async move {
            // No answer means that the node is stopping.
            let space = measuring.await.unwrap_or_default();
            Vitals {
                disk: space.disk,
                disk_use: space.disk_use,
                volumes: space.volumes,
                ..known
            }
        })
    });
    let deps = monitor::Dependencies {
        node: options.name.clone(),
        cluster_view: actors.cluster_view.clone(),
        informer,
        cluster: actors.store_service.clone().recipient(),
        machines: actors.machines.clone().recipient(),
        vitals,
        settings: monitor::settings::report(
            &actors.wiring.settings,
            env.network.is_worker(),
            env.clock.wall_time(),
        ),
        pod_security: options.pod_security,
        submit: actors.store_service.clone().recipient(),
        receivers: watching.receivers,
        network: env.network.clone(),
        clock: env.clock.clone(),
        workers: env.workers.for_flow("system:kagero:problems"),
    };
    Ok(Monitor::new(deps, &actors.wiring.registry)?.start())
}
