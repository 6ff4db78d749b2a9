//! One replica of one partition, as a pure state machine.
//!
//! Inputs are methods: a new image, progress of the log, a message, time. Each notes in [`Effects`]
//! what is to be done. The core never changes the log; it reads it through a [`LogView`]. Comments
//! cite the rules of `PROTOCOL.md` by their numbers. `core/model.rs` checks this code against the
//! invariants.
//!
//! - `leader`: taking over, sending, counting acknowledgements
//! - `isr`: the high watermark and the ISR
//! - `sick_followers`: which followers outside the ISR a leader waits for, and which members it gives up
//! - `follower_health`: which follower brokers hang or fall behind, over all partitions
//! - `follower`: joining, appending, acknowledging
//! - `repair`: damaged logs
//! - `verify`: leaders that may be wrong, and followers that take over from them
//! - `inherited`: the evidence that records of older epochs were committed
//! - `outdated`: followers that are older than the leader's compaction
//! - `dormancy`: falling asleep, waking, and comparing dormant logs
//! - `tiers`: the log start of a tiered partition, and restarts at the end of the tier

mod dormancy;
mod effect;
mod follower;
mod follower_health;
mod inherited;
mod isr;
mod leader;
pub mod message;
#[cfg(test)]
mod model;
mod outdated;
mod progress;
mod repair;
mod sick_followers;
mod snapshot;
mod tiers;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_model::{
    BrokerEpoch, BrokerId, DirectoryId, IS_DEVELOPMENT_BUILD, LeaderEpoch, Matched, Offset,
    PartitionEpoch, PartitionId, Tier,
};

pub use dormancy::{CarriedOver, Comparison, DormantLog, FollowerRow, PendingAdditions};
pub use effect::{Claim, Effects, IsrChange, Job};
use follower::{Follower, Stage};
pub use follower_health::{Activity, Condition, FollowerBrokers, Survey};
use inherited::Evidence;
use leader::Leader;
pub use leader::Outgoing;
use progress::{LogMatch, Progress};
pub use snapshot::{FollowerState, ReplicaState, Role};

/// Time that this process has run since its start. A process that was stopped for a while must not
/// conclude that its peers were silent meanwhile.
pub type ActiveTime = Duration;

/// The time limits of a replica.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// `replica.lag.time.max.ms`: a follower that has not caught up for this long leaves the ISR.
    pub lag_max: Duration,
    /// `broker.session.timeout.ms`: a follower that lacks records and acknowledges none for this
    /// long leaves the ISR.
    pub session: Duration,
    /// The delay before a refused or lost request to the controller is repeated.
    pub isr_backoff: Duration,
}

/// The offsets that bound a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogBounds {
    /// The first offset.
    pub log_start: Offset,
    /// The offset the next record gets.
    pub log_end: Offset,
    /// Everything below is durable, as the log's durability defines it.
    pub durable_end: Offset,
}

/// A log, as the core reads it.
pub trait LogView {
    /// The log's bounds.
    fn bounds(&self) -> LogBounds;
    /// The epoch of its last record; `NONE` if it is empty.
    fn last_epoch(&self) -> LeaderEpoch;
    /// The largest epoch of the log that is not beyond `epoch`, and where it ends; `NONE` if there
    /// is none.
    fn end_offset_for(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset);
    /// The epoch of one of its records; `NONE` if that is not known.
    fn epoch_at(&self, _offset: Offset) -> LeaderEpoch {
        LeaderEpoch::NONE
    }
    /// Whether everything below the durable end is synced to the disk.
    fn synced(&self) -> bool {
        true
    }
    /// The first offset that it may have after a power cut.
    fn durable_log_start(&self) -> Offset {
        self.bounds().log_start
    }
    /// The latest value that [`Job::NoteMatch`] has stored.
    fn matched(&self) -> Option<Matched> {
        None
    }
    /// The first offset that is known to be damaged on the disk.
    fn damaged_from(&self) -> Option<Offset> {
        None
    }
    /// Where a repair must cut the log: at its first damage, or before.
    fn repair_from(&self) -> Option<Offset> {
        self.damaged_from()
    }
    /// Records before this offset may have replaced older ones, which compaction has removed.
    fn compacted_end(&self) -> Offset {
        Offset::ZERO
    }
}

/// A broker as the image shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerView {
    /// The broker epoch.
    pub epoch: BrokerEpoch,
    /// Whether the controller has fenced it.
    pub fenced: bool,
    /// Whether the broker is in a controlled shutdown.
    pub shutting_down: bool,
    /// Whether one of its disks or its network is slow.
    pub slow: bool,
    /// Brokers with the same number are in the same rack.
    pub rack: usize,
}

