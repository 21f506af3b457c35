//! The one way in which a command waits: it asks a condition again and again, until a [`Deadline`].
//!
//! A condition has three answers. `Ok` ends the wait with the value. [`Unmet::NotYet`] says what is missing, and the
//! wait goes on. [`Unmet::Failed`] ends it at once, because time cannot help. `?` chooses between the last two by the
//! error's type, so a refused login or a mistyped name never waits.
//!
//! ```text
//! let pod = wait::until(timeout.deadline(), async || {
//!     let pod = client.get(&path).await?;
//!     if is_ready(&pod) { Ok(pod) } else { not_yet(format!("{name} is not ready")) }
//! })
//! ```
//!
//! An attempt that outlasts the deadline is dropped, so a condition must bear being cancelled at any `await`.

use std::fmt::{self, Display};
use std::time::Duration;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use kagero_protocol::gate::Refusal;
use kagero_resource::Status;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::client::ClientError;
use crate::duration;
use crate::output::print_stderr;

/// The default of a [`Timeout`] that waits for ever.
pub const UNLIMITED: u64 = u64::MAX;

/// The first pause between attempts. Most conditions hold within moments.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The pause grows to this, so that a long wait does not load the cluster.
const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// The pause is this part of the time waited so far.
const INTERVAL_DIVISOR: u32 = 8;
/// An ordinary wait is over sooner, and needs no explanation. It is also the least time between two explanations.
const QUIET_PERIOD: Duration = Duration::from_secs(5);
/// What an attempt may take even if the deadline is nearer. Without it, the last attempt could never succeed.
const ATTEMPT_TIME_MIN: Duration = Duration::from_secs(3);
/// A later deadline is none. The clock cannot hold every duration.
const LIMIT_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// Asks `condition` at least once, and until it holds. Fails with the condition's failure, or with [`TimedOut`].
pub async fn until<T>(
    deadline: Deadline,
    condition: impl AsyncFnMut() -> Result<T, Unmet>,
) -> anyhow::Result<T> {
    Wait::new(deadline).until(condition).await
}

/// The answer of a condition that may hold later. `reason` says what is missing, such as "n2 is not ready".
pub fn not_yet<T>(reason: impl Display) -> Result<T, Unmet> {
    Err(Unmet::NotYet(reason.to_string()))
}

/// Why a condition does not hold.
#[derive(Debug)]
pub enum Unmet {
    /// It may hold later. The text says what is missing.
    NotYet(String),
    /// Waiting cannot help.
    Failed(anyhow::Error),
}

impl Unmet {
    /// Takes any error for "not yet": `.map_err(Unmet::passing)?`. It is for errors that have no type to decide by.
    pub fn passing(error: impl Into<anyhow::Error>) -> Self {
        Self::NotYet(format!("{:#}", error.into()))
    }
}

impl<E: Into<anyhow::Error>> From<E> for Unmet {
    fn from(error: E) -> Self {
        let error = error.into();
        if may_pass(&error) {
            Self::passing(error)
        } else {
            Self::Failed(error)
        }
    }
}

/// Whether the cluster may end this error by itself: no connection, no answer, HTTP 429 or 5xx, or a gate that is
/// closed for now.
pub fn may_pass(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        if let Some(refusal) = cause.downcast_ref::<Refusal>() {
            return refusal.is_temporary() && !matches!(refusal, Refusal::UnknownNode(_));
        }
        if let Some(status) = cause.downcast_ref::<Status>() {
            return matches!(status.code, 429 | 500..);
        }
        matches!(
            cause.downcast_ref(),
            Some(
                ClientError::Connect { .. }
                    | ClientError::Timeout { .. }
                    | ClientError::Broken { .. }
                    | ClientError::Refused {
                        code: 429 | 500..,
                        ..
                    }
            )
        )
    })
}

/// The flag `--timeout`, with the command's default in seconds. A limit of 0 asks each condition once.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timeout<const DEFAULT_SECONDS: u64>(Option<Duration>);

impl<const DEFAULT_SECONDS: u64> Timeout<DEFAULT_SECONDS> {
    const ID: &str = "timeout";

    /// As if the user had given this limit.
    pub fn of(limit: Duration) -> Self {
        Self(Some(limit))
    }

    /// Takes the value of the flag's earlier spelling, unless `--timeout` is given.
    #[must_use]
    pub fn or(self, earlier: Option<Duration>) -> Self {
        Self(self.0.or(earlier))
    }

    /// The limit, if the user gave one.
    pub fn given(self) -> Option<Duration> {
        self.0
    }

    /// Starts the clock. Call it once, and give the deadline to all waits of the command.
    pub fn deadline(self) -> Deadline {
        Deadline {
            is_of_flag: true,
            ..Deadline::after(self.0.unwrap_or(Duration::from_secs(DEFAULT_SECONDS)))
        }
    }
}

// By hand, because the derived code would keep one default for all commands.
impl<const DEFAULT_SECONDS: u64> Args for Timeout<DEFAULT_SECONDS> {
    fn augment_args(command: Command) -> Command {
        let default = match DEFAULT_SECONDS {
            UNLIMITED => "no limit".to_owned(),
            seconds => duration::format(Duration::from_secs(seconds)),
        };
        command.arg(
            Arg::new(Self::ID)
                .long(Self::ID)
                .global(true)
                .value_name("DURATION")
                .value_parser(duration::parse_limit)
                .help(format!(
                    "How long to wait for the result, such as 90s or 5m [default: {default}]"
                )),
        )
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const DEFAULT_SECONDS: u64> FromArgMatches for Timeout<DEFAULT_SECONDS> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.get_one(Self::ID).copied()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?.or(self.0);
        Ok(())
    }
}

