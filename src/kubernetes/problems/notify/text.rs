//! The words of a [`Message`]: a summary, which has as many details as its room allows and counts the rest.

use std::collections::BTreeSet;

use kagero_records::problems::{Problem, Severity};
use kagero_resource::limits::without_middle;

use super::{Message, Told, headline};
use crate::groups::{self, Alike, NAMED_MAX, gather, key_of};
use crate::words::count;

/// So many lines are about the effects of a paragraph.
const EFFECT_LINES_MAX: usize = 6;
/// A line of a shortened paragraph.
const SHORT_LINE_BYTES_MAX: usize = 240;
const TITLE_BYTES_MAX: usize = 200;
/// The room that is kept for the last line, which counts the problems that did not fit.
const REST_BYTES: usize = 120;

/// Escapes users' text, so that a receiver does not read it as markup.
pub(super) type Escape = fn(&str) -> String;

/// Whether the problems of a paragraph still last, or are past events.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tense {
    Present,
    Past,
}

/// One new problem, or many that are alike.
struct Paragraph<'a> {
    tense: Tense,
    members: Vec<&'a Problem>,
    /// A line for all members together; `None` if there is only one.
    summary: Option<String>,
}

/// The paragraphs of a message, the most severe first.
fn paragraphs(message: &Message) -> Vec<Paragraph<'_>> {
    let mut all = Vec::new();
    for (tense, problems) in [
        (Tense::Present, &message.began),
        (Tense::Past, &message.past),
    ] {
        for alike in gather(problems, key_of) {
            all.extend(parts(&alike).map(|(summary, members)| Paragraph {
                tense,
                members: members.to_vec(),
                summary,
            }));
        }
    }
    all.sort_by_key(|it| it.first().severity != Severity::Critical);
    all
}

/// All members under one summary, or each by itself.
fn parts<'a, 'b, T>(
    alike: &'b Alike<'a, T>,
) -> impl Iterator<Item = (Option<String>, &'b [&'a T])> {
    let summary = alike.is_summed_up().then(|| alike.summary());
    let size = summary.as_ref().map_or(1, |_| alike.members.len());
    alike
        .members
        .chunks(size)
        .map(move |it| (summary.clone(), it))
}

/// A line for each part, with the number of items that it stands for.
fn lines_of<T>(groups: &[Alike<'_, T>], summary_of: fn(&T) -> &str) -> Vec<(String, usize)> {
    let line = |(summary, members): (Option<String>, &[&T])| {
        let own = || summary_of(members[0]).to_owned();
        (summary.unwrap_or_else(own), members.len())
    };
    groups.iter().flat_map(parts).map(line).collect()
}

fn fixed(message: &Message) -> Vec<(String, usize)> {
    let groups = gather(&message.ended, |it: &Told| {
        groups::key(&it.object, &it.reason, it.severity)
    });
    lines_of(&groups, |it| &it.summary)
}

impl Paragraph<'_> {
    fn first(&self) -> &Problem {
        self.members[0]
    }

    fn effect_count(&self) -> usize {
        let counts = self.members.iter();
        counts.map(|it| it.effects.len() + it.effects_omitted).sum()
    }

    fn head(&self) -> String {
        let severity = self.first().severity.name().to_uppercase();
        let summary = self.summary.as_ref().unwrap_or(&self.first().summary);
        match self.tense {
            Tense::Present => format!("{severity}: {summary}"),
            Tense::Past => format!("{severity}, earlier: {summary}"),
        }
    }

    /// The paragraph in one line: its head, and the number of its effects.
    fn brief(&self) -> String {
        match self.effect_count() {
            0 => self.head(),
            number => format!("{} ({})", self.head(), count(number, "effect")),
        }
    }

    fn lines(&self, effect_lines_max: usize) -> Vec<String> {
        let mut lines = vec![self.head()];
        let whose = self.summary.as_ref().map_or("", |_| " of the first");
        if self.summary.is_some() {
            let named = self.members.iter().take(NAMED_MAX);
            lines.extend(named.map(|it| format!("- {}", it.summary)));
        }
        lines.push(format!("Cause{whose}: {}", self.first().cause));
        let effects = gather(self.members.iter().flat_map(|it| &it.effects), key_of);
        let mut unnamed = self.effect_count();
        for (line, number) in lines_of(&effects, |it| &it.summary)
            .into_iter()
            .take(effect_lines_max)
        {
            lines.push(format!("Effect: {line}"));
            unnamed -= number;
        }
        lines.extend((unnamed > 0).then(|| format!("And {}", count(unnamed, "more effect"))));
        lines.push(format!("Remedy{whose}: {}", self.first().remedy));
        lines.push(String::new());
        lines
    }
}

