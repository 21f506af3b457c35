//! Holds requests while the next pod of their backend is on its way.
//!
//! Each backend has a [`WaitingRoom`], which outlives the routing tables. A held request has one of the proxy's
//! [`Seats`]. The first few in a room have a turn: they look for an endpoint and try it, while the others only queue.
//! After the first answer, the queue empties at a steady pace, or faster if the turns pass on faster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The longest that a request is held, and that a backend is waited for unless it gets other pods.
const HOLD_MAX: Duration = Duration::from_secs(30);
/// How long the cluster may need to tell of a pod's end.
const NEWS_DELAY: Duration = Duration::from_secs(1);
/// So many requests of a room connect at once. Small servers let only five connections wait.
const TURNS: usize = 4;
/// The pause between the attempts of a turn.
const PAUSE: Duration = Duration::from_millis(50);
/// A turn passes on if its attempt takes this long.
const ATTEMPT_MAX: Duration = Duration::from_millis(250);
/// The time between two requests that leave the queue without a turn.
const PACE: Duration = Duration::from_millis(10);

/// Whether a backend's pods are worth waiting for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Prospect {
    /// No pod is ready, and none is wanted.
    #[default]
    Nobody,
    /// No pod is ready, but one is on its way.
    Coming,
    /// A pod is ready. Its program may not listen yet, or not any more.
    Ready,
}

/// What the cluster knows of a backend's pods.
#[derive(Clone, Debug, Default)]
pub struct Pods {
    /// Like [`Route::endpoints`](crate::Route::endpoints).
    pub endpoints: Arc<[String]>,
    /// Whether they are worth waiting for.
    pub prospect: Prospect,
    /// Changes when a pod comes or goes, but not when its readiness changes.
    pub fingerprint: u64,
    /// Set if they may sleep: how long they may take to wake. They leave connection attempts unanswered meanwhile.
    pub wake_time: Option<Duration>,
}

/// What requests have found out about a backend since its pods last changed. Requests are held until the time given.
#[derive(Clone, Copy, Debug)]
enum BackendPhase {
    Untried(Instant),
    Answers,
    Absent(Instant),
}

/// Where the requests for one backend wait.
#[derive(Debug)]
pub struct WaitingRoom {
    known: Mutex<(Pods, BackendPhase)>,
    /// Whether the phase is [`BackendPhase::Answers`], so that an answer takes no lock.
    answers: AtomicBool,
    /// Whether the pods have a `wake_time`, for the same reason.
    may_sleep: AtomicBool,
    first_answer: Notify,
    turns: Semaphore,
    /// When the last request has left, or will leave, without a turn.
    last_release: Mutex<Instant>,
}

impl WaitingRoom {
    /// Pods that are ready when they are first seen have had their time to start.
    pub fn new(pods: Pods) -> Self {
        let until = match pods.prospect {
            Prospect::Coming => Instant::now() + HOLD_MAX,
            Prospect::Nobody | Prospect::Ready => Instant::now(),
        };
        Self {
            may_sleep: AtomicBool::new(pods.wake_time.is_some()),
            known: Mutex::new((pods, BackendPhase::Untried(until))),
            answers: AtomicBool::new(false),
            first_answer: Notify::new(),
            turns: Semaphore::new(TURNS),
            last_release: Mutex::new(Instant::now()),
        }
    }

    /// Other pods get time anew. A pod that crashes again and again without an answer does not.
    pub fn update(&self, pods: Pods) {
        let (known, phase) = &mut *lock(&self.known);
        let are_others =
            pods.fingerprint != known.fingerprint || known.prospect == Prospect::Nobody;
        if are_others
            || pods.prospect != known.prospect && !matches!(phase, BackendPhase::Absent(_))
        {
            self.set(phase, BackendPhase::Untried(Instant::now() + HOLD_MAX));
        }
        self.may_sleep
            .store(pods.wake_time.is_some(), Ordering::Relaxed);
        *known = pods;
    }

    pub(crate) fn may_sleep(&self) -> bool {
        self.may_sleep.load(Ordering::Relaxed)
    }

    /// Notes that a connection attempt got no answer. A pod that may sleep is then waking, and worth waiting for.
    pub(crate) fn on_silence(&self) {
        let (pods, phase) = &mut *lock(&self.known);
        if pods.wake_time.is_some() && pods.prospect == Prospect::Ready {
            self.set(phase, BackendPhase::Absent(Instant::now() + HOLD_MAX));
        }
    }

    /// Whether other pods are ready, and this one is not.
    pub(crate) fn is_replaced(&self, endpoint: &str) -> bool {
        let endpoints = &lock(&self.known).0.endpoints;
        !endpoints.is_empty() && endpoints.iter().all(|it| it != endpoint)
    }

    pub(crate) fn on_answer(&self) {
        if !self.answers.load(Ordering::Relaxed) {
            self.set(&mut lock(&self.known).1, BackendPhase::Answers);
            *lock(&self.last_release) = Instant::now();
            self.first_answer.notify_waiters();
        }
    }

