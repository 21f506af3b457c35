//! Tests orders for many machines, and counts their requests.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_scale_set_goes_to_a_hundred_machines_and_back_in_few_requests() {
    let cases = PROVIDERS.map(|provider| (provider, None)).into_iter();
    for (provider, mode) in cases.chain([(Provider::Azure, Some("Flexible".to_owned()))]) {
        let (cloud, state) = connect(provider).await;
        state.borrow_mut().orchestration_mode = mode;
        let placeholders = listed(&cloud, Power::Placeholder).await;
        requests(&state);
        assert_eq!(
            cloud.start_all(&placeholders[..100]).await,
            vec![StartAnswer::Yes; 100]
        );
        assert_eq!(state.borrow().scale_set_size, Some(100));
        assert!(requests(&state) <= 3, "{provider:?}");

        create(&state, "batch", 100, FakePower::On);
        let running = listed(&cloud, Power::On).await;
        assert!(requests(&state) <= 7, "{provider:?}");
        let (_, own_id) = connect_as("batch-99", provider, &state).await;
        assert_eq!(running[99].id, own_id);

        assert_eq!(cloud.stop_all(&running).await, vec![Ok(()); 100]);
        assert!(requests(&state) <= 2, "{provider:?}");
        assert_eq!(state.borrow().scale_set_size, Some(0));
        assert!(state.borrow().machines.is_empty(), "{provider:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_machine_of_a_mixed_order_gets_its_own_answer() {
    for provider in PROVIDERS {
        let (cloud, state) = connect(provider).await;
        create(&state, "main", 3, FakePower::Off);
        let mut machines = listed(&cloud, Power::Off).await;
        machines.insert(2, listed(&cloud, Power::Placeholder).await.remove(0));
        state.borrow_mut().machines.remove("main-1");
        let answers = cloud.start_all(&machines).await;
        let started: Vec<_> = answers
            .iter()
            .map(|answer| *answer == StartAnswer::Yes)
            .collect();
        assert_eq!(started, [true, false, true, true], "{answers:?}");
        assert_eq!(listed(&cloud, Power::On).await.len(), 2);
        let stopped: Vec<_> = cloud
            .stop_all(&machines)
            .await
            .iter()
            .map(Result::is_ok)
            .collect();
        assert_eq!(stopped, started, "{provider:?}");
        assert_eq!(listed(&cloud, Power::On).await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn withdrawing_an_order_spares_the_machines_that_have_come_since() {
    for provider in PROVIDERS {
        let (cloud, state) = connect(provider).await;
        state.borrow_mut().scale_set_size = Some(100);
        let awaited = listed(&cloud, Power::Awaited).await;
        create(&state, "batch", 3, FakePower::On);
        assert_eq!(cloud.stop_all(&awaited).await, vec![Ok(()); 100]);
        assert_eq!(state.borrow().scale_set_size, Some(3), "{provider:?}");
        assert_eq!(state.borrow().machines.len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn machines_that_are_being_deleted_do_not_hide_ordered_ones() {
    for provider in [Provider::Aws, Provider::Gcp] {
        let (cloud, state) = connect(provider).await;
        create(&state, "batch", 10, FakePower::Stopping);
        state.borrow_mut().scale_set_size = Some(2);
        assert_eq!(listed(&cloud, Power::Awaited).await.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn azure_deallocates_if_the_set_keeps_disks_or_the_role_may_not_delete() {
    let delete = "Microsoft.Compute/virtualMachineScaleSets/delete/action";
    for (policy, denied) in [("Deallocate", None), ("Delete", Some(delete.to_owned()))] {
        let (cloud, state) = connect(Provider::Azure).await;
        state.borrow_mut().eviction_policy = Some(policy.to_owned());
        state.borrow_mut().denied.extend(denied);
        create(&state, "batch", 2, FakePower::On);
        assert_eq!(
            cloud.stop_all(&listed(&cloud, Power::On).await).await,
            [Ok(()), Ok(())]
        );
        assert_eq!(listed(&cloud, Power::Off).await.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn sixteen_requests_are_under_way_at_once_and_a_notice_does_not_wait_for_them() {
    let (cloud, state) = connect(Provider::Gcp).await;
    create(&state, "main", 96, FakePower::On);
    let machines = listed(&cloud, Power::On).await;
    let web = Web::without_network(Rc::new(move |request| {
        let answer = state.borrow_mut().answer("n1", &request);
        Box::pin(async move {
            if !fake_clouds::is_metadata(&request) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            answer
        })
    }));
    let cloud = Gcp::connect(web.unwrap(), gcp::Urls::default())
        .await
        .unwrap();
    let start = tokio::time::Instant::now();
    let notice = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        cloud.notice().await.map(|_| start.elapsed().as_secs())
    };
    let results = tokio::join!(cloud.stop_all(&machines), notice);
    assert_eq!(results, (vec![Ok(()); 96], Ok(0)));
    assert_eq!(start.elapsed().as_secs(), 96 / 16);
}
