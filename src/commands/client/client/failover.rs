//! [`Failover`]: which member a client asks, and when it goes on with another.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{join_all, select_all};
use kagero_transport::task::spawn;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep, timeout};

use super::exchange::{Member, Request};
use super::login::{Login, Session};
use super::roster::{Roster, Source, public_addresses};
use super::{ClientError, TIMEOUT_DEFAULT};
use crate::addresses::is_loopback;
use crate::output::print_stderr;

/// The pause between two checks of the current member.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member may be silent or without a leader before others are asked.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long a member may lag behind a ready one. Members learn of a new leader one by one, and leaving breaks all streams.
const GRACE: Duration = Duration::from_secs(1);
/// How long a check may take. After [`PATIENCE`], the others get as long again.
const CHECK_TIMEOUT: Duration = PATIENCE.saturating_mul(2).saturating_add(GRACE);
/// The pause before a member that is not ready is asked again.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// How often the roster is read: more than once within a spot machine's notice of 30 s.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The same for a user who may not read it. Each refusal is a line in the audit log.
const FORBIDDEN_REFRESH_INTERVAL: Duration = Duration::from_secs(600);

/// Where to look for members before the cluster has named them.
#[derive(Default)]
pub(crate) struct Hints {
    /// Addresses from the kubeconfig. They count only with a roster.
    pub(crate) addresses: Vec<String>,
    /// The file that keeps the roster from one command to the next.
    pub(crate) cache_file: Option<PathBuf>,
}

/// The choice of a member, which the clones of a client share.
///
/// Invariants:
/// - A member is left only for one that is ready, and that is in the roster's cluster. Clusters may share an authority.
/// - The current member is not abandoned; all earlier ones are.
pub(super) struct Failover {
    login: Rc<Login>,
    first_address: String,
    hints: Hints,
    current: RefCell<Rc<Member>>,
    roster: RefCell<Option<Roster>>,
    is_learning: Cell<bool>,
    /// When the last check ended, and whether it found a ready member. Locked during a check.
    last_check: Mutex<Option<(Instant, bool)>>,
}

impl Failover {
    /// Checks the current member in the background while it is in use, until the result is dropped.
    pub(super) fn start(login: Rc<Login>, address: &str, hints: Hints) -> Rc<Self> {
        let failover = Rc::new(Self {
            login,
            first_address: address.to_owned(),
            current: RefCell::new(Member::new(address)),
            roster: RefCell::new(hints.cache_file.as_deref().and_then(Roster::load)),
            hints,
            is_learning: Cell::new(false),
            last_check: Mutex::new(None),
        });
        spawn(repeat(Rc::downgrade(&failover), async |failover| {
            if failover.is_in_use() {
                failover.find_ready_member().await;
            }
            CHECK_INTERVAL
        }));
        failover
    }

    /// The addresses that the kubeconfig has for the cluster.
    pub(super) fn hinted(&self) -> &[String] {
        &self.hints.addresses
    }

    pub(super) fn current(&self) -> Rc<Member> {
        self.current.borrow().clone()
    }

    /// Each open request or stream holds a reference to its member.
    fn is_in_use(&self) -> bool {
        Rc::strong_count(&self.current.borrow()) > 1
    }

    /// A request was served. The first time, starts to follow the roster, and waits briefly for it: a short command
    /// would end before it has been saved.
    pub(super) async fn on_served(self: &Rc<Self>) {
        if self.is_learning.replace(true) {
            return;
        }
        let refreshed = Rc::new(Notify::new());
        let signal = refreshed.clone();
        spawn(repeat(Rc::downgrade(self), async move |failover| {
            let pause = failover.refresh().await;
            signal.notify_one();
            pause
        }));
        timeout(PATIENCE, refreshed.notified())
            .await
            .unwrap_or_default();
    }

    /// Reads the roster, or keeps the old one. Returns the pause until the next time.
    async fn refresh(&self) -> Duration {
        let old = self.roster.borrow().clone();
        let mut sources = [Source::Status, Source::Endpoints];
        sources.sort_by_key(|source| old.as_ref().is_none_or(|old| old.source != *source));
        for source in sources {
            let roster = match self.read_roster(&self.current(), source).await {
                Ok(Some(roster)) => roster,
                Err(error) if error.code() == Some(403) => continue,
                Err(error) if is_fault_of_member(&error) => {
                    // An idle client must also outlive the members that it knows.
                    self.find_ready_member().await;
                    return REFRESH_INTERVAL;
                }
                _ => return REFRESH_INTERVAL,
            };
            if let Some(file) = &self.hints.cache_file
                && old.as_ref() != Some(&roster)
            {
                // Commands must also work with a read-only home directory.
                roster.save(file).unwrap_or_default();
            }
            self.roster.replace(Some(roster));
            return REFRESH_INTERVAL;
        }
        FORBIDDEN_REFRESH_INTERVAL
    }