/// The brokers as the newest image shows them, and this one as the controller registered it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// This broker's epoch; `None` before it is registered.
    pub own_epoch: Option<BrokerEpoch>,
    /// All brokers of the image.
    pub brokers: BTreeMap<BrokerId, PeerView>,
    /// The log directories of all brokers that are recorded as slow.
    pub slow_directories: BTreeSet<DirectoryId>,
    /// Whether leaders give up followers that hang, and keep sick followers close (REPL-35 and REPL-39).
    pub isolates_sick_brokers: bool,
}

impl View {
    /// Whether the image shows the current registration of `me`. If not, it is too old to lead
    /// from.
    pub(crate) fn shows(&self, me: BrokerId) -> bool {
        let own = self.brokers.get(&me).map(|own| own.epoch);
        own.is_some() && own == self.own_epoch
    }
}

/// What the image asks of this replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Assignment {
    /// Lead the partition.
    Lead(Leadership),
    /// Follow its leader, if there is one.
    Follow(Following),
}

impl Assignment {
    /// Orders assignments: a newer one has larger epochs.
    fn epochs(&self) -> (LeaderEpoch, PartitionEpoch) {
        match self {
            Assignment::Lead(lead) => (lead.epoch, lead.partition_epoch),
            Assignment::Follow(follow) => (follow.epoch, follow.partition_epoch),
        }
    }
}

/// A leadership of this broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The partition epoch.
    pub partition_epoch: PartitionEpoch,
    /// Every replica, this one included.
    pub replicas: Vec<BrokerId>,
    /// The log directory of each replica; `None` while its broker has yet to choose one.
    pub directories: Vec<Option<DirectoryId>>,
    /// The committed ISR.
    pub isr: Vec<BrokerId>,
    /// The replicas that a reassignment adds.
    pub adding: Vec<BrokerId>,
    /// The replicas that a reassignment removes.
    pub removing: Vec<BrokerId>,
    /// Eligible leader replicas outside the ISR.
    pub elr: Vec<BrokerId>,
    /// `min.insync.replicas` as the controller resolved it.
    pub min_isr: usize,
    /// Whether the partition was changed to fsync and the controller does not know yet that the ISR
    /// has synced it.
    pub confirm_fsync: bool,
    /// Whether an unclean election has taken place, and no leader has recovered from it yet (KIP-704).
    pub is_recovering: bool,
    /// Whether the leader must be compared with a member of the ELR before it serves (REPL-27).
    pub is_unverified: bool,
}

impl Leadership {
    /// Whether a replica other than `me` could be elected (REPL-1).
    fn has_possible_successor(&self, me: BrokerId) -> bool {
        self.isr.iter().chain(&self.elr).any(|id| *id != me)
    }
}

/// A leadership of another broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Following {
    /// The leader, if there is one.
    pub leader: Option<BrokerId>,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The partition epoch.
    pub partition_epoch: PartitionEpoch,
    /// Whether this replica is in the ISR or the ELR, and so must keep what it has acknowledged.
    pub in_isr_or_elr: bool,
    /// Whether this replica is in the ISR.
    pub in_isr: bool,
}

/// The role of a replica.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(crate) enum RoleState {
    /// The replica has no assignment.
    Idle,
    /// The replica leads, or is about to.
    Leader(Box<Leader>),
    /// The replica follows.
    Follower(Follower),
    /// The replica's log directory has failed. Only a restart of the process ends that.
    Offline,
}

impl RoleState {
    fn leader(&self) -> Option<&Leader> {
        if let RoleState::Leader(leader) = self { Some(leader) } else { None }
    }

    /// On the leader of `epoch`: the progress of this follower.
    fn progress(&mut self, epoch: LeaderEpoch, id: BrokerId) -> Option<&mut Progress> {
        match self {
            RoleState::Leader(leader) if leader.image.epoch == epoch => leader.follower_mut(id),
            _ => None,
        }
    }

    fn epochs(&self) -> (LeaderEpoch, PartitionEpoch) {
        match self {
            RoleState::Leader(leader) => (leader.image.epoch, leader.image.partition_epoch),
            RoleState::Follower(follower) => (follower.image.epoch, follower.image.partition_epoch),
            RoleState::Idle | RoleState::Offline => (LeaderEpoch::NONE, PartitionEpoch(-1)),
        }
    }
}

