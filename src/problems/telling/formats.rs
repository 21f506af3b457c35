//! Writes a [`Message`] as each kind of receiver wants it. Users' text stays text, and mentions nobody.

use kagero_records::problems::{Problem, Severity};
use serde_json::json;

use super::{Message, headline};
use crate::words::count;

/// ntfy turns a longer message than 4,096 bytes into an attachment, and phones get a little less.
const NTFY_BYTES_MAX: usize = 3_500;
/// ntfy refuses to fill a template from more than 32 KiB.
const NTFY_JSON_BYTES_MAX: usize = 32_000;
/// Slack asks for at most 4,000 characters.
const SLACK_BYTES_MAX: usize = 3_500;
/// Discord refuses more than 2,000 characters.
const DISCORD_BYTES_MAX: usize = 1_900;
/// So many effects of a problem are named.
const EFFECTS_MAX: usize = 3;
/// Discord's flag `SUPPRESS_EMBEDS`: no previews of the addresses in a text.
const NO_PREVIEWS: u32 = 1 << 2;

/// A kind of receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Any program that takes JSON.
    Json,
    /// A topic of ntfy (<https://docs.ntfy.sh/publish/>).
    Ntfy,
    /// An incoming webhook of Slack.
    Slack,
    /// A webhook of Discord.
    Discord,
}

/// The content of a POST.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Post {
    /// A parameter to add to the URL.
    pub parameter: Option<(&'static str, &'static str)>,
    /// Their values are visible ASCII.
    pub headers: Vec<(&'static str, String)>,
    /// UTF-8.
    pub body: String,
}

impl Format {
    /// The format that a receiver's host suggests.
    pub fn of_host(host: &str) -> Self {
        let is_in = |domain: &str| {
            host == domain
                || host
                    .strip_suffix(domain)
                    .is_some_and(|it| it.ends_with('.'))
        };
        if host.starts_with("ntfy.") {
            Self::Ntfy
        } else if is_in("slack.com") || is_in("slack-gov.com") {
            Self::Slack
        } else if is_in("discord.com") || is_in("discordapp.com") {
            Self::Discord
        } else {
            Self::Json
        }
    }

    /// As in the setting `notify-format`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Ntfy => "ntfy",
            Self::Slack => "slack",
            Self::Discord => "discord",
        }
    }

    /// `cluster` is the cluster's id.
    pub fn post(self, message: &Message, cluster: &str) -> Post {
        let title = title(message);
        let as_json = |body: serde_json::Value| Post {
            parameter: None,
            headers: vec![("Content-Type", "application/json".to_owned())],
            body: body.to_string(),
        };
        match self {
            Self::Json => {
                let mut body = json!(message);
                body["cluster"] = cluster.into();
                body["text"] = text(Some(&title), message, SLACK_BYTES_MAX, str::to_owned).into();
                body["title"] = json!(title);
                let mut post = as_json(body);
                // Any host may be an ntfy, which accepts JSON and would show it raw. Other receivers ignore these headers.
                post.headers.extend(ntfy_headers(&title, message));
                if post.body.len() <= NTFY_JSON_BYTES_MAX {
                    let template = [("X-Template", "yes"), ("X-Message", "{{.text}}")];
                    post.headers
                        .extend(template.map(|(name, value)| (name, value.to_owned())));
                }
                post
            }
            Self::Ntfy => {
                let mut headers = vec![("Content-Type", "text/plain; charset=utf-8".to_owned())];
                headers.extend(ntfy_headers(&title, message));
                Post {
                    parameter: None,
                    headers,
                    body: text(None, message, NTFY_BYTES_MAX, str::to_owned),
                }
            }
            Self::Slack => as_json(json!({
                "text": text(Some(&title), message, SLACK_BYTES_MAX, for_slack),
                "mrkdwn": false,
                "link_names": false,
                "unfurl_links": false,
                "unfurl_media": false,
            })),
            Self::Discord => Post {
                // Without it, Discord answers before it has saved the message.
                parameter: Some(("wait", "true")),
                ..as_json(json!({
                    "content": text(Some(&title), message, DISCORD_BYTES_MAX, for_discord),
                    "allowed_mentions": {"parse": []},
                    "flags": NO_PREVIEWS,
                }))
            },
        }
    }
}

fn ntfy_headers(title: &str, message: &Message) -> [(&'static str, String); 3] {
    let worst = message.began.iter().map(|problem| problem.severity).max();
    let (priority, tag) = match worst {
        Some(Severity::Critical) => ("high", "rotating_light"),
        Some(Severity::Warning) => ("default", "warning"),
        None => ("default", "white_check_mark"),
    };
    // ntfy decodes `=?…?=` in a header, and runs `{{…}}`.
    let is_unsafe = |it: char| !(it == ' ' || it.is_ascii_graphic()) || "={".contains(it);
    [
        ("X-Title", title.replace(is_unsafe, "_")),
        ("X-Priority", priority.to_owned()),
        ("X-Tags", tag.to_owned()),
    ]
}

/// Slack's mentions and links are in angle brackets.
fn for_slack(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

/// Discord reads every text as Markdown.
fn for_discord(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        escaped.extend("\\*_~`|<>[]#@".contains(character).then_some('\\'));
        escaped.push(character);
    }
    escaped
}

fn title(message: &Message) -> String {
    let more = |count: usize| {
        if count > 1 {
            format!(", and {} more", count - 1)
        } else {
            String::new()
        }
    };
    match (message.began.first(), message.ended.first()) {
        (Some(problem), _) => format!("Kagero: {}{}", headline(problem), more(message.began.len())),
        (None, Some(told)) => format!(
            "Kagero: mended: {}{}",
            told.summary,
            more(message.ended.len())
        ),
        (None, None) => "Kagero: a trial message".to_owned(),
    }
}

fn describe(problem: &Problem) -> Vec<String> {
    let mut lines = vec![
        format!(
            "{}: {}",
            problem.severity.name().to_uppercase(),
            problem.summary
        ),
        format!("Cause: {}", problem.cause),
    ];
    let effects = problem.effects.iter().take(EFFECTS_MAX);
    lines.extend(effects.map(|effect| format!("Effect: {}", effect.summary)));
    let unnamed = problem.effects.len().saturating_sub(EFFECTS_MAX);
    lines.extend((unnamed > 0).then(|| format!("And {}", count(unnamed, "more effect"))));
    lines.push(format!("Remedy: {}", problem.remedy));
    lines
}

/// As many lines as fit. The last says how many problems there are, so that nothing is left out in silence.
fn text(
    title: Option<&str>,
    message: &Message,
    bytes_max: usize,
    escape: fn(&str) -> String,
) -> String {
    let mut last_line = match (message.open, message.silenced) {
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
        last_line += " This was the tenth message within an hour, so the next may come late.";
    }
    let last_line = escape(&last_line);
    let trial = message
        .is_trial
        .then(|| vec!["Messages about this cluster's problems arrive here.".to_owned()]);
    let paragraphs = title
        .map(|title| vec![title.to_owned()])
        .into_iter()
        .chain(trial)
        .chain(message.began.iter().map(describe))
        .chain(
            message
                .ended
                .iter()
                .map(|told| vec![format!("Mended: {}", told.summary)]),
        );
    let mut text = String::new();
    for line in paragraphs.flat_map(|lines| lines.into_iter().chain([String::new()])) {
        let line = escape(&line) + "\n";
        if text.len() + line.len() + last_line.len() + "…\n".len() > bytes_max {
            text.push_str("…\n");
            break;
        }
        text.push_str(&line);
    }
    text + last_line.as_str()
}
