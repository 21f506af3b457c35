//! Which requests are held, for how long, and how they leave.

use super::Prospect::{Coming, Nobody, Ready};
use super::*;

const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

fn pods(prospect: Prospect, fingerprint: u64) -> Pods {
    let endpoints = (prospect == Ready).then(|| "pod".to_owned());
    Pods {
        wake_time: None,
        endpoints: endpoints.into_iter().collect(),
        prospect,
        fingerprint,
    }
}

/// For how many seconds a request is held whose attempts all fail.
async fn held_seconds(room: &WaitingRoom) -> u64 {
    let (seats, start) = (Seats::new(2), Instant::now());
    if let Some(mut seat) = seats.take(String::new(), CLIENT, room) {
        while seat.wait().await.is_some() {}
    }
    start.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn a_backend_is_waited_for_once_until_it_answers_or_gets_other_pods() {
    let room = WaitingRoom::new(pods(Ready, 1));
    assert_eq!(held_seconds(&room).await, 1);
    assert_eq!(held_seconds(&room).await, 0);
    room.on_answer();
    assert_eq!(held_seconds(&room).await, 30);
    for (prospect, fingerprint, seconds) in [
        // A loop of crashes.
        (Coming, 1, 0),
        (Ready, 1, 0),
        // Another pod, which does not listen.
        (Ready, 2, 30),
        // Scaled to 0, and up again.
        (Nobody, 3, 0),
        (Coming, 3, 30),
        (Coming, 3, 0),
    ] {
        room.update(pods(prospect, fingerprint));
        assert_eq!(held_seconds(&room).await, seconds, "{prospect:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn time_counts_from_the_change_also_without_visitors() {
    let room = WaitingRoom::new(pods(Coming, 1));
    sleep(HOLD_MAX).await;
    assert_eq!(held_seconds(&room).await, 0);
    let room = WaitingRoom::new(pods(Ready, 1));
    sleep(10 * HOLD_MAX).await;
    room.update(pods(Coming, 1));
    sleep(HOLD_MAX / 3).await;
    assert_eq!(held_seconds(&room).await, 20);
}

#[tokio::test(start_paused = true)]
async fn ever_new_pods_hold_no_request_for_longer() {
    let room = WaitingRoom::new(pods(Coming, 0));
    let replacing = async {
        for fingerprint in 1..100 {
            sleep(HOLD_MAX / 3).await;
            room.update(pods(Coming, fingerprint));
        }
    };
    let (seconds, ()) = tokio::join!(held_seconds(&room), replacing);
    assert_eq!(seconds, 30);
}

#[test]
fn a_site_leaves_seats_for_the_others() {
    let (seats, room) = (Seats::new(16), WaitingRoom::new(pods(Coming, 1)));
    let fill = |site: &str| {
        std::iter::from_fn(|| seats.take(site.into(), CLIENT, &room)).collect::<Vec<_>>()
    };
    let taken = ["a", "b", "c"].map(fill);
    assert_eq!(taken.each_ref().map(Vec::len), [8, 4, 2]);
    assert_eq!(seats.taken_by(CLIENT), 14);
    drop(taken);
    assert_eq!(seats.taken_by(CLIENT), 0);
    assert!(lock(&seats.0).by_site.is_empty());
    assert_eq!(fill("c").len(), 8);
}

/// How long after the pod's readiness each of 40 held requests is sent. Its answer takes `latency`.
async fn release_times(latency: Duration) -> Vec<Duration> {
    let shared = Arc::new((Seats::new(100), WaitingRoom::new(pods(Coming, 1))));
    let mut requests = Vec::new();
    for _ in 0..40 {
        let shared = shared.clone();
        requests.push(tokio::spawn(async move {
            let (seats, room) = &*shared;
            let mut seat = seats.take(String::new(), CLIENT, room).unwrap();
            seat.wait().await.unwrap();
            let sent_at = Instant::now();
            seat.attempt(sleep(latency)).await;
            room.on_answer();
            sent_at
        }));
    }
    sleep(PAUSE / 2).await;
    shared.1.update(pods(Ready, 1));
    let (ready_at, mut times) = (Instant::now(), Vec::new());
    for request in requests {
        times.push(request.await.unwrap() - ready_at);
    }
    times
}

#[tokio::test(start_paused = true)]
async fn a_few_requests_go_first_and_the_others_at_a_pace() {
    let times = release_times(HOLD_MAX).await;
    for (number, time) in times.iter().enumerate() {
        assert_eq!(
            time.as_millis() / ATTEMPT_MAX.as_millis(),
            (number / TURNS) as u128
        );
    }
    let latency = ATTEMPT_MAX / 5 * 4;
    let mut times = release_times(latency).await;
    times.sort();
    assert!(times[39] < PAUSE + latency + 40 * PACE, "{times:?}");
    let is_herd = |some: &[Duration]| some[0] == some[TURNS + 1];
    assert!(!times.windows(TURNS + 2).any(is_herd), "{times:?}");
}