/// One replica.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub struct Core {
    id: PartitionId,
    me: BrokerId,
    rules: Rules,
    view: Arc<View>,
    bounds: LogBounds,
    /// Whether everything below the durable end is synced to the disk.
    synced: bool,
    high_watermark: Offset,
    state: RoleState,
    /// The running job that opens or changes the log. Nothing else may change it meanwhile.
    job: Option<Job>,
    /// A newer assignment, which waits for the job or for a newer image.
    waiting: Option<Assignment>,
    /// The round of the newest join. It grows for as long as the process runs.
    rounds: u32,
    /// The leader epoch in which the replica woke; `NONE` if it was not dormant. The leader of that
    /// epoch may know its log (REPL-18).
    woke_in: LeaderEpoch,
    /// Whether a leader has answered a join since the replica started or woke.
    has_matched: bool,
    /// The additions that were requested while the replica was dormant, until it leads.
    additions: Option<PendingAdditions>,
    /// The pointer to the partition's tier in the newest image.
    tier: Option<Arc<Tier>>,
    evidence: Evidence,
}

impl Core {
    /// A replica whose log is not open yet.
    pub fn new(id: PartitionId, me: BrokerId, rules: Rules, view: Arc<View>) -> Core {
        Core {
            id,
            me,
            rules,
            view,
            bounds: LogBounds::default(),
            synced: false,
            high_watermark: Offset::ZERO,
            state: RoleState::Idle,
            job: Some(Job::Open),
            waiting: None,
            rounds: 0,
            woke_in: LeaderEpoch::NONE,
            has_matched: false,
            additions: None,
            tier: None,
            evidence: Evidence::default(),
        }
    }

    /// The log is open. `checkpoint` is its stored high watermark.
    pub fn opened(
        &mut self,
        log: &dyn LogView,
        checkpoint: Offset,
        now: ActiveTime,
        fx: &mut Effects,
    ) {
        assert_eq!(self.job, Some(Job::Open), "a log is opened once");
        self.job = None;
        self.bounds = log.bounds();
        self.high_watermark = checkpoint.min(self.bounds.log_end).max(self.bounds.log_start);
        self.evidence = Evidence::of_opened(self.high_watermark);
        self.take_waiting(log, now, fx);
        self.validate();
    }

    /// Applies the assignment of an image, unless a newer one is known (REPL-16).
    pub fn assign(
        &mut self,
        assignment: Assignment,
        log: &dyn LogView,
        now: ActiveTime,
        fx: &mut Effects,
    ) {
        let waiting = self.waiting.as_ref().map(Assignment::epochs);
        if assignment.epochs() < self.state.epochs() || Some(assignment.epochs()) < waiting {
            return;
        }
        self.waiting = Some(assignment);
        self.take_waiting(log, now, fx);
        self.validate();
    }

    /// Brokers have changed in the image.
    pub fn set_view(
        &mut self,
        view: Arc<View>,
        log: &dyn LogView,
        now: ActiveTime,
        fx: &mut Effects,
    ) {
        let own_changed = self.view.own_epoch != view.own_epoch;
        self.view = view;
        if own_changed && let RoleState::Follower(follower) = &mut self.state {
            // Leaders drop messages on streams of the old broker epoch.
            follower.stage = Stage::Detached;
        }
        if let RoleState::Leader(leader) = &mut self.state {
            for follower in &mut leader.followers {
                let was_gone = follower.is_gone;
                follower.apply_view(&self.view);
                fx.low_watermark_moved |= follower.is_gone && !was_gone;
            }
        }
        self.take_waiting(log, now, fx);
        self.ask_for_isr(now, fx);
        self.validate();
    }

    /// The partition has left this broker. A running job may end.
    pub fn stop(&mut self, fx: &mut Effects) {
        self.waiting = None;
        self.become_state(RoleState::Idle, fx);
    }

    /// The log or its directory has failed. The assignment stays known, and is never taken up.
    pub fn fail(&mut self, fx: &mut Effects) {
        self.waiting = self.waiting.take().or_else(|| match &self.state {
            RoleState::Leader(leader) => Some(Assignment::Lead(leader.image.clone())),
            RoleState::Follower(follower) => Some(Assignment::Follow(follower.image)),
            RoleState::Idle | RoleState::Offline => None,
        });
        self.become_state(RoleState::Offline, fx);
    }

    /// The job has succeeded; `log` shows the result.
    pub fn job_done(&mut self, job: Job, log: &dyn LogView, now: ActiveTime, fx: &mut Effects) {
        match job {
            Job::Open => unreachable!("a log that opens ends in `opened`"),
            Job::MakeDurable(epoch) => self.serve(epoch, log, now, fx),
            Job::NoteMatch(_) => self.match_noted(log, now, fx),
            Job::Cut(_) | Job::Restart(_) | Job::CopyAnew(_) | Job::RestartAtTier => {
                assert_eq!(self.job, Some(job), "one job at a time");
                self.job = None;
                self.evidence.cut_to(log.bounds().log_end);
                self.refresh_bounds(log);
                self.high_watermark = self.high_watermark.min(self.bounds.log_end);
                self.take_waiting(log, now, fx);
                self.rejoin_after_cut(log, fx);
            }
        }
        self.validate();
    }

