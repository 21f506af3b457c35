//! Forwards a node's messages to its session. The messages of a *worker* (a node that is not a Raft member) are
//! rate-limited, because an attacker may control the worker, and all sessions share one lane. `guard.rs`
//! checks the content of the messages.

use std::time::Duration;

use actix::Addr;
use kagero_interfaces::frames::Inbox;
use kagero_protocol::wire::{FromListener, ToLeader};
use tokio::time::{Instant, sleep_until};

use super::{ConnectionClosed, NodeSession, Received};

/// The rate limit for a worker's messages. Starting a pod causes about five messages.
const MESSAGES_PER_SECOND: u32 = 250;
/// A large message counts as one extra message for every 4 KiB of pod data. With [`MESSAGES_PER_SECOND`],
/// this allows 1 MB per second.
const BYTES_PER_EXTRA_MESSAGE: usize = 4 << 10;
/// The number of bytes that is counted for each entry (such as a pod or an Event) in a message, on top of its pod data.
const ENTRY_BYTES: usize = 64;

/// Forwards the node's messages to the session until the connection ends.
pub(super) async fn listen(
    mut inbox: Inbox<FromListener>,
    session: Addr<NodeSession>,
    is_worker: bool,
) {
    let mut limiter = RateLimiter::new();
    let reason = loop {
        match inbox.next().await {
            Some(Ok(FromListener::Session(message))) => {
                let cost = message_cost(&message);
                session.do_send(Received(message));
                if is_worker {
                    limiter.throttle(cost).await;
                }
            }
            Some(Ok(_)) => break "an unexpected frame".to_owned(),
            Some(Err(error)) => break error.to_string(),
            None => break "closed".to_owned(),
        }
    };
    session.do_send(ConnectionClosed(reason));
}

/// Returns the cost of a message for the rate limit: 1 for a small message, and more for a large message.
fn message_cost(message: &ToLeader) -> u32 {
    let bytes: usize = match message {
        ToLeader::HeldPods(pods) => pods
            .iter()
            .map(|pod| ENTRY_BYTES + pod.pod.len() + pod.status.len())
            .sum(),
        ToLeader::Reports(reports) => reports
            .iter()
            .map(|pod| ENTRY_BYTES + pod.status.len())
            .sum(),
        ToLeader::PodEvents(events) => events.len() * ENTRY_BYTES,
        ToLeader::Opened(description) | ToLeader::Alive(description) => {
            let containers = description.usage.iter().map(|pod| 1 + pod.containers.len());
            let public = description.public_addresses.as_ref().map_or(0, Vec::len);
            (containers.sum::<usize>() + description.addresses.len() + public) * ENTRY_BYTES
        }
        ToLeader::Refused(_) | ToLeader::TerminationNotice(_) => 0,
    };
    1 + (bytes / BYTES_PER_EXTRA_MESSAGE) as u32
}

/// A rate limiter for messages.
struct RateLimiter {
    window_start: Instant,
    message_count: u32,
}

impl RateLimiter {
    fn new() -> Self {
        Self {
            window_start: Instant::now(),
            message_count: 0,
        }
    }

    /// Counts `message_count` more messages. If the rate limit is reached, waits until the average rate is within the
    /// limit.
    async fn throttle(&mut self, message_count: u32) {
        self.message_count += message_count;
        if self.message_count >= MESSAGES_PER_SECOND {
            let min_duration = Duration::from_secs(1) * self.message_count / MESSAGES_PER_SECOND;
            sleep_until(self.window_start + min_duration).await;
            *self = Self::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[actix::test]
    async fn only_messages_beyond_the_rate_limit_are_delayed() {
        tokio::time::pause();
        let (start, mut limiter) = (Instant::now(), RateLimiter::new());
        limiter.throttle(MESSAGES_PER_SECOND - 1).await;
        assert_eq!(start.elapsed(), Duration::ZERO);
        for _ in 0..3 * MESSAGES_PER_SECOND {
            limiter.throttle(1).await;
        }
        assert!(start.elapsed() >= Duration::from_secs(3));
    }
}
