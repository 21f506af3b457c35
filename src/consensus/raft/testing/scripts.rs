//! Runs `src/consensus/raft/testscripts/*`: commands for a small cluster, each followed by its output.
//!
//! `UPDATE_GOLDENFILES=1 cargo nextest run raft::testing::scripts` replaces the expected output with the actual output.
//! Review the changes before you commit them. These are the commands; numbers such as `1` name peers:
//!
//! - `start-cluster 1 2 3 [SETTING=N]…`: starts a new cluster with these voters. The settings are fields of [`Config`].
//! - `join 4`, `crash 3`: starts or stops a peer
//! - `report-unreachable 1 3`: tells peer 1 that peer 3's process is gone
//! - `campaign 2`: makes peer 2's election timeout expire now
//! - `propose 1 a b`, `read 1`, `transfer-leadership 1 2`: sends this request to peer 1
//! - `change-membership 1 add_learner=4 | remove_learner=4 | voters="1 2 4"`: asks peer 1 for this change
//! - `deliver [from=1] [to=2] [rounds=N]`: delivers the messages in flight, then the messages sent in response, until
//!   no messages are left or N rounds have passed
//! - `lose-messages [from=1] [to=2]`, `duplicate-messages`, `reverse-messages`: changes the messages in flight
//! - `disconnect 1 2`: cuts the connection between two peers
//! - `reconnect-all`: restores all connections
//! - `tick MS`: time passes in steps of 5 ms and peers act, but nothing is delivered
//! - `tick-and-deliver MS`: like `tick`, but every message is delivered at once; only events are shown
//! - `print-status [1]`, `print-log 1`, `print-state-machine 1`, `print-counters 1`
//! - `forge-message 2 epoch=1`: sends peer 2 a message from another epoch (generation) of the cluster

use std::collections::VecDeque;
use std::error::Error;
use std::fmt::Write;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use goldenscript::{ArgumentConsumer, Command, Context, Runner};

use super::cluster::{CLUSTER, Cluster, contact};
use super::show;
use crate::{Change, ClusterId, Config, Envelope, Input, Message, PeerId, Start, Tag};

type ScriptResult<T> = Result<T, Box<dyn Error>>;

struct Script {
    cluster: Cluster,
    last_request_tag: Tag,
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> ScriptResult<String> {
        let mut args = command.consume_args();
        let mut out = String::new();
        match command.name.as_str() {
            "start-cluster" => self.start_cluster(&mut args)?,
            "deliver" => self.deliver(&mut args, &mut out)?,
            "lose-messages" => {
                let lost = self.take_messages_matching_args(&mut args)?;
                writeln!(out, "lost {}", lost.len())?;
            }
            "duplicate-messages" => self
                .cluster
                .in_flight
                .extend(self.cluster.in_flight.clone()),
            "reverse-messages" => self.cluster.in_flight.make_contiguous().reverse(),
            "disconnect" => {
                let (a, b) = (peer_argument(&mut args)?, peer_argument(&mut args)?);
                self.cluster.cut_connections.extend([(a, b), (b, a)]);
            }
            "reconnect-all" => self.cluster.cut_connections.clear(),
            "tick" | "tick-and-deliver" => {
                let should_deliver = command.name == "tick-and-deliver";
                self.advance_time(number_argument(&mut args)?, should_deliver);
            }
            "print-status" => self.print_status(&mut args, &mut out)?,
            "print-log" => {
                let log = &self.node(peer_argument(&mut args)?)?.raft.log;
                let log_entries = (log.base() + 1..=log.last()).filter_map(|index| log.get(index));
                writeln!(
                    out,
                    "after {} {}",
                    log.base(),
                    crate::show::entries(log_entries)
                )?;
            }
            "print-counters" => {
                let counters = self.node(peer_argument(&mut args)?)?.raft.counters();
                writeln!(out, "{counters:#?}")?;
            }
            "print-state-machine" => {
                let state_machine = &self.node(peer_argument(&mut args)?)?.state_machine;
                let commands = state_machine.commands.join(&b' ');
                let commands = String::from_utf8_lossy(&commands).into_owned();
                writeln!(out, "{}: {commands}", state_machine.applied)?;
            }
            _ => self.run_peer_command(command, &mut args)?,
        }
        args.reject_next()?;
        self.write_events(&mut out)?;
        Ok(out)
    }
}

