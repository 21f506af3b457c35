//! When an update counts as failed.

use kagero_resource::cache::trial;
use serde_json::json;

use super::*;

/// A site whose only new pod is shown to a [`Watch`] at chosen times.
struct Stage {
    watch: Watch,
    began: Instant,
    container: Value,
    company: Company,
    signs: Signs,
    failed_probes: i64,
    verdict: Option<&'static str>,
}

fn probed() -> Value {
    json!({"name": "web", "startupProbe": {"tcpSocket": {"port": 80}}})
}

fn checked() -> Value {
    let probe =
        json!({"exec": {}, "periodSeconds": 10, "failureThreshold": 3, "timeoutSeconds": 30});
    json!({"name": "web", "startupProbe": probe, "readinessProbe": probe})
}

fn running(is_ready: bool, restarts: i64) -> Value {
    let last = (restarts > 0).then(|| json!({"terminated": {"exitCode": 1, "reason": "Error"}}));
    json!({"name": "web", "ready": is_ready, "restartCount": restarts, "state": {"running": {}}, "lastState": last})
}

fn ended(restarts: i64, reason: &str) -> Value {
    let state = json!({"terminated": {"exitCode": 1, "reason": reason}});
    json!({"name": "web", "restartCount": restarts, "state": state})
}

impl Stage {
    fn new(occasion: Occasion, container: Value) -> Self {
        Self {
            watch: Watch::new(UpdateRules::default(), occasion, false),
            began: Instant::now(),
            container,
            company: Company::Steady,
            signs: Signs::default(),
            failed_probes: 0,
            verdict: None,
        }
    }

    fn listening(mut self, address: &str) -> Self {
        self.signs.listeners = Some(vec![address.parse().unwrap()]);
        self
    }

    fn at(&mut self, second: u32, status: &Value) -> Option<String> {
        let ready = if status["ready"] == true {
            "True"
        } else {
            "False"
        };
        let status = json!({"containerStatuses": [status], "conditions": [{"type": "Ready", "status": ready}]});
        let workload = json!({"kind": "Deployment", "spec": {"template": {}}});
        let meta = json!({"annotations": self.verdict.map(|it| json!({trial::VERDICT: it}))});
        let snapshot = Snapshot {
            objects: Vec::new(),
            pods: vec![
                json!({"metadata": meta, "spec": {"containers": [self.container]}, "status": status}),
            ],
            warnings: vec![
                json!({"reason": "Unhealthy", "message": "no", "count": 1});
                self.failed_probes as usize
            ],
        };
        self.watch
            .observe(&snapshot, &workload, self.began + seconds(second));
        for culprit in self.watch.unclear(&snapshot, &workload) {
            self.watch.learn(culprit, self.signs.clone());
        }
        let fault = self.watch.fault(&snapshot, &workload, self.company);
        fault.map(|it| it.words)
    }

    /// When a container that never gets ready fails. One that `writes` adds a line to its log each second.
    fn gives_up(mut self, writes: bool) -> Option<u32> {
        (0..1000).find(|second| {
            self.signs.last_line = writes.then(|| second.to_string());
            self.at(*second, &running(false, 0)).is_some()
        })
    }
}

#[test]
fn an_exit_fails_an_update_but_no_first_start() {
    for status in [ended(0, "Error"), running(true, 1)] {
        for (occasion, fails) in [
            (Occasion::Update, true),
            (Occasion::Restart, true),
            (Occasion::Start, false),
        ] {
            let mut stage = Stage::new(occasion, probed());
            assert_eq!(stage.at(0, &running(true, 0)), None);
            let expected = fails.then(|| "exited with code 1 (Error)".to_owned());
            assert_eq!(stage.at(3, &status), expected);
        }
    }
    let mut returning = Stage::new(Occasion::Update, probed());
    assert_eq!(returning.at(0, &running(true, 7)), None);

    let mut crashing = Stage::new(Occasion::Recovery, probed());
    assert_eq!(crashing.at(0, &ended(2, "Error")), None);
    assert_eq!(crashing.at(20, &running(true, 3)), None);
    assert!(crashing.at(23, &ended(3, "Error")).is_some());
}

#[test]
fn only_an_error_cuts_the_creation_of_a_pod_short() {
    for (message, expected) in [("", None), ("no file", Some("cannot be created: no file"))] {
        let waiting = json!({"reason": "ContainerCreating", "message": message});
        let status = json!({"name": "web", "state": {"waiting": waiting}});
        let mut stage = Stage::new(Occasion::Update, probed());
        assert_eq!(stage.at(0, &status), None);
        assert_eq!(stage.at(15, &status).as_deref(), expected);
    }
}

#[test]
fn exits_are_excused_while_another_service_starts() {
    let mut stage = Stage::new(Occasion::Update, probed());
    stage.company = Company::Starting;
    assert_eq!(stage.at(30, &ended(3, "Error")), None);
    stage.company = Company::Changed;
    assert_eq!(stage.at(70, &running(false, 4)), None);
    assert!(stage.at(71, &ended(4, "Error")).is_some());

    for (status, fails) in [
        (ended(1, "Error"), false),
        (ended(2, "Error"), true),
        (ended(0, "OOMKilled"), true),
    ] {
        let mut stage = Stage::new(Occasion::Update, probed());
        stage.company = Company::Changed;
        assert_eq!(stage.at(0, &status).is_some(), fails, "{status}");
    }
}

