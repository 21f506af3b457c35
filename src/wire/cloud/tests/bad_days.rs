//! Tests the clients with a cloud that throttles, has no quota left, or withholds a permission.

use tokio::time::advance;

use super::*;
use crate::web::Answer;

#[tokio::test(start_paused = true)]
async fn a_throttled_call_is_not_repeated_until_its_pause_is_over() {
    let backoff = [2, 4, 8, 16, 32, 60, 60];
    for (provider, pauses) in PROVIDERS.into_iter().zip([[30; 7], backoff, backoff]) {
        let (cloud, state) = connect(provider).await;
        state.borrow_mut().throttled = Some(String::new());
        for seconds in pauses {
            for second in 0..seconds {
                let error = cloud.machines().await.unwrap_err();
                assert!(error.0.contains("throttles"), "{error}");
                assert_eq!(requests(&state), usize::from(second == 0), "{provider:?}");
                assert_eq!(cloud.notice().await, Ok(None));
                advance(Duration::from_secs(1)).await;
            }
        }
        state.borrow_mut().throttled = None;
        cloud.machines().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_throttled_list_of_scale_sets_does_not_pass_for_an_empty_one() {
    for (provider, call) in
        PROVIDERS
            .into_iter()
            .zip(["ScaleSets", "ScalingGroups", "GroupManagers"])
    {
        let (cloud, state) = connect(provider).await;
        state.borrow_mut().throttled = Some(call.to_owned());
        let error = cloud.machines().await.unwrap_err();
        assert!(error.0.contains("throttles"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_throttled_azure_machine_holds_up_no_other() {
    let (cloud, state) = connect(Provider::Azure).await;
    create(&state, "main", 2, FakePower::On);
    let machines = listed(&cloud, Power::On).await;
    state.borrow_mut().throttled = Some("main-0/instanceView".to_owned());
    create(&state, "main", 2, FakePower::Off);
    assert_eq!(listed(&cloud, Power::On).await, machines[..1]);
    assert_eq!(
        cloud.start_all(&listed(&cloud, Power::Off).await).await,
        [StartAnswer::Yes]
    );
    requests(&state);
    let status = cloud.instance_status(&machines[0].id, "boot").await;
    assert!(
        status.is_err(),
        "a remembered state must not decide whether a voter is dead"
    );
    assert_eq!(requests(&state), 0);
}

#[test]
fn retry_after_is_seconds_or_a_date_and_has_a_limit() {
    for (text, seconds) in [
        ("17", Some(17)),
        ("Fri, 01 Jan 2027 09:01:00 GMT", Some(60)),
        ("18446744073709551615", Some(3_600)),
        ("soon", None),
    ] {
        let headers = [
            ("retry-after", text),
            ("date", "Fri, 01 Jan 2027 09:00:00 GMT"),
        ];
        let answer = Answer {
            status: reqwest::StatusCode::TOO_MANY_REQUESTS,
            headers: headers
                .iter()
                .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
                .collect(),
            body: String::new(),
        };
        assert_eq!(answer.retry_after(), seconds.map(Duration::from_secs));
    }
}

fn names_the_quota(answer: &StartAnswer) -> bool {
    matches!(answer, StartAnswer::NoCapacity(text) if text.contains("quota is used up; raise it in"))
}

#[tokio::test(start_paused = true)]
async fn a_quota_that_is_used_up_is_named_with_its_remedy() {
    for provider in PROVIDERS {
        let (cloud, state) = connect(provider).await;
        create(&state, "main", 1, FakePower::Off);
        state.borrow_mut().scale_set_size = Some(1);
        state.borrow_mut().quota = Some(0);
        for power in [Power::Off, Power::Awaited] {
            let answers = cloud.start_all(&listed(&cloud, power).await).await;
            assert!(names_the_quota(&answers[0]), "{answers:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_azure_scale_set_grows_as_far_as_the_quota_allows() {
    let (cloud, state) = connect(Provider::Azure).await;
    create(&state, "main", 3, FakePower::On);
    state.borrow_mut().quota = Some(10);
    let answers = cloud
        .start_all(&listed(&cloud, Power::Placeholder).await[..100])
        .await;
    assert_eq!(state.borrow().scale_set_size, Some(7));
    assert_eq!(answers[..7], vec![StartAnswer::Yes; 7]);
    assert!(answers[7..].iter().all(names_the_quota), "{answers:?}");
}

#[tokio::test(start_paused = true)]
async fn a_missing_permission_or_identity_is_named_and_nothing_changes() {
    let cases = [
        (
            "Microsoft.Compute/virtualMachines/start/action",
            "no managed identity",
        ),
        ("ec2:StartInstances", "no role"),
        ("compute.instances.start", "no service account"),
    ];
    for (provider, (permission, no_identity)) in PROVIDERS.into_iter().zip(cases) {
        let (cloud, state) = connect(provider).await;
        create(&state, "main", 1, FakePower::On);
        state.borrow_mut().denied.insert(permission.to_owned());
        let permissions = cloud.permissions().await.unwrap();
        let missing = permissions.iter().filter(|entry| !entry.is_granted);
        assert_eq!(
            missing.map(|entry| &entry.name).collect::<Vec<_>>(),
            [permission]
        );
        assert!(permissions.len() >= 3, "{permissions:?}");
        assert_eq!(listed(&cloud, Power::On).await.len(), 1);

        let (cloud, state) = connect(provider).await;
        state.borrow_mut().has_no_identity = true;
        let error = cloud.permissions().await.unwrap_err();
        assert!(error.0.contains(no_identity), "{error}");
    }
}
