//! What a receiver gets, and when.

mod floods;

use std::time::Duration;

use jiff::SignedDuration;
use kagero_records::problems::SILENCE;
use kagero_records::usage::Supply;
use kagero_records::vitals::Vitals;
use kagero_resource::cache::nodes::TERMINATION_NOTICE;
use serde_json::{Value, json};

use super::{Format, Message, Notifier, Record};
use crate::tests::machines::evict;
use crate::tests::sites::{SERVICE, shop};
use crate::tests::{Lab, assert_has};

const DELAY: SignedDuration = SignedDuration::from_mins(2);

struct Phone {
    lab: Lab,
    notifier: Notifier,
    /// The `Retry-After` of a receiver that refuses.
    refusal: Option<Duration>,
}

impl Phone {
    fn new() -> Self {
        Self {
            lab: shop(),
            notifier: Notifier::new(DELAY, Record::default()),
            refusal: None,
        }
    }

    /// The messages that are sent within so many minutes, accepted or not.
    fn wait(&mut self, minutes: u64) -> Vec<Message> {
        let mut sent = Vec::new();
        for _ in 0..minutes * 4 {
            self.lab.world.advance_clock(Duration::from_secs(15));
            let now = self.lab.world.now;
            self.lab.facts.told = self.notifier.ids();
            if let Some(message) = self.notifier.follow(&self.lab.judge(), true) {
                match self.refusal {
                    None => self.notifier.on_delivered(&message, now),
                    wait => self.notifier.on_failed(wait, now),
                }
                sent.push(message);
            }
        }
        sent
    }

    /// For each message, how many problems began and ended.
    fn counts(&mut self, minutes: u64) -> Vec<(usize, usize)> {
        self.wait(minutes)
            .iter()
            .map(|it| (it.began.len(), it.ended.len()))
            .collect()
    }

    fn select(&mut self, app: &str) {
        self.lab
            .patch(SERVICE, json!({"spec": {"selector": {"app": app}}}));
    }

    fn elect(&mut self) {
        let record = serde_json::from_str(&json!(self.notifier.record()).to_string()).unwrap();
        self.notifier = Notifier::new(DELAY, record);
    }
}

#[test]
fn one_message_when_it_has_lasted_and_one_when_it_ends_whoever_leads() {
    let mut phone = Phone::new();
    phone.select("wbe");
    assert_eq!(phone.counts(1), []);
    phone.select("web");
    assert_eq!(phone.counts(5), []);
    phone.select("wbe");
    assert_eq!(phone.counts(5), [(1, 0)]);
    phone.elect();
    assert_eq!(phone.counts(5), []);
    // The site stays down for another cause.
    phone
        .lab
        .set_waiting(&phone.lab.pod_names()[0], "ErrImagePull", "gone");
    phone.select("web");
    assert_eq!(phone.counts(5), []);
    phone.lab.run_pods_on("n1");
    phone.elect();
    let later = phone.lab.after(10);
    assert!(later.problems.is_empty());
    for _ in 0..2 {
        phone.lab.after(2);
        assert_eq!(
            phone.notifier.follow(&phone.lab.judge(), false),
            None,
            "not all nodes were asked"
        );
    }
    assert_eq!(phone.counts(5), [(0, 1)]);
}

#[test]
fn problems_share_a_message_and_a_warning_is_told_again_when_it_is_critical() {
    let mut phone = Phone::new();
    phone.select("wbe");
    phone.lab.facts.state_bytes = Some((90, 100));
    assert_eq!(phone.counts(5), [(2, 0)]);
    phone.lab.facts.state_bytes = Some((99, 100));
    assert_eq!(phone.counts(5), [(1, 0)]);
    phone.lab.facts.state_bytes = Some((90, 100));
    phone.lab.annotate(
        "ingresses.networking.k8s.io/default/front",
        SILENCE,
        "true".into(),
    );
    assert_eq!(phone.counts(5), [], "what is silenced is not fixed");
    phone.lab.facts.state_bytes = None;
    let [message] = phone.wait(5).try_into().unwrap();
    assert_has(
        &Format::Ntfy.post(&message, "c").body,
        "only 1 silenced problem",
    );
    phone.select("web");
    assert_eq!(phone.counts(5), [(0, 1)], "its real end is told");
}

#[test]
fn what_an_eviction_takes_down_has_ten_minutes() {
    let mut phone = Phone::new();
    evict(&mut phone.lab, "n1");
    phone.lab.world.remove_terminating_pods();
    phone.lab.settle();
    assert_eq!(phone.counts(9), []);
    assert_eq!(phone.counts(2), [(1, 0)]);
    phone.lab.run_pods_on("n2");
    assert_eq!(
        phone.counts(5),
        [(0, 1)],
        "although the machine is still away"
    );
}

