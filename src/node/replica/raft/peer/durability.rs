//! Holds a peer's word back until its entries are kept: always in the journal, and on the disk if writes are synced or
//! votes move between machines.
//!
//! A follower's word is its `Appended`; a leader's is that it counts its own log. Nothing else waits, so a slow disk causes
//! no election.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use kagero_interfaces::lanes::LaneEnv;
use kagero_interfaces::state_files::JournalFolder;
use kagero_raft::{ClusterId, Entry, Envelope, Index, Input, Message as RaftMessage, Ready, Term};

use super::super::member::Member;
use super::state_copy::StateCopy;
use super::{RaftPeer, dead_voters};
use crate::disk_link::{DiskLink, SyncWrites, VotingNodes};
use crate::journal::writer::Journal;

/// The pause between two steps of the journal's compaction.
const COMPACTION_PAUSE: Duration = Duration::from_millis(1);

/// Where a peer saves its entries, and whether it waits for that before it acknowledges them.
#[derive(Clone)]
pub struct DurabilityOptions {
    /// The node's name.
    pub node: String,
    /// The id of the machine's boot.
    pub boot_id: String,
    /// The folder of the journal, if there is one.
    pub journal: Option<Arc<dyn JournalFolder>>,
    /// When changes wait for the disk. With `None`, not even changes of the voters do.
    pub sync_writes: Option<SyncWrites>,
    /// The link to the task that writes the disk.
    pub link: Arc<DiskLink>,
}

/// Get the whole log; `None` unless it names this peer as a member.
#[derive(Message)]
#[rtype(result = "Option<WholeLog>")]
pub struct GetWholeLog;

/// Get [`DiskLink::warning`]. After a proposal's outcome, it covers that proposal.
#[derive(Message)]
#[rtype(result = "Option<String>")]
pub struct GetWarning;

/// A peer's log.
pub struct WholeLog {
    /// The state after the committed entries.
    pub committed: StateCopy,
    /// The entries after the committed ones.
    pub uncommitted: Vec<Entry>,
    /// Whether this peer acknowledges changes only when its disk has them.
    pub is_synced: bool,
    /// Whether the disk has yet to record the voters.
    pub has_new_voters: bool,
    /// If the peer waits for the disk: the message that ends the wait.
    pub receipt: Option<Receipt>,
}

/// The disk has all of a [`WholeLog`] that must survive a power cut, or clients are warned that it has not.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Receipt {
    cluster: ClusterId,
    last: (Index, Term),
    voters: VotingNodes,
    is_synced: bool,
}

/// How much of one epoch's log is saved well enough for the peer to acknowledge it.
#[derive(Default)]
struct Word {
    cluster: Option<ClusterId>,
    /// The last entry that need not wait for the disk.
    kept: (Index, Term),
    /// The voters of the newest configuration.
    voters: VotingNodes,
    /// The voters that the disk has recorded, and the log's last term when they were written.
    recorded: (VotingNodes, Term),
    /// Whether the disk may say that all changes are synced. Until it says otherwise, they must be.
    is_synced: bool,
    /// The newest acknowledgement that could not be given in full.
    held: Option<Envelope>,
}

impl Word {
    /// Records are ordered as logs are. So a change that a later term commits must be recorded again in that term.
    fn has_new_voters(&self, member: &Member) -> bool {
        let (recorded, term) = &self.recorded;
        self.voters != *recorded
            || (recorded.is_changing() && *term != member.raft.log().last_term())
    }

    fn is_waiting(&self, member: &Member) -> bool {
        let log = member.raft.log();
        self.kept != (log.last(), log.last_term())
    }

    /// The index up to which the peer may acknowledge. What is committed needs nobody's word.
    fn limit(&self, member: &Member) -> Index {
        let (log, (index, term)) = (member.raft.log(), self.kept);
        let kept = if log.term(index) == Some(term) {
            index
        } else {
            0
        };
        kept.max(log.commit())
    }