    /// The log has grown, more of it is durable, or its start has moved.
    pub fn log_moved(&mut self, log: &dyn LogView, now: ActiveTime, fx: &mut Effects) {
        if self.job.is_some() {
            return;
        }
        let before = self.bounds;
        self.refresh_bounds(log);
        self.synced = log.synced();
        fx.durable_moved |= before.durable_end != self.bounds.durable_end;
        match &mut self.state {
            RoleState::Leader(_) => self.leader_log_moved(before, now, fx),
            RoleState::Follower(_) => self.acknowledge(log, fx),
            RoleState::Idle | RoleState::Offline => {}
        }
        self.validate();
    }

    /// Reads the log's bounds. Deleted records were committed, so the high watermark is not below
    /// them.
    fn refresh_bounds(&mut self, log: &dyn LogView) {
        self.bounds = log.bounds();
        self.high_watermark = self.high_watermark.max(self.bounds.log_start);
        self.refresh_evidence(log);
    }

    /// Takes the waiting assignment up, if that is possible by now.
    fn take_waiting(&mut self, log: &dyn LogView, now: ActiveTime, fx: &mut Effects) {
        if self.job.is_some() || matches!(self.state, RoleState::Offline) {
            return;
        }
        // After a restart, the image on the disk may show a leadership that has ended (REPL-1).
        if matches!(self.waiting, Some(Assignment::Lead(_))) && !self.view.shows(self.me) {
            return;
        }
        if self.restart_before_leading(log, fx) {
            return;
        }
        match (self.waiting.take(), &mut self.state) {
            (None, _) => {}
            (Some(Assignment::Lead(lead)), RoleState::Leader(old))
                if old.image.epoch == lead.epoch =>
            {
                self.update_leadership(lead, now, fx);
            }
            (Some(Assignment::Lead(lead)), _) => self.lead(lead, log, now, fx),
            (Some(Assignment::Follow(follow)), RoleState::Follower(old))
                if (old.image.epoch, old.image.leader) == (follow.epoch, follow.leader) =>
            {
                old.image = follow;
            }
            (Some(Assignment::Follow(image)), _) => {
                let follower = Follower::new(image, image.epoch <= self.woke_in);
                self.become_state(RoleState::Follower(follower), fx);
            }
        }
        self.restart_if_contradicted(log, fx);
        self.repair(log, fx);
    }

    fn become_state(&mut self, next: RoleState, fx: &mut Effects) {
        let legal = match (&self.state, &next) {
            (RoleState::Offline, _) => false,
            (RoleState::Idle, _) | (_, RoleState::Idle | RoleState::Offline) => true,
            (RoleState::Leader(now), RoleState::Leader(next)) => now.image.epoch < next.image.epoch,
            (now, next) => now.epochs().0 <= next.epochs().0,
        };
        if legal {
            self.evidence.end_role(self.high_watermark);
            self.state = next;
            fx.role_changed = true;
        }
    }

    /// The log's bounds when the core last read them.
    pub fn bounds(&self) -> LogBounds {
        self.bounds
    }

    /// The high watermark. A follower's may be behind its leader's.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The leader it follows, and the leader epoch.
    pub fn following(&self) -> Option<(BrokerId, LeaderEpoch)> {
        match &self.state {
            RoleState::Follower(follower) => Some((follower.image.leader?, follower.image.epoch)),
            _ => None,
        }
    }

    /// The leader epoch; `NONE` without an assignment.
    pub fn epoch(&self) -> LeaderEpoch {
        self.state.epochs().0
    }

    /// Checks what must always hold, in a development build.
    pub fn validate(&self) {
        if !IS_DEVELOPMENT_BUILD || matches!(self.job, Some(Job::Open)) {
            return;
        }
        let LogBounds { log_start, log_end, durable_end } = self.bounds;
        assert!(log_start <= log_end, "{}: log start beyond its end", self.id);
        assert!(durable_end <= log_end, "{}: durable end beyond the log", self.id);
        assert!(self.high_watermark <= log_end, "{}: high watermark beyond the log", self.id);
        assert!(self.high_watermark >= log_start, "{}: high watermark below the log", self.id);
        match &self.state {
            RoleState::Leader(leader) => leader.validate(self.me, &self.bounds),
            RoleState::Follower(follower) => follower.stage.validate(&self.bounds, self.job),
            RoleState::Idle | RoleState::Offline => {}
        }
    }
}
