//! The flags about messages and heartbeats. Their URLs are secrets, so no error and no help repeats them.

use std::path::Path;
use std::rc::Rc;

use jiff::SignedDuration;
use kagero_client::text_file;
use kagero_env::receiver::{HttpReceiver, Receiver};
use kagero_leader::watchman::{Notify, Receivers};
use kagero_problems::telling::Format;

/// The leader looks at the list every 5 s.
const DELAY_MIN: SignedDuration = SignedDuration::from_secs(5);
const DELAY_MAX: SignedDuration = SignedDuration::from_hours(24);

/// Values of `--notify-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum FormatChoice {
    /// By the URL's host: Slack's, Discord's, one that begins with `ntfy.`, or else JSON
    Auto,
    /// The problems as JSON
    Json,
    /// A topic of ntfy
    Ntfy,
    /// An incoming webhook of Slack
    Slack,
    /// A webhook of Discord
    Discord,
}

/// A URL, or the path of a file with one.
#[derive(Clone)]
struct SecretUrl(String);

impl From<String> for SecretUrl {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl std::fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[hidden]")
    }
}

#[derive(clap::Args, Clone, Debug)]
pub(super) struct NotifyArgs {
    /// Send a message here when a problem has lasted, and when it ends. The URL is a secret: write it into the file of
    /// --config, or give the absolute path of a file that has it. All nodes with the secret need the same value
    #[arg(
        long,
        env = "KAGERO_NOTIFY",
        value_name = "URL",
        hide_env_values = true
    )]
    notify: Option<SecretUrl>,
    /// What the receiver of --notify takes
    #[arg(
        long,
        env = "KAGERO_NOTIFY_FORMAT",
        value_name = "FORMAT",
        value_enum,
        default_value = "auto"
    )]
    notify_format: FormatChoice,
    /// How long a problem must have been on the list before a message tells of it: 5s to 24h
    #[arg(long, env = "KAGERO_NOTIFY_AFTER", value_name = "TIME", default_value = "2m", value_parser = parse_delay)]
    notify_after: SignedDuration,
    /// The leader fetches this URL each minute, so that a service outside notices a dead cluster. A secret, like --notify
    #[arg(
        long,
        env = "KAGERO_HEARTBEAT",
        value_name = "URL",
        hide_env_values = true
    )]
    heartbeat: Option<SecretUrl>,
}

fn parse_delay(text: &str) -> Result<SignedDuration, &'static str> {
    let delay = text
        .parse()
        .ok()
        .filter(|delay| (DELAY_MIN..=DELAY_MAX).contains(delay));
    delay.ok_or("expected a time from 5s to 24h, such as 2m")
}

impl NotifyArgs {
    /// The error names the flag.
    pub(super) fn open(&self, is_worker: bool) -> Result<Receivers, String> {
        let open = |flag: &str, url: Option<&SecretUrl>| match url {
            Some(_) if is_worker => Err(format!(
                "{flag} has no effect with --token: give it to the nodes with the secret"
            )),
            url => url
                .map(open)
                .transpose()
                .map_err(|why| format!("{flag}: {why}")),
        };
        let notify = open("--notify", self.notify.as_ref())?.map(|receiver| Notify {
            format: match self.notify_format {
                FormatChoice::Auto => Format::of_host(receiver.host()),
                FormatChoice::Json => Format::Json,
                FormatChoice::Ntfy => Format::Ntfy,
                FormatChoice::Slack => Format::Slack,
                FormatChoice::Discord => Format::Discord,
            },
            receiver,
            delay: self.notify_after,
        });
        let heartbeat = open("--heartbeat", self.heartbeat.as_ref())?;
        Ok(Receivers { notify, heartbeat })
    }
}

fn open(SecretUrl(text): &SecretUrl) -> Result<Rc<dyn Receiver>, String> {
    let receiver = if text.starts_with('/') {
        let url = text_file::read(Path::new(text))
            .map_err(|error| format!("cannot read {text}: {error}"))?;
        HttpReceiver::new(url.trim()).map_err(|why| format!("{text}: {why}"))?
    } else {
        HttpReceiver::new(text.trim())
            .map_err(|why| format!("{why}, or the absolute path of a file with one"))?
    };
    Ok(Rc::new(receiver))
}
