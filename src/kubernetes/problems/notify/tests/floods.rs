//! What floods and large outages leave of the list, of the record and of the messages.

use jiff::{SignedDuration, Timestamp};
use kagero_records::problems::Severity::{Critical, Warning};
use kagero_records::problems::{Object, Overview, Problem, Severity, Site};
use serde_json::{Value, json};

use super::DELAY;
use crate::notify::{Format, Message, Notifier, Record, Told};
use crate::tests::assert_has;
use crate::visible::{Right, restrict};
use crate::{Judgement, cut};

/// A dead site, or a failed Job.
fn problem(namespace: &str, number: usize, severity: Severity) -> Problem {
    let (kind, reason, what) = match severity {
        Critical => ("Ingress", "SiteDown", "is down"),
        Warning => ("Job", "JobFailed", "has failed"),
    };
    Problem {
        id: format!("{kind}/{namespace}/{number}/topic"),
        object: Object::new(kind, namespace, &number.to_string()),
        reason: reason.to_owned(),
        severity,
        since: Timestamp::UNIX_EPOCH,
        summary: format!("{namespace}-{number} {what}"),
        cause: "a cause".to_owned(),
        remedy: "a remedy".to_owned(),
        pod: None,
        effects: Vec::new(),
        effects_omitted: 0,
    }
}

fn flood(namespace: &str, count: usize, severity: Severity) -> Vec<Problem> {
    let numbered = |number| problem(namespace, number, severity);
    (0..count).map(numbered).collect()
}

fn outage(effects: Vec<Problem>) -> Problem {
    Problem {
        object: Object::new("Node", "", "n2"),
        reason: "NodeDown".to_owned(),
        summary: "n2 is gone".to_owned(),
        effects,
        ..problem("", 0, Critical)
    }
}

fn count_in(problems: &[Problem], namespace: &str) -> usize {
    let is_in = |it: &&Problem| it.object.namespace == namespace;
    problems.iter().filter(is_in).count()
}

struct Pager {
    notifier: Notifier,
    problems: Vec<Problem>,
    now: Timestamp,
}

impl Pager {
    fn new(problems: Vec<Problem>) -> Self {
        Self {
            notifier: Notifier::new(DELAY, Record::default()),
            problems,
            now: Timestamp::UNIX_EPOCH,
        }
    }

    /// The message about the list as it is, when the delay is over.
    fn next(&mut self) -> Option<Message> {
        let entries = self.problems.iter().flat_map(Problem::with_effects);
        let mut judgement = Judgement {
            open: entries.map(|it| it.id.clone()).collect(),
            ..Judgement::default()
        };
        judgement.overview.problems.clone_from(&self.problems);
        let mut message = None;
        for step in [SignedDuration::ZERO, DELAY] {
            self.now += step;
            judgement.overview.time = self.now;
            message = self.notifier.follow(&judgement, true);
        }
        message.inspect(|it| self.notifier.on_delivered(it, self.now))
    }

    fn add(&mut self, problem: Problem) -> Option<Message> {
        self.problems.push(problem);
        self.next()
    }

    /// Returns the record's size.
    fn elect(&mut self) -> usize {
        let record = json!(self.notifier.record()).to_string();
        self.notifier = Notifier::new(DELAY, serde_json::from_str(&record).unwrap());
        record.len()
    }
}

fn text(message: Option<Message>) -> String {
    Format::Ntfy.post(&message.unwrap(), "c").body
}

