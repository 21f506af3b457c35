//! Runs controllers beside the test's API server, and plays the node of their pods.

use std::time::Duration;

use actix::Addr;
use kagero::actors::protocol::messages::{Consistency, GetView, Submit};
use kagero::control::Controller;
use kagero::control::world::all_keys_of;
use kagero::env::clock::{Clock, SystemClock};
use kagero::resource::Cache;
use kagero_test_support::client::{Api, get, names, patch};
use kagero_test_support::{Backend, remote};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{MERGE_PATCH, PODS};

/// How long a test waits for a controller.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Reconciles all objects again and again, until the test ends. Another cluster runs its own controllers.
pub fn run(backend: &Addr<Backend>, controllers: &'static [&'static dyn Controller]) {
    if remote::is_chosen() {
        return;
    }
    let (backend, clock) = (backend.clone(), SystemClock::new());
    let mut entropy = StdRng::seed_from_u64(1);
    actix_rt::spawn(async move {
        loop {
            for controller in controllers {
                let view = backend.send(GetView(Consistency::Linearizable)).await;
                let (cache, _) = Cache::fill(&view.unwrap().unwrap());
                for key in all_keys_of(*controller, &cache) {
                    let outcome =
                        controller.reconcile(&cache, &key, clock.wall_time(), &mut entropy);
                    let writes = outcome.unwrap().writes.into_iter();
                    let submit = Submit(writes.map(|write| write.request).collect());
                    let replies = backend.send(submit).await.unwrap();
                    for refusal in replies.into_iter().filter_map(Result::err) {
                        assert!(matches!(refusal.code, 404 | 409), "{refusal}");
                    }
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    });
}

/// Reads until the result is as expected, and returns it.
pub async fn until(read: impl AsyncFn() -> Value, is_expected: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let value = read().await;
        if is_expected(&value) {
            return value;
        }
        assert!(Instant::now() < deadline, "it stays {value}");
        sleep(POLL_INTERVAL).await;
    }
}

/// The status of a pod that runs and is ready.
pub fn ready_status(address: &str) -> Value {
    let ready = json!({"type": "Ready", "status": "True"});
    json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": [ready]})
}

/// Waits for the one pod with the label `app=<app>`, and reports it as ready.
pub async fn start_pod(api: &impl Api, app: &str) {
    let uri = format!("{PODS}?labelSelector=app%3D{app}");
    let pods = until(
        async || get(api, &uri).await.json(),
        |pods| names(pods).len() == 1,
    )
    .await;
    let uri = format!("{PODS}/{}/status", names(&pods)[0]);
    let status = json!({"status": ready_status("10.42.0.1")});
    let patched = patch(api, &uri, MERGE_PATCH, &status).await;
    assert_eq!(patched.code, 200, "{}", patched.text());
}