impl Script {
    fn new() -> Self {
        Self {
            cluster: Cluster::new(Config::default(), 1),
            last_request_tag: 0,
        }
    }

    fn start_cluster(&mut self, args: &mut ArgumentConsumer<'_>) -> ScriptResult<()> {
        let mut config = Config::default();
        let settings = [
            ("log_entries_kept", &mut config.log_entries_kept),
            ("log_bytes_kept", &mut config.log_bytes_kept),
            ("append_bytes_max", &mut config.append_bytes_max),
            ("snapshot_chunk_bytes", &mut config.snapshot_chunk_bytes),
            ("inflight_messages_max", &mut config.inflight_messages_max),
            ("uncommitted_bytes_max", &mut config.uncommitted_bytes_max),
        ];
        for (name, setting) in settings {
            if let Some(value) = keyed_argument(args, name)? {
                *setting = value;
            }
        }
        let mut founders = Vec::new();
        while let Some(founder) = args.next_pos() {
            founders.push(PeerId(founder.parse()?));
        }
        self.cluster = Cluster::new(config, 1);
        self.cluster.bootstrap(&founders);
        Ok(())
    }

    /// Runs a command that concerns one peer: starts or stops the peer, or sends it one input.
    fn run_peer_command(
        &mut self,
        command: &Command,
        args: &mut ArgumentConsumer<'_>,
    ) -> ScriptResult<()> {
        let to = peer_argument(args)?;
        let input = match command.name.as_str() {
            "join" => {
                self.cluster.start(to, Start::Join);
                return Ok(());
            }
            "crash" => {
                self.cluster.crash(to);
                return Ok(());
            }
            "campaign" => {
                let node = self.cluster.nodes.get_mut(&to).ok_or("no such peer")?;
                node.raft.election_deadline = self.cluster.now;
                node.raft.leader = None;
                Input::Tick
            }
            "report-unreachable" => Input::Unreachable(peer_argument(args)?),
            "transfer-leadership" => Input::Transfer(peer_argument(args)?),
            "propose" => {
                let payloads = std::iter::from_fn(|| args.next_pos());
                let payloads = payloads.map(|payload| Bytes::from(payload.to_owned()));
                Input::Propose(self.next_request_tag(), payloads.collect())
            }
            "read" => Input::Read(self.next_request_tag()),
            "change-membership" => {
                Input::Reconfigure(self.next_request_tag(), change_argument(args)?)
            }
            "forge-message" => Input::Message(forged_envelope(to, args)?),
            name => return Err(format!("no command {name}").into()),
        };
        self.cluster.step(to, input);
        Ok(())
    }

    fn deliver(&mut self, args: &mut ArgumentConsumer<'_>, out: &mut String) -> ScriptResult<()> {
        let rounds = keyed_argument(args, "rounds")?.unwrap_or(usize::MAX);
        let filter = MessageFilter::parse(args)?;
        for _ in 0..rounds {
            let envelopes = self.take_matching_messages(&filter);
            if envelopes.is_empty() {
                break;
            }
            for envelope in envelopes {
                writeln!(out, "{}", crate::show::envelope(&envelope))?;
                self.cluster.deliver(envelope);
                self.write_events(out)?;
            }
        }
        Ok(())
    }

    fn advance_time(&mut self, millis: u64, should_deliver: bool) {
        for _ in 0..millis / 5 {
            self.cluster.now += Duration::from_millis(5);
            self.cluster.tick();
            while should_deliver && let Some(envelope) = self.cluster.in_flight.pop_front() {
                self.cluster.deliver(envelope);
            }
        }
    }

    fn print_status(
        &mut self,
        args: &mut ArgumentConsumer<'_>,
        out: &mut String,
    ) -> ScriptResult<()> {
        let selected = args.next_pos().map(str::parse).transpose()?;
        for (peer, node) in &self.cluster.nodes {
            if selected.is_none_or(|selected: u64| selected == peer.0) {
                writeln!(out, "{}", show::status(&node.raft, &self.cluster))?;
            }
        }
        Ok(())
    }

    fn write_events(&mut self, out: &mut String) -> ScriptResult<()> {
        for (peer, event) in self.cluster.events.drain(..) {
            writeln!(out, "n{}: {}", peer.0, show::event(&event))?;
        }
        Ok(())
    }