#[test]
fn the_list_cuts_the_namespace_that_has_most_after_the_readers_rights() {
    let effects = [flood("play", 2_000, Critical), flood("blog", 2, Critical)].concat();
    let problems = [
        vec![outage(effects)],
        flood("play", 1_500, Critical),
        flood("shop", 700, Critical),
        flood("contest", 3, Warning),
    ];
    let site = |it: &Problem| Site {
        namespace: it.object.namespace.clone(),
        ..Site::default()
    };
    let whole = Overview {
        sites: problems[1..].iter().flatten().map(site).collect(),
        pending: problems[1..].concat(),
        problems: problems.concat(),
        ..Overview::default()
    };
    let all = cut(&whole, |_| {});
    let counts = ["", "play", "shop", "contest"].map(|it| count_in(&all.problems, it));
    assert_eq!((counts, all.omitted), ([1, 373, 373, 3], 1_454));
    let effects = &all.problems[0].effects;
    assert_eq!((count_in(effects, "blog"), effects.len()), (2, 250));
    assert_eq!(all.problems[0].effects_omitted, 1_752);
    assert_eq!((all.pending_omitted, all.sites_omitted), (2_003, 1_203));
    assert_eq!(all.sites.last().unwrap().namespace, "contest");
    let groups: Vec<_> = all.groups.iter().map(|it| &it.summary).collect();
    assert_eq!(
        groups,
        ["700 sites are down in shop", "1500 sites are down in play"]
    );

    let of = |own: &str| {
        let has =
            |right: Right<'_>| matches!(right, Right::List { namespace, .. } if namespace == own);
        let mut overview = cut(&whole, |it| restrict(it, &has));
        restrict(&mut overview, &has);
        assert!(overview.is_partial && overview.groups.iter().all(|it| it.namespace == own));
        (overview.problems.len(), overview.omitted)
    };
    assert_eq!(
        ["shop", "blog", "play", "other"].map(of),
        [(700, 0), (2, 0), (1_000, 2_500), (0, 0)]
    );
}

#[test]
fn no_warnings_take_the_room_of_a_critical_problem() {
    let warnings = (0..1_200).map(|it| problem(&format!("n{it}"), 0, Warning));
    let whole = Overview {
        problems: warnings.chain(flood("shop", 900, Critical)).collect(),
        ..Overview::default()
    };
    assert_eq!(count_in(&cut(&whole, |_| {}).problems, "shop"), 900);
}

#[test]
fn a_flood_is_one_summary_and_hides_nothing_whoever_leads() {
    let problems = [
        flood("play", 1_050, Critical),
        flood("contest", 220, Warning),
    ];
    let mut pager = Pager::new(problems.concat());
    let first = text(pager.next());
    assert_has(&first, "CRITICAL: 1050 sites are down in play\n- play-0 is");
    assert_has(&first, "WARNING: 220 Jobs have failed in contest");
    pager.elect();
    assert_eq!(pager.next(), None);
    let second = text(pager.add(problem("shop", 0, Critical)));
    assert!(second.starts_with("CRITICAL: shop-0 is down\nCause: a cause\n"));
    pager.problems.drain(..1_050);
    assert_has(&text(pager.next()), "Fixed: 1050 sites are down in play\n");
}

#[test]
fn the_record_forgets_only_of_the_namespace_that_has_most() {
    let mut pager = Pager::new(flood("play", 5_000, Critical));
    pager.next().unwrap();
    pager.add(problem("shop", 0, Warning)).unwrap();
    assert_eq!(pager.next(), None);
    assert!(pager.elect() < 700 << 10);
    let again = pager.next().unwrap().began;
    assert_eq!(count_in(&again, "play"), again.len());
    assert_eq!(pager.next(), None);
}

#[test]
fn the_record_of_c41cf81e_is_read_and_written() {
    let told = json!({"ids": ["Ingress/shop/0/topic"], "object": {"kind": "Ingress", "namespace": "shop", "name": "0"},
        "reason": "SiteDown", "severity": "critical", "since": "1970-01-01T00:00:00Z", "summary": "shop-0 is down"});
    let record = json!({"told": [told], "sent": vec!["1970-01-01T00:00:00Z"; 10]});
    let mut pager = Pager::new(flood("shop", 2, Critical));
    pager.notifier = Notifier::new(DELAY, serde_json::from_value(record).unwrap());
    assert_eq!(pager.next().unwrap().began, pager.problems[1..]);
    let written = json!(pager.notifier.record());
    assert_eq!(written["told"][0], told);
    assert_eq!(written["sent"][10], "1970-01-01T00:02:00Z");
}

