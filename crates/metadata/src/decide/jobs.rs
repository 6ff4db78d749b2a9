//! Starts, advances and ends jobs. A job moves its partitions by ordinary reassignments (REPL-15).

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::limits::{MAX_JOB_MOVES, MAX_RETIRED_BROKERS, MOVES_PER_RECORD};
use millrace_model::{BrokerId, ErrorCode, PartitionId, Timestamp, Uuid};
use millrace_placement::Move;

use super::change::Election;
use super::{Decision, Draft, Refusal, all_or_nothing, policies, refuse};
use crate::balancer_rules::interruption;
use crate::broker::{Broker, Share};
use crate::feature::{RELEASE_0_6, names};
use crate::image::Image;
use crate::job::{BalancerState, Job, JobOutcome, JobRecord, Pace};
use crate::record::Record;

/// The title of an outcome that tells of stopped reassignments which belonged to no job.
const MANUAL_TITLE: &str = "manual reassignment";

/// A request to start a job.
#[derive(Clone, Debug, Default)]
pub struct NewJob {
    /// See [`Job::id`].
    pub id: Uuid,
    /// See [`Job::title`].
    pub title: String,
    /// Whether the balancer asks.
    pub is_automatic: bool,
    /// How fast the job is to run.
    pub pace: Pace,
    /// The moves, of distinct partitions.
    pub moves: Vec<Arc<Move>>,
    /// The new brokers that have their share, and are no longer awaited.
    pub newcomers: Vec<BrokerId>,
}

/// What the controller does next about the moves in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobStep {
    /// The job that the step was made for.
    pub job: Option<Uuid>,
    /// The job's moves that are complete, or whose partitions are gone.
    pub ended: Vec<PartitionId>,
    /// The job's moves whose reassignments begin.
    pub started: Vec<PartitionId>,
    /// The moves that are taken back, each with the reason. They need not belong to the job.
    pub stopped: Vec<(PartitionId, String)>,
    /// The whole job is given up for this reason.
    pub gives_up: Option<String>,
}

impl JobStep {
    /// Whether the step changes nothing.
    pub fn is_empty(&self) -> bool {
        *self == JobStep { job: self.job, ..JobStep::default() }
    }
}

/// Starts a job, and replies with its id. A request without moves starts none.
///
/// If an operator's job with the same title is running, that job gets the new pace and its id is the reply. An operator's
/// job replaces one of the balancer, and takes over the moves that are in flight.
///
/// Refusals: UNSUPPORTED_VERSION before the upgrade is finalized; REASSIGNMENT_IN_PROGRESS; INVALID_REPLICA_ASSIGNMENT
/// for a move that is invalid, or whose partition has changed since the plan; POLICY_VIOLATION for too few replicas.
pub fn start_job(image: &Image, new: &NewJob, now: Timestamp) -> Decision<Result<Uuid, Refusal>> {
    all_or_nothing(image, |draft| {
        check_finalized(image)?;
        let known = image.job_outcomes().iter().map(|outcome| &outcome.job);
        if known.chain(image.job().map(Arc::as_ref)).any(|job| job.id == new.id) {
            return Ok(new.id);
        }
        if let Some(running) = image.job().filter(|job| !job.is_automatic || new.is_automatic) {
            if running.title != new.title || new.is_automatic {
                return Err(busy(running));
            }
            draft.push_job(Job { pace: new.pace, ..Job::clone(running) });
            return Ok(running.id);
        }
        check_no_manual_reassignment(image)?;
        if new.is_automatic && image.balancer().is_paused {
            return refuse(ErrorCode::InvalidRequest, "The balancer is paused.");
        }
        draft.check_moves(&new.moves)?;
        new.newcomers.iter().for_each(|id| draft.set_share(*id, Share::Given));
        if !new.moves.is_empty() {
            draft.begin_job(new, now);
        }
        Ok(new.id)
    })
}

/// Refuses a plan or a job of an operator while partitions move for another purpose.
///
/// # Errors
/// REASSIGNMENT_IN_PROGRESS.
pub fn check_at_rest(image: &Image) -> Result<(), Refusal> {
    match image.job().filter(|job| !job.is_automatic) {
        Some(running) => Err(busy(running)),
        None => check_no_manual_reassignment(image),
    }
}

