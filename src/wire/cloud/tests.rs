//! Tests the clients of all three clouds against one fake server: notices, instance status, starts, and failures.

mod bad_days;
mod pools;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use fake_clouds::azure::{RESOURCE_GROUP, event};
use fake_clouds::server::Server;
use fake_clouds::{Power as FakePower, State};
use jiff::Timestamp;
use kagero_transport::clock::{Clock, SystemClock};

use super::aws::{self, Aws};
use super::azure::{self, Azure};
use super::detect::{self, Provider};
use super::gcp::{self, Gcp};
use super::{Cloud, InstanceStatus, Machine, Notice, Power, StartAnswer, Web};

async fn azure(fake: &Server) -> Azure {
    let urls = azure::Urls {
        metadata: fake.url.clone(),
        api: fake.url.clone(),
    };
    let clock = Rc::new(SystemClock::new());
    Azure::connect(Web::new().unwrap(), urls, clock)
        .await
        .unwrap()
}

async fn aws(fake: &Server) -> Aws {
    // Nothing listens at the first address, as on a machine without IPv4.
    let urls = aws::Urls {
        metadata: vec!["http://127.0.0.1:1".to_owned(), fake.url.clone()],
        api: fake.url.clone(),
    };
    let clock = Rc::new(SystemClock::new());
    Aws::connect(Web::new().unwrap(), urls, clock)
        .await
        .unwrap()
}

async fn gcp(fake: &Server) -> Gcp {
    let urls = gcp::Urls {
        metadata: fake.url.clone(),
        api: fake.url.clone(),
    };
    Gcp::connect(Web::new().unwrap(), urls).await.unwrap()
}

const PROVIDERS: [Provider; 3] = [Provider::Azure, Provider::Aws, Provider::Gcp];

/// Connects the machine `caller` to a fake without a socket, so that a test can pause the time. Also returns its id.
async fn connect_as(
    caller: &'static str,
    provider: Provider,
    state: &Rc<RefCell<State>>,
) -> (Rc<dyn Cloud>, String) {
    let state = state.clone();
    let web = Web::without_network(Rc::new(move |request| {
        Box::pin(std::future::ready(
            state.borrow_mut().answer(caller, &request),
        ))
    }));
    detect::connect_with(web.unwrap(), provider, Rc::new(SystemClock::new()))
        .await
        .unwrap()
}

/// A client, and its fake with an empty scale set.
async fn connect(provider: Provider) -> (Rc<dyn Cloud>, Rc<RefCell<State>>) {
    let state = Rc::new(RefCell::new(State {
        scale_set_size: Some(0),
        ..State::default()
    }));
    (connect_as("n1", provider, &state).await.0, state)
}

/// Creates the machines `POOL-0`, `POOL-1` and so on.
fn create(state: &RefCell<State>, pool: &'static str, count: usize, power: FakePower) {
    let machines = (0..count).map(|number| (format!("{pool}-{number}"), (Some(pool), power)));
    state.borrow_mut().machines.extend(machines);
}

async fn listed(cloud: &Rc<dyn Cloud>, power: Power) -> Vec<Machine> {
    let mut machines = cloud.machines().await.unwrap().unwrap();
    machines.retain(|machine| machine.power == power);
    machines
}

/// The number of requests to the API since the last call.
fn requests(state: &RefCell<State>) -> usize {
    std::mem::take(&mut state.borrow_mut().api_requests)
}

/// The seconds until the machine is terminated.
fn seconds_left(notice: Option<Notice>) -> u64 {
    match notice {
        Some(Notice::Termination { within }) => within.as_secs(),
        other => panic!("expected a termination notice, got {other:?}"),
    }
}

/// The time `seconds` from now.
fn in_seconds(seconds: u64) -> Timestamp {
    SystemClock::new().wall_time() + Duration::from_secs(seconds)
}