    async fn read_roster(
        &self,
        member: &Rc<Member>,
        source: Source,
    ) -> Result<Option<Roster>, ClientError> {
        let read = async |path: &str| {
            let answer = self
                .login
                .send(async |session| get(member, session, path).await);
            answer.boxed_local().await
        };
        let Some(mut roster) = Roster::parse(source, &read(source.path()).await?) else {
            return Ok(None);
        };
        let is_outside =
            !is_loopback(&self.first_address) && !roster.addresses.contains(&self.first_address);
        if is_outside {
            let paths: Vec<_> = roster
                .names
                .iter()
                .map(|name| format!("/api/v1/nodes/{name}"))
                .collect();
            let nodes = join_all(paths.iter().map(|path| read(path))).await;
            for (node, api) in nodes.into_iter().zip(&roster.addresses) {
                match node {
                    Ok(node) => roster.public.extend(public_addresses(&node, api)),
                    // The user may not read Nodes, or this one is not registered.
                    Err(error) if matches!(error.code(), Some(403 | 404)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(Some(roster))
    }

    /// Checks the current member, and replaces it if needed. False if none is ready, or if there is no other to choose.
    pub(super) async fn find_ready_member(&self) -> bool {
        let asked_at = Instant::now();
        let mut last_check = self.last_check.lock().await;
        if let Some((ended_at, is_found)) = *last_check
            && ended_at > asked_at
        {
            return is_found;
        }
        // A login may wait for a person, so the time limit is inside it. Its error appears in the next request.
        let check = self.login.send(async |session| {
            let denial = Cell::new(None);
            match timeout(CHECK_TIMEOUT, self.check(session, &denial).boxed_local()).await {
                Ok(is_found) => Ok(is_found),
                Err(_) => denial.take().map_or(Ok(false), Err),
            }
        });
        let is_found = matches!(check.boxed_local().await, Ok(true));
        *last_check = Some((Instant::now(), is_found));
        is_found
    }

    /// `denial` receives the error of a candidate that does not accept the session.
    async fn check(&self, session: &Session, denial: &Cell<Option<ClientError>>) -> bool {
        let (current, others) = (self.current(), self.other_addresses());
        let Some(roster) = self.roster.borrow().clone().filter(|_| !others.is_empty()) else {
            return false;
        };
        let refusal = Notify::new();
        let recovery = async {
            loop {
                match get(&current, session, "/readyz").await {
                    Err(ClientError::Connect { error, .. })
                        if error.kind() == io::ErrorKind::ConnectionRefused =>
                    {
                        refusal.notify_one();
                    }
                    Err(error) if is_fault_of_member(&error) => {}
                    _ => return,
                }
                sleep(PROBE_INTERVAL).await;
            }
        };
        let replacement = async {
            let is_dead = timeout(PATIENCE, refusal.notified()).await.is_ok();
            let candidates = others
                .iter()
                .map(|address| Box::pin(once_usable(address, session, &roster, denial)));
            let next = select_all(candidates).await.0;
            if !is_dead {
                sleep(GRACE).await;
            }
            next
        };
        tokio::select! {
            biased;
            () = recovery => {}
            next = replacement => {
                print_stderr(format_args!("{} is unavailable; going on with {}", current.address, next.address));
                self.current.replace(next).abandon();
            }
        }
        true
    }

    fn other_addresses(&self) -> BTreeSet<String> {
        let roster = self.roster.borrow();
        let listed = roster
            .iter()
            .flat_map(|roster| roster.addresses.iter().chain(&roster.public));
        // A distant member's loopback address would mean this machine.
        let listed =
            listed.filter(|address| !is_loopback(address) || is_loopback(&self.first_address));
        let all = listed
            .chain(&self.hints.addresses)
            .chain([&self.first_address]);
        all.filter(|address| **address != self.current().address)
            .cloned()
            .collect()
    }
}

/// Waits until the server at `address` is ready, and in the roster's cluster.
async fn once_usable(
    address: &str,
    session: &Session,
    ours: &Roster,
    denial: &Cell<Option<ClientError>>,
) -> Rc<Member> {
    let member = Member::new(address);
    loop {
        let answer = async {
            get(&member, session, "/readyz").await?;
            get(&member, session, ours.source.path()).await
        };
        match answer
            .await
            .map(|answer| Roster::parse(ours.source, &answer))
        {
            Ok(Some(theirs)) if theirs.cluster == ours.cluster => return member,
            Err(error) if error.code() == Some(401) => denial.set(Some(error)),
            _ => {}
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// Whether another member might do better.
pub(super) fn is_fault_of_member(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Connect { .. }
            | ClientError::Timeout { .. }
            | ClientError::Broken { .. }
            | ClientError::Refused { code: 500.., .. }
    )
}

async fn get(member: &Rc<Member>, session: &Session, path: &str) -> Result<Bytes, ClientError> {
    member
        .exchange(
            session,
            &Request::get(path),
            TIMEOUT_DEFAULT,
            Member::read_body,
        )
        .await
}

/// Runs `step`, which returns the next pause, for as long as a client exists.
async fn repeat(failover: Weak<Failover>, step: impl AsyncFn(Rc<Failover>) -> Duration) {
    while let Some(failover) = failover.upgrade() {
        sleep(step(failover).await).await;
    }
}

#[cfg(test)]
mod tests;