/// Cancels the running job, unless `id` names another one. Moves in flight are taken back. Cancelling a job of the balancer
/// pauses the balancer.
///
/// Refuses with NO_REASSIGNMENT_IN_PROGRESS if no such job is running.
pub fn cancel_job(
    image: &Image,
    id: Option<Uuid>,
    now: Timestamp,
) -> Decision<Result<(), Refusal>> {
    all_or_nothing(image, |draft| {
        let Some(job) = image.job().filter(|job| id.is_none_or(|id| id == job.id)) else {
            return refuse(ErrorCode::NoReassignmentInProgress, "No job is running.");
        };
        if job.is_automatic {
            draft.set_paused(true);
        }
        draft.abandon_job(String::new(), true, now);
        Ok(())
    })
}

/// Pauses the balancer, or lets it resume. A pause also cancels a running job of the balancer.
pub fn pause_balancer(
    image: &Image,
    is_paused: bool,
    now: Timestamp,
) -> Decision<Result<(), Refusal>> {
    all_or_nothing(image, |draft| {
        check_finalized(image)?;
        draft.set_paused(is_paused);
        if is_paused && image.job().is_some_and(|job| job.is_automatic) {
            draft.abandon_job(String::new(), true, now);
        }
        Ok(())
    })
}

/// Takes a step that was made for an earlier image. The parts that no longer apply are left out. `id` becomes the id of
/// an outcome that belongs to no job.
pub fn take_step(image: &Image, step: &JobStep, id: Uuid, now: Timestamp) -> Decision<()> {
    let mut draft = Draft::of(image);
    if image.job().map(|job| job.id) != step.job {
        return draft.finish(());
    }
    let mut manual = Job { id, title: MANUAL_TITLE.to_owned(), ..Job::default() };
    for (partition, reason) in &step.stopped {
        if let Some(planned) = image.job_move(*partition) {
            if draft.take_back(planned) {
                draft.drop_move(*partition, reason);
            }
        } else if image.partition(*partition).is_some()
            && draft.cancel_reassignment(*partition).is_ok()
        {
            manual.moves += 1;
            manual.dropped += 1;
            manual.reason.clone_from(reason);
        }
    }
    if manual.moves > 0 && image.is_release_0_6_finalized() {
        draft.push_outcome(JobOutcome { job: manual, is_cancelled: false, ended_at: now });
    }
    draft.end_moves(&step.ended);
    // For example, a second broker may have failed since the step was made.
    let must_wait =
        image.job().is_some_and(|job| job.is_automatic) && interruption(image).is_some();
    for planned in step.started.iter().filter(|_| !must_wait).filter_map(|id| image.job_move(*id)) {
        draft.start_move(planned);
    }
    if let Some(job) = draft.image.job().cloned() {
        if let Some(reason) = &step.gives_up {
            draft.abandon_job(reason.clone(), false, now);
        } else if draft.image.job_moves().len() == 0 {
            draft.push_outcome(JobOutcome {
                job: Job::clone(&job),
                is_cancelled: false,
                ended_at: now,
            });
        }
    }
    draft.finish(())
}

fn check_finalized(image: &Image) -> Result<(), Refusal> {
    if image.is_release_0_6_finalized() {
        return Ok(());
    }
    let why = format!(
        "The cluster runs moves only after its upgrade is finalized; run: millrace features upgrade \
         --feature {}={RELEASE_0_6}",
        names::RECORDS
    );
    refuse(ErrorCode::UnsupportedVersion, why)
}

fn check_no_manual_reassignment(image: &Image) -> Result<(), Refusal> {
    let Some(id) = image.manual_reassignment() else { return Ok(()) };
    let why = format!(
        "{} is already being reassigned; wait until `millrace reassign-partitions --list` shows no \
         reassignment, or cancel the reassignments. If the move waits for a broker that is gone, \
         assign the partition to other brokers with `millrace reassign-partitions --execute \
         --additional`.",
        image.partition_name(id)
    );
    refuse(ErrorCode::ReassignmentInProgress, why)
}

fn busy(running: &Job) -> Refusal {
    let why = format!(
        "The {} is running; wait until `millrace moves status` shows its end, or run `millrace moves \
         cancel`.",
        running.title
    );
    Refusal::new(ErrorCode::ReassignmentInProgress, why)
}

