//! Tests of a node behind a link that needs minutes for the state.

use kagero_client::client::Patch;

use super::*;

const BITS_PER_SECOND: u32 = 200_000;
/// At that speed, one such object takes longer than a member may be silent.
const LARGE_BYTES: usize = 400_000;

impl Machines {
    async fn write_large(&self, name: &str) {
        let object = json!({"metadata": {"name": name}, "data": {"a": "x".repeat(LARGE_BYTES)}});
        self.client().post(CONFIG_MAPS, &object).await.unwrap();
    }

    /// Starts the machine 4 behind a slow link, and waits until it is a member.
    async fn add_slow_member(&mut self) {
        self.net.slow_down(peer_address(4), BITS_PER_SECOND);
        self.boot(&[4]).await;
        let is_member = async || self.slow_member().await.ok_or("n4 is no member");
        retry_until_ok("the new member", is_member).await;
    }

    async fn slow_member(&self) -> Option<Value> {
        let status = self.status().await;
        let mut members = status["members"].as_array().unwrap().iter();
        members.find(|member| member["name"] == "n4").cloned()
    }
}

#[actix::test]
async fn a_member_behind_a_slow_link_gets_the_state_and_the_writes_that_follow() {
    let mut machines = cluster(3).await;
    for name in ["a", "b", "c", "d"] {
        machines.write_large(name).await;
    }
    machines.write("counter").await;
    machines.add_slow_member().await;
    machines.write_large("later").await;
    // The five objects alone take 80 s.
    for second in 0..130 {
        let patch = json!({"data": {"second": second.to_string()}});
        let (client, path) = (machines.client(), format!("{CONFIG_MAPS}/counter"));
        client.patch(&path, Patch::Merge, &patch).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let member = machines.slow_member().await.expect("it stays a member");
        assert!(member["silentMs"].as_u64().unwrap() < 5_000, "{member}");
    }
    assert_eq!(machines.slow_member().await.unwrap()["lag"], 0);
}

#[actix::test]
async fn a_member_that_dies_while_it_receives_the_state_is_removed() {
    let mut machines = cluster(3).await;
    for name in ["a", "b", "c", "d"] {
        machines.write_large(name).await;
    }
    machines.add_slow_member().await;
    sleep(Duration::from_secs(25)).await;
    machines.cut_power(&[4]).await;
    sleep(Duration::from_secs(8)).await;
    assert!(machines.slow_member().await.is_some());
    sleep(Duration::from_secs(3)).await;
    assert_eq!(machines.slow_member().await, None);
}

#[actix::test]
async fn a_node_stays_ready_while_what_its_pod_reads_arrives_slowly() {
    let mut machines = cluster(3).await;
    machines.write_large("a").await;
    machines.add_slow_member().await;
    sleep(Duration::from_secs(40)).await;
    let pod = json!({"metadata": {"name": "reader"}, "spec": {
        "nodeName": "n4",
        "containers": [{"name": "main", "image": "app", "envFrom": [{"configMapRef": {"name": "a"}}]}],
    }});
    let (client, pods) = (machines.client(), "/api/v1/namespaces/default/pods");
    client.post(pods, &pod).await.unwrap();
    for _ in 0..40 {
        sleep(Duration::from_secs(1)).await;
        let node = client.get("/api/v1/nodes/n4").await.unwrap();
        let mut conditions = node["status"]["conditions"].as_array().unwrap().iter();
        let ready = conditions.find(|it| it["type"] == "Ready").unwrap();
        assert_eq!(ready["status"], "True");
    }
    let pod = client.get(&format!("{pods}/reader")).await.unwrap();
    assert!(pod["status"]["containerStatuses"].is_array(), "{pod}");
}
