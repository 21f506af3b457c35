//! Opens the receivers of messages and heartbeats. Their URLs are secrets, so no error and no help repeats them.

use std::path::Path;
use std::rc::Rc;

use kagero_client::text_file;
use kagero_interfaces::receiver::{HttpReceiver, Receiver};
use kagero_leader::monitor::{Notify, Receivers};
use kagero_problems::notify::Format;
use kagero_settings::choices::NotifyChoice;
use kagero_settings::values::SecretUrl;

use super::Run;

impl Run {
    /// The error names the flag.
    pub(super) fn open_receivers(&self) -> Result<Receivers, String> {
        let open = |flag: &str, url: Option<&SecretUrl>| {
            let receiver = url.map(open).transpose();
            receiver.map_err(|why| format!("{flag}: {why}"))
        };
        let notify = open("--notify", self.notify.as_ref())?.map(|receiver| Notify {
            format: match self.notify_format {
                NotifyChoice::Auto => Format::of_host(receiver.host()),
                NotifyChoice::Json => Format::Json,
                NotifyChoice::Ntfy => Format::Ntfy,
                NotifyChoice::Slack => Format::Slack,
                NotifyChoice::Discord => Format::Discord,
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
