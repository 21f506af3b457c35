//! Tests of what a node needs if its cloud answers late: a warning that arrives, and a harmless restart with a new id.

use futures::future::join_all;
use kagero_interfaces::testing::network::TestNet;
use kagero_replica::testing::host::eventually;
use tokio::time::{Duration, Instant, timeout};

use super::host::{Host, options};
use super::planned_stops::warnings;
use super::restore::wait_for_voters;
use super::workers::start_member_and_worker;
use crate::Options;

const WAIT_TIME: Duration = Duration::from_secs(70);

#[actix::test]
async fn members_and_workers_write_a_warning_once_they_are_registered() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, worker) = start_member_and_worker(&net).await;
    for (host, name, reason) in [(&worker, "n4", "OfWorker"), (&member, "n1", "OfMember")] {
        timeout(WAIT_TIME, host.node.warnings.write(reason, "late"))
            .await
            .unwrap()
            .unwrap();
        let events = warnings(&member.client(&net), reason).await;
        assert!(
            matches!(&*events, [one] if one["involvedObject"]["name"] == name),
            "{events:?}"
        );
    }
}

#[actix::test]
async fn a_node_with_the_only_copy_of_the_state_does_not_restart() {
    tokio::time::pause();
    let (member, worker) = start_member_and_worker(&TestNet::default()).await;
    assert!(
        timeout(WAIT_TIME, member.node.wait_for_restart_turn())
            .await
            .is_err()
    );
    assert!(
        timeout(WAIT_TIME, worker.node.wait_for_restart_turn())
            .await
            .is_ok()
    );
}

#[actix::test]
async fn voters_take_their_clouds_ids_one_after_the_other() {
    tokio::time::pause();
    let net = TestNet::default();
    let booted = |number| Options {
        boot_id: format!("boot-{number}"),
        ..options(number)
    };
    let hosts =
        join_all((1..=3).map(|number| Host::start(&net, booted(number), number.into()))).await;
    wait_for_voters(&hosts[0].client(&net), 3).await;
    eventually("readiness", || {
        hosts.iter().all(|host| host.node.readiness().is_ok())
    })
    .await;
    let cluster = |host: &Host| {
        host.node
            .cluster_view
            .borrow()
            .as_ref()
            .unwrap()
            .soft_state
            .cluster
    };
    let first_cluster = cluster(&hosts[0]);
    let restart = async |(mut host, number): (Host, u16)| {
        host.node.wait_for_restart_turn().await;
        host.node.stop().await;
        drop(host);
        // The ports are free once the dropped node's task has ended.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let options = Options {
            machine_id: format!("azure:///n{number}"),
            ..booted(number)
        };
        let (host, started_at) = (
            Host::start(&net, options, 10 + u64::from(number)).await,
            Instant::now(),
        );
        eventually("readiness", || host.node.readiness().is_ok()).await;
        // Another machine would wait 10 s for the name.
        assert!(started_at.elapsed() < Duration::from_secs(8));
        host
    };
    let hosts = timeout(WAIT_TIME, join_all(hosts.into_iter().zip(1..).map(restart)))
        .await
        .unwrap();
    assert_eq!(cluster(&hosts[0]), first_cluster);
    let node = hosts[0].client(&net).get("/api/v1/nodes/n3").await.unwrap();
    assert_eq!(node["spec"]["providerID"], "azure:///n3");
}
