//! The running job, the outcomes of the last jobs, and the state of the balancer.

use std::sync::Arc;

use imbl::OrdMap;
use millrace_model::PartitionId;
use millrace_model::limits::{MAX_JOB_OUTCOMES, MOVES_PER_RECORD};
use millrace_placement::Move;

use super::Image;
use crate::job::{BalancerState, Job, JobOutcome, JobRecord};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Jobs {
    pub running: Option<Arc<Job>>,
    /// The moves of the running job that have not ended.
    moves: OrdMap<PartitionId, Arc<Move>>,
    /// The newest is last.
    outcomes: Arc<Vec<Arc<JobOutcome>>>,
    balancer: Arc<BalancerState>,
}

impl Jobs {
    pub fn write(&mut self, record: &JobRecord) -> Result<(), String> {
        let running = self.running.as_ref().map(|job| job.id);
        match record {
            JobRecord::Job(job) if running.is_some_and(|id| id != job.id) => {
                return Err("another job is running".to_owned());
            }
            JobRecord::Job(job) => self.running = Some(job.clone()),
            JobRecord::Moves(_) | JobRecord::MovesEnded(_) if running.is_none() => {
                return Err("no job is running".to_owned());
            }
            JobRecord::Moves(moves) => {
                self.moves.extend(moves.iter().map(|one| (one.partition, one.clone())));
            }
            JobRecord::MovesEnded(ids) => ids.iter().for_each(|id| drop(self.moves.remove(id))),
            JobRecord::Outcome(outcome) => {
                if running == Some(outcome.job.id) {
                    self.running = None;
                    self.moves.clear();
                }
                let outcomes = Arc::make_mut(&mut self.outcomes);
                outcomes.push(outcome.clone());
                outcomes.drain(..outcomes.len().saturating_sub(MAX_JOB_OUTCOMES));
            }
            JobRecord::Balancer(state) => self.balancer = Arc::new(state.clone()),
        }
        Ok(())
    }

    /// The records that rebuild this state. A cluster that has never had a job has none.
    pub fn records(&self) -> impl Iterator<Item = JobRecord> {
        let balancer = Some(BalancerState::clone(&self.balancer));
        let balancer = balancer.filter(|state| *state != BalancerState::default());
        let moves = Vec::from_iter(self.moves.values().cloned());
        let moves = moves.chunks(MOVES_PER_RECORD).map(|some| JobRecord::Moves(some.to_vec()));
        let mut records = Vec::from_iter(balancer.map(JobRecord::Balancer));
        records.extend(self.outcomes.iter().cloned().map(JobRecord::Outcome));
        records.extend(self.running.clone().map(JobRecord::Job));
        records.extend(moves);
        records.into_iter()
    }
}

impl Image {
    /// The running job.
    pub fn job(&self) -> Option<&Arc<Job>> {
        self.jobs.running.as_ref()
    }

    /// The moves of the running job that have not ended, by partition.
    pub fn job_moves(&self) -> impl ExactSizeIterator<Item = &Arc<Move>> {
        self.jobs.moves.values()
    }

    /// The move that the running job has for a partition, until that move has ended.
    pub fn job_move(&self, id: PartitionId) -> Option<&Arc<Move>> {
        self.jobs.moves.get(&id)
    }

    /// The outcomes of the last jobs; the newest is last.
    pub fn job_outcomes(&self) -> &[Arc<JobOutcome>] {
        &self.jobs.outcomes
    }

    /// What the balancer remembers.
    pub fn balancer(&self) -> &BalancerState {
        &self.jobs.balancer
    }

    /// A partition that is being reassigned, but not by the running job.
    pub fn manual_reassignment(&self) -> Option<PartitionId> {
        self.reassigning().map(|(id, _)| id).find(|id| self.job_move(*id).is_none())
    }

    /// A partition as operators name it, such as `orders-3`.
    pub fn partition_name(&self, id: PartitionId) -> String {
        self.topic(id.topic)
            .map_or_else(|| id.to_string(), |one| format!("{}-{}", one.name, id.index))
    }
}
