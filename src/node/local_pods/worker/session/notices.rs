//! Tells each leader when this machine stops. A cloud's deadline takes precedence over the machine's own shutdown.

use actix::prelude::*;
use kagero_protocol::registration::SHUTDOWN_FOLLOWS_MS;
use kagero_protocol::wire::ToLeader;
use tokio::time::Instant;

use super::{LeaderSession, TerminationNotice};

/// Announces when this node will stop its pods by itself.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub enum Shutdown {
    /// The operating system has a plan; `None` withdraws it.
    Planned(Option<Instant>),
    /// The node is stopping. This cannot be withdrawn.
    Begun(Instant),
}

/// Asks when the cloud terminates this machine.
#[derive(Message)]
#[rtype(result = "Option<Instant>")]
pub struct GetCloudDeadline;

impl LeaderSession {
    pub(super) fn send_termination_notice(&mut self) {
        let deadline = match (self.notice, self.shutdown) {
            (None, None) => return,
            (Some(TerminationNotice(Some(deadline))), _) => Some(deadline),
            (_, Some(Shutdown::Planned(Some(time)) | Shutdown::Begun(time))) => {
                self.send(ToLeader::TerminationNotice(Some(SHUTDOWN_FOLLOWS_MS)));
                Some(time)
            }
            _ => None,
        };
        let time_left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let millis = time_left
            .map(|time| u64::try_from(time.as_millis()).unwrap_or(SHUTDOWN_FOLLOWS_MS - 1));
        self.send(ToLeader::TerminationNotice(millis));
    }
}

impl Handler<TerminationNotice> for LeaderSession {
    type Result = ();

    fn handle(&mut self, notice: TerminationNotice, _: &mut Self::Context) {
        self.notice = Some(notice);
        self.send_termination_notice();
    }
}

impl Handler<Shutdown> for LeaderSession {
    type Result = ();

    fn handle(&mut self, shutdown: Shutdown, _: &mut Self::Context) {
        if !matches!(self.shutdown, Some(Shutdown::Begun(_))) {
            self.shutdown = Some(shutdown);
            self.send_termination_notice();
        }
    }
}

impl Handler<GetCloudDeadline> for LeaderSession {
    type Result = Option<Instant>;

    fn handle(&mut self, _: GetCloudDeadline, _: &mut Self::Context) -> Self::Result {
        self.notice?.0
    }
}
