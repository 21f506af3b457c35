//! Writes a [`Message`] as each kind of receiver wants it. Users' text stays text, and mentions nobody.

use kagero_records::problems::Severity;
use serde_json::{Value, json};

use super::text::{text, title};
use super::{Message, Told};
use crate::groups;
use crate::turns::Room;

/// ntfy turns a longer message than 4,096 bytes into an attachment, and phones get a little less.
const NTFY_BYTES_MAX: usize = 3_500;
/// Any host may be an ntfy, which refuses to fill a template from more than 32 KiB.
const JSON_BYTES_MAX: usize = 32_000;
/// The part of [`JSON_BYTES_MAX`] that the field `groups` may take.
const GROUPS_BYTES_MAX: usize = 4_000;
/// The part for the names of the lists, and for the counts.
const FIELDS_BYTES: usize = 200;
/// Slack asks for at most 4,000 characters.
const SLACK_BYTES_MAX: usize = 3_500;
/// Discord refuses more than 2,000 characters.
const DISCORD_BYTES_MAX: usize = 1_900;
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
    /// The request's headers. Their values are visible ASCII.
    pub headers: Vec<(&'static str, String)>,
    /// The request's body, in UTF-8.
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

    /// The format's name, as in the setting `notify-format`.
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
        let as_json = |body: Value| Post {
            parameter: None,
            headers: vec![("Content-Type", "application/json".to_owned())],
            body: body.to_string(),
        };
        match self {
            Self::Json => {
                let mut post = as_json(json_of(message, &title, cluster));
                // An ntfy accepts JSON, and would show it raw. Other receivers ignore these headers.
                post.headers.extend(ntfy_headers(&title, message));
                let template = [("X-Template", "yes"), ("X-Message", "{{.text}}")];
                post.headers
                    .extend(template.map(|(name, value)| (name, value.to_owned())));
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
    let worst = message.news().map(|problem| problem.severity).max();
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

/// The message's fields, with as many problems as fit. The others are counted.
fn json_of(message: &Message, title: &str, cluster: &str) -> Value {
    let mut body = json!({
        "cluster": cluster,
        "title": title,
        "text": text(Some(title), message, NTFY_BYTES_MAX, str::to_owned),
        "isTrial": message.is_trial,
        "isLast": message.is_last,
        "open": message.open,
        "silenced": message.silenced,
    });
    let bytes = JSON_BYTES_MAX - body.to_string().len() - GROUPS_BYTES_MAX - FIELDS_BYTES;
    let Message {
        mut began,
        mut past,
        mut ended,
        past_omitted,
        ..
    } = message.clone();
    let mut room = Room::of_bytes(bytes);
    let (for_ended, for_past) = (room.reserve(&ended), room.reserve(&past));
    let omitted = room.keep_problems(&mut began);
    body["beganOmitted"] = omitted.len().into();
    room.release(for_past);
    body["pastOmitted"] = (past_omitted + room.keep_problems(&mut past).len()).into();
    room.release(for_ended);
    body["endedOmitted"] = room.keep(&mut ended, Told::claim).len().into();
    let mut groups = groups::of(&began, &omitted);
    Room::of_bytes(GROUPS_BYTES_MAX).keep(&mut groups, |it| (&it.namespace, it.severity));
    (body["began"], body["groups"]) = (json!(began), json!(groups));
    (body["past"], body["ended"]) = (json!(past), json!(ended));
    body
}
