//! DescribeMoves (key 10005), version 0; Millrace's own. The active controller answers.
//!
//! Gives the recent `Jobs` with the running one last, and the state of the balancer and of each broker. `protocol/src/moves.rs` has the
//! numbers. The `Reason` of a job says what blocks it, or why it ended early.
//!
//! With a `Goal`, the response also has a plan, which AlterMoves can start under its `Title`. A list of two numbers has the
//! values before and after the plan. `Moves` has as many moves as fit into a job, unless the request `OmitsMoves`; the
//! counts cover all. `Obstacle` tells of partitions that the plan leaves out. A plan for which brokers or space are
//! lacking is refused with INVALID_REPLICA_ASSIGNMENT. While a job with the same title is running, the plan is empty.

use std::sync::Arc;

use millrace_config::broker;
use millrace_metadata::decide::check_at_rest;
use millrace_metadata::moves::{state_of, title_of};
use millrace_metadata::{Image, Job, Refusal};
use millrace_model::limits::MAX_JOB_MOVES;
use millrace_model::{BrokerId, DirectoryId, ErrorCode, PartitionId, set_of};
use millrace_placement::{Assignment, BrokerOutcome, Goal, Move, Obstacle, Plan};
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::messages::describe_moves_response::{
    DescribeMovesResponse, DescribedJob, PlannedBroker, PlannedDirectory, PlannedMove, PlannedPlace,
};
use millrace_protocol::moves::{goal, state};

use super::{Context, broker_ids, broker_numbers};
use crate::moves::{marks, planning};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Describes the jobs, and plans for the goal.
pub async fn handle(
    context: &Context,
    request: &DescribeMovesRequest,
) -> Result<DescribeMovesResponse, Refusal> {
    let node = &context.node;
    let image = node.image();
    let mut response = status(context, &image);
    let Some(goal) = goal_of(&image, request)? else { return Ok(response) };
    response.title = title_of(&image, &goal, false);
    if image.job().is_some_and(|job| job.title == response.title) {
        return Ok(response);
    }
    check_at_rest(&image)?;
    // If the broker is only restarting, the plan would have to be taken back afterwards.
    if let Some(id) = image.hosts().find(|id| goal == Goal::Rebalance && !image.is_active(*id)) {
        let why = format!(
            "Broker {id} is down; start it, or remove it with `millrace broker drain {id}`."
        );
        return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, why));
    }
    let (image, plan) = planning::plan(node, goal, false).await?;
    let may_pass = |one: &&Obstacle| {
        matches!(one, Obstacle::NoLeader(_) | Obstacle::Offline(..) | Obstacle::FactorChanged(..))
    };
    if let Some(why) = planning::explain(&image, plan.obstacles.iter().filter(|one| !may_pass(one)))
    {
        return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, format!("{why}.")));
    }
    let listed = if request.omits_moves { 0 } else { MAX_JOB_MOVES };
    Ok(node.host.service.blocking(move || with_plan(response, &image, &plan, listed)).await)
}

/// The response to a request that failed.
pub fn refuse(_request: &DescribeMovesRequest, why: Refusal) -> DescribeMovesResponse {
    let error_code = why.code.code();
    DescribeMovesResponse { error_code, error_message: why.message, ..Default::default() }
}

fn goal_of(image: &Image, request: &DescribeMovesRequest) -> Result<Option<Goal>, Refusal> {
    let mut brokers = broker_ids(&request.brokers);
    brokers.sort_unstable();
    brokers.dedup();
    let topic_id = |name: &str| image.topic_named(name).map(|topic| topic.id);
    Ok(Some(match request.goal {
        goal::NONE => return Ok(None),
        goal::REBALANCE => Goal::Rebalance,
        goal::DRAIN => Goal::Drain(brokers),
        goal::ASSIGN => {
            let known = |name: &String| {
                let why = || format!("Unable to find a topic named {name}.");
                topic_id(name)
                    .ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicOrPartition, why()))
            };
            let mut topics = request.topics.iter().map(known).collect::<Result<Vec<_>, _>>()?;
            topics.sort_unstable();
            let factor = usize::try_from(request.replication_factor).ok();
            if factor == Some(0) {
                let why = "The replication factor must be at least 1.";
                return Err(Refusal::new(ErrorCode::InvalidReplicationFactor, why));
            }
            let partition = Some(request.partition_index).filter(|index| *index >= 0);
            Goal::Assign(Assignment { topics, partition, factor, brokers })
        }
        goal::RESTORE => {
            let mut origins = Vec::from_iter(request.origins.iter().filter_map(|origin| {
                let id =
                    PartitionId { topic: topic_id(&origin.topic)?, index: origin.partition_index };
                Some((id, broker_ids(&origin.replicas)))
            }));
            origins.sort_unstable();
            let has_twice = |ids: &[BrokerId]| set_of(ids).len() < ids.len();
            if let Some((id, _)) = origins.iter().find(|(_, ids)| has_twice(ids)) {
                let why =
                    format!("The former replicas of {} are not valid.", image.partition_name(*id));
                return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, why));
            }
            Goal::Restore(origins)
        }
        other => {
            return Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!("There is no goal {other}."),
            ));
        }
    }))
}

