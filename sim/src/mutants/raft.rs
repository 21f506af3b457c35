//! Mutants of the Raft code: bugs that are put in on purpose. `sim mutants` shows which checker finds each bug.

use super::{Mutant, Patch};

const ELECTION: &str = "src/consensus/raft/election.rs";
const NODE: &str = "src/consensus/raft/node.rs";
const LOG: &str = "src/consensus/raft/log.rs";
const QUORUM: &str = "src/consensus/raft/quorum.rs";
const REPLICATION: &str = "src/consensus/raft/replication.rs";
const PROGRESS: &str = "src/consensus/raft/progress.rs";
const READ: &str = "src/consensus/raft/read.rs";
const SNAPSHOT: &str = "src/consensus/raft/snapshot.rs";
const MEMBERSHIP: &str = "src/consensus/raft/membership.rs";
const MEMBERSHIP_PLAN: &str = "src/consensus/raft/membership_plan.rs";
const TRANSFER: &str = "src/consensus/raft/transfer.rs";
const FAULTS: &str = "sim/src/core/faults.rs";

/// Creates a mutant. The simulation must find the bug within `budget` runs. Each patch consists of a file's path, the
/// text to replace, and its replacement.
const fn mutant(
    name: &'static str,
    description: &'static str,
    budget: u64,
    patches: &'static [Patch],
) -> Mutant {
    Mutant {
        name,
        description,
        budget,
        patches,
    }
}

