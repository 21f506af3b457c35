//! [`Machines`]: nodes whose disks outlive a power cut, and whose journals outlive a crash.

use super::*;

#[derive(Default)]
pub(super) struct Machines {
    pub(super) net: TestNet,
    pub(super) seeds: Vec<u16>,
    pub(super) with_init: Option<u16>,
    pub(super) bucket: Option<MemoryObjectStore>,
    /// Stores that a single machine sees instead of `bucket`.
    pub(super) own_buckets: BTreeMap<u16, MemoryObjectStore>,
    pub(super) restore_from: Option<MemoryObjectStore>,
    pub(super) has_no_disks: bool,
    /// The lines of the secret that encrypts the disks.
    pub(super) secrets: Vec<&'static str>,
    pub(super) disks: BTreeMap<u16, MemoryObjectStore>,
    pub(super) journals: BTreeMap<u16, MemoryJournal>,
    pub(super) sync_writes: SyncChoice,
    pub(super) hosts: BTreeMap<u16, Host>,
    pub(super) starts: u64,
}

impl Machines {
    pub(super) async fn cluster(self, count: u16) -> Self {
        tokio::time::pause();
        let seeds: Vec<u16> = (1..=count).collect();
        let mut machines = Self {
            seeds: seeds.clone(),
            ..self
        };
        machines.boot(&seeds).await;
        machines.await_ready().await;
        machines
    }

    pub(super) async fn boot(&mut self, numbers: &[u16]) {
        for &number in numbers {
            self.starts += 1;
            let mut env = env(&self.net, self.starts);
            env.network = self.net.network_of(peer_address(number));
            let bucket = self.own_buckets.get(&number).or(self.bucket.as_ref());
            env.objects = bucket.map(MemoryObjectStore::as_objects);
            let mut options = options(number);
            options.seeds = self.seeds.iter().copied().map(peer_address).collect();
            options.init = self.with_init == Some(number);
            let disk = self.disks.entry(number).or_default().as_objects();
            let disk = if self.secrets.is_empty() {
                disk
            } else {
                let lines = self
                    .secrets
                    .iter()
                    .map(|start| format!("{start}123456789abcdef").repeat(2));
                let secret = ClusterSecret::parse(&lines.collect::<Vec<_>>().join("\n")).unwrap();
                let network = self.net.network_as(PeerRole::Member, &secret);
                Rc::new(SealedObjects::new(disk, network, env.entropy.clone(), true))
            };
            let disk = (!self.has_no_disks).then_some(disk);
            let mut settings = kagero_settings::Settings::default();
            settings.sync_writes = self.sync_writes;
            let parts = Parts {
                settings: Arc::new(settings),
                disk,
                journal: Some(Arc::new(self.journals.entry(number).or_default().clone())),
                reserved: Some(Rc::new(self.disks[&number].clone())),
                restore_from: self
                    .restore_from
                    .as_ref()
                    .map(MemoryObjectStore::as_objects),
                ..Parts::default()
            };
            let host =
                Host::run(options.api.clone(), crate::start_parts(env, options, parts)).await;
            self.hosts.insert(number, host);
        }
    }

    pub(super) async fn cut_power(&mut self, numbers: &[u16]) {
        self.journals.retain(|number, _| !numbers.contains(number));
        self.kill(numbers).await;
    }

    pub(super) async fn kill(&mut self, numbers: &[u16]) {
        self.hosts.retain(|number, _| !numbers.contains(number));
        sleep(Duration::from_millis(10)).await;
    }

    /// Stops these nodes at the same time.
    pub(super) async fn stop(&mut self, numbers: &[u16]) {
        let hosts = numbers
            .iter()
            .map(|number| self.hosts.remove(number).unwrap());
        join_all(hosts.map(async |mut host| host.node.stop().await)).await;
        sleep(Duration::from_millis(10)).await;
    }

    pub(super) async fn await_ready(&self) {
        let is_ready = |host: &Host| host.node.readiness().is_ok();
        eventually("all nodes are ready", || self.hosts.values().all(is_ready)).await;
    }

    pub(super) fn client(&self) -> kagero_client::client::Client {
        self.hosts.values().next().unwrap().client(&self.net)
    }

    pub(super) async fn write(&self, name: &str) {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
        let client = self.client();
        retry_until_ok("a write", || client.post(CONFIG_MAPS, &object)).await;
    }

    pub(super) async fn has(&self, name: &str) -> bool {
        let client = self.client();
        let list = retry_until_ok("a list", || client.get(CONFIG_MAPS)).await;
        let mut items = list["items"].as_array().unwrap().iter();
        items.any(|item| item["metadata"]["name"] == name)
    }

    pub(super) async fn status(&self) -> Value {
        let client = self.client();
        retry_until_ok("the status", || client.get(STATUS)).await
    }

    /// Waits for long, and returns why the first running node is still in no cluster.
    pub(super) async fn complaint(&self) -> String {
        sleep(Duration::from_secs(45)).await;
        self.client().get(STATUS).await.unwrap_err().to_string()
    }

    pub(super) fn newest_copy(&self, number: u16) -> String {
        self.disks[&number].names("snapshots/").pop().unwrap()
    }
}

pub(super) async fn cluster(count: u16) -> Machines {
    Machines::default().cluster(count).await
}