pub(super) fn title(message: &Message) -> String {
    let (subject, others) = if let Some(first) = paragraphs(message).first() {
        let all = message.began.len() + message.past.len() + message.past_omitted;
        let subject = first.summary.clone();
        let subject = subject.unwrap_or_else(|| headline(first.first()));
        (subject, all - first.members.len())
    } else if let Some((line, number)) = fixed(message).first() {
        (format!("fixed: {line}"), message.ended.len() - number)
    } else {
        ("a trial message".to_owned(), 0)
    };
    let subject = without_middle(subject.replace(char::is_control, " "), TITLE_BYTES_MAX);
    match others {
        0 => format!("Kagero: {subject}"),
        _ => format!("Kagero: {subject}, and {others} more"),
    }
}

fn last_line(message: &Message) -> String {
    let mut line = match (message.open, message.silenced) {
        (0, 0) => "The cluster has no problems.".to_owned(),
        (0, silenced) => format!(
            "The cluster has only {}.",
            count(silenced, "silenced problem")
        ),
        (open, _) => format!(
            "The cluster has {}; `kagero status` lists them.",
            count(open, "problem")
        ),
    };
    if message.is_last {
        line += " This hour has had many messages, so the next of this kind may come late.";
    }
    line
}

/// One line with its end, of at most `bytes_max` after the escaping.
fn line(text: &str, bytes_max: usize, escape: Escape) -> String {
    let text = text.replace(char::is_control, " ");
    let mut kept = text.len();
    loop {
        let line = escape(&without_middle(text.clone(), kept)) + "\n";
        if line.len() <= bytes_max {
            return line;
        }
        kept = kept * bytes_max / line.len();
    }
}

/// At most `bytes_max`. Each paragraph gets a line before any gets details, but a third of the room is for those.
pub(super) fn text(
    title: Option<&str>,
    message: &Message,
    bytes_max: usize,
    escape: Escape,
) -> String {
    let short = |text: &str| line(text, SHORT_LINE_BYTES_MAX, escape);
    let trial = "Messages about this cluster's problems arrive here.";
    let openings = title.into_iter().chain(message.is_trial.then_some(trial));
    let mut text: String = openings.map(|it| short(it) + "\n").collect();
    let last_line = escape(&last_line(message));
    let mut room = bytes_max - text.len() - last_line.len() - REST_BYTES;

    let paragraphs = paragraphs(message);
    let mut briefs = paragraphs.iter().map(|it| short(&it.brief())).peekable();
    let (mut written, for_details) = (Vec::new(), room / 3);
    while let Some(brief) = briefs.next_if(|it| it.len() + for_details <= room) {
        room -= brief.len();
        written.push(brief);
    }
    for (paragraph, written) in paragraphs.iter().zip(&mut written) {
        room += written.len();
        let forms = [(EFFECT_LINES_MAX, bytes_max / 4), (1, SHORT_LINE_BYTES_MAX)];
        let mut forms = forms.into_iter().map(|(effects_max, line_max)| {
            let lines = paragraph.lines(effects_max);
            let lines = lines.iter().map(|it| line(it, line_max, escape));
            lines.collect::<String>()
        });
        if let Some(form) = forms.find(|it| it.len() <= room) {
            *written = form;
        }
        room -= written.len();
    }
    while let Some(brief) = briefs.next_if(|it| it.len() <= room) {
        room -= brief.len();
        written.push(brief);
    }
    let unnamed = paragraphs[written.len()..].iter();
    let unnamed: Vec<_> = unnamed.flat_map(|it| &it.members).collect();
    text.extend(written);

    let mut unnamed_ends = message.ended.len();
    for (summary, number) in fixed(message) {
        let line = short(&format!("Fixed: {summary}"));
        if line.len() > room || !unnamed.is_empty() {
            break;
        }
        (room, unnamed_ends) = (room - line.len(), unnamed_ends - number);
        text += &line;
    }
    let number = unnamed.len() + message.past_omitted;
    if number > 0 {
        let mut places: BTreeSet<_> = unnamed.iter().map(|it| &*it.object.namespace).collect();
        places.remove("");
        text.extend(["And ", &count(number, "more problem")]);
        text.extend((places.len() > 1).then(|| format!(", in {} namespaces", places.len())));
        text.push('\n');
    }
    text.extend((unnamed_ends > 0).then(|| format!("Fixed: {unnamed_ends} more\n")));
    if !text.ends_with("\n\n") {
        text.push('\n');
    }
    text + last_line.as_str()
}
