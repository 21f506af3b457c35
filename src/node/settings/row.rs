//! [`Row`]: what the table says of one setting.

use std::any::TypeId;

use clap::{Arg, ArgAction, ArgMatches, Command};
use kagero_resource::schema::document::yaml;
use serde_json::Value;

use crate::SettingError;

/// The heading under which the help and the reference list a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`title` explains each")]
pub enum Group {
    First,
    Sites,
    State,
    Problems,
    Pods,
    Network,
    Membership,
    Access,
    Manifests,
    Cloud,
    Machine,
}

impl Group {
    /// The heading's text.
    pub const fn title(self) -> &'static str {
        match self {
            Self::First => "A first cluster",
            Self::Sites => "Sites",
            Self::State => "The state and its backups",
            Self::Problems => "Messages about problems",
            Self::Pods => "Pods and images",
            Self::Network => "Network",
            Self::Membership => "Members and workers",
            Self::Access => "Access",
            Self::Manifests => "Manifests",
            Self::Cloud => "Cloud",
            Self::Machine => "Folders and log",
        }
    }
}

/// Whose value a setting is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// It says which node this is, where it is and how it enters its cluster. Whoever installs the node chooses it, so
    /// it is never one value for all.
    Identity,
    /// It describes the machine. All may have the same value, but a new machine does not take it from the others.
    Machine,
    /// Nodes may differ. A value that all have is saved, and a new machine takes it.
    Node,
    /// The nodes must agree. A lasting difference is a problem.
    Cluster,
}

/// Which nodes act on a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Roles {
    /// Those that hold the state.
    Members,
    /// Those that run pods. A member with a runtime is one too.
    Workers,
    /// All.
    Both,
}

/// One setting.
#[derive(Clone, Debug)]
pub struct Row {
    /// The flag without its dashes, and the key in `config.yaml`.
    pub name: &'static str,
    /// The text of the value that applies if none is given. `None` if the node then computes one, or does without.
    pub default: Option<&'static str>,
    /// What it does.
    pub help: &'static str,
    /// Its heading.
    pub group: Group,
    /// Whose value it is.
    pub scope: Scope,
    /// Which nodes act on it.
    pub roles: Roles,
    /// Which of a tenant's nodes get it. `None` if a tenant cannot choose it, because its members' pods depend on it.
    pub in_tenants: Option<Roles>,
    /// Whether its value must stay out of messages, logs and objects.
    pub is_secret: bool,
    /// Whether a node with a join token refuses it.
    pub needs_secret: bool,
    /// Why it cannot change once the cluster exists.
    pub fixed: Option<&'static str>,
    /// What applies without a value, in words.
    pub(crate) computed_default: Option<&'static str>,
    /// The field of [`Settings`](crate::Settings) that must be given with it.
    pub(crate) requires: Option<&'static str>,
    /// Its field of [`Settings`](crate::Settings), and its id in clap.
    pub(crate) id: &'static str,
    pub(crate) variable: &'static str,
    /// The part of the flag that reads its value. A function, so that a running node does not hold all flags.
    pub(crate) value_flag: fn() -> Arg,
    /// Removes differences that the parsed values would keep.
    pub(crate) normalise: fn(&str) -> String,
    pub(crate) values_are_equal: fn(&ArgMatches, &ArgMatches) -> bool,
}

impl Row {
    /// The flag, which also reads the variable `KAGERO_…`.
    pub fn flag(&self) -> Arg {
        let mut help = self.help.to_owned();
        if self.scope == Scope::Cluster {
            help += match self.roles {
                Roles::Members => ". The same on all members",
                Roles::Workers | Roles::Both => ". The same on all nodes",
            };
        }
        if self.fixed.is_some() {
            help += ", and fixed once the cluster exists";
        }
        help.extend(self.computed_default.map(|it| format!(" [default: {it}]")));
        let flag = self.bare_flag().help(help).help_heading(self.group.title());
        let flag = flag.env(self.variable).hide_env_values(self.is_secret);
        self.requires.into_iter().fold(flag, Arg::requires)
    }

    fn bare_flag(&self) -> Arg {
        let flag = (self.value_flag)().id(self.id).long(self.name);
        self.default.into_iter().fold(flag, Arg::default_value)
    }

    fn is_switch(&self) -> bool {
        matches!((self.value_flag)().get_action(), ArgAction::SetTrue)
    }

    fn is_boolean(&self) -> bool {
        self.is_switch() || (self.value_flag)().get_value_parser().type_id() == TypeId::of::<bool>()
    }

    /// The word of a command line that gives this text. A switch that is off has none.
    pub fn argument(&self, text: &str) -> Option<String> {
        let name = self.name;
        match yaml::boolean(text).filter(|_| self.is_boolean()) {
            Some(is_on) if self.is_switch() => is_on.then(|| format!("--{name}")),
            Some(is_on) => Some(format!("--{name}={is_on}")),
            None => Some(format!("--{name}={text}")),
        }
    }

    /// Converts a value of `config.yaml` to the flag's text. A list becomes `a,b`, and a mapping becomes `a=1,b=2`.
    pub fn text_of(&self, value: &Value) -> Result<String, SettingError> {
        let (text, expected) = if self.is_boolean() {
            let is_on = value.as_str().and_then(yaml::boolean);
            (is_on.map(|it| it.to_string()), "true or false")
        } else {
            let expected = "a text or a number, or a list or a mapping of these";
            (joined(value), expected)
        };
        let name = self.name;
        text.ok_or(SettingError::Shape { name, expected })
    }

    /// Fails if no node would take this text. A node also checks what depends on its machine or on other settings.
    pub fn check(&self, text: &str) -> Result<(), SettingError> {
        let text = self.text_of(&text.into())?;
        self.parse(Some(&text)).map(drop)
    }

    /// Whether two texts mean the same, as `60s` and `1m` do. `None` stands for the default. A text that this release
    /// cannot read equals only itself.
    pub fn same<'a>(
        &self,
        one: impl Into<Option<&'a str>>,
        other: impl Into<Option<&'a str>>,
    ) -> bool {
        let (one, other) = (one.into(), other.into());
        let parse = |text: Option<&str>| self.parse(text.map(self.normalise).as_deref());
        one == other
            || matches!((parse(one), parse(other)), (Ok(one), Ok(other)) if (self.values_are_equal)(&one, &other))
    }

    /// The text as a message may have it.
    pub fn shown<'a>(&self, text: &'a str) -> &'a str {
        if self.is_secret { "[hidden]" } else { text }
    }

    fn parse(&self, text: Option<&str>) -> Result<ArgMatches, SettingError> {
        let command = Command::new("run").no_binary_name(true);
        let arguments = text.and_then(|text| self.argument(text));
        let command = command.arg(self.bare_flag());
        Ok(command.try_get_matches_from(arguments)?)
    }
}

fn joined(value: &Value) -> Option<String> {
    let items: Option<Vec<_>> = match value {
        Value::Array(items) => items.iter().map(scalar_text).collect(),
        Value::Object(pairs) => {
            let pair =
                |(key, value): (&String, &Value)| Some(format!("{key}={}", scalar_text(value)?));
            pairs.iter().map(pair).collect()
        }
        scalar => return scalar_text(scalar),
    };
    items.map(|items| items.join(","))
}

fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Null => Some(String::new()),
        _ => None,
    }
}