#[actix::test]
async fn azure_reports_and_acknowledges_only_events_for_this_machine() {
    let fake = Server::start();
    // The client runs on the machine `n1`. Azure answers the first request for events slowly.
    fake.state().next_events_delay = Some(Duration::from_millis(300));
    let cloud = azure(&fake).await;
    assert_eq!(cloud.notice().await, Ok(None));
    cloud.acknowledge().await.unwrap();
    fake.state().events = vec![event(
        "a",
        "Preempt",
        "n2",
        "Scheduled",
        Some(in_seconds(30)),
    )];
    assert_eq!(
        cloud.notice().await,
        Ok(None),
        "an event for another machine should be ignored"
    );
    fake.state().events.push(event(
        "b",
        "Freeze",
        "n1",
        "Scheduled",
        Some(in_seconds(900)),
    ));
    assert_eq!(cloud.notice().await, Ok(Some(Notice::AtRisk)));
    fake.state().events.push(event(
        "c",
        "Preempt",
        "N1",
        "Scheduled",
        Some(in_seconds(30)),
    ));
    let seconds = seconds_left(cloud.notice().await.unwrap());
    assert!((27..=30).contains(&seconds), "{seconds}");
    assert!(fake.state().acknowledged.is_empty());
    cloud.acknowledge().await.unwrap();
    assert_eq!(
        fake.state().acknowledged,
        ["c"],
        "only this machine's events should be acknowledged"
    );
    fake.state().events = vec![event("c", "Preempt", "n1", "Started", None)];
    assert_eq!(seconds_left(cloud.notice().await.unwrap()), 0);
}

