//! Whether this node's metadata can be trusted in an election.
//!
//! Raft assumes that a voter never forgets a vote or an entry. A voter whose disk went back breaks that,
//! and cannot see it in its own files. So a controller asks the other voters after each start, until it has
//! caught up with a leader. What it may do meanwhile depends on its [`Stage`]. `survey` does the asking.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::types::LogId;

/// Clones share their state.
#[derive(Clone)]
pub(crate) struct Standing {
    stage: watch::Sender<Stage>,
    started_at: Instant,
    /// See [`Timing::start_wait`](crate::Timing::start_wait).
    start_wait: Duration,
    evidence: Arc<Mutex<Evidence>>,
}

/// What a node has learnt since its start, beside the latest survey.
#[derive(Default)]
struct Evidence {
    /// No leader of this term or a later one lacks entries that this node has forgotten, unless it has left
    /// out terms.
    first_safe_term: Option<u64>,
    /// The newest entry that another member says it has applied. That entry is committed.
    applied_elsewhere: Option<LogId>,
}

/// What this node does when a leader calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Follow,
    Wait,
    /// The leader may have been frozen or cut off while this node and a silent voter went on without it.
    Depose,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Stage {
    /// Nothing speaks against this node's files, and it has not caught up yet. It helps no candidate that
    /// is behind a voter that answers. `None` until the first survey has ended.
    Started(Option<Survey>),
    /// This node has lost metadata. It takes no part until a survey has reached a voter of every majority
    /// that it was in. That survey then stands in for what it has forgotten.
    Behind(Option<Survey>),
    /// The leader's log contradicts entries that this node has applied. It takes no part in this run.
    Contradicted,
    /// This node's files are from when it was the only voter. It must end, since it may lead by them.
    Outdated,
    /// This node has caught up with a leader. Raft's own rules suffice.
    Trusted,
}

/// What the other voters have answered.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Survey {
    /// The newest entry among the voters that answered.
    pub(crate) last: Option<LogId>,
    /// The highest term in which one of them has voted.
    pub(crate) term: u64,
    /// The highest term that is known to have had a leader, also from earlier surveys.
    pub(crate) led_term: u64,
    pub(crate) all_answered: bool,
    /// Every majority that includes this node also includes a voter that answered with metadata.
    pub(crate) covers_majorities: bool,
    /// This node votes, by the newest membership that it or an answering voter knows.
    pub(crate) is_voter: bool,
    /// This node and the voters that answered are no majority. So this node could be elected with, or elect, a
    /// voter that has not told what it remembers of this node.
    pub(crate) is_minority: bool,
    /// A voter remembers a higher counter of this node than its files have.
    pub(crate) is_older_copy: bool,
}

impl Survey {
    /// Whether this node is an older copy, and what it has forgotten may be only on silent voters. No time ends
    /// this wait. Such a node still answers surveys, so that voters that are all copies can elect the newest one.
    pub(crate) fn needs_silent_voters(&self) -> bool {
        self.is_older_copy && !self.all_answered && !self.covers_majorities
    }
}

/// A node that asks for votes; it may be this one.
#[derive(Clone, Copy)]
pub(crate) struct Candidate {
    pub(crate) term: u64,
    pub(crate) last: Option<LogId>,
}

/// A node that calls as the leader.
#[derive(Clone, Copy)]
pub(crate) struct Leader {
    pub(crate) term: u64,
    /// It is no voter by this node's membership.
    pub(crate) is_stranger: bool,
}

impl Candidate {
    /// Whether the quorum has had no leader yet, so that nothing is committed.
    pub(crate) fn is_first(self) -> bool {
        self.last.is_none_or(|last| last.leader_id.term == 0)
    }
}

impl Stage {
    /// `is_pristine`: this node has no entry and no vote. `has_waited`: the wait at its start is over.
    fn may_elect(&self, candidate: Candidate, is_pristine: bool, has_waited: bool) -> bool {
        match self {
            Stage::Trusted => true,
            Stage::Started(Some(survey)) => {
                // A pristine voter of a quorum that has had a leader may have lost all its files.
                let knows_enough = if is_pristine {
                    survey.covers_majorities
                } else {
                    survey.all_answered
                        || (has_waited && !survey.is_minority && !survey.needs_silent_voters())
                };
                (candidate.is_first() || knows_enough)
                    && candidate.last >= survey.last
                    && candidate.term > survey.led_term
            }
            Stage::Behind(Some(survey)) => {
                candidate.last >= survey.last && candidate.term > survey.term
            }
            Stage::Started(None) | Stage::Behind(None) | Stage::Contradicted | Stage::Outdated => {
                false
            }
        }
    }

    /// The term that the candidate must pass, if nothing else keeps this node from electing it.
    fn term_in_the_way(
        &self,
        candidate: Candidate,
        is_pristine: bool,
        has_waited: bool,
    ) -> Option<u64> {
        let used = match self {
            Stage::Started(Some(survey)) => survey.led_term,
            Stage::Behind(Some(survey)) => survey.term,
            _ => return None,
        };
        let later = Candidate { term: used + 1, ..candidate };
        (candidate.term <= used && self.may_elect(later, is_pristine, has_waited)).then_some(used)
    }