    /// Completes when the backend answers, and it is this request's time to leave.
    async fn release(&self) {
        let first_answer = self.first_answer.notified();
        if !self.answers.load(Ordering::Relaxed) {
            first_answer.await;
        }
        let time = {
            let mut last = lock(&self.last_release);
            *last += PACE;
            *last
        };
        sleep_until(time).await;
    }

    /// Notes that a request has found no pod. Returns whether it should wait for one.
    fn on_absence(&self) -> bool {
        let ((pods, phase), now) = (&mut *lock(&self.known), Instant::now());
        let until = match *phase {
            BackendPhase::Answers => now + HOLD_MAX,
            BackendPhase::Untried(until) if pods.prospect == Prospect::Ready => {
                until.max(now + NEWS_DELAY)
            }
            BackendPhase::Untried(until) | BackendPhase::Absent(until) => until,
        };
        self.set(phase, BackendPhase::Absent(until));
        pods.prospect != Prospect::Nobody && now < until
    }

    fn set(&self, phase: &mut BackendPhase, next: BackendPhase) {
        *phase = next;
        let answers = matches!(next, BackendPhase::Answers);
        self.answers.store(answers, Ordering::Relaxed);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Limits the held requests of a proxy. A site gets no more seats than stay free for the others.
#[derive(Debug)]
pub(crate) struct Seats(Mutex<Occupancy>);

#[derive(Debug, Default)]
struct Occupancy {
    free: usize,
    by_site: BTreeMap<String, usize>,
    by_client: BTreeMap<IpAddr, usize>,
}

impl Seats {
    pub(crate) fn new(free: usize) -> Self {
        Self(Mutex::new(Occupancy {
            free,
            ..Occupancy::default()
        }))
    }

    pub(crate) fn taken_by(&self, client: IpAddr) -> usize {
        lock(&self.0).by_client.get(&client).copied().unwrap_or(0)
    }

    /// For a request that has found no pod. `None` if it is not to be held.
    pub(crate) fn take<'a>(
        &'a self,
        site: String,
        client: IpAddr,
        room: &'a WaitingRoom,
    ) -> Option<Seat<'a>> {
        let is_worth_it = room.on_absence();
        let hold_time = lock(&room.known).0.wake_time.unwrap_or(HOLD_MAX);
        let Occupancy {
            free,
            by_site,
            by_client,
        } = &mut *lock(&self.0);
        if !is_worth_it || by_site.get(&site).copied().unwrap_or(0) >= *free {
            return None;
        }
        *free -= 1;
        *by_site.entry(site.clone()).or_default() += 1;
        *by_client.entry(client).or_default() += 1;
        Some(Seat {
            seats: self,
            site,
            client,
            room,
            deadline: Instant::now() + hold_time,
            turn: None,
        })
    }
}

/// The place of a held request. Dropping it, as when the client leaves, frees it.
pub(crate) struct Seat<'a> {
    seats: &'a Seats,
    site: String,
    client: IpAddr,
    room: &'a WaitingRoom,
    deadline: Instant,
    turn: Option<SemaphorePermit<'a>>,
}

impl Seat<'_> {
    /// Waits until the request may make its next attempt, and returns the endpoints. `None` if it should give up.
    pub(crate) async fn wait(&mut self) -> Option<Arc<[String]>> {
        let (room, turn) = (self.room, &mut self.turn);
        if Instant::now() >= self.deadline || !room.on_absence() {
            return None;
        }
        let endpoints = || lock(&room.known).0.endpoints.clone();
        let by_turn = async {
            loop {
                match turn {
                    None => *turn = Some(room.turns.acquire().await.expect("it is never closed")),
                    Some(_) => sleep(PAUSE).await,
                }
                let endpoints = endpoints();
                if !endpoints.is_empty() {
                    return Some(endpoints);
                } else if !room.on_absence() {
                    return None;
                }
            }
        };
        tokio::select! {
            biased;
            endpoints = by_turn => endpoints,
            () = room.release() => Some(endpoints()),
            () = sleep_until(self.deadline) => None,
        }
    }

    /// Awaits an attempt. A slow one does not keep the other requests waiting.
    pub(crate) async fn attempt<T>(&mut self, attempt: impl Future<Output = T>) -> T {
        let mut attempt = pin!(attempt);
        if let Ok(result) = timeout(ATTEMPT_MAX, &mut attempt).await {
            return result;
        }
        self.turn = None;
        attempt.await
    }
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        let Occupancy {
            free,
            by_site,
            by_client,
        } = &mut *lock(&self.seats.0);
        *free += 1;
        count_down(by_site, &self.site);
        count_down(by_client, &self.client);
    }
}

fn count_down<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count @ 2..) => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}

#[cfg(test)]
mod tests;
