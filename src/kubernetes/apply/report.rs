//! What a pass has done, or why it has not.

use std::fmt::{self, Display, Formatter};

use kagero_resource::Status;
use serde::{Deserialize, Serialize};

use crate::api::is_temporary;

/// How many problems the text of an error names. One mistake may fail a thousand objects.
const PROBLEMS_SHOWN_MAX: usize = 10;

/// The result of a pass without errors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// One for each object of the set, then one for each that has left it.
    pub changes: Vec<Change>,
    /// Warnings about the objects that were written.
    pub warnings: Vec<Problem>,
    /// The objects that have left the set but stay until a later pass, each with the reason.
    pub held: Vec<Problem>,
}

/// What happened to one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The object.
    pub object: Reference,
    /// What happened.
    pub action: Action,
}

/// What a pass does with an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// It was absent.
    Created,
    /// It differed.
    Updated,
    /// It was deleted and created again, because an immutable field differed.
    Replaced,
    /// Nothing was written.
    Unchanged,
    /// It has left the set.
    Deleted,
    /// It has left the set, but holds data.
    Kept,
}

/// Names an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reference {
    /// Its `apiVersion`.
    pub api_version: String,
    /// Its `kind`.
    pub kind: String,
    /// Its namespace, or "".
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// Group, kind, namespace and name: what stays the same in all versions of an object.
pub(crate) type Identity = [String; 4];

/// An error or a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Where the object was read, or "".
    pub origin: String,
    /// The object, if it is known.
    pub object: Option<Reference>,
    /// What is wrong.
    pub message: String,
    /// Whether it may go away without a change to the set.
    pub is_temporary: bool,
}

/// Why a pass failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// No object of the set was changed.
    Refused(Vec<Problem>),
    /// A part of the work may be done.
    Incomplete(Vec<Problem>),
}

impl Report {
    /// The number of objects with this action.
    pub fn count(&self, action: Action) -> usize {
        self.changes
            .iter()
            .filter(|change| change.action == action)
            .count()
    }

    pub(crate) fn add(&mut self, object: &Reference, action: Action) {
        let object = object.clone();
        self.changes.push(Change { object, action });
    }
}

impl Reference {
    pub(crate) fn new(api_version: &str, kind: &str, namespace: &str, name: &str) -> Self {
        Self {
            api_version: api_version.to_owned(),
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    pub(crate) fn group(&self) -> &str {
        self.api_version
            .split_once('/')
            .map_or("", |(group, _)| group)
    }

    pub(crate) fn version(&self) -> &str {
        self.api_version
            .split_once('/')
            .map_or(&self.api_version, |(_, version)| version)
    }

    pub(crate) fn identity(&self) -> Identity {
        [self.group(), &self.kind, &self.namespace, &self.name].map(str::to_owned)
    }
}

impl Problem {
    pub(crate) fn new(
        origin: &str,
        object: Option<&Reference>,
        message: impl Into<String>,
    ) -> Self {
        Self {
            origin: origin.to_owned(),
            object: object.cloned(),
            message: message.into(),
            is_temporary: false,
        }
    }

    pub(crate) fn of(origin: &str, object: &Reference, status: &Status) -> Self {
        Self {
            is_temporary: is_temporary(status),
            ..Self::new(origin, Some(object), &status.message)
        }
    }

    pub(crate) fn temporary(mut self) -> Self {
        self.is_temporary = true;
        self
    }
}

impl Error {
    /// All problems; at least one.
    pub fn problems(&self) -> &[Problem] {
        let (Self::Refused(problems) | Self::Incomplete(problems)) = self;
        problems
    }

    /// Whether another pass with the same set may succeed soon.
    pub fn is_temporary(&self) -> bool {
        self.problems().iter().all(|problem| problem.is_temporary)
    }

    pub(crate) fn refused(problem: Problem) -> Self {
        Self::Refused(vec![problem])
    }
}

impl Display for Reference {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {}{slash}{}", self.kind, self.namespace, self.name)
    }
}

impl Display for Change {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let action = match self.action {
            Action::Created => "created",
            Action::Updated => "updated",
            Action::Replaced => "replaced",
            Action::Unchanged => "unchanged",
            Action::Deleted => "deleted",
            Action::Kept => "kept: it may hold data",
        };
        write!(f, "{} {action}", self.object)
    }
}

impl Display for Problem {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if !self.origin.is_empty() {
            write!(f, "{}: ", self.origin)?;
        }
        if let Some(object) = &self.object {
            write!(f, "{object}: ")?;
        }
        f.write_str(&self.message)
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refused(_) => "nothing was changed:",
            Self::Incomplete(_) => "not all changes were made:",
        })?;
        let problems = self.problems();
        let separator = if problems.len() == 1 { " " } else { "\n  " };
        for problem in problems.iter().take(PROBLEMS_SHOWN_MAX) {
            write!(f, "{separator}{problem}")?;
        }
        match problems.len().saturating_sub(PROBLEMS_SHOWN_MAX) {
            0 => Ok(()),
            hidden => write!(f, "{separator}and {hidden} more"),
        }
    }
}

impl std::error::Error for Problem {}

impl std::error::Error for Error {}