impl Draft {
    fn check_moves(&self, moves: &[Arc<Move>]) -> Result<(), Refusal> {
        if moves.len() > MAX_JOB_MOVES {
            let why = format!("A job has at most {MAX_JOB_MOVES} moves.");
            return refuse(ErrorCode::InvalidRequest, why);
        }
        for planned in moves {
            let Some(partition) = self.image.partition(planned.partition) else { continue };
            self.check_assignment(&planned.to, None)?;
            let is_own = |(broker, directory): &(BrokerId, _)| {
                let known = self.image.broker(*broker).filter(|_| planned.to.contains(broker));
                known.is_some_and(|known| known.directories.contains(directory))
            };
            if partition.target() != planned.from || !planned.directories.iter().all(is_own) {
                let name = self.image.partition_name(planned.partition);
                let why = format!("{name} has changed since the plan was made; make a new plan.");
                return refuse(ErrorCode::InvalidReplicaAssignment, why);
            }
            let topic = self.image.topic(planned.partition.topic).expect("a partition has a topic");
            let name = topic.name.as_str();
            policies::check_replicas(&self.image, name, planned.from.len(), planned.to.len())?;
        }
        Ok(())
    }

    fn begin_job(&mut self, new: &NewJob, now: Timestamp) {
        let mut moves =
            BTreeMap::from_iter(new.moves.iter().map(|one| (one.partition, one.clone())));
        if let Some(replaced) = self.image.job().cloned() {
            for earlier in self.image.reassigning().filter_map(|(id, _)| self.image.job_move(id)) {
                let later = moves.entry(earlier.partition).or_insert_with(|| earlier.clone());
                Arc::make_mut(later).from.clone_from(&earlier.from);
            }
            let dropped = replaced.dropped + self.image.job_moves().len() as u32;
            let reason = format!("the {} has replaced it", new.title);
            let job = Job { dropped, reason, ..Job::clone(&replaced) };
            self.push_outcome(JobOutcome { job, is_cancelled: true, ended_at: now });
        }
        let moves = Vec::from_iter(moves.into_values());
        self.push_job(Job {
            id: new.id,
            title: new.title.clone(),
            is_automatic: new.is_automatic,
            pace: new.pace,
            moves: moves.len() as u32,
            bytes: moves.iter().fold(0, |sum, one| one.copied_bytes().saturating_add(sum)),
            ..Job::default()
        });
        for some in moves.chunks(MOVES_PER_RECORD) {
            self.push(Record::Job(JobRecord::Moves(some.to_vec())));
        }
    }

    fn start_move(&mut self, planned: &Move) {
        let id = planned.partition;
        if self.image.partition(id).is_none() || self.image.job_move(id).is_none() {
            return;
        }
        let is_automatic = self.image.job().is_some_and(|job| job.is_automatic);
        if let Err(refusal) =
            self.start_reassignment(id, &planned.to, &planned.directories, is_automatic)
        {
            let why = refusal.message.unwrap_or_else(|| refusal.code.to_string());
            let name = self.image.partition_name(id);
            self.drop_move(id, &format!("{name} cannot move: {}", why.trim_end_matches('.')));
        }
    }

    /// Removes the moves that are complete, and elects their preferred leaders.
    fn end_moves(&mut self, ids: &[PartitionId]) {
        let is_complete = |id: &PartitionId| {
            self.image.job_move(*id).is_some_and(|planned| {
                self.image.partition(*id).is_none_or(|now| now.replicas == planned.to)
            })
        };
        let ended = Vec::from_iter(ids.iter().copied().filter(is_complete));
        let misled = |image: &Image| {
            let is_misled = |id: &PartitionId| {
                image.partition(*id).is_some_and(|now| now.leader != now.preferred_leader())
            };
            Vec::from_iter(ended.iter().copied().filter(is_misled))
        };
        self.change_each(misled(&self.image), |change| change.election = Election::Preferred);
        if let (Some(job), unelected @ 1..) = (self.image.job(), misled(&self.image).len() as u32) {
            self.push_job(Job { unelected: job.unelected + unelected, ..Job::clone(job) });
        }
        // The job has not changed a partition that was deleted.
        let deleted = ended.iter().filter(|id| self.image.partition(**id).is_none()).count();
        if let (Some(job), deleted @ 1..) = (self.image.job(), deleted as u32) {
            self.push_job(Job { moves: job.moves.saturating_sub(deleted), ..Job::clone(job) });
        }
        for some in ended.chunks(MOVES_PER_RECORD) {
            self.push(Record::Job(JobRecord::MovesEnded(some.to_vec())));
        }
    }

