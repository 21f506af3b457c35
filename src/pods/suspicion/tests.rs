//! The probes are played, and the time is paused.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::sleep;

use super::*;

fn address(machine: u8, pod: u8) -> IpAddr {
    IpAddr::from([10, 42, machine, pod])
}

fn machine(number: u8) -> Machine {
    Machine {
        probed: address(number, 1),
        addresses: vec![address(number, 0)..=address(number, 255)],
    }
}

/// The machines 1 and 2.
#[derive(Default)]
struct Lab {
    suspects: Suspects,
    /// How many of the next probes get no answer.
    losses: Cell<u32>,
    round_trip: Cell<Duration>,
    probes: Cell<u32>,
}

impl Lab {
    async fn run(story: impl AsyncFnOnce(&Self)) {
        let lab = Self::default();
        lab.suspects.set_machines([1, 2].map(machine));
        let probe = async |_| {
            lab.probes.update(|count| count + 1);
            if lab.losses.replace(lab.losses.get().saturating_sub(1)) > 0 {
                std::future::pending::<()>().await;
            }
            sleep(lab.round_trip.get()).await;
            Echo::Answer
        };
        tokio::select! {
            () = lab.suspects.watch(probe) => unreachable!("it never returns"),
            () = story(&lab) => {}
        }
    }

    /// Uses machine 1 now, and again after this time.
    async fn is_suspect_after(&self, millis: u64) -> bool {
        self.suspects.is_suspect(address(1, 7));
        sleep(Duration::from_millis(millis)).await;
        self.suspects.is_suspect(address(1, 7))
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_machine_is_suspect_within_a_second_and_until_it_answers() {
    Lab::run(async |lab| {
        let changes = lab.suspects.changes();
        assert!(!lab.is_suspect_after(1_000).await);
        lab.losses.set(3);
        assert!(!lab.is_suspect_after(2_000).await);
        assert!(!changes.has_changed().unwrap(), "three losses are too few");
        lab.losses.set(u32::MAX);
        assert!(lab.is_suspect_after(650).await && changes.has_changed().unwrap());
        lab.suspects.set_machines([1, 2, 3].map(machine));
        assert_eq!(lab.suspects.addresses(), machine(1).addresses);
        assert!(!lab.suspects.is_suspect(address(9, 7)));
        lab.losses.set(0);
        assert!(!lab.is_suspect_after(1_100).await);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn only_machines_in_recent_use_are_probed() {
    Lab::run(async |lab| {
        sleep(Duration::from_secs(600)).await;
        assert_eq!(lab.probes.get(), 0);
        lab.is_suspect_after(900).await;
        assert_eq!(lab.probes.get(), 5);
        sleep(Duration::from_secs(125)).await;
        lab.probes.set(0);
        sleep(Duration::from_secs(600)).await;
        assert_eq!(lab.probes.get(), 0);
        lab.losses.set(u32::MAX);
        assert!(lab.is_suspect_after(5_000).await, "it has answered before");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_machine_behind_a_firewall_or_far_away_is_not_suspect() {
    Lab::run(async |lab| {
        lab.losses.set(u32::MAX);
        assert!(!lab.is_suspect_after(30_000).await);
        lab.losses.set(0);
        assert!(!lab.is_suspect_after(3_000).await);
        lab.round_trip.set(Duration::from_millis(700));
        assert!(!lab.is_suspect_after(3_000).await);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_suspicion_of_a_machine_that_leaves_ends() {
    Lab::run(async |lab| {
        lab.is_suspect_after(1_000).await;
        lab.losses.set(u32::MAX);
        assert!(lab.is_suspect_after(1_000).await);
        let changes = lab.suspects.changes();
        lab.suspects.set_machines([machine(2)]);
        assert!(!lab.is_suspect_after(1_100).await && changes.has_changed().unwrap());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_machine_with_an_open_connection_is_probed_once_a_second() {
    Lab::run(async |lab| {
        for _ in 0..100 {
            lab.suspects.note_connection(address(1, 7));
            sleep(Duration::from_secs(2)).await;
        }
        assert!((200..=201).contains(&lab.probes.get()));
        lab.losses.set(u32::MAX);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(lab.suspects.addresses(), machine(1).addresses);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_greeted_machine_is_probed_briefly_and_is_suspect_if_it_dies_before_its_first_use() {
    Lab::run(async |lab| {
        for _ in 0..100 {
            lab.suspects.greet(address(1, 7));
            sleep(Duration::from_secs(2)).await;
        }
        assert_eq!(lab.probes.get(), 5);
        lab.losses.set(u32::MAX);
        assert!(lab.is_suspect_after(5_000).await);
    })
    .await;
}