    /// Lowers the acknowledgements among `messages` to the limit, and adds the one that was held if `has_receipt`.
    fn hold_back(&mut self, member: &Member, messages: &mut Vec<Envelope>, has_receipt: bool) {
        // Another term's leader may have replaced the entries.
        let held = self.held.take_if(|_| has_receipt);
        if let Some(held) = held.filter(|held| held.term == member.raft.term()) {
            messages.insert(0, held);
        }
        let limit = self.limit(member);
        for envelope in messages {
            if let RaftMessage::Appended { matched, round } = envelope.message
                && matched > limit
            {
                self.held = Some(envelope.clone());
                envelope.message = RaftMessage::Appended {
                    matched: limit,
                    round,
                };
            }
        }
    }
}

pub(super) struct Durability {
    options: DurabilityOptions,
    journal: Option<Journal>,
    has_compaction_timer: bool,
    has_receipt: bool,
    word: Word,
}

impl Durability {
    pub(super) fn setting(&self) -> Option<SyncWrites> {
        self.options.sync_writes
    }

    /// No commit waits for a standby. It syncs all the same, since its disk may be the only other one.
    fn is_synced(&self, member: &Member) -> bool {
        let configuration = &member.configuration;
        configuration.is_member(member.raft.id())
            && self.setting().is_some_and(|setting| {
                let dead = dead_voters::listed(&member.store.view());
                dead_voters::is_synced(setting, configuration, &dead)
            })
    }

    /// This node's name, if its disk should take each change and has no room for that.
    pub(super) fn full_disk(&self, member: &Member) -> Option<&str> {
        let is_full = self.is_synced(member) && self.options.link.troubles().is_disk_full;
        is_full.then_some(&self.options.node)
    }

    /// Call this before the core gets inputs.
    pub(super) fn prepare(&mut self, member: &mut Member) {
        if self.word.cluster == Some(member.cluster) {
            return;
        }
        self.word = Word {
            cluster: Some(member.cluster),
            voters: VotingNodes::of(&member.configuration),
            ..Word::default()
        };
        member.raft.count_own_log_up_to(0);
        if let Some(journal) = &mut self.journal {
            journal.break_off();
        }
    }

    /// Call this before anything of `ready` is applied or sent.
    pub(super) fn append(&mut self, member: &Member, ready: &Ready) {
        match &mut self.journal {
            Some(journal) if ready.restore.is_some() => journal.break_off(),
            Some(journal) => journal.append(&member.raft, &ready.committed),
            None => {}
        }
    }

    pub(super) fn on_reconfigured(&mut self, member: &Member) {
        self.word.voters = VotingNodes::of(&member.configuration);
    }

    /// Call this when all committed entries are applied, before `messages` are sent.
    pub(super) fn settle(
        &mut self,
        member: &Member,
        messages: &mut Vec<Envelope>,
        has_ticked: bool,
    ) {
        let log = member.raft.log();
        if member.applied != log.commit() {
            // A snapshot has replaced the log of which these messages speak. Raft tolerates their loss.
            return messages.clear();
        }
        if let Some(journal) = &mut self.journal {
            journal.renew(member.cluster, &member.raft, &member.store, has_ticked);
            if has_ticked || journal.problem().is_some() {
                let (mut troubles, node) = (self.options.link.troubles(), &self.options.node);
                troubles.journal = journal.problem().map(str::to_owned);
                troubles.unjournaled = journal.problem().map(|_| {
                    format!("node {node} cannot write its journal, so a crash loses what a power cut would: make room in its --run-dir")
                });
            }
        }
        let must_record = self.options.sync_writes.is_some()
            && member.configuration.is_voter(member.raft.id())
            && self.word.has_new_voters(member);
        let is_synced = self.is_synced(member);
        // The disk learns of both turns at once. At the first, it takes all earlier changes.
        let has_turned = is_synced != self.word.is_synced;
        // The disk of a removed member is not written.
        self.word.is_synced &= member.configuration.is_member(member.raft.id());
        self.word.is_synced |= is_synced;
        if !must_record && !self.word.is_synced {
            self.word.kept = (log.last(), log.last_term());
        }
        if has_turned || self.word.is_waiting(member) {
            self.options.link.awaited.notify_one();
        }
        let has_receipt = std::mem::take(&mut self.has_receipt);
        self.word.hold_back(member, messages, has_receipt);
    }
}

