//! Tests of machines that have another's name, address or disk.

use super::*;

impl Machines {
    /// Starts machine `number` under the name `name`, with its own disk, and without a journal.
    pub(super) async fn boot_as(&mut self, number: u16, name: &str) {
        let mut options = options(number);
        name.clone_into(&mut options.name);
        self.boot_with(number, options, Parts::default()).await;
    }

    /// Like [`Self::boot_as`], with any options.
    pub(super) async fn boot_with(
        &mut self,
        number: u16,
        mut options: crate::Options,
        parts: Parts,
    ) {
        self.starts += 1;
        let mut env = env(&self.net, self.starts);
        env.network = self.net.network_of(peer_address(number));
        env.objects = self.bucket.as_ref().map(MemoryObjectStore::as_objects);
        options.seeds = self.seeds.iter().copied().map(peer_address).collect();
        let disk = self.disks.entry(number).or_default();
        let parts = Parts {
            disk: Some(disk.as_objects()),
            reserved: Some(Rc::new(disk.clone())),
            ..parts
        };
        let host = Host::run(options.api.clone(), crate::start_parts(env, options, parts)).await;
        self.hosts.insert(number, host);
    }

    pub(super) fn copy_disk(&mut self, from: u16, to: u16) {
        let files = self.disks[&from].objects.borrow().clone();
        self.disks.entry(to).or_default().objects.replace(files);
    }

    /// Machine 2 stops and starts again. Machine 1 goes on alone, and the others cannot reach it.
    async fn reboot_out_of_reach(&mut self) {
        self.stop(&[2]).await;
        self.write("alone").await;
        self.net.cut_off.borrow_mut().insert(peer_address(1));
        self.seeds = vec![2, 3];
        self.boot(&[2]).await;
    }

    /// Checks that machine 2 waits because of a namesake, and then finds its cluster again.
    async fn assert_no_fork(&mut self) {
        sleep(Duration::from_secs(90)).await;
        let client = self.hosts[&2].client(&self.net);
        assert!(self.hosts[&2].node.cluster_view.borrow().is_none());
        let complaint = client.get(STATUS).await.unwrap_err().to_string();
        let namesake = format!("n1 that answers at {} is only a namesake", peer_address(3));
        assert!(complaint.contains(&namesake), "{complaint}");
        assert!(complaint.contains("--name"), "{complaint}");
        self.cut_power(&[3]).await;
        self.net.cut_off.borrow_mut().clear();
        self.await_ready().await;
        assert!(self.has("alone").await);
        assert_eq!(self.status().await["epoch"], 0);
    }
}

#[actix::test]
async fn an_empty_namesake_proves_no_voter_dead() {
    let mut machines = cluster(2).await;
    machines.reboot_out_of_reach().await;
    machines.boot_as(3, "n1").await;
    machines.assert_no_fork().await;
}

#[actix::test]
async fn an_old_clone_proves_no_voter_dead() {
    let mut machines = cluster(2).await;
    machines.write("kept").await;
    machines.copy_disk(1, 3);
    machines.reboot_out_of_reach().await;
    machines.boot_as(3, "n1").await;
    machines.assert_no_fork().await;
}

#[actix::test]
async fn a_clone_that_reaches_its_original_begins_no_epoch() {
    let mut machines = cluster(1).await;
    let client = machines.client();
    retry_until_ok("the original's Node", || client.get("/api/v1/nodes/n1")).await;
    machines.write("kept").await;
    machines.copy_disk(1, 2);
    machines.seeds = vec![2];
    machines.boot_as(2, "n1").await;
    sleep(Duration::from_secs(90)).await;
    assert!(machines.hosts[&2].node.cluster_view.borrow().is_none());
    assert_eq!(machines.status().await["epoch"], 0);
}

#[actix::test]
async fn all_disks_move_to_other_servers() {
    for count in 1..=3 {
        let mut machines = cluster(count).await;
        machines.write("kept").await;
        sleep(Duration::from_secs(62)).await;
        machines.cut_power(&[1, 2, 3]).await;
        machines.seeds = (11..=10 + count).collect();
        for number in 1..=count {
            machines.copy_disk(number, 10 + number);
            machines.boot_as(10 + number, &format!("n{number}")).await;
        }
        assert!(machines.has("kept").await, "{count} machines");
        machines.await_ready().await;
        tokio::time::resume();
    }
}

#[actix::test]
async fn the_only_node_comes_back_under_another_name() {
    let mut machines = cluster(1).await;
    machines.write("kept").await;
    machines.stop(&[1]).await;
    machines.boot_as(1, "shop").await;
    assert!(machines.has("kept").await);
}
