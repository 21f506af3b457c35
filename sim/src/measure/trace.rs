//! [`Trace`]: records every log event of every host, in order, with its simulated time.
//!
//! Two runs of one seed must give equal traces; this shows that a run is repeatable. A trace is plain text with one
//! event per line, so that `diff` shows the first difference. The columns are: simulated seconds, host, role, term,
//! commit/applied index after the previous step, and the event.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kagero_raft::Role;
use kagero_replica::raft::peer::SoftState;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

/// The lines of one run; `None` if it is not recorded.
#[derive(Clone, Debug, Default)]
pub struct Trace(Option<Arc<Mutex<Recording>>>);

#[derive(Debug, Default)]
struct Recording {
    lines: Vec<String>,
    /// By host name, the formatted columns that show the host's Raft state: role, term, commit index and applied index.
    columns: BTreeMap<String, String>,
}

/// The columns for a host without a replica, and for lines of the simulation itself.
const EMPTY_RAFT_COLUMNS: &str = "-            -       -/-     ";

impl Trace {
    /// Runs `f` and records every event of the program under test at or above `level`. Returns the result of `f` and
    /// the lines.
    pub fn record<T>(level: Level, f: impl FnOnce(&Trace) -> T) -> (T, Vec<String>) {
        let trace = Trace(Some(Arc::default()));
        let layer = Recorder {
            trace: trace.clone(),
            level,
        };
        let subscriber = tracing_subscriber::registry().with(layer);
        let result = tracing::subscriber::with_default(subscriber, || f(&trace));
        let lines = trace.with_recording(|recording| std::mem::take(&mut recording.lines));
        (result, lines.unwrap_or_default())
    }

    /// A trace that records nothing; runs are faster with it.
    pub fn none() -> Self {
        Self(None)
    }

    /// Whether lines are recorded.
    pub fn is_recording(&self) -> bool {
        self.0.is_some()
    }

    /// Adds a line of the simulation itself, e.g. a fault or a check.
    pub fn note(&self, message: &str) {
        self.push(turmoil::sim_elapsed().unwrap_or_default(), "world", message);
    }

    /// Like [`Trace::note`], but with a given time. The driver (`run/driver.rs`) needs this, because it runs outside of
    /// the simulated hosts and cannot read their clock.
    pub fn note_at(&self, at: Duration, message: &str) {
        self.push(at, "world", message);
    }

    /// Sets a host's columns from its Raft state and its (commit index, applied index). Pass `None` if the host has no
    /// replica.
    pub fn set_columns(&self, host: &str, soft_state: Option<(&SoftState, (u64, u64))>) {
        self.with_recording(|recording| {
            let Some((soft_state, (commit, applied))) = soft_state else {
                recording.columns.remove(host);
                return;
            };
            let role = role_of(soft_state);
            let columns = format!("{role:<9} {:>4} {commit:>7}/{applied:<6}", soft_state.term);
            recording.columns.insert(host.to_owned(), columns);
        });
    }

    fn push(&self, at: Duration, host: &str, text: &str) {
        self.with_recording(|recording| {
            let columns = recording
                .columns
                .get(host)
                .map_or(EMPTY_RAFT_COLUMNS, String::as_str);
            let line = format!("{:>10.3} {host:<6} {columns} {text}", at.as_secs_f64());
            recording.lines.push(line);
        });
    }

    fn with_recording<T>(&self, f: impl FnOnce(&mut Recording) -> T) -> Option<T> {
        // A poisoned lock means that a panic is already being reported; the lines so far are still useful.
        let guard = self.0.as_ref()?.lock();
        Some(f(
            &mut guard.unwrap_or_else(std::sync::PoisonError::into_inner)
        ))
    }
}

/// A member's role, in one word.
pub(super) fn role_of(soft_state: &SoftState) -> &'static str {
    match soft_state.role {
        Role::Leader => "leader",
        Role::Candidate => "candidate",
        Role::PreCandidate => "pre-cand",
        Role::Follower if soft_state.configuration.learners.contains(&soft_state.id) => "learner",
        Role::Follower => "voter",
    }
}

struct Recorder {
    trace: Trace,
    level: Level,
}

impl Recorder {
    /// Whether to record an event or span. Only Kagero's own events are recorded, and the span named "node" that the
    /// simulator (`turmoil`) enters for each host.
    fn should_record(&self, metadata: &Metadata<'_>) -> bool {
        if metadata.is_span() {
            return metadata.name() == "node";
        }
        *metadata.level() <= self.level && metadata.target().starts_with("kagero")
    }
}

/// A host's name, stored in the span that turmoil enters while it runs the host.
struct HostName(String);

impl<S> Layer<S> for Recorder
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    // Other crates' events are disabled here, so that they are never formatted. This saves time, because turmoil, tokio
    // and hyper log far more than the program under test.
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.should_record(metadata) {
            Interest::always()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.should_record(metadata)
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut name = FieldFormatter(String::new());
        attributes.record(&mut name);
        let span = context.span(id).expect("a span that was just made exists");
        span.extensions_mut().insert(HostName(
            name.0
                .trim_start_matches(" name=")
                .trim_matches('"')
                .to_owned(),
        ));
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let metadata = event.metadata();
        let mut host = String::from("world");
        for span in context.event_scope(event).into_iter().flatten() {
            if let Some(HostName(name)) = span.extensions().get() {
                host.clone_from(name);
            }
        }
        let level = metadata.level();
        let mut text = FieldFormatter(format!("{level} {}", metadata.target()));
        event.record(&mut text);
        let at = turmoil::sim_elapsed().unwrap_or_default();
        self.trace.push(at, &host, &text.0);
    }
}

/// Appends the fields of an event or span to a string.
struct FieldFormatter(String);

impl Visit for FieldFormatter {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        let write_result = if field.name() == "message" {
            write!(self.0, " {value:?}")
        } else {
            write!(self.0, " {}={value:?}", field.name())
        };
        write_result.expect("writing to a String cannot fail");
    }
}