#[actix::test]
async fn aws_reports_notices_even_after_its_metadata_session_has_expired() {
    let fake = Server::start();
    let cloud = aws(&fake).await;
    assert_eq!(cloud.machine_id(), "aws:///eu-west-1a/i-n1");
    assert_eq!(cloud.notice().await, Ok(None));
    // Make the metadata session expire.
    fake.state().token += 1;
    fake.state().rebalance_recommendation =
        Some(r#"{"noticeTime": "2026-11-05T08:22:00Z"}"#.to_owned());
    assert_eq!(cloud.notice().await, Ok(Some(Notice::AtRisk)));
    fake.state().terminations = [("n1".to_owned(), in_seconds(120))].into();
    let seconds = seconds_left(cloud.notice().await.unwrap());
    assert!((117..=120).contains(&seconds), "{seconds}");
}

#[actix::test]
async fn a_google_preemption_counts_down_thirty_seconds_from_the_first_notice() {
    let fake = Server::start();
    let cloud = gcp(&fake).await;
    assert_eq!(cloud.machine_id(), "gce://p/europe-west1-b/n1");
    assert_eq!(cloud.notice().await, Ok(None));
    fake.state().maintenance_event = Some("MIGRATE_ON_HOST_MAINTENANCE");
    assert_eq!(cloud.notice().await, Ok(Some(Notice::AtRisk)));
    fake.state().terminations = [("n1".to_owned(), in_seconds(30))].into();
    let first = cloud.notice().await.unwrap();
    tokio::time::sleep(Duration::from_millis(20)).await;
    let second = cloud.notice().await.unwrap();
    let time_left = |notice| match notice {
        Some(Notice::Termination { within }) => within,
        other => panic!("expected a termination notice, got {other:?}"),
    };
    assert!(time_left(second) < time_left(first) && time_left(first) <= Duration::from_secs(30));
}

#[actix::test]
async fn a_failing_metadata_service_is_an_error_and_not_a_notice() {
    let fake = Server::start();
    let clouds: [Rc<dyn Cloud>; 3] = [
        Rc::new(azure(&fake).await),
        Rc::new(aws(&fake).await),
        Rc::new(gcp(&fake).await),
    ];
    for cloud in clouds {
        for code in [429, 500, 503, 410] {
            fake.state().failures = vec![code];
            let error = cloud.notice().await.unwrap_err().to_string();
            assert!(error.contains(&code.to_string()), "{error}");
            assert_eq!(cloud.notice().await, Ok(None), "after {code}");
        }
    }
}

/// The clients of the three clouds. Each comes with a function that converts a machine's name to the machine's id.
async fn clouds(fake: &Server) -> Vec<(Rc<dyn Cloud>, fn(&str) -> String)> {
    vec![
        (Rc::new(azure(fake).await), |name| {
            format!("azure://{RESOURCE_GROUP}/providers/Microsoft.Compute/virtualMachines/{name}")
        }),
        (Rc::new(aws(fake).await), |name| {
            format!("aws:///eu-west-1a/i-{name}")
        }),
        (Rc::new(gcp(fake).await), |name| {
            format!("gce://p/europe-west1-b/{name}")
        }),
    ]
}

#[actix::test]
async fn only_a_machine_that_is_off_or_deleted_counts_as_dead() {
    let fake = Server::start();
    for (cloud, id_of) in clouds(&fake).await {
        for (power, expected) in [
            (FakePower::On, InstanceStatus::Exists),
            (FakePower::Stopping, InstanceStatus::Exists),
            (FakePower::Off, InstanceStatus::Stopped),
        ] {
            fake.state().machines = [("n2".to_owned(), (None, power))].into();
            let result = cloud.instance_status(&id_of("n2"), "boot").await;
            assert_eq!(result, Ok(expected), "{power:?}");
        }
        let deleted = cloud.instance_status(&id_of("n3"), "boot").await;
        assert_eq!(deleted, Ok(InstanceStatus::Deleted));
        // Revoke the API token. The first request may fail, and the next request uses a new token.
        fake.state().token += 1;
        let _ = cloud.instance_status(&id_of("n2"), "boot").await;
        let retried = cloud.instance_status(&id_of("n2"), "boot").await;
        assert_eq!(retried, Ok(InstanceStatus::Stopped));
        for foreign_id in [
            "4c4c4544",
            "aws:///us-east-1a/i-n3",
            "azure://.example.com/n3",
        ] {
            let result = cloud.instance_status(foreign_id, "boot").await;
            assert_eq!(result, Ok(InstanceStatus::Unknown), "{foreign_id}");
        }
    }
}

#[actix::test]
async fn machines_with_a_pool_tag_can_be_listed_started_and_stopped() {
    let fake = Server::start();
    for (cloud, id_of) in clouds(&fake).await {
        let machines = [
            ("n1".to_owned(), (Some("main"), FakePower::On)),
            ("n2".to_owned(), (Some("main"), FakePower::Off)),
            ("other".to_owned(), (None, FakePower::Off)),
        ];
        fake.state().machines = machines.into();
        let listed = cloud.machines().await.unwrap().unwrap();
        let found: Vec<_> = listed
            .iter()
            .map(|machine| (&*machine.id, &*machine.name, &*machine.pool, machine.power))
            .collect();
        let expected = [
            (&*id_of("n1"), "n1", "main", Power::On),
            (&*id_of("n2"), "n2", "main", Power::Off),
        ];
        assert_eq!(found, expected);
        assert!(!listed[0].size.is_empty() && !listed[0].size.contains('/'));
        fake.state().has_no_capacity = true;
        let result = cloud.start(&listed[1]).await;
        assert!(
            matches!(result, Ok(StartAnswer::NoCapacity(_))),
            "{result:?}"
        );
        fake.state().has_no_capacity = false;
        assert_eq!(cloud.start(&listed[1]).await, Ok(StartAnswer::Yes));
        assert_eq!(fake.state().machines["n2"].1, FakePower::On);
        cloud.stop(&listed[1]).await.unwrap();
        assert_eq!(fake.state().machines["n2"].1, FakePower::Off);
    }
}

#[actix::test]
async fn starting_an_interrupted_spot_instance_is_left_to_ec2() {
    let fake = Server::start();
    let cloud = aws(&fake).await;
    fake.state().machines = [("n2".to_owned(), (Some("main"), FakePower::Off))].into();
    fake.state().refuses_spot_restarts = true;
    let machine = cloud.machines().await.unwrap().unwrap().remove(0);
    let result = cloud.start(&machine).await;
    assert!(
        matches!(result, Ok(StartAnswer::StartsLater(_))),
        "{result:?}"
    );
}

#[actix::test]
async fn a_scale_set_grows_with_each_start_and_shrinks_with_a_stop() {
    let fake = Server::start();
    for (cloud, _) in clouds(&fake).await {
        let list_set = async || {
            let machines = cloud.machines().await.unwrap().unwrap();
            let in_set = machines
                .into_iter()
                .filter(|machine| machine.pool == "batch");
            in_set.collect::<Vec<_>>()
        };
        let count = |machines: &[Machine], power| {
            let matching = machines.iter().filter(|machine| machine.power == power);
            matching.count()
        };
        fake.state().machines = [("n1".to_owned(), (Some("main"), FakePower::On))].into();
        fake.state().scale_set_size = Some(0);
        // An empty set lists only placeholders. Starting a placeholder orders a machine, which is then `Awaited`.
        let placeholders = list_set().await;
        assert!(
            placeholders
                .iter()
                .all(|machine| machine.power == Power::Placeholder)
        );
        assert!(placeholders.len() >= 5, "{placeholders:?}");
        let (first, second) =
            tokio::join!(cloud.start(&placeholders[0]), cloud.start(&placeholders[1]));
        assert_eq!(
            (first, second),
            (Ok(StartAnswer::Yes), Ok(StartAnswer::Yes))
        );
        assert_eq!(fake.state().scale_set_size, Some(2));
        assert_eq!(count(&list_set().await, Power::Awaited), 2);
        for name in ["batch-0", "batch-1"] {
            let running = (Some("batch"), FakePower::On);
            fake.state().machines.insert(name.to_owned(), running);
        }
        let after_creation = list_set().await;
        let counts = [Power::On, Power::Awaited].map(|power| count(&after_creation, power));
        assert_eq!(counts, [2, 0], "{after_creation:?}");
        assert!(!after_creation[0].size.is_empty(), "{after_creation:?}");
        cloud.stop(&after_creation[0]).await.unwrap();
        let after_stop = list_set().await;
        let counts = [Power::On, Power::Awaited].map(|power| count(&after_stop, power));
        assert_eq!(
            counts,
            [1, 0],
            "the machine should not be replaced: {after_stop:?}"
        );
    }
}

#[actix::test]
async fn a_scale_set_that_cannot_grow_says_why() {
    let fake = Server::start();
    for (cloud, _) in clouds(&fake).await {
        fake.state().machines = [("n1".to_owned(), (Some("main"), FakePower::On))].into();
        (fake.state().scale_set_size, fake.state().has_no_capacity) = (Some(0), true);
        let first_in_set = async || {
            let machines = cloud.machines().await.unwrap().unwrap();
            let mut in_set = machines
                .into_iter()
                .filter(|machine| machine.pool == "batch");
            in_set.next().unwrap()
        };
        assert_eq!(
            cloud.start(&first_in_set().await).await,
            Ok(StartAnswer::Yes)
        );
        let ordered_machine = first_in_set().await;
        assert_eq!(ordered_machine.power, Power::Awaited);
        let result = cloud.start(&ordered_machine).await;
        assert!(
            matches!(result, Ok(StartAnswer::NoCapacity(_))),
            "{result:?}"
        );
        fake.state().has_no_capacity = false;
        assert_eq!(cloud.start(&ordered_machine).await, Ok(StartAnswer::Yes));
        assert_eq!(
            fake.state().scale_set_size,
            Some(1),
            "a retry should not grow the set"
        );
    }
}

#[actix::test]
async fn a_machine_that_azure_failed_to_provision_is_started_like_a_stopped_machine() {
    let fake = Server::start();
    let cloud = azure(&fake).await;
    fake.state().machines = [("batch-0".to_owned(), (Some("batch"), FakePower::Off))].into();
    (fake.state().scale_set_size, fake.state().has_no_capacity) = (Some(1), true);
    fake.state().failed_starts.insert("batch-0".to_owned());
    let machine = cloud.machines().await.unwrap().unwrap().remove(0);
    assert_eq!((&*machine.name, machine.power), ("batch-0", Power::Off));
    let status = cloud.instance_status(&machine.id, "boot").await;
    assert_eq!(
        status,
        Ok(InstanceStatus::Exists),
        "a failed provisioning should not count as a dead machine"
    );
    let result = cloud.start(&machine).await;
    assert!(
        matches!(result, Ok(StartAnswer::NoCapacity(_))),
        "{result:?}"
    );
    fake.state().has_no_capacity = false;
    assert_eq!(cloud.start(&machine).await, Ok(StartAnswer::Yes));
}

#[actix::test]
async fn azure_machine_ids_ignore_the_case_of_the_resource_group() {
    let fake = Server::start();
    let own_id = azure(&fake).await.machine_id();
    let group = RESOURCE_GROUP.replace("/rg", "/RG");
    let other = format!("{group}/providers/Microsoft.Compute/virtualMachines/n1");
    assert_eq!(azure::to_machine_id(&other), own_id);
}

/// The other tests replace the clouds' URLs with that of the fake server. This test keeps the real URLs.
#[actix::test]
async fn requests_go_to_the_real_urls_of_each_cloud() {
    for provider in [Provider::Azure, Provider::Aws, Provider::Gcp] {
        let state = Rc::new(RefCell::new(State::default()));
        state.borrow_mut().machines = [
            ("n1".to_owned(), (Some("main"), FakePower::On)),
            ("n2".to_owned(), (Some("main"), FakePower::Off)),
        ]
        .into();
        let server_state = state.clone();
        let web = Web::without_network(Rc::new(move |request| {
            let answer = server_state.borrow_mut().answer("n1", &request);
            Box::pin(async move { answer })
        }));
        let clock = Rc::new(SystemClock::new());
        let connected = detect::connect_with(web.unwrap(), provider, clock).await;
        let (cloud, own_id) = connected.unwrap();
        assert_eq!(cloud.notice().await, Ok(None), "{provider:?}");
        let status = cloud.instance_status(&own_id, "boot").await;
        assert_eq!(status, Ok(InstanceStatus::Exists), "{provider:?}");
        let machines = cloud.machines().await.unwrap().unwrap();
        assert_eq!(cloud.start(&machines[1]).await, Ok(StartAnswer::Yes));
        assert!(state.borrow().started.contains("n2"), "{provider:?}");
        // Without a cloud identity, API calls fail, but notices can still be read.
        state.borrow_mut().has_no_identity = true;
        state.borrow_mut().token += 1;
        let _ = cloud.instance_status(&own_id, "boot").await;
        assert!(cloud.instance_status(&own_id, "boot").await.is_err());
        state.borrow_mut().terminations = [("n1".to_owned(), in_seconds(30))].into();
        assert!(seconds_left(cloud.notice().await.unwrap()) <= 30);
    }
}

#[actix::test]
async fn a_request_with_an_empty_body_states_its_length() {
    let fake = Server::start();
    let (web, url) = (Web::new().unwrap(), format!("{}/nothing", fake.url));
    for request in [
        web.post(&url),
        web.post(&url).body(""),
        web.put(&url),
        web.patch(&url),
    ] {
        let answer = web
            .send(
                super::calls::Call::GcpStart,
                request,
                super::web::API_TIMEOUT,
            )
            .await
            .unwrap();
        assert_eq!(answer.status.as_u16(), 404, "{}", answer.body);
    }
}

#[tokio::test]
async fn azure_does_not_approve_an_event_that_names_other_machines_too() {
    let (cloud, state) = connect(Provider::Azure).await;
    let mut shared = event("a", "Reboot", "n1", "Scheduled", Some(in_seconds(900)));
    shared["Resources"] = serde_json::json!(["n1", "n2"]);
    state.borrow_mut().events = vec![shared];
    assert!(seconds_left(cloud.notice().await.unwrap()) > 0);
    cloud.acknowledge().await.unwrap();
    assert!(state.borrow().acknowledged.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_google_preemption_counts_down_from_the_configured_duration() {
    for (text, seconds) in [("120", 120), ("0", 30), ("two minutes", 30)] {
        let state = Rc::new(RefCell::new(State::default()));
        state.borrow_mut().notice_seconds = Some(text.to_owned());
        state.borrow_mut().terminations = [("n1".to_owned(), in_seconds(0))].into();
        let (cloud, _) = connect_as("n1", Provider::Gcp, &state).await;
        assert_eq!(seconds_left(cloud.notice().await.unwrap()), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn aws_works_on_a_machine_that_has_only_ipv6() {
    let unanswered = Rc::new(RefCell::new(Vec::new()));
    let hosts = unanswered.clone();
    let web = Web::without_network(Rc::new(move |request| {
        let host = request.uri().host().unwrap();
        if host.starts_with('[') || host.contains(".api.aws") {
            return Box::pin(std::future::ready(State::default().answer("n1", &request)));
        }
        hosts.borrow_mut().push(host.to_owned());
        Box::pin(std::future::pending())
    }));
    let cloud = Aws::connect(
        web.unwrap(),
        aws::Urls::default(),
        Rc::new(SystemClock::new()),
    )
    .await
    .unwrap();
    for _ in 0..2 {
        assert_eq!(cloud.machines().await, Ok(Some(Vec::new())));
    }
    assert_eq!(
        *unanswered.borrow(),
        ["169.254.169.254", "ec2.eu-west-1.amazonaws.com"]
    );
}

#[tokio::test]
async fn each_cloud_names_the_public_address() {
    for provider in PROVIDERS {
        let (cloud, state) = connect(provider).await;
        assert_eq!(cloud.public_addresses().await, Ok(Some(Vec::new())));
        state.borrow_mut().public_address = Some("203.0.113.7".to_owned());
        assert_eq!(
            cloud.public_addresses().await,
            Ok(Some(vec![[203, 0, 113, 7].into()]))
        );
        state.borrow_mut().public_address = Some("<html>".to_owned());
        cloud.public_addresses().await.unwrap_err();
    }
    let several = super::parse_addresses(["[2001:db8::1]", "203.0.113.7", "203.0.113.1"]);
    assert_eq!(format!("{several:?}"), "Ok([203.0.113.7, 2001:db8::1])");
}

#[tokio::test]
async fn each_cloud_names_the_instance_type() {
    for (provider, size) in PROVIDERS
        .into_iter()
        .zip(["Standard_B2s", "t3.small", "e2-small"])
    {
        assert_eq!(connect(provider).await.0.instance_type(), Some(size));
    }
}