#[test]
fn patience_with_a_closed_port_depends_on_what_the_program_does() {
    let update = || Stage::new(Occasion::Update, probed());
    assert_eq!(update().gives_up(false), Some(120));
    assert_eq!(update().gives_up(true), Some(300));
    assert_eq!(update().listening("0.0.0.0:81").gives_up(false), Some(15));
    assert_eq!(update().listening("127.0.0.1:80").gives_up(false), Some(15));
    assert_eq!(
        update().listening("127.0.0.1:81").gives_up(false),
        Some(120)
    );
    assert_eq!(update().listening("0.0.0.0:81").gives_up(true), Some(300));

    let mut slow = update().listening("0.0.0.0:81");
    slow.watch.rules.start_seconds = 900;
    assert_eq!(slow.gives_up(false), Some(900));
    let mut told = update();
    told.watch.is_patient = true;
    assert_eq!(told.gives_up(false), None);

    let first = || Stage::new(Occasion::Start, probed());
    assert_eq!(first().gives_up(false), None);
    assert_eq!(first().listening("0.0.0.0:81").gives_up(false), Some(60));
}

#[test]
fn a_late_reading_does_not_prolong_the_patience_with_a_wrong_port() {
    let mut stage = Stage::new(Occasion::Update, probed());
    stage.signs.listeners = Some(Vec::new());
    for second in [0, 4] {
        assert_eq!(stage.at(second, &running(false, 0)), None);
    }
    let mut stage = stage.listening("0.0.0.0:81");
    let end = (8..30).find(|second| stage.at(*second, &running(false, 0)).is_some());
    assert_eq!(end, Some(19));
}

#[test]
fn a_failing_health_check_ends_an_update_or_a_dependency() {
    for (occasion, is_awaited, start_seconds, expected) in [
        (Occasion::Update, false, 0, Some(32)),
        (Occasion::Update, false, 100, Some(132)),
        (Occasion::Start, true, 0, Some(32)),
        (Occasion::Start, false, 0, None),
    ] {
        let mut stage = Stage::new(occasion, checked());
        (
            stage.watch.rules.is_awaited,
            stage.watch.rules.start_seconds,
        ) = (is_awaited, start_seconds);
        stage.failed_probes = 1;
        assert_eq!(stage.gives_up(false), expected);
    }
}

#[test]
fn only_the_verdict_ends_a_trial() {
    // The pod has ended before, so no occasion spares it.
    for (occasion, is_steady) in [
        (Occasion::Update, false),
        (Occasion::Restart, false),
        (Occasion::Recovery, true),
        (Occasion::Start, false),
        (Occasion::Unchanged, true),
    ] {
        let mut stage = Stage::new(occasion, json!({"name": "web"}));
        for (second, verdict, is_on_trial) in [
            (0, trial::PENDING, true),
            (600, "passed:0", true),
            (601, "passed:1", false),
        ] {
            stage.verdict = Some(verdict);
            assert_eq!(stage.at(second, &running(true, 1)), None);
            assert_eq!(stage.watch.is_on_trial(), is_on_trial, "{second}");
        }
        assert_eq!(stage.watch.company() == Company::Steady, is_steady);
    }
    let mut first = Stage::new(Occasion::Start, json!({"name": "web"}));
    first.verdict = Some(trial::PENDING);
    assert_eq!(first.at(0, &running(true, 0)), None);
    assert!(!first.watch.is_on_trial());
}

#[test]
fn a_closed_port_is_found_before_the_verdict_and_with_it() {
    for (second, verdict) in [(5, trial::PENDING), (8, "passed:0")] {
        let mut stage = Stage::new(Occasion::Update, probed()).listening("0.0.0.0:80");
        stage.verdict = Some(trial::PENDING);
        for earlier in 0..second {
            assert_eq!(stage.at(earlier, &running(true, 0)), None);
        }
        (stage.signs.listeners, stage.verdict) = (Some(Vec::new()), Some(verdict));
        assert!(stage.at(second, &running(true, 0)).is_some(), "{second}");
    }
}

#[test]
fn without_a_verdict_a_trial_is_as_long_as_that_of_the_controllers() {
    for (occasion, restarts, expected) in [
        (Occasion::Start, 0, 0),
        (Occasion::Start, 1, 20),
        (Occasion::Unchanged, 1, 20),
        (Occasion::Update, 0, 5),
        (Occasion::Update, 1, 20),
    ] {
        let mut stage = Stage::new(occasion, json!({"name": "web"}));
        let end = (0..60).find(|second| {
            assert_eq!(stage.at(*second, &running(true, restarts)), None);
            !stage.watch.is_on_trial()
        });
        assert_eq!(end, Some(expected), "{occasion:?}");
    }
}

#[test]
fn a_ready_version_is_on_trial_until_its_checks_can_tell() {
    let mut stage = Stage::new(Occasion::Update, checked());
    for (second, failed_probes, is_on_trial) in
        [(0, 0, true), (4, 1, true), (35, 1, true), (36, 1, false)]
    {
        stage.failed_probes = failed_probes;
        assert_eq!(stage.at(second, &running(true, 0)), None);
        assert_eq!(stage.watch.is_on_trial(), is_on_trial, "{second}");
    }
    let words = stage.at(37, &running(false, 0));
    assert_eq!(words.as_deref(), Some("has turned unhealthy: no"));

    for (address, fails) in [("0.0.0.0:80", false), ("0.0.0.0:81", true)] {
        let mut stage = Stage::new(Occasion::Update, probed()).listening(address);
        assert_eq!(stage.at(0, &running(true, 0)), None);
        assert_eq!(stage.at(5, &running(true, 0)).is_some(), fails);
        assert!(!stage.watch.is_on_trial());
    }
}