impl RaftPeer {
    /// Makes the peer keep its entries before it acknowledges them.
    #[doc(hidden)]
    #[must_use]
    pub fn with_durability(mut self, options: Option<DurabilityOptions>, env: &LaneEnv) -> Self {
        self.durability = options.map(|options| Durability {
            journal: (options.journal.clone())
                .map(|folder| Journal::new(folder, env.clone(), options.boot_id.clone())),
            options,
            has_compaction_timer: false,
            has_receipt: false,
            word: Word::default(),
        });
        self
    }

    /// Sets where the answer to [`GetWarning`] comes from.
    #[doc(hidden)]
    #[must_use]
    pub fn with_warnings(mut self, link: Option<Arc<DiskLink>>) -> Self {
        self.warnings = link;
        self
    }

    /// Handles the output of the core's last step. Then a leader counts what is kept, which may commit and append more.
    pub(super) fn keep_and_handle(
        &mut self,
        mut ready: Ready,
        mut has_ticked: bool,
        ctx: &mut Context<Self>,
    ) {
        loop {
            if let (Some(durability), Some(member)) = (&mut self.durability, &self.member) {
                durability.append(member, &ready);
            }
            self.handle_ready(ready, std::mem::take(&mut has_ticked), ctx);
            let (Some(durability), Some(member)) = (&self.durability, &mut self.member) else {
                return;
            };
            let limit = durability.word.limit(member);
            if !member.raft.count_own_log_up_to(limit) {
                return self.compact_journal_soon(ctx);
            }
            ready = member.raft.step(Input::Tick, self.clock.now());
        }
    }

    fn compact_journal_soon(&mut self, ctx: &mut Context<Self>) {
        let Some(durability) = &mut self.durability else {
            return;
        };
        let is_compacting = durability
            .journal
            .as_ref()
            .is_some_and(Journal::is_compacting);
        if !is_compacting || std::mem::replace(&mut durability.has_compaction_timer, true) {
            return;
        }
        ctx.run_later(COMPACTION_PAUSE, |peer, ctx| {
            if let Some(durability) = &mut peer.durability {
                durability.has_compaction_timer = false;
                durability.journal.iter_mut().for_each(Journal::compact);
            }
            peer.compact_journal_soon(ctx);
        });
    }
}

impl Handler<GetWholeLog> for RaftPeer {
    type Result = MessageResult<GetWholeLog>;

    fn handle(&mut self, _: GetWholeLog, _: &mut Self::Context) -> Self::Result {
        let member = self.member.as_ref();
        let member = member.filter(|member| member.configuration.is_member(self.id));
        let durability = self.durability.as_ref();
        MessageResult(member.map(|member| {
            let word = durability.map(|durability| &durability.word);
            let is_synced = durability.is_some_and(|durability| durability.is_synced(member));
            let waiting =
                word.filter(|word| word.is_waiting(member) || word.is_synced != is_synced);
            let (term, index) = member.raft.log_end();
            WholeLog {
                committed: StateCopy::of(member),
                uncommitted: member.raft.uncommitted(),
                is_synced,
                has_new_voters: waiting.is_some_and(|word| word.has_new_voters(member)),
                receipt: waiting.map(|word| Receipt {
                    cluster: member.cluster,
                    last: (index, term),
                    voters: word.voters.clone(),
                    is_synced,
                }),
            }
        }))
    }
}

impl Handler<GetWarning> for RaftPeer {
    type Result = Option<String>;

    fn handle(&mut self, _: GetWarning, _: &mut Self::Context) -> Self::Result {
        self.warnings.as_ref()?.warning()
    }
}

impl Handler<Receipt> for RaftPeer {
    type Result = ();

    fn handle(&mut self, receipt: Receipt, ctx: &mut Self::Context) {
        let durability = self.durability.as_mut();
        let Some(durability) = durability.filter(|it| it.word.cluster == Some(receipt.cluster))
        else {
            return;
        };
        durability.has_receipt = true;
        durability.word.kept = receipt.last;
        durability.word.is_synced = receipt.is_synced;
        durability.word.recorded = (receipt.voters, receipt.last.1);
        self.keep_and_handle(Ready::default(), false, ctx);
    }
}
