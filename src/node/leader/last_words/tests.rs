//! Tests the decisions about last words, with a real store and nodes that answer at once.

use std::time::Duration;

use jiff::Timestamp;
use kagero_protocol::registration;
use kagero_protocol::testing::contact;
use kagero_raft::PeerId;
use kagero_records::last_words::Tail;
use kagero_resource::Verb;
use kagero_resource::cache::last_words::{LAST_WORDS_PREFIX, WordsKey};
use kagero_store::{Command, Operation, ProposalId, Store, Transaction};
use serde_json::{Value, json};

use super::collector::{Collector, Moment, Read, STEP_INTERVAL};
use super::shelf::AGE_MAX;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// The smallest that a node may have.
const QUOTA_BYTES: u64 = 16 << 20;

struct Leader {
    store: Store,
    collector: Collector,
    moment: Moment,
    /// What nodes send; `None` for an error.
    log: Option<String>,
    reads: Vec<Read>,
    write_count: usize,
}

impl Leader {
    fn new() -> Self {
        let store = Store::new();
        let mut leader = Self {
            collector: Collector::new(store.view()),
            store,
            moment: Moment {
                now: Duration::ZERO,
                wall_time: Timestamp::constant(1_800_000_000, 0),
                quota_bytes: QUOTA_BYTES,
            },
            log: Some("boom\n".to_owned()),
            reads: Vec::new(),
            write_count: 0,
        };
        let Verb::Create(mut node) = registration::register(None, PeerId(1), &contact(1)).verb
        else {
            panic!("a new Node is created");
        };
        node["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        leader.put("nodes//n1", &node);
        leader
    }

    fn apply(&mut self, operations: Vec<Operation>) {
        let sequence = self.store.view().revision() + 1;
        let applied = self.store.apply(&Command {
            id: ProposalId {
                origin: 1,
                sequence,
            },
            time_ms: 0,
            transaction: Transaction {
                compare: Vec::new(),
                operations,
            },
        });
        self.collector
            .on_applied(self.store.view(), &applied.events);
    }

    fn put(&mut self, key: &str, object: &Value) {
        let (key, value) = (key.to_owned(), object.to_string().into());
        self.apply(vec![Operation::Put { key, value }]);
    }

    /// Writes a pod whose container has just ended with code 1, after `change`.
    fn fail(&mut self, namespace: &str, name: &str, change: impl Fn(&mut Value)) {
        let end = json!({"containerID": "1", "exitCode": 1, "finishedAt": self.moment.wall_time});
        let container = json!({"name": "c", "containerID": "1", "lastState": {"terminated": end}});
        let mut pod = json!({
            "metadata": {"namespace": namespace, "name": name, "uid": "u"},
            "spec": {"nodeName": "n1"},
            "status": {"containerStatuses": [container]},
        });
        change(&mut pod);
        self.put(&format!("pods/{namespace}/{name}"), &pod);
    }

    fn run_for(&mut self, mut time: Duration) {
        while let Some(delay) = self
            .collector
            .next_step(self.moment)
            .filter(|delay| *delay <= time)
        {
            time = time.saturating_sub(delay);
            self.advance(delay);
            let (read, operations) = self.collector.step(self.moment);
            if let Some(read) = read {
                self.reads.push(read.clone());
                self.collector
                    .on_read(read, self.log.as_deref().map(tail_of), self.moment.now);
            }
            if !operations.is_empty() {
                self.apply(operations);
                self.write_count += 1;
                self.collector
                    .on_written(Some(self.store.view().revision()), self.moment.now);
            }
        }
        self.advance(time);
    }

    fn advance(&mut self, time: Duration) {
        self.moment.now += time;
        self.moment.wall_time += time;
    }

    /// The pods with kept words, as `namespace/name`, and those words.
    fn kept(&self) -> Vec<(String, Tail)> {
        let view = self.store.view();
        let kept = view.range(LAST_WORDS_PREFIX).map(|(key, record)| {
            let key = WordsKey::parse(key).unwrap();
            (
                format!("{}/{}", key.namespace, key.pod),
                Tail::decode(&record.value).unwrap(),
            )
        });
        kept.collect()
    }

    fn is_idle(&self) -> bool {
        self.collector.next_step(self.moment).is_none()
    }
}

fn tail_of(log: &str) -> Tail {
    let mut tail = Tail::default();
    tail.push(log.as_bytes());
    tail
}

fn end(pod: &mut Value) -> &mut Value {
    &mut pod["status"]["containerStatuses"][0]["lastState"]["terminated"]
}

#[test]
fn nothing_happens_without_a_failure_that_is_news() {
    let mut leader = Leader::new();
    leader.fail("a", "good", |pod| end(pod)["exitCode"] = json!(0));
    assert!(leader.is_idle());
    leader.fail("a", "deleted", |pod| {
        pod["metadata"]["deletionTimestamp"] = json!(Timestamp::MAX);
    });
    leader.fail("a", "sidecar", |pod| {
        pod["status"]["phase"] = json!("Succeeded");
    });
    leader.fail("a", "never-ran", |pod| {
        end(pod)["containerID"] = Value::Null;
    });
    leader.fail("a", "old", |pod| {
        end(pod)["finishedAt"] = json!("2020-01-01T00:00:00Z");
    });
    leader.fail("a", "future", |pod| {
        end(pod)["finishedAt"] = json!("2040-01-01T00:00:00Z");
    });
    leader.run_for(SECOND);
    assert!(leader.is_idle());
    assert_eq!((leader.reads.len(), leader.write_count), (0, 0));
}

#[test]
fn words_go_with_their_pod_or_after_a_day_also_under_another_leader() {
    let mut leader = Leader::new();
    for name in ["deleted", "deleted-unseen", "stays"] {
        leader.fail("a", name, |_| {});
    }
    leader.run_for(SECOND);
    assert_eq!(leader.kept().len(), 3);
    let delete = |name| {
        vec![Operation::Delete {
            key: format!("pods/a/{name}"),
        }]
    };
    leader.apply(delete("deleted"));
    leader.run_for(SECOND);
    assert_eq!(leader.kept().len(), 2);

    leader.apply(delete("deleted-unseen"));
    leader.collector = Collector::new(leader.store.view());
    leader.run_for(AGE_MAX.unsigned_abs().saturating_sub(MINUTE));
    assert_eq!(leader.kept(), [("a/stays".to_owned(), tail_of("boom\n"))]);
    leader.run_for(MINUTE);
    assert!(leader.kept().is_empty() && leader.is_idle());
    assert_eq!(leader.reads.len(), 3);
}

#[test]
fn a_log_is_read_again_when_the_container_has_started_again() {
    for (second_log, expected, write_count) in [
        ("first\n", "first\n", 1),
        ("other\n", "other\n", 2),
        ("", "first\n", 1),
    ] {
        let mut leader = Leader::new();
        let ended_at = json!(leader.moment.wall_time);
        leader.log = Some("first\n".to_owned());
        leader.fail("a", "p", |_| {});
        leader.run_for(SECOND);
        leader.log = Some(second_log.to_owned());
        leader.fail("a", "p", |pod| {
            end(pod)["finishedAt"] = ended_at.clone();
            pod["status"]["containerStatuses"][0]["containerID"] = json!("2");
        });
        leader.run_for(SECOND);
        let previous: Vec<_> = leader
            .reads
            .iter()
            .map(|read| read.run.has_successor)
            .collect();
        assert_eq!(
            (previous, leader.write_count),
            (vec![false, true], write_count)
        );
        assert_eq!(leader.kept()[0].1, tail_of(expected));
    }
}

#[test]
fn a_failed_read_is_repeated_a_few_times() {
    let mut leader = Leader::new();
    leader.log = None;
    leader.fail("a", "unreadable", |_| {});
    leader.fail("a", "no-node", |pod| {
        pod["spec"]["nodeName"] = json!("gone");
    });
    leader.run_for(10 * MINUTE);
    assert!(leader.is_idle());
    assert_eq!(leader.reads.len(), 6);

    leader.fail("a", "late", |_| {});
    leader.run_for(20 * SECOND);
    leader.log = Some("boom\n".to_owned());
    leader.run_for(MINUTE);
    assert_eq!(leader.kept(), [("a/late".to_owned(), tail_of("boom\n"))]);
}

#[test]
fn a_flood_of_failures_takes_neither_the_state_nor_the_words_of_other_namespaces() {
    let mut leader = Leader::new();
    leader.log = Some(("x".repeat(99) + "\n").repeat(100));
    leader.fail("quiet", "before", |_| {});
    leader.run_for(MINUTE);
    for number in 0..100 {
        leader.fail("flood", &format!("p{number}"), |_| {});
        leader.advance(SECOND);
    }
    leader.fail("quiet", "during", |_| {});
    leader.run_for(3 * STEP_INTERVAL);
    let is_kept = |leader: &Leader, pod| leader.kept().iter().any(|(name, _)| name == pod);
    assert!(is_kept(&leader, "quiet/during") && leader.reads.len() == 4);

    leader.run_for(MINUTE);
    leader.collector = Collector::new(leader.store.view());
    let write_count = leader.write_count;
    leader.run_for(MINUTE);
    assert_eq!(
        leader.write_count, write_count,
        "a new leader fetches nothing that had no place"
    );
    let view = leader.store.view();
    let bytes: usize = view
        .range(LAST_WORDS_PREFIX)
        .map(|(_, record)| record.value.len())
        .sum();
    assert!(
        (QUOTA_BYTES / 80..QUOTA_BYTES / 64).contains(&(bytes as u64)),
        "{bytes}"
    );
    assert!(!is_kept(&leader, "flood/p0"));

    leader.fail("flood", "newest", |_| {});
    leader.run_for(SECOND);
    for pod in ["quiet/before", "quiet/during", "flood/p99", "flood/newest"] {
        assert!(is_kept(&leader, pod), "{pod}");
    }
    assert!(!is_kept(&leader, "flood/p79"));
}

#[test]
fn a_state_that_is_nearly_full_gets_no_words() {
    let mut leader = Leader::new();
    leader.moment.quota_bytes = 1 << 20;
    leader.put("configmaps/a/large", &json!("x".repeat(900 << 10)));
    leader.fail("a", "p", |_| {});
    leader.run_for(MINUTE);
    assert!(leader.reads.is_empty() && leader.is_idle());
}