/// When waiting ends.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    /// `None` for never.
    end: Option<Instant>,
    limit: Duration,
    /// Whether `--timeout` moves it.
    is_of_flag: bool,
}

impl Deadline {
    /// For a wait that only its condition or the user ends.
    pub const NEVER: Self = Self {
        end: None,
        limit: Duration::MAX,
        is_of_flag: false,
    };

    /// A deadline that `--timeout` does not move, such as that of cleaning up after a timeout.
    pub fn after(limit: Duration) -> Self {
        Self {
            end: (limit <= LIMIT_MAX).then(|| Instant::now() + limit),
            limit,
            is_of_flag: false,
        }
    }

    /// The earlier of this deadline and `limit` from now, for a step that is hopeless after that time.
    #[must_use]
    pub fn at_most(self, limit: Duration) -> Self {
        match self.remaining() {
            Some(remaining) if remaining <= limit => self,
            _ => Self::after(limit),
        }
    }

    /// This deadline if it has a limit, and else `limit` from now. It gives each step of a long command a limit of its
    /// own, which `--timeout` replaces.
    #[must_use]
    pub fn or_after(self, limit: Duration) -> Self {
        match self.end {
            Some(_) => self,
            None => Self {
                is_of_flag: self.is_of_flag,
                ..Self::after(limit)
            },
        }
    }

    /// The time that is left; `None` if there is no limit.
    pub fn remaining(self) -> Option<Duration> {
        Some(self.end?.saturating_duration_since(Instant::now()))
    }

    /// Whether no time is left.
    pub fn has_passed(self) -> bool {
        self.remaining() == Some(Duration::ZERO)
    }

    /// Runs one long step, such as a stream or a child process. `reason` says what is missing if it does not end.
    pub async fn bound<T>(
        self,
        reason: impl Display,
        step: impl Future<Output = T>,
    ) -> Result<T, TimedOut> {
        let result = self.attempt(step).await;
        result.ok_or_else(|| self.timed_out(reason.to_string()))
    }

    /// `None` if the step took too long. The one attempt of a limit of 0 has only its requests' own timeouts.
    async fn attempt<T>(self, step: impl Future<Output = T>) -> Option<T> {
        let step = Box::pin(step);
        match self.end.filter(|_| !self.limit.is_zero()) {
            Some(end) => {
                let end = end.max(Instant::now() + ATTEMPT_TIME_MIN);
                timeout_at(end, step).await.ok()
            }
            None => Some(step.await),
        }
    }

    fn timed_out(self, reason: String) -> TimedOut {
        TimedOut {
            reason,
            deadline: self,
        }
    }
}

/// The error of a wait whose deadline has passed.
#[derive(Debug, thiserror::Error)]
pub struct TimedOut {
    /// What was missing at the last attempt.
    pub reason: String,
    deadline: Deadline,
}

impl Display for TimedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (reason, limit) = (&self.reason, duration::format(self.deadline.limit));
        match (self.deadline.is_of_flag, self.deadline.limit.is_zero()) {
            (true, true) => write!(f, "{reason} (--timeout waits for it)"),
            (true, false) => write!(f, "{reason} (waited {limit}; --timeout allows more)"),
            (false, _) => write!(f, "{reason} (waited {limit})"),
        }
    }
}

/// A wait that differs from [`until`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Wait {
    deadline: Deadline,
    interval: Option<Duration>,
    hold_time: Duration,
    is_quiet: bool,
}

impl Wait {
    /// A wait like that of [`until`].
    pub fn new(deadline: Deadline) -> Self {
        Self {
            deadline,
            interval: None,
            hold_time: Duration::ZERO,
            is_quiet: false,
        }
    }

    /// Pauses this long between attempts, in place of a pause that grows to half a second.
    pub fn every(mut self, interval: Duration) -> Self {
        self.interval = Some(interval);
        self
    }

    /// Ends only when the condition has held at each attempt for this long.
    pub fn holding(mut self, time: Duration) -> Self {
        self.hold_time = time;
        self
    }

    /// Does not tell the user what is missing, because the command shows its own progress.
    pub fn quietly(mut self) -> Self {
        self.is_quiet = true;
        self
    }

    /// See [`until`].
    pub async fn until<T>(
        self,
        mut condition: impl AsyncFnMut() -> Result<T, Unmet>,
    ) -> anyhow::Result<T> {
        let (deadline, started_at) = (self.deadline, Instant::now());
        let (mut told, mut told_at) = (String::new(), started_at);
        let mut reason = "no answer came".to_owned();
        let mut holds_since = None;
        while let Some(answer) = deadline.attempt(condition()).await {
            match answer {
                Ok(value) => {
                    if holds_since.get_or_insert_with(Instant::now).elapsed() >= self.hold_time {
                        return Ok(value);
                    }
                    let time = duration::format(self.hold_time);
                    reason = format!("the result is there, but has not yet lasted for {time}");
                }
                Err(Unmet::NotYet(missing)) => (reason, holds_since) = (missing, None),
                Err(Unmet::Failed(error)) => return Err(error),
            }
            if deadline.has_passed() {
                break;
            }
            if !self.is_quiet && told_at.elapsed() >= QUIET_PERIOD && told != reason {
                print_stderr(format_args!("waiting: {reason}"));
                (told, told_at) = (reason.clone(), Instant::now());
            }
            let growing = started_at.elapsed() / INTERVAL_DIVISOR;
            let pause = (self.interval).unwrap_or(growing.clamp(INTERVAL_MIN, INTERVAL_MAX));
            let next = Instant::now() + pause;
            sleep_until(deadline.end.map_or(next, |end| end.min(next))).await;
        }
        Err(deadline.timed_out(reason).into())
    }
}

#[cfg(test)]
mod tests;
