//! Tests of the journal: processes die while their machines run on.

use super::*;

pub(super) const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";

impl Machines {
    pub(super) fn leader(&self) -> u16 {
        *self
            .hosts
            .iter()
            .find(|(_, host)| host.is_leading())
            .unwrap()
            .0
    }

    /// Writes what reaches no disk.
    pub(super) async fn lock(&self, name: &str) {
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}});
        let client = self.hosts[&self.leader()].client(&self.net);
        client.post(LEASES, &lease).await.unwrap();
    }

    async fn has_lock(&self, name: &str) -> bool {
        let client = self.client();
        let list = retry_until_ok("a list", || client.get(LEASES)).await;
        let mut items = list["items"].as_array().unwrap().iter();
        items.any(|item| item["metadata"]["name"] == name)
    }

    /// Starts the nodes again that ask for it, as systemd does, until all have their votes.
    pub(super) async fn settle(&mut self) {
        for _ in 0..10 {
            sleep(Duration::from_secs(1)).await;
            let ending = self
                .hosts
                .iter()
                .filter(|(_, host)| host.node.exit_reason.borrow().is_some());
            let ending: Vec<u16> = ending.map(|(number, _)| *number).collect();
            self.stop(&ending).await;
            self.boot(&ending).await;
        }
        self.await_ready().await;
        sleep(Duration::from_secs(5)).await;
    }
}

#[actix::test]
async fn no_crash_of_three_loses_a_lease() {
    let mut machines = cluster(3).await;
    for (round, victims) in [&[1, 2, 3][..], &[1, 2], &[2, 3], &[1, 3]]
        .into_iter()
        .enumerate()
    {
        let name = format!("round-{round}");
        machines.lock(&name).await;
        machines.kill(victims).await;
        machines.boot(victims).await;
        machines.settle().await;
        assert!(machines.has_lock(&name).await, "{victims:?}");
        let status = machines.status().await;
        let loss = status["restore"]["mayBeLost"]
            .as_str()
            .or(status["recovery"]["mayBeLost"].as_str());
        assert!(loss.unwrap().starts_with("nothing"), "{status}");
    }
}

#[actix::test]
async fn the_survivor_of_two_goes_on_even_beside_an_empty_successor() {
    let mut machines = cluster(2).await;
    for (round, kills_leader) in [true, false].into_iter().enumerate() {
        let victim = if kills_leader {
            machines.leader()
        } else {
            3 - machines.leader()
        };
        let (name, survivor) = (
            format!("round-{round}"),
            machines.hosts[&(3 - victim)].node.id,
        );
        machines.lock(&name).await;
        machines.cut_power(&[victim]).await;
        machines.disks.remove(&victim);
        machines.boot(&[victim]).await;
        machines.settle().await;
        assert!(machines.has_lock(&name).await);
        assert_eq!(machines.hosts[&(3 - victim)].node.id, survivor);
    }
}

#[actix::test]
async fn two_of_three_that_have_forgotten_need_the_operator() {
    let mut machines = cluster(3).await;
    machines.lock("held").await;
    machines.cut_power(&[2, 3]).await;
    machines.boot(&[2, 3]).await;
    sleep(Duration::from_secs(45)).await;
    assert!(!machines.hosts.values().any(Host::is_leading));
    assert_eq!(*machines.hosts[&1].node.exit_reason.borrow(), None);
}

#[actix::test]
async fn the_journal_stays_small_and_ends_with_a_clean_stop() {
    let mut machines = cluster(1).await;
    machines.churn(40).await;
    machines.lock("held").await;
    let bytes = |machines: &Machines| {
        machines.journals[&1]
            .lock()
            .files
            .values()
            .map(Vec::len)
            .sum::<usize>()
    };
    assert!(
        (1..2 << 20).contains(&bytes(&machines)),
        "{}",
        bytes(&machines)
    );
    for _ in 0..2 {
        machines.kill(&[1]).await;
        machines.boot(&[1]).await;
        assert!(machines.has_lock("held").await);
        assert_eq!(machines.journals[&1].lock().files.len(), 1);
    }
    machines.stop(&[1]).await;
    assert_eq!(bytes(&machines), 0);
}

#[actix::test]
async fn a_journal_without_room_is_reported_and_never_passes_for_whole() {
    let mut machines = cluster(1).await;
    machines.write("first").await;
    machines.journals[&1].lock().is_full = true;
    machines.lock("held").await;
    assert!(machines.journals[&1].lock().files.is_empty());
    sleep(Duration::from_secs(2)).await;
    assert!(
        machines.status().await["atRisk"]
            .to_string()
            .contains("cannot write the journal")
    );
    machines.journals[&1].lock().is_full = false;
    sleep(Duration::from_secs(32)).await;
    assert!(
        !machines.status().await["atRisk"]
            .to_string()
            .contains("FAILING")
    );
    machines.lock("later").await;
    machines.kill(&[1]).await;
    machines.boot(&[1]).await;
    assert!(machines.has_lock("later").await);
}

#[actix::test]
async fn a_reboot_between_a_crash_and_the_restore_loses_nothing() {
    let mut machines = cluster(3).await;
    machines.lock("held").await;
    machines.kill(&[1, 2, 3]).await;
    machines.boot(&[1, 2, 3]).await;
    machines.stop(&[1, 2, 3]).await;
    machines.cut_power(&[1, 2, 3]).await;
    machines.boot(&[1, 2, 3]).await;
    assert!(machines.has_lock("held").await);
}
