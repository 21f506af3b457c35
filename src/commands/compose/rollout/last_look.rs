//! What `up` can say of its services at its end, which may come long after their rollout.

use anyhow::bail;
use serde_json::Value;

use super::occasion::Occasion;
use super::proof;
use super::watch::exits_of;
use crate::json::{has_failed, kind, service};
use crate::readiness::{Culprit, Snapshot, is_ready};

/// Returns the services that run, but have had no trial. Fails if one of those has crashed meanwhile. `before` shows
/// the namespace before the command, and `now` the command's workloads.
pub fn last_look<'a>(before: &Snapshot, now: &'a Snapshot) -> anyhow::Result<Vec<&'a str>> {
    let is_first_start = |it: &&Value| {
        matches!(kind(it), "Deployment" | "DaemonSet")
            && Occasion::of(before, it) == Occasion::Start
    };
    let mut untried = Vec::new();
    for workload in now.objects.iter().filter(is_first_start) {
        let name = service(workload);
        if let Some(words) = now.new_pods(workload).find_map(crash) {
            bail!(
                "{name}: {words}\nSee `kagero compose logs {name}`, fix the cause, and run `up` again"
            );
        }
        if now.new_pods(workload).any(is_ready) {
            untried.push(name);
        }
    }
    Ok(untried)
}

/// The rollout has tried each pod that had ended until then.
fn crash(pod: &Value) -> Option<String> {
    let mut ended = Culprit::all(pod).filter(|it| {
        has_failed(pod, it.name())
            || exits_of(*it) > 0 && (!it.is_running() || proof::is_pending(pod))
    });
    ended.find_map(|it| Some(it.exit_words(it.last_exit()?)))
}

#[cfg(test)]
mod tests {
    use kagero_resource::cache::lasting_address::SERVICE_LABEL;
    use kagero_resource::cache::trial::{PENDING, VERDICT};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_first_start_is_named_and_its_crash_is_a_failure() {
        let labels = json!({SERVICE_LABEL: "web"});
        let web = json!({"kind": "Deployment", "metadata": {"name": "web", "labels": labels}, "spec": {"template": {}}});
        let exit = json!({"terminated": {"exitCode": 7, "reason": "Error"}});
        let running = json!({"name": "web", "state": {"running": {}}});
        let ended = json!({"name": "web", "state": exit});
        let again =
            json!({"name": "web", "restartCount": 1, "state": {"running": {}}, "lastState": exit});
        for (status, ready, verdict, has_crashed) in [
            (&running, "True", PENDING, false),
            (&ended, "False", "passed:0", true),
            (&again, "True", "passed:0", true),
            (&again, "True", "passed:1", false),
        ] {
            let pod = json!({
                "metadata": {"labels": labels, "annotations": {VERDICT: verdict}},
                "spec": {"containers": [{"name": "web"}]},
                "status": {"containerStatuses": [status], "conditions": [{"type": "Ready", "status": ready}]},
            });
            let now = Snapshot::of_workloads(std::slice::from_ref(&web), vec![pod]);
            match last_look(&Snapshot::default(), &now) {
                Ok(untried) => assert_eq!((untried, has_crashed), (vec!["web"], false)),
                Err(error) => {
                    let words = error.to_string();
                    assert!(
                        has_crashed && words.starts_with("web: exited with code 7"),
                        "{words}"
                    );
                }
            }
            assert!(last_look(&now, &now).unwrap().is_empty());
        }
    }
}