    /// Cancels the reassignment of a move, if it has one. Returns false if the old replicas lack records, so that the
    /// reassignment must continue.
    fn take_back(&mut self, planned: &Move) -> bool {
        let id = planned.partition;
        if !self.image.partition(id).is_some_and(|partition| partition.is_reassigning()) {
            return true;
        }
        let is_cancelled = self.cancel_reassignment(id).is_ok();
        // A cancellation leaves the replicas in another order, and so with another preferred leader.
        self.change_each(Vec::from_iter(is_cancelled.then_some(id)), |change| {
            let mut replicas = change.next.replicas.clone();
            replicas.sort_by_key(|broker| planned.from.iter().position(|former| former == broker));
            change.set_replicas(replicas);
        });
        is_cancelled
    }

    fn drop_move(&mut self, id: PartitionId, reason: &str) {
        let Some(job) = self.image.job() else { return };
        self.push_job(Job {
            dropped: job.dropped + 1,
            reason: reason.to_owned(),
            ..Job::clone(job)
        });
        self.push(Record::Job(JobRecord::MovesEnded(vec![id])));
    }

    /// An operator has cancelled or replaced the reassignment of a partition, so no job may move it again.
    pub(super) fn release_from_job(&mut self, id: PartitionId) {
        if self.image.job_move(id).is_none() {
            return;
        }
        if self.image.job().is_some_and(|job| job.is_automatic) {
            self.set_paused(true);
        }
        let name = self.image.partition_name(id);
        self.drop_move(id, &format!("another command has changed the move of {name}"));
    }

    fn abandon_job(&mut self, mut reason: String, is_cancelled: bool, now: Timestamp) {
        let image = self.image.clone();
        let Some(job) = image.job() else { return };
        let flying = image.reassigning().filter_map(|(id, _)| image.job_move(id));
        let continuing = Vec::from_iter(flying.filter(|planned| !self.take_back(planned)));
        if let Some(first) = continuing.first() {
            let separator = if reason.is_empty() { "" } else { ". " };
            reason += &format!(
                "{separator}{} move(s) continue without a throttle, for example that of {}: too few \
                 of its former brokers have all records. Start the brokers that are down, or assign \
                 the partition to other brokers with `millrace reassign-partitions --execute \
                 --additional`",
                continuing.len(),
                image.partition_name(first.partition)
            );
        }
        let is_open = |planned: &&Arc<Move>| {
            image.partition(planned.partition).is_some_and(|now| {
                now.replicas != planned.to || now.is_reassigning() || planned.from == planned.to
            })
        };
        let dropped = job.dropped + image.job_moves().filter(is_open).count() as u32;
        let job = Job { dropped, reason, ..Job::clone(job) };
        self.push_outcome(JobOutcome { job, is_cancelled, ended_at: now });
    }

    fn push_job(&mut self, job: Job) {
        self.push(Record::Job(JobRecord::Job(Arc::new(job))));
    }

    fn push_outcome(&mut self, outcome: JobOutcome) {
        self.push(Record::Job(JobRecord::Outcome(Arc::new(outcome))));
    }

    fn set_paused(&mut self, is_paused: bool) {
        if self.image.balancer().is_paused != is_paused {
            let state = BalancerState { is_paused, ..self.image.balancer().clone() };
            self.push(Record::Job(JobRecord::Balancer(state)));
        }
    }

    pub(super) fn set_share(&mut self, id: BrokerId, share: Share) {
        if let Some(broker) = self.image.broker(id).filter(|broker| broker.share != share) {
            self.push(Record::RegisterBroker(Broker { share, ..Broker::clone(broker) }));
        }
    }

    /// Remembers the disk of a broker that is being unregistered, so that the balancer does not take it for a new
    /// broker if its process is started again.
    pub(super) fn retire(&mut self, broker: &Broker) {
        let first = broker.directories.first().filter(|_| self.image.is_release_0_6_finalized());
        let Some(directory) = first else { return };
        let mut state = self.image.balancer().clone();
        state.retired.retain(|earlier| earlier != directory);
        state.retired.push(*directory);
        state.retired.drain(..state.retired.len().saturating_sub(MAX_RETIRED_BROKERS));
        self.push(Record::Job(JobRecord::Balancer(state)));
    }
}
