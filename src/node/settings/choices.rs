//! The values of the settings that are one of a few words.

use clap::ValueEnum;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};

/// Values of `--voter`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum VoterChoice {
    /// The cluster decides
    Auto,
    /// This node never votes
    Never,
}

/// Values of `--runtime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RuntimeChoice {
    /// `kagero` if supported, otherwise `docker`; only `dev` and `demo` fall back to `process`
    Auto,
    /// Containers run through the Docker Engine API
    Docker,
    /// Containers run by Kagero itself, without an engine; requires root
    Kagero,
    /// Plain processes of this host, not isolated
    Process,
}

/// Also takes `none`, a value that only `kagero run` has.
pub(crate) fn runtime_or_none() -> impl TypedValueParser<Value = Option<RuntimeChoice>> {
    let choices = RuntimeChoice::value_variants().iter();
    let none =
        PossibleValue::new("none").help("No pods: only the control plane, without privileges");
    let names = choices
        .filter_map(ValueEnum::to_possible_value)
        .chain([none]);
    PossibleValuesParser::new(names).map(|name| RuntimeChoice::from_str(&name, false).ok())
}

/// Values of `--user-namespaces`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum UserNamespaces {
    /// Pods with `hostUsers: false`, as in Kubernetes
    Requested,
    /// Also pods without `hostUsers` that need nothing of the machine
    Auto,
}

/// Values of `--sync-writes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum SyncChoice {
    /// With fewer than three living voters
    #[default]
    Auto,
    /// For machines that may lose their power together
    Always,
    /// A power cut may undo the last minute
    Never,
}

/// Values of `--audit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AuditChoice {
    /// No audit log
    Off,
    /// Requests that change something, read Secrets, connect to a container or are denied
    Writes,
    /// Every request
    All,
}

/// Values of `--notify-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum NotifyChoice {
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

/// Values of `--ingress-access-log-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AccessLogChoice {
    /// The default of nginx
    Combined,
    /// An object on each line, also with the host, the Ingress, the endpoint and the duration
    Json,
}

/// Values of `--cloud`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CloudChoice {
    /// Detect from the machine's firmware
    Auto,
    /// Microsoft Azure
    Azure,
    /// Amazon EC2
    Aws,
    /// Google Cloud
    Gcp,
    /// No cloud provider
    None,
}