fn status(context: &Context, image: &Image) -> DescribeMovesResponse {
    let node = &context.node;
    let mut jobs = Vec::from_iter(image.job_outcomes().iter().map(|outcome| DescribedJob {
        state: match outcome.job.dropped {
            _ if outcome.is_cancelled => state::CANCELLED,
            0 => state::COMPLETE,
            _ => state::STOPPED,
        },
        ended_time_ms: outcome.ended_at.get(),
        ..described(&outcome.job)
    }));
    jobs.extend(image.job().map(|job| {
        let progress =
            Some(node.moves.progress.lock().clone()).filter(|last| last.job == Some(job.id));
        let obstacle = progress.as_ref().and_then(|progress| progress.obstacle.clone());
        DescribedJob {
            moves_left: image.job_moves().len() as i32,
            bytes_left: signed(progress.as_ref().map_or(job.bytes, |progress| progress.left_bytes)),
            seconds_left: progress.and_then(|progress| progress.left_seconds).map_or(-1, signed),
            reason: obstacle.unwrap_or_else(|| job.reason.clone()),
            ..described(job)
        }
    }));
    let config = node.config();
    let mode: &str = config.settings.get(broker::MILLRACE_BALANCER_MODE);
    DescribeMovesResponse {
        error_message: None,
        jobs,
        brokers: Vec::from_iter(image.brokers().map(|broker| PlannedBroker {
            broker_id: broker.id.get(),
            state: state_of(image, broker.id, false).name().to_owned(),
            ..Default::default()
        })),
        balancer_mode: mode.to_owned(),
        is_paused: image.balancer().is_paused,
        balancer_note: node.moves.balancer_note.lock().clone().unwrap_or_default(),
        disk_percent: marks::limit_percent(node).cast_signed(),
        ..Default::default()
    }
}

fn described(job: &Job) -> DescribedJob {
    DescribedJob {
        job_id: job.id,
        title: job.title.clone(),
        is_automatic: job.is_automatic,
        throttle: job.pace.throttle.map_or(-1, signed),
        moves: job.moves.cast_signed(),
        moves_dropped: job.dropped.cast_signed(),
        unelected: job.unelected.cast_signed(),
        bytes: signed(job.bytes),
        reason: job.reason.clone(),
        ..Default::default()
    }
}

fn with_plan(
    status: DescribeMovesResponse,
    image: &Arc<Image>,
    plan: &Plan,
    listed: usize,
) -> DescribeMovesResponse {
    let directories = Vec::from_iter(plan.brokers.iter().flat_map(|broker| &broker.directories));
    let place = |&(broker, id): &(BrokerId, DirectoryId)| PlannedPlace {
        broker_id: broker.get(),
        directory_id: id.0,
        path: directories
            .iter()
            .find(|one| one.id == id)
            .map(|one| one.path.clone())
            .unwrap_or_default(),
        ..Default::default()
    };
    let planned = |one: &Move| PlannedMove {
        topic: image
            .topic(one.partition.topic)
            .map(|topic| topic.name.to_string())
            .unwrap_or_default(),
        topic_id: one.partition.topic.0,
        partition_index: one.partition.index,
        before: broker_numbers(&one.from),
        after: broker_numbers(&one.to),
        directories: one.directories.iter().map(place).collect(),
        bytes: signed(one.bytes),
        is_urgent: one.is_urgent,
        ..Default::default()
    };
    DescribeMovesResponse {
        brokers: plan.brokers.iter().map(planned_broker).collect(),
        moves: plan.moves.iter().take(listed).map(planned).collect(),
        move_count: plan.moves.len() as i32,
        copies: plan.moves.iter().map(Move::copies).sum::<usize>() as i32,
        copied_bytes: signed(plan.moves.iter().map(Move::copied_bytes).sum()),
        widened: plan.widened as i32,
        narrowed: plan.narrowed as i32,
        obstacle: planning::explain(image, plan.obstacles.iter()).unwrap_or_default(),
        ..status
    }
}

fn planned_broker(broker: &BrokerOutcome) -> PlannedBroker {
    let loads = [broker.before, broker.after];
    let directories = broker.directories.iter().map(|directory| PlannedDirectory {
        path: directory.path.clone(),
        total_bytes: signed(directory.total),
        used_bytes: [directory.used_before, directory.used_after].map(signed).into(),
        ..Default::default()
    });
    PlannedBroker {
        broker_id: broker.id.get(),
        rack: broker.rack.clone(),
        state: broker.state.name().to_owned(),
        replicas: loads.map(|load| signed(load.replicas)).into(),
        leaders: loads.map(|load| signed(load.leaders)).into(),
        bytes: loads.map(|load| signed(load.bytes)).into(),
        lacks_room: broker.lacks_room,
        directories: directories.collect(),
        ..Default::default()
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
