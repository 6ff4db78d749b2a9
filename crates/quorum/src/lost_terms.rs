//! Leaves out terms when a quorum goes on without having heard every voter.
//!
//! If one voter has gone back to a snapshot, the silent voter may have entries of terms that no running node
//! knows. Raft takes entries with equal term and index for the same, so those terms must not be used again.
//! So a voter that has not heard all others since its start takes part only in an election far above the
//! candidate's last entry. The gap in the log then tells the new controller to raise the leader epochs too.
//! Such a voter also deposes a leader that was elected before it started, since that one may have been frozen.

use std::ops::Range;

use millrace_model::Timestamp;
use openraft::raft::VoteRequest;

use crate::log::LogStore;
use crate::member::Member;
use crate::standing::{Candidate, Leader, Verdict};
use crate::types::{LogId, RaftId, Vote};

/// A rise of the term by this much is taken for one that was made on purpose. Failed elections seldom add
/// as much, and a mistake only raises epochs.
const GAP: u64 = 32;

/// How many terms a voter leaves out if its clock gives too few.
const BY_CHANCE: Range<u64> = GAP..10_000;

/// 2026-01-01, in seconds since 1970. See [`term_by_clock`].
const ORIGIN: i64 = 1_767_225_600;

/// Kafka's protocol has 31 bits for the term. A clock that gives more than half of that is wrong.
const HIGHEST_BY_CLOCK: u64 = 1 << 30;

/// What a recovery adds to the term: more elections than the lost voters can have held without the survivor.
const RECOVERY: u64 = 1_000_000;

/// A term that is further ahead of the clock than this is taken for one behind a recovery.
const AHEAD_BY_CHANCE: u64 = 100_000;

fn seconds(now: Timestamp) -> Option<u64> {
    let seconds = u64::try_from(now.get() / 1000 - ORIGIN).ok()?;
    (seconds <= HIGHEST_BY_CLOCK).then_some(seconds)
}

/// The lowest term from `least` on that is `seconds` and a number of recoveries.
fn with_recoveries(seconds: u64, least: u64) -> u64 {
    seconds + least.saturating_sub(seconds).div_ceil(RECOVERY) * RECOVERY
}

/// A term far above `from` that no lost metadata has reached, if the clock is right. It rises by one each
/// second, which is more than elections add. So a quorum that goes on later has a higher term.
fn term_by_clock(now: Timestamp, from: u64) -> Option<u64> {
    let term = with_recoveries(seconds(now)?, from.saturating_sub(AHEAD_BY_CHANCE));
    (term >= from + GAP).then_some(term)
}

/// The term with which a survivor goes on that has reached `from`. [`term_by_clock`] continues it.
pub(crate) fn term_after_recovery(now: Timestamp, from: u64) -> u64 {
    let seconds = seconds(now).unwrap_or(0);
    with_recoveries(seconds, from.max(seconds) + RECOVERY)
}

/// Whether terms were left out between the entry `last` and `term`.
pub(crate) fn is_gap(last: Option<LogId>, term: u64) -> bool {
    last.is_some_and(|last| term >= last.leader_id.term + GAP)
}

/// Whether this node may take part in the election of `candidate`, which may be this node. If only the term is
/// too low, this node raises its own. A candidate learns that term from the refusal.
pub(crate) async fn may_elect(member: &Member, log: &LogStore, candidate: Candidate) -> bool {
    if !member.standing.may_elect(candidate, log.is_pristine()).await {
        return false;
    }
    let has_heard_all = !member.standing.misses_a_voter();
    if has_heard_all || candidate.is_first() || is_gap(candidate.last, candidate.term) {
        member.standing.note_safe_term(candidate.term);
        return true;
    }
    if !is_gap(candidate.last, own_term(log)) {
        leave_out_terms(member, log, candidate.term).await;
    }
    false
}

/// Whether this node may stand as `candidate`. If it has missed a term, it takes that term over. No refusal
/// would tell it, and the voters that know the term may have shorter logs.
pub(crate) async fn may_stand(member: &Member, log: &LogStore, candidate: Candidate) -> bool {
    if let Some(term) = member.standing.term_in_the_way(candidate, log.is_pristine()) {
        raise_term(member, log, term).await;
        return false;
    }
    may_elect(member, log, candidate).await
}

/// Whether this node may store the entries of `leader`. To depose that leader, this node raises its
/// own term. The leader learns that term from the next answer, and stands for election again.
pub(crate) async fn may_follow(member: &Member, log: &LogStore, leader: Leader) -> bool {
    let verdict = member.standing.judge_leader(leader, log.is_pristine()).await;
    if verdict == Verdict::Depose {
        leave_out_terms(member, log, leader.term).await;
    }
    verdict == Verdict::Follow
}

fn own_term(log: &LogStore) -> u64 {
    log.vote().map_or(0, |vote| vote.leader_id().term)
}

/// Raises this node's term far above its own and `seen`.
async fn leave_out_terms(member: &Member, log: &LogStore, seen: u64) {
    let from = own_term(log).max(seen);
    let by_clock = term_by_clock(member.host.clock.wall(), from);
    let term = by_clock.unwrap_or_else(|| from + member.host.random.range(BY_CHANCE));
    if raise_term(member, log, term).await {
        member.standing.note_safe_term(term);
    }
}

/// Returns false while a leader's lease lasts. The next request tries again.
async fn raise_term(member: &Member, log: &LogStore, term: u64) -> bool {
    // A vote is openraft's only way to a higher term. No node has this id.
    let vote = Vote::new(term, RaftId::vacancy(member.peers.me.node));
    let answer = member.raft.vote(VoteRequest::new(vote, log.last())).await;
    answer.is_ok_and(|answer| answer.vote_granted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp((ORIGIN + seconds) * 1000)
    }

    #[test]
    fn a_later_start_has_a_higher_term_also_after_recoveries() {
        let start = 30_000_000;
        let mut from = 7;
        for _ in 0..3 {
            let earlier = term_by_clock(at(start + 60), from).unwrap();
            assert_eq!(term_by_clock(at(start + 3660), from), Some(earlier + 3600));
            from = term_after_recovery(at(start), from);
            assert!(from > earlier + AHEAD_BY_CHANCE);
        }
    }

    #[test]
    fn a_wrong_clock_or_one_that_is_too_close_gives_no_term() {
        assert_eq!(term_by_clock(at(-1), 7), None);
        assert_eq!(term_by_clock(at(1 << 31), 7), None);
        assert_eq!(term_by_clock(at(500), 490), None);
        assert_eq!(term_by_clock(at(500), 9000), None);
        assert!(term_after_recovery(at(-1), 7) >= 7 + RECOVERY);
    }
}