#[test]
fn no_namespace_uses_up_anothers_hour_and_nothing_lesser_a_critical_problems() {
    let mut pager = Pager::new(Vec::new());
    let mut messages = |namespace, count, severity| {
        let added = flood(namespace, count, severity).into_iter();
        let messages = added.filter_map(|it| pager.add(it)).count();
        pager.elect();
        messages
    };
    assert_eq!(messages("play", 11, Critical), 10);
    assert_eq!(messages("shop", 11, Warning), 10);
    assert_eq!(messages("blog", 1, Warning), 0, "the hour has had 20");
    assert_eq!(messages("shop", 2, Critical), 2);
    assert_eq!(messages("blog", 1, Critical), 1);
}

#[test]
fn a_past_event_is_told_once_also_by_the_next_leader() {
    let mut pager = Pager::new(Vec::new());
    let recount = |pager: &mut Pager| {
        for event in flood("shop", 300, Critical) {
            pager.notifier.recount(event);
        }
    };
    recount(&mut pager);
    pager.elect();
    let message = pager.next().unwrap();
    assert_eq!(message.past.len() + message.past_omitted, 300);
    assert_has(&text(Some(message)), "CRITICAL, earlier: ");
    pager.elect();
    recount(&mut pager);
    assert_eq!(pager.next(), None);
    assert!(pager.notifier.record().is_settled());
}

#[test]
fn a_large_outage_is_summed_up_beside_a_flood() {
    let effects = [flood("shop", 4_999, Critical), flood("blog", 1, Critical)].concat();
    let mut pager = Pager::new(flood("play", 1_500, Critical));
    let message = pager.add(outage(effects)).unwrap();
    for format in [Format::Json, Format::Ntfy, Format::Slack, Format::Discord] {
        let body = format.post(&message, "c").body.replace("\\n", "\n");
        let wanted = "CRITICAL: n2 is gone\nCause: a cause\nEffect: blog-0 is down\n\
            Effect: 4999 sites are down in shop\nRemedy: a remedy\n\nCRITICAL: 1500 sites are down in play\n";
        assert_has(&body, wanted);
    }
    let title = (
        "X-Title",
        "Kagero: 5000 sites are down: n2 is gone, and 1500 more".to_owned(),
    );
    assert!(Format::Ntfy.post(&message, "c").headers.contains(&title));
}

#[test]
fn each_format_has_its_bound_for_any_text_and_counts_the_rest() {
    for (filler, count, namespaces) in [
        ("&", 1, 1),
        ("\"", 3, 3),
        ("*", 300, 300),
        ("語", 300, 7),
        ("\u{1}", 40, 40),
        ("a", 300, 1),
    ] {
        let long = |number: usize| Problem {
            summary: filler.repeat(160),
            cause: filler.repeat(700),
            remedy: filler.repeat(700),
            ..problem(&format!("{:063}", number % namespaces), number, Critical)
        };
        let with_effects = |number| Problem {
            effects: (0..8).map(long).collect(),
            ..long(number)
        };
        let began: Vec<_> = (0..count).map(with_effects).collect();
        let message = Message {
            ended: began.iter().map(Told::of).collect(),
            past: (0..count.min(30)).map(long).collect(),
            past_omitted: usize::MAX / 2,
            open: usize::MAX,
            is_last: true,
            began,
            ..Message::default()
        };
        let body = |format: Format| format.post(&message, "c").body;
        let field =
            |format, name: &str| serde_json::from_str::<Value>(&body(format)).unwrap()[name].take();
        let texts = [
            (json!(body(Format::Ntfy)), 3_500),
            (field(Format::Json, "text"), 3_500),
            (field(Format::Slack, "text"), 3_500),
            (field(Format::Discord, "content"), 1_900),
        ];
        for (text, bytes_max) in texts {
            let text = text.as_str().unwrap();
            assert!(text.len() <= bytes_max, "{text}");
            for part in ["CRITICAL: ", "Fixed: ", "more problems", "The cluster has"] {
                assert_has(text, part);
            }
        }
        let plain = body(Format::Json);
        assert!(plain.len() <= 32_000, "{filler}: {}", plain.len());
        let plain: Value = serde_json::from_str(&plain).unwrap();
        for list in ["began", "ended"] {
            let listed = plain[list].as_array().unwrap().len();
            assert!(listed > 0, "{filler}: {list}");
            assert_eq!(plain[format!("{list}Omitted")], count - listed);
        }
    }
}