    fn take_messages_matching_args(
        &mut self,
        args: &mut ArgumentConsumer<'_>,
    ) -> ScriptResult<VecDeque<Envelope>> {
        let filter = MessageFilter::parse(args)?;
        Ok(self.take_matching_messages(&filter))
    }

    /// Removes the matching messages from those in flight, and returns them.
    fn take_matching_messages(&mut self, filter: &MessageFilter) -> VecDeque<Envelope> {
        let in_flight = std::mem::take(&mut self.cluster.in_flight);
        let (taken, remaining) = in_flight
            .into_iter()
            .partition(|envelope| filter.matches(envelope));
        self.cluster.in_flight = remaining;
        taken
    }

    fn node(&self, peer: PeerId) -> ScriptResult<&super::cluster::Node> {
        Ok(self.cluster.nodes.get(&peer).ok_or("no such peer")?)
    }

    fn next_request_tag(&mut self) -> Tag {
        self.last_request_tag += 1;
        self.last_request_tag
    }
}

/// Selects messages by sender and receiver.
struct MessageFilter {
    from: Option<u64>,
    to: Option<u64>,
}

impl MessageFilter {
    fn parse(args: &mut ArgumentConsumer<'_>) -> ScriptResult<Self> {
        Ok(Self {
            from: keyed_argument(args, "from")?,
            to: keyed_argument(args, "to")?,
        })
    }

    fn matches(&self, envelope: &Envelope) -> bool {
        self.from.is_none_or(|from| envelope.from.0 == from)
            && self.to.is_none_or(|to| envelope.to.0 == to)
    }
}

fn number_argument(args: &mut ArgumentConsumer<'_>) -> ScriptResult<u64> {
    Ok(args.next_pos().ok_or("a number is missing")?.parse()?)
}

fn keyed_argument<T>(args: &mut ArgumentConsumer<'_>, name: &str) -> ScriptResult<Option<T>>
where
    T: FromStr<Err: Error + 'static>,
{
    Ok(args.take_key(name).map(str::parse).transpose()?)
}

fn peer_argument(args: &mut ArgumentConsumer<'_>) -> ScriptResult<PeerId> {
    number_argument(args).map(PeerId)
}

fn change_argument(args: &mut ArgumentConsumer<'_>) -> ScriptResult<Change> {
    if let Some(added) = keyed_argument(args, "add_learner")? {
        return Ok(Change::AddLearner(PeerId(added), contact(PeerId(added))));
    }
    if let Some(removed) = keyed_argument(args, "remove_learner")? {
        return Ok(Change::RemoveLearners([PeerId(removed)].into()));
    }
    let voters: String =
        keyed_argument(args, "voters")?.ok_or("needs add_learner=, remove_learner= or voters=")?;
    let voters = voters.split(' ').filter(|voter| !voter.is_empty());
    let voters: Result<_, _> = voters.map(|voter| voter.parse().map(PeerId)).collect();
    Ok(Change::SetVoters(voters?))
}

/// A message from the unknown peer 99. The arguments can change its cluster, epoch, term and receiver.
fn forged_envelope(to: PeerId, args: &mut ArgumentConsumer<'_>) -> ScriptResult<Envelope> {
    let cluster = ClusterId {
        id: keyed_argument(args, "cluster")?.unwrap_or(CLUSTER.id),
        epoch: keyed_argument(args, "epoch")?.unwrap_or(0),
    };
    let (from, term) = (PeerId(99), keyed_argument(args, "term")?.unwrap_or(99));
    let to = keyed_argument(args, "to")?.map_or(to, PeerId);
    let message = Message::VoteReply { granted: true };
    Ok(Envelope {
        cluster,
        from,
        to,
        term,
        message,
    })
}

macro_rules! scripts {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            let path = concat!("testscripts/", stringify!($name));
            goldenscript::run(&mut Script::new(), path).expect("the script should give its expected output");
        }
    )*};
}

scripts! {
    election
    election_pre_vote
    election_leader_gone
    election_check_quorum
    election_split
    identity
    idle
    replication
    replication_conflict
    replication_window
    replication_overload
    replication_own_term
    replication_gone
    read
    read_busy
    snapshot
    snapshot_resume
    membership
    membership_joint
    membership_leader_leaves
    membership_unfinished
    transfer
}