    fn may_follow(&self, term: u64) -> bool {
        match self {
            Stage::Trusted => true,
            Stage::Started(Some(survey)) => term >= survey.led_term,
            Stage::Behind(Some(survey)) => term >= survey.term,
            Stage::Started(None) | Stage::Behind(None) | Stage::Contradicted | Stage::Outdated => {
                false
            }
        }
    }
}

impl Standing {
    pub(crate) fn new(stage: Stage, now: Instant, start_wait: Duration) -> Standing {
        Standing {
            stage: watch::Sender::new(stage),
            started_at: now,
            start_wait,
            evidence: Arc::default(),
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Stage> {
        self.stage.subscribe()
    }

    /// Whether this node is known to lack metadata that it had.
    pub(crate) fn has_lost_metadata(&self) -> bool {
        matches!(*self.stage.borrow(), Stage::Behind(_) | Stage::Contradicted | Stage::Outdated)
    }

    pub(crate) fn is_trusted(&self) -> bool {
        *self.stage.borrow() == Stage::Trusted
    }

    pub(crate) fn is_outdated(&self) -> bool {
        *self.stage.borrow() == Stage::Outdated
    }

    /// Whether the wait at the start is over.
    pub(crate) fn has_waited(&self) -> bool {
        self.started_at.elapsed() >= self.start_wait
    }

    /// Whether this node has not caught up since its start, and a voter is silent. That voter may have
    /// entries that all others lack.
    pub(crate) fn misses_a_voter(&self) -> bool {
        matches!(*self.stage.borrow(), Stage::Started(Some(survey)) if !survey.all_answered)
    }

    /// Leaders of this term and of later ones were not elected before this node started, or need no doubt.
    pub(crate) fn note_safe_term(&self, term: u64) {
        let first = &mut self.evidence.lock().first_safe_term;
        *first = Some(first.map_or(term, |first| first.min(term)));
    }

    pub(crate) fn note_applied_elsewhere(&self, applied: LogId) {
        let newest = &mut self.evidence.lock().applied_elsewhere;
        *newest = Some(applied).max(*newest);
    }

    /// Whether a log that ends at `last` is known to lack committed entries, which a silent voter may have.
    pub(crate) fn lacks_committed(&self, last: Option<LogId>) -> bool {
        self.misses_a_voter() && last < self.evidence.lock().applied_elsewhere
    }

    /// Whether this node may vote for the candidate. Waits for the first survey.
    pub(crate) async fn may_elect(&self, candidate: Candidate, is_pristine: bool) -> bool {
        self.surveyed().await.may_elect(candidate, is_pristine, self.has_waited())
            && !self.lacks_committed(candidate.last)
    }

    /// The term that this node must pass before it may stand as `candidate`, if that is all it lacks.
    pub(crate) fn term_in_the_way(&self, candidate: Candidate, is_pristine: bool) -> Option<u64> {
        self.stage.borrow().term_in_the_way(candidate, is_pristine, self.has_waited())
    }

    /// What this node does about a leader that calls. Waits for the first survey.
    pub(crate) async fn judge_leader(&self, leader: Leader, is_pristine: bool) -> Verdict {
        let term = leader.term;
        let stage = self.surveyed().await;
        if !stage.may_follow(term) {
            return Verdict::Wait;
        }
        let Stage::Started(Some(survey)) = stage else { return Verdict::Follow };
        let misses_a_voter = survey.is_voter && !survey.all_answered;
        if misses_a_voter && (self.start_wait == Duration::MAX || survey.needs_silent_voters()) {
            return Verdict::Wait;
        }
        if self.evidence.lock().first_safe_term.is_some_and(|first| first <= term) {
            return Verdict::Follow;
        }
        // A pristine voter may have lost all its files. If a voter calls that has not answered, the survey is
        // older than the call. A stranger of an older release cannot be asked, so then all voters count as silent.
        let is_unanswered = survey.last.is_none();
        if is_pristine || (is_unanswered && !leader.is_stranger) {
            Verdict::Wait
        } else if !misses_a_voter && !is_unanswered {
            Verdict::Follow
        } else if self.has_waited() {
            Verdict::Depose
        } else {
            Verdict::Wait
        }
    }

    async fn surveyed(&self) -> Stage {
        let mut stages = self.stage.subscribe();
        let surveyed = stages.wait_for(|stage| *stage != Stage::Started(None)).await;
        surveyed.expect("this object holds the sender").clone()
    }

    /// Takes a survey that began in the stage `asked_in`.
    pub(crate) fn note_survey(&self, asked_in: &Stage, survey: Survey) {
        let is_observer = survey.last.is_some() && !survey.is_voter;
        if survey.covers_majorities || is_observer {
            self.note_safe_term(survey.led_term);
        }
        self.change(|stage| match stage {
            _ if stage != asked_in => None,
            Stage::Started(before) => {
                let led_term = survey.led_term.max(before.unwrap_or_default().led_term);
                Some(Stage::Started(Some(Survey { led_term, ..survey })))
            }
            Stage::Behind(None) if survey.covers_majorities => Some(Stage::Behind(Some(survey))),
            _ => None,
        });
    }

    /// This node's files may be those of a clone. It takes no part until the next survey counts.
    pub(crate) fn withdraw_survey(&self) {
        self.change(|stage| matches!(stage, Stage::Started(_)).then_some(Stage::Started(None)));
    }

    /// This node's log matches the leader's up to `matched`, which includes all that is committed.
    pub(crate) fn note_caught_up(&self, matched: Option<LogId>) {
        self.change(|stage| match stage {
            Stage::Started(Some(_)) => Some(Stage::Trusted),
            Stage::Behind(Some(survey)) if matched >= survey.last => Some(Stage::Trusted),
            _ => None,
        });
    }

    /// This node lacks an entry that it has acknowledged. Returns whether that is news.
    pub(crate) fn note_lost_entries(&self) -> bool {
        self.change(|stage| {
            matches!(stage, Stage::Started(_) | Stage::Trusted).then_some(Stage::Behind(None))
        })
    }

    /// Returns whether the contradiction is news.
    pub(crate) fn note_contradiction(&self) -> bool {
        self.change(|stage| (*stage != Stage::Outdated).then_some(Stage::Contradicted))
    }

    /// Another node knows a change of the voters that this one has lost.
    pub(crate) fn note_outdated(&self) {
        self.change(|_| Some(Stage::Outdated));
    }

    fn change(&self, next: impl FnOnce(&Stage) -> Option<Stage>) -> bool {
        self.stage.send_if_modified(|stage| {
            let next = next(stage).filter(|next| next != stage);
            next.map(|next| *stage = next).is_some()
        })
    }
}

/// Whether one log cannot hold both entries. Terms never fall along a log.
pub(crate) fn contradict(one: LogId, other: LogId) -> bool {
    let terms = one.leader_id.term.cmp(&other.leader_id.term);
    terms.is_ne() && terms != one.index.cmp(&other.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    fn survey() -> Survey {
        Survey { last: Some(log_id(3, 20)), term: 5, led_term: 3, ..Survey::default() }
    }

    fn candidate(term: u64, index: u64) -> Candidate {
        Candidate { term, last: Some(log_id(3, index)) }
    }

    #[test]
    fn a_started_voter_waits_for_silent_voters_and_helps_only_the_newest_log() {
        let stage = Stage::Started(Some(survey()));
        assert!(!stage.may_elect(candidate(4, 20), false, false));
        assert!(stage.may_elect(candidate(4, 20), false, true));
        assert!(!stage.may_elect(candidate(4, 19), false, true));
        assert!(!stage.may_elect(candidate(3, 20), false, true));
        assert!(!stage.may_elect(candidate(4, 20), true, true));
        assert!(stage.may_follow(3) && !stage.may_follow(2));
    }

    #[test]
    fn no_time_ends_the_wait_of_an_older_copy_or_of_a_voter_that_has_heard_no_majority() {
        let elects = |survey| Stage::Started(Some(survey)).may_elect(candidate(4, 20), false, true);
        let older = Survey { is_older_copy: true, ..survey() };
        assert!(!elects(older) && !elects(Survey { is_minority: true, ..survey() }));
        assert!(elects(Survey { all_answered: true, ..older }));
        assert!(elects(Survey { covers_majorities: true, ..older }));
    }

    #[test]
    fn only_the_newest_log_learns_the_term_that_it_must_pass() {
        let stage = Stage::Started(Some(survey()));
        assert_eq!(stage.term_in_the_way(candidate(2, 20), false, true), Some(3));
        assert_eq!(stage.term_in_the_way(candidate(2, 19), false, true), None);
        assert_eq!(stage.term_in_the_way(candidate(2, 20), false, false), None);
        assert_eq!(stage.term_in_the_way(candidate(4, 20), false, true), None);
        let stage = Stage::Behind(Some(survey()));
        assert_eq!(stage.term_in_the_way(candidate(4, 20), false, true), Some(5));
    }

    #[test]
    fn a_voter_that_is_behind_takes_no_part_in_a_term_in_which_it_may_have_voted() {
        assert!(!Stage::Behind(None).may_elect(candidate(9, 99), false, true));
        assert!(!Stage::Behind(None).may_follow(9));
        let stage = Stage::Behind(Some(survey()));
        assert!(!stage.may_elect(candidate(5, 20), false, true));
        assert!(stage.may_elect(candidate(6, 20), false, true));
        assert!(stage.may_follow(5) && !stage.may_follow(4));
    }

    #[test]
    fn entries_contradict_if_the_term_would_fall() {
        assert!(contradict(log_id(3, 10), log_id(2, 10)));
        assert!(contradict(log_id(3, 9), log_id(2, 10)));
        assert!(contradict(log_id(2, 10), log_id(3, 9)));
        assert!(!contradict(log_id(3, 11), log_id(2, 10)));
        assert!(!contradict(log_id(2, 9), log_id(2, 10)));
    }
}
