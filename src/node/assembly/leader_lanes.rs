//! Starts the lanes that work only on the leader: `control` and `sessions`.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_api::store_service::StoreService;
use kagero_control::{Bootstrap, RootCa, VersionSetting, controllers};
use kagero_interfaces::Env;
use kagero_interfaces::lanes::{Lane, LaneEnv, Lanes, OnLane};
use kagero_interfaces::signer::Signer;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_leader::controllers::ControllerHost;
use kagero_leader::dispatcher::Dispatcher;
use kagero_leader::informer::{CacheReader, GetCache, Informer};
use kagero_leader::last_words::{self, LastWordsKeeper};
use kagero_leader::machines::MachineKeeper;
use kagero_leader::outside_metrics::{MetricsClient, MetricsReader};
use kagero_leader::relay::Relay;
use kagero_leader::scheduler::Scheduler;
use kagero_replica::mailbox::Mailbox;
use kagero_replica::raft::peer::LeaderListener;
use kagero_replica::replica::StoreHandle;
use kagero_resource::cache::trial::Vouchers;
use tokio::sync::watch;

use super::wiring::{CONTROL_FEED_INTERVAL, Wiring};
use super::{NodeActors, Options, StartError};

/// How often to check whether the cluster's secret has changed. The API's certificate authority is derived from that
/// secret. Noticing a change late is harmless, because pods keep trusting the old authority for much longer.
const SECRET_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the way to the leader's cache.
pub(super) async fn start(
    lanes: &dyn Lanes,
    env: &Env,
    options: &Options,
    actors: &NodeActors,
    keeps_last_words: bool,
) -> Result<Recipient<GetCache>, StartError> {
    let env = LaneEnv {
        workers: WorkerThreads::none(),
        ..env.into()
    };
    let start = |lane| OnLane::start(lanes, lane, env.clone()).map_err(StartError::Lane);
    let (store, mailbox) = Mailbox::<StoreService>::open();

    let (wiring, membership, writer) = (
        actors.wiring.clone(),
        actors.membership.clone(),
        store.clone(),
    );
    let seeds = options.seeds.clone();
    let (vouching, vouchers) = watch::channel(Vouchers::default());
    let start_dispatcher = async move |env: Rc<LaneEnv>| {
        let (env, submit) = (LaneEnv::clone(&env), writer.clone().recipient());
        Dispatcher::new(
            env,
            submit,
            wiring.peer,
            membership.recipient(),
            wiring.cluster_metrics,
        )
        .with_store(writer.recipient())
        .with_seeds(seeds)
        .with_vouchers(vouching)
        .start()
    };
    let control = Control {
        dispatcher: start(Lane::Sessions)?.call(start_dispatcher).await?,
        machines: actors.machines.clone(),
        wiring: actors.wiring.clone(),
        service_ranges: options.service_cidr.clone(),
        state_quota: options.state_quota,
        keeps_last_words,
        vouchers,
        store,
        mailbox,
    };
    Ok(start(Lane::Control)?
        .call(async |env| control.start(&env))
        .await?)
}

/// What the lane `control` needs.
struct Control {
    dispatcher: Addr<Dispatcher>,
    machines: Addr<MachineKeeper>,
    wiring: Wiring,
    service_ranges: Vec<String>,
    state_quota: u64,
    keeps_last_words: bool,
    vouchers: watch::Receiver<Vouchers>,
    store: Addr<StoreService>,
    mailbox: Mailbox<StoreService>,
}

impl Control {
    fn start(self, env: &LaneEnv) -> Recipient<GetCache> {
        let (wiring, signer) = (self.wiring, Signer::new(env.network.clone()));
        let (clock, entropy) = (env.clock.clone(), env.entropy.clone());
        let (view_sender, cluster_view) = watch::channel(None);
        let store = wiring.store_service(env, view_sender);
        let (pods, admission) = wiring.start_outbound(env, &self.store);
        let metrics_client = MetricsClient {
            webhook_client: admission.webhooks().clone(),
            signer: signer.clone(),
            clock: clock.clone(),
            entropy: entropy.clone(),
        };
        let state = cluster_view.clone();
        let (metrics_reader, outside_metrics) =
            MetricsReader::new(metrics_client, move || state.view());
        // Controllers delete pods through the dispatcher, because it knows whether a node may still be running a pod that must
        // never run on two machines at once.
        let relay = Relay::to_dispatcher(&self.dispatcher, self.store.clone().recipient()).start();
        let submit = relay.clone().recipient();
        let bootstrap = Bootstrap {
            service_ranges: self.service_ranges,
            root_ca: root_ca(signer),
        };
        let mut controllers = controllers(bootstrap);
        controllers.push(Box::new(kagero_control::EndedPods::new(self.state_quota)));
        if let Some(version) = wiring.settings.kubernetes_version {
            controllers.push(Box::new(VersionSetting(version)));
        }
        let controllers =
            ControllerHost::new(controllers, submit.clone(), clock.clone(), entropy.clone())
                .with_metrics(wiring.cluster_metrics.usage(), outside_metrics)
                .with_vouchers(self.vouchers)
                .with_admission(admission.with_submit(submit), cluster_view);
        let scheduler = Scheduler::new(self.store.recipient(), clock, entropy)
            .with_machines(self.machines.clone().recipient());
        // The dispatcher is first, so that its mailbox has each pod before a controller can try to delete that pod.
        let readers = vec![
            CacheReader::of(&relay),
            CacheReader::of(&controllers.start()),
            CacheReader::of(&scheduler.start()),
            CacheReader::of(&Relay::to_machine_keeper(&self.machines).start()),
            CacheReader::of(&metrics_reader.start()),
        ];
        let informer = Informer::of(readers)
            .with_shortage(wiring.memory(env))
            .with_lag(wiring.cache_lag)
            .start();
        let mut listeners = vec![LeaderListener::of(&informer)];
        if self.keeps_last_words {
            let keeper = LastWordsKeeper::new(last_words::Dependencies {
                peer: wiring.peer.recipient(),
                logs: pods.recipient(),
                clock: env.clock.clone(),
                quota: wiring.raft_metrics.quota_metrics(),
            });
            listeners.push(LeaderListener::of(&keeper.start()));
        }
        let store = store
            .fed_by(wiring.feeds.control, CONTROL_FEED_INTERVAL)
            .with_leader_listeners(listeners);
        self.mailbox.start(store);
        informer.recipient()
    }
}

/// Returns the certificate authorities that sign the API's certificates. Also starts a task that updates them when the
/// cluster's secret changes.
fn root_ca(signer: Signer) -> RootCa {
    let (sender, authorities) = watch::channel(signer.authorities());
    if authorities.borrow().is_some() {
        kagero_interfaces::task::spawn(async move {
            while !sender.is_closed() {
                kagero_interfaces::timers::sleep(SECRET_CHECK_INTERVAL).await;
                sender.send_replace(signer.authorities());
            }
        });
    }
    RootCa::new(move || authorities.borrow().clone())
}
