//! The database's node goes away, something else happens meanwhile, and the node returns.

use std::time::Duration;

use kagero_records::volume_leases::FAILOVER_AFTER;
use serde_json::json;
use tokio::time::sleep;

use crate::run::scenarios::shop::{NAME, Shop, WORKER};
use crate::run::scenarios::steps::leader;
use crate::world::DriverAction::{
    self, CutOff, EndProcess, Heal, LoseMachine, Pause, RestartProcess, Resume, ReturnMachine,
};

/// When the leader gives up a volume with a lease of one minute, in seconds after the node's last word.
const GIVEN_UP_AFTER_SECONDS: u64 = 86;

/// What the node loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    Machine,
    /// Its containers run on.
    Process,
    Hang,
    /// It still reaches the object store.
    Peers,
    Network,
}

/// What happens meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Twist {
    /// The node returns at about the moment at which its volume is given up.
    LateReturn,
    StoreDown,
    NodeDeleted,
    /// The node holds a longer lease than the claim asks for.
    Shortened,
    /// No other node could take the pod, so the volume must stay.
    NoRoom,
    /// This and the next need all voters, so they happen only if the worker is away.
    NewLeader,
    NewEpoch,
}

type Fault = fn(String) -> DriverAction;

const LOSSES: [Loss; 5] = [
    Loss::Machine,
    Loss::Process,
    Loss::Hang,
    Loss::Peers,
    Loss::Network,
];
/// Their number shares no factor with that of [`LOSSES`], so all pairs occur.
const TWISTS: [Twist; 7] = [
    Twist::LateReturn,
    Twist::StoreDown,
    Twist::NodeDeleted,
    Twist::Shortened,
    Twist::NoRoom,
    Twist::NewLeader,
    Twist::NewEpoch,
];

async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

impl Shop {
    /// `way` draws the loss and the twist.
    pub(super) async fn lose_node(&mut self, way: u64) -> Result<(), String> {
        let loss = self
            .dice
            .select("loses", &LOSSES, &LOSSES[way as usize % LOSSES.len()]);
        let twist = self
            .dice
            .select("twist", &TWISTS, &TWISTS[way as usize % TWISTS.len()]);
        let (begin, end): (Fault, Fault) = match loss {
            Loss::Machine => (LoseMachine, ReturnMachine),
            Loss::Process => (EndProcess, RestartProcess),
            Loss::Hang => (Pause, Resume),
            Loss::Peers | Loss::Network => (CutOff, Heal),
        };
        if twist == Twist::Shortened {
            self.annotate_claim(FAILOVER_AFTER, "2m").await?;
            pass(5).await;
        }
        if twist == Twist::NoRoom {
            self.cordon_others(true).await?;
        } else {
            self.world.allow_backups(NAME, self.saved..u64::MAX);
        }
        self.count(&format!("{loss:?}"));
        if self.machine == WORKER {
            self.count("a worker is lost");
        }
        self.world.ask_driver(begin(self.machine.clone()));
        if loss == Loss::Network {
            self.world.bucket().set_failures(&self.machine, 100);
        }
        self.play_twist(twist).await?;
        let has_moved = || {
            self.writer()
                .is_some_and(|(_, folder)| folder != self.folder)
        };
        if !matches!(twist, Twist::LateReturn | Twist::NoRoom) {
            self.expect("a writer on another machine", &has_moved)
                .await?;
        }
        self.set_store_failures(0);
        self.world.ask_driver(end(self.machine.clone()));
        self.expect("a writer", &|| self.writer().is_some()).await?;
        if twist == Twist::NoRoom {
            self.cordon_others(false).await?;
        }
        if !has_moved() {
            self.count("the node is back in time");
            return Ok(());
        }
        self.count("failed over");
        self.expect("an Event about the loss", &|| {
            self.mentions("events/", "FailedOver")
        })
        .await?;
        let is_offered = || self.mentions("persistentvolumes//found-", &self.folder);
        self.expect("an offer of the old folder", &is_offered).await
    }

    async fn play_twist(&mut self, twist: Twist) -> Result<(), String> {
        let delay = self
            .dice
            .number("twist-after", 15..=GIVEN_UP_AFTER_SECONDS - 6);
        let time_left = GIVEN_UP_AFTER_SECONDS - delay;
        pass(delay).await;
        match twist {
            Twist::LateReturn => {
                pass(time_left - 5).await;
                self.dice.sleep("late-ms", 0..=9_999).await;
            }
            Twist::StoreDown => {
                self.set_store_failures(100);
                pass(time_left + 15).await;
                self.set_store_failures(0);
            }
            Twist::NodeDeleted => {
                self.change(&format!("/api/v1/nodes/{}", self.machine), None)
                    .await?;
            }
            Twist::Shortened => {
                self.annotate_claim(FAILOVER_AFTER, "1m").await?;
                pass(time_left).await;
            }
            Twist::NoRoom => {
                pass(time_left + 10).await;
                self.expect("an Event about the room", &|| {
                    self.mentions("events/", "FailoverBlocked")
                })
                .await?;
            }
            _ if self.machine != WORKER => return Ok(()),
            Twist::NewLeader => {
                let leader = leader(&self.world).ok_or("there is no leader")?;
                self.world.ask_driver(RestartProcess(leader));
                pass(GIVEN_UP_AFTER_SECONDS).await;
            }
            Twist::NewEpoch => {
                for name in self.world.other_machines(WORKER) {
                    self.world.ask_driver(RestartProcess(name));
                }
                pass(GIVEN_UP_AFTER_SECONDS).await;
            }
        }
        self.count(&format!("{twist:?}"));
        Ok(())
    }

    async fn cordon_others(&self, is_cordoned: bool) -> Result<(), String> {
        for name in self.world.other_machines(&self.machine) {
            let patch = json!({"spec": {"unschedulable": is_cordoned}});
            self.change(&format!("/api/v1/nodes/{name}"), Some(patch))
                .await?;
        }
        Ok(())
    }
}