#[test]
fn an_eviction_that_heals_is_not_told_while_its_pods_start() {
    let mut phone = Phone::new();
    evict(&mut phone.lab, "n1");
    phone.lab.world.remove_terminating_pods();
    phone.lab.settle();
    assert_eq!(phone.counts(4), []);
    phone.lab.set_conditions("n1", &[("Ready", "True")]);
    phone
        .lab
        .annotate("nodes//n1", TERMINATION_NOTICE, Value::Null);
    phone
        .lab
        .set_waiting(&phone.lab.pod_names()[0], "ContainerCreating", "");
    assert_eq!(phone.counts(2), []);
    phone.lab.run_pods_on("n1");
    assert_eq!(phone.counts(15), []);
}

#[test]
fn a_dead_machine_is_told_and_fixes_nothing() {
    let mut phone = Phone::new();
    let disk = Some(Supply {
        available: 0,
        capacity: 1 << 30,
    });
    phone.lab.set_vitals(
        "n1",
        Vitals {
            disk,
            ..Vitals::default()
        },
    );
    phone.lab.workload("statefulsets.apps", "db", Some(1));
    phone.lab.set_waiting("db-0", "ErrImagePull", "gone");
    assert_eq!(phone.counts(5), [(1, 0), (1, 0)]);
    phone.lab.facts.nodes.clear();
    phone.lab.set_conditions("n1", &[("Ready", "Unknown")]);
    let [message] = phone.wait(10).try_into().unwrap();
    assert_eq!(
        (&*message.began[0].reason, message.ended),
        ("NodeDown", vec![])
    );
}

#[test]
fn a_refusing_receiver_is_spared_and_the_rate_is_bounded() {
    let mut phone = Phone::new();
    phone.select("wbe");
    phone.refusal = Some(Duration::from_secs(600));
    assert_eq!(phone.counts(11).len(), 1);
    phone.refusal = None;
    assert_eq!(phone.counts(10), [(1, 0)]);
    phone.counts(60);
    let mut are_last = Vec::new();
    for turn in 0..20 {
        phone.select(["web", "wbe"][turn % 2]);
        are_last.extend(phone.wait(3).iter().map(|it| it.is_last));
    }
    assert_eq!(are_last, (1..=10).map(|it| it == 10).collect::<Vec<_>>());
}

#[test]
fn users_text_stays_text_and_fits_in_each_format() {
    let mut phone = Phone::new();
    phone.select("wbe");
    let mut message = phone.wait(3).remove(0);
    let trap = "<!channel> @everyone <@1> [a](http://b) *é* =?UTF-8?B?eA==?= &";
    (message.began[0].summary, message.began[0].cause) = (trap.to_owned(), trap.repeat(10));
    (message.began, message.open) = (vec![message.began[0].clone(); 50], 50);
    let body =
        |format: Format| serde_json::from_str::<Value>(&format.post(&message, "c").body).unwrap();
    let (slack, discord, plain) = (
        body(Format::Slack),
        body(Format::Discord),
        body(Format::Json),
    );
    let text = slack["text"].as_str().unwrap();
    assert!(
        !text.contains(['<', '>']) && text.len() <= 4_000 && slack["mrkdwn"] == false,
        "{slack}"
    );
    let content = discord["content"].as_str().unwrap();
    assert_has(
        content,
        r"\<!channel\> \@everyone \<\@1\> \[a\](http://b) \*é\*",
    );
    assert!(
        content.chars().count() <= 2_000 && discord["allowed_mentions"] == json!({"parse": []}),
        "{discord}"
    );
    assert_eq!(
        (&plain["began"][9]["summary"], &plain["cluster"]),
        (&json!(trap), &json!("c"))
    );
    let ntfy = Format::Ntfy.post(&message, "c");
    assert!(ntfy.body.len() <= 4_096 && ntfy.body.contains(trap));
    assert!(
        ntfy.headers
            .iter()
            .all(|(name, value)| value.is_ascii() && (*name != "X-Title" || !value.contains("=?")))
    );
    for text in [text, content, &ntfy.body] {
        assert_has(text, "The cluster has 50 problems");
    }
    let hosts = [
        "ntfy.sh",
        "hooks.slack.com",
        "ptb.discord.com",
        "notslack.com",
    ];
    assert_eq!(
        hosts.map(Format::of_host),
        [Format::Ntfy, Format::Slack, Format::Discord, Format::Json]
    );
}

#[test]
fn json_tells_an_ntfy_at_any_host_to_show_its_text() {
    let mut phone = Phone::new();
    phone.select("wbe");
    let mut message = phone.wait(3).remove(0);
    message.began[0].summary = "{{.cluster}}".to_owned();
    let template = |message: &Message| {
        let headers = Format::Json.post(message, "c").headers.into_iter();
        let found = headers.filter(|(name, value)| *name == "X-Template" || value.contains("{{"));
        found.map(|(_, value)| value).collect::<Vec<_>>()
    };
    assert_eq!(template(&message), ["yes", "{{.text}}"]);
    message.began = vec![message.began[0].clone(); 300];
    assert_eq!(template(&message), ["yes", "{{.text}}"]);
}