/// All mutants of the Raft code.
pub const MUTANTS: &[Mutant] = &[
    mutant(
        "double_vote",
        "a peer votes for several candidates in one term",
        200,
        &[(
            ELECTION,
            "let can_vote = self.vote == Some(from) || (self.vote.is_none() && self.leader.is_none());",
            "let can_vote = true;",
        )],
    ),
    mutant(
        "votes_for_shorter_log",
        "a peer votes for a candidate whose log is not up to date",
        500,
        &[(
            ELECTION,
            "let granted = can_vote && self.log.is_up_to_date(last, last_term);",
            "let granted = can_vote;",
        )],
    ),
    mutant(
        "forgets_vote",
        "a peer that steps down within a term forgets its vote",
        5_000,
        &[(
            NODE,
            "            self.fail_leader_reads();\n            self.role = RoleState::Follower;",
            "            self.fail_leader_reads();\n            self.vote = None;\n            self.role = RoleState::Follower;",
        )],
    ),
    mutant(
        "no_pre_vote",
        "a peer starts an election without a pre-vote",
        50,
        &[(
            NODE,
            "            self.start_pre_vote();",
            "            self.campaign(false);",
        )],
    ),
    mutant(
        "no_check_quorum",
        "a leader that hears from no quorum does not step down",
        500,
        &[(
            ELECTION,
            "if !leadership.is_quorum(configuration, id, |peer| peer.silent_for(now) < timeout) {",
            "if false {",
        )],
    ),
    mutant(
        "half_is_a_majority",
        "two of four voters count as a majority",
        500,
        &[(
            QUORUM,
            "    voter_count / 2 + 1",
            "    voter_count.div_ceil(2)",
        )],
    ),
    mutant(
        "joint_half_votes",
        "in a joint configuration, an election needs only a majority of the new voters",
        5_000,
        &[(
            QUORUM,
            "            && (self.outgoing.is_empty() || has_majority(&self.outgoing, &said_yes))",
            "",
        )],
    ),
    mutant(
        "joint_half_commits",
        "in a joint configuration, a commit needs only a majority of the new voters",
        2_000,
        &[(
            QUORUM,
            "            index.min(majority_index(&self.outgoing, &matched))",
            "            index",
        )],
    ),
    mutant(
        "learners_count",
        "learners' acknowledgements count towards a commit",
        1_000,
        &[(
            QUORUM,
            "        let index = majority_index(&self.voters, &matched);",
            "        let all: BTreeSet<PeerId> = self.voters.union(&self.learners).copied().collect();\n        let index = majority_index(&all, &matched);",
        )],
    ),
    mutant(
        "no_own_term_rule",
        "a leader commits an entry of an earlier term by counting its copies",
        2_000,
        &[(
            REPLICATION,
            "replicated_index > self.log.commit() && replicated_index >= leadership.first_index;",
            "replicated_index > self.log.commit();",
        )],
    ),
    mutant(
        "commits_beyond_matched",
        "a follower commits entries that may differ from the leader's",
        5_000,
        &[(
            REPLICATION,
            "            .commit_to(commit.min(matched).max(self.log.commit()));",
            "            .commit_to(commit.min(self.log.last()).max(self.log.commit()));",
        )],
    ),
    mutant(
        "told_beyond_acknowledged",
        "a leader tells a follower to commit entries that the follower has not acknowledged",
        500,
        &[(
            REPLICATION,
            "let index = commit.min(self.progress.matched);",
            "let index = commit.min(self.progress.next - 1);",
        )],
    ),
    mutant(
        "counts_sent_as_held",
        "a leader counts sent entries as acknowledged",
        100,
        &[(
            PROGRESS,
            "                self.next = last + 1;\n            }",
            "                self.next = last + 1;\n                self.matched = last;\n            }",
        )],
    ),
    mutant(
        "accepts_conflicting_prev",
        "a follower does not check the term of the entry before an append",
        5_000,
        &[(
            REPLICATION,
            "if self.log.term(prev) != Some(prev_term) && prev >= self.log.commit() {",
            "if self.log.term(prev).is_none() && prev >= self.log.commit() {",
        )],
    ),
    mutant(
        "old_append_shortens_log",
        "a delayed append removes newer entries from the log",
        500,
        &[(
            LOG,
            "            self.push_entry(entry);\n        }\n        matched\n",
            "            self.push_entry(entry);\n        }\n        if matched >= self.commit.max(self.base) && matched < self.last() {\n            self.truncate_from(matched + 1);\n        }\n        matched\n",
        )],
    ),
    mutant(
        "replaces_committed",
        "a peer with any log may lead, and its followers replace committed entries",
        1_000,
        &[
            (
                LOG,
                "(last_term, last) >= (self.last_term(), self.last())",
                "(last_term, last) > (0, 0) || self.last() == 0",
            ),
            (
                LOG,
                "        assert!(index > self.commit, \"committed entries are never replaced\");\n",
                "",
            ),
        ],
    ),
    mutant(
        "stale_term_accepted",
        "messages of earlier terms are accepted",
        200,
        &[(
            NODE,
            "Ordering::Less => self.on_old_message(envelope),",
            "Ordering::Less => self.on_message(envelope),",
        )],
    ),
    mutant(
        "later_term_ignored",
        "a peer does not adopt the later term of a message",
        200,
        &[(
            NODE,
            "                if changes_term {",
            "                if changes_term && envelope.term == 0 {",
        )],
    ),
    mutant(
        "applies_out_of_order",
        "committed entries are applied in reverse order",
        50,
        &[(
            LOG,
            "into.extend(self.entries.range(from..to).cloned());",
            "into.extend(self.entries.range(from..to).rev().cloned());",
        )],
    ),
    mutant(
        "skips_an_entry",
        "if three or more entries are committed at once, the first is not applied",
        200,
        &[(
            LOG,
            "into.extend(self.entries.range(from..to).cloned());",
            "into.extend(self.entries.range(from + usize::from(to - from > 2)..to).cloned());",
        )],
    ),
    mutant(
        "acknowledges_before_commit",
        "entries are applied before they are committed",
        50,
        &[
            (
                LOG,
                "        let to = (self.commit - self.base) as usize;\n",
                "        let to = self.entries.len();\n",
            ),
            (
                LOG,
                "        self.applied = self.commit;\n",
                "        self.applied = self.last();\n",
            ),
            // Without this patch the subtraction would overflow and panic before a checker finds the bug.
            (
                LOG,
                "            self.committed_bytes -= entry_bytes(&entry);",
                "            self.committed_bytes = self.committed_bytes.saturating_sub(entry_bytes(&entry));",
            ),
        ],
    ),
    mutant(
        "leader_gives_up_its_end",
        "a leader drops the end of its log when many entries are uncommitted",
        500,
        &[
            (
                NODE,
                "        self.log.drain_committed(&mut self.out.ready.committed);\n",
                "        self.log.drain_committed(&mut self.out.ready.committed);\n        let kept = self.log.commit() + 8;\n        if matches!(self.role, RoleState::Leader(_)) && self.log.last() > kept {\n            self.log.truncate_from(kept);\n        }\n",
            ),
            (
                LOG,
                "    fn truncate_from(&mut self, index: Index) {",
                "    pub(super) fn truncate_from(&mut self, index: Index) {",
            ),
        ],
    ),
    mutant(
        "uncommitted_uncapped",
        "a leader ignores the limit on uncommitted bytes",
        1_000,
        &[(
            REPLICATION,
            "if uncommitted_bytes > 0\n",
            "if uncommitted_bytes > usize::MAX / 2\n",
        )],
    ),
    mutant(
        "window_without_end",
        "a leader ignores the limits on appends in flight",
        1_000,
        &[
            (
                PROGRESS,
                "                    .saturating_sub(self.inflight_bytes);",
                "                    .saturating_sub(0);",
            ),
            (
                PROGRESS,
                "(free_bytes > 0 && self.inflight.len() < config.inflight_messages_max)",
                "(free_bytes > 0)",
            ),
        ],
    ),
    mutant(
        "log_never_compacted",
        "applied entries stay in the log forever",
        200,
        &[(
            LOG,
            "        while self.base < self.applied.min(floor)",
            "        while self.base < self.applied.min(floor).min(1)",
        )],
    ),
    mutant(
        "laggard_holds_the_log",
        "a leader keeps all entries that a lagging member needs, without a limit",
        5_000,
        &[(
            NODE,
            "        self.log.compact(usize::MAX, bytes, applied);",
            "        self.log.compact(usize::MAX, bytes, applied.min(floor));",
        )],
    ),
    mutant(
        "lost_append_not_resent",
        "a leader does not resend entries that a follower reports as missing",
        500,
        &[(
            PROGRESS,
            "            State::Replicate if prev > self.matched => {",
            "            State::Replicate if prev > self.matched.max(u64::MAX / 2) => {",
        )],
    ),
    mutant(
        "messages_postpone_ticks",
        "each incoming message postpones a peer's next tick",
        1_000,
        &[(
            NODE,
            "next.min(self.last_tick_at + self.tick_interval())",
            "next.min(self.now + self.tick_interval())",
        )],
    ),
    mutant(
        "stale_read_index",
        "a leader answers reads without asking a quorum",
        5_000,
        &[(
            READ,
            "if !leadership.is_quorum(configuration, id, |peer| peer.round >= round.number) {",
            "if false {",
        )],
    ),
    mutant(
        "reads_before_own_term",
        "a new leader answers reads before it has committed an entry of its term",
        5_000,
        &[(READ, " || commit < leadership.first_index\n", "\n")],
    ),
    mutant(
        "read_joins_round",
        "a read is confirmed by a heartbeat round that began before the read",
        1_000,
        &[(
            READ,
            "                return leadership.reads.own.push(tag);",
            "                return match &mut leadership.current_round {\n                    Some(round) => round.reads.own.push(tag),\n                    None => leadership.reads.own.push(tag),\n                };",
        )],
    ),
    mutant(
        "late_read_answer",
        "the answer to an earlier batch of forwarded reads is used for a later batch",
        5_000,
        &[(
            READ,
            "        if batch != self.forwarded_reads.batch {",
            "        if batch > self.forwarded_reads.batch {",
        )],
    ),
    mutant(
        "lost_read_not_asked_again",
        "a forwarded read whose answer was lost waits forever",
        1_000,
        &[(NODE, "        self.retry_forwarded_reads();\n", "")],
    ),
    mutant(
        "snapshot_replaces_newer_log",
        "an old snapshot is installed over a newer log",
        2_000,
        &[
            (
                SNAPSHOT,
                "        if chunk.index <= self.log.commit() {",
                "        if chunk.index < self.log.base() {",
            ),
            (
                LOG,
                "        assert!(snapshot.index > self.commit, \"a restore never goes back\");\n",
                "",
            ),
        ],
    ),
    mutant(
        "chunk_offset_unchecked",
        "snapshot chunks are appended without a check of their offsets",
        500,
        &[(
            SNAPSHOT,
            "                if incoming.data.len() as u64 == chunk.offset {",
            "                if (incoming.data.len() as u64) < chunk.total {",
        )],
    ),
    mutant(
        "lost_chunk_not_resent",
        "a lost snapshot chunk is never sent again",
        1_000,
        &[(
            SNAPSHOT,
            "} else if now.saturating_sub(self.progressed_at) >= config.election_timeout {",
            "} else if now.saturating_sub(self.progressed_at) >= config.election_timeout * 1_000 {",
        )],
    ),
    mutant(
        "snapshot_without_configuration",
        "a peer that installs a snapshot keeps its old configuration",
        500,
        &[(
            LOG,
            "            snapshot.configuration.clone(),",
            "            self.base_configuration.clone(),",
        )],
    ),
    mutant(
        "two_changes_in_flight",
        "a membership change begins before the previous change is committed",
        500,
        &[(
            MEMBERSHIP,
            "if configuration.is_joint() || !is_committed || self.log.commit() < leadership.first_index {",
            "if configuration.is_joint() || self.log.commit() < leadership.first_index {",
        )],
    ),
    mutant(
        "change_before_own_term",
        "a membership change begins before an entry of the leader's term is committed",
        5_000,
        &[(
            MEMBERSHIP,
            "if configuration.is_joint() || !is_committed || self.log.commit() < leadership.first_index {",
            "if configuration.is_joint() || !is_committed {",
        )],
    ),
    mutant(
        "leaves_joint_early",
        "a joint configuration is left before it is committed",
        500,
        &[(
            MEMBERSHIP,
            "if self.log.configuration_index() > commit || commit < leadership.first_index {\n            return;\n        }\n        let configuration = self.log.configuration();\n        if configuration.is_joint() {",
            "if commit < leadership.first_index {\n            return;\n        }\n        let configuration = self.log.configuration();\n        if configuration.is_joint() {",
        )],
    ),
    mutant(
        "no_joint_consensus",
        "the voters change in one step, without a joint configuration",
        1_000,
        &[(
            MEMBERSHIP,
            "        next.outgoing = std::mem::replace(&mut next.voters, voters);",
            "        next.voters = voters;",
        )],
    ),
    mutant(
        "removed_leader_stays",
        "a leader that is no longer a voter does not step down",
        2_000,
        &[(
            MEMBERSHIP,
            "        if configuration.is_voter(id) {\n            return;",
            "        if configuration.is_voter(id) || !configuration.is_joint() {\n            return;",
        )],
    ),
    mutant(
        "promotes_at_once",
        "a member is promoted before it has caught up",
        1_000,
        &[(
            MEMBERSHIP_PLAN,
            "        caught_up && may_vote && self.is_healthy(peer)",
            "        (caught_up || may_vote) && self.is_healthy(peer)",
        )],
    ),
    mutant(
        "caught_up_at_once",
        "a member counts as caught up immediately, without the required delay",
        2_000,
        &[(
            PROGRESS,
            "now.saturating_sub(since) >= CAUGHT_UP_DELAY",
            "now.saturating_sub(since) >= Duration::ZERO",
        )],
    ),
    mutant(
        "epoch_unchecked",
        "messages from another epoch (generation) of the cluster are accepted",
        500,
        &[(
            NODE,
            "if envelope.cluster != self.out.cluster {",
            "if envelope.cluster.id != self.out.cluster.id {",
        )],
    ),
    mutant(
        "cluster_unchecked",
        "messages of another cluster are accepted",
        500,
        &[(
            NODE,
            "if envelope.cluster != self.out.cluster {",
            "if envelope.cluster.epoch != self.out.cluster.epoch {",
        )],
    ),
    mutant(
        "recipient_unchecked",
        "messages that are addressed to another Raft id are accepted",
        500,
        &[(
            NODE,
            "if envelope.to != self.out.id || envelope.from == self.out.id {",
            "if envelope.from == self.out.id {",
        )],
    ),
    mutant(
        "id_reused",
        "a crashed peer restarts with an empty log but its old id (a bug in the simulator)",
        500,
        &[(
            FAULTS,
            "        self.dead.insert(victim);\n",
            "        self.start(victim, Start::Join);\n",
        )],
    ),
    mutant(
        "transfer_to_laggard",
        "leadership is handed to a peer that lacks entries",
        500,
        &[(
            TRANSFER,
            "target_progress.is_some_and(|progress| progress.matched == last)",
            "target_progress.is_some()",
        )],
    ),
    mutant(
        "transfer_never_given_up",
        "a leadership transfer to a silent peer never times out",
        10_000,
        &[(
            TRANSFER,
            "            leadership\n                .transfer\n                .take_if(|transfer| now >= transfer.until);",
            "            leadership\n                .transfer\n                .take_if(|transfer| now >= transfer.until * 1_000);",
        )],
    ),
];
