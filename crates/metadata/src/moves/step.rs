//! Chooses the next step of the running job. Where each move stands follows from the image and the reports, so a new
//! controller continues where the former one stopped.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_model::limits::MAX_LISTED_PARTITIONS;
use millrace_model::{BrokerId, DirectoryId, PartitionId};
use millrace_placement::{Move, Obstacle};

use super::leader_turns::LeaderTurns;
use super::reports::Reports;
use super::room::Rooms;
use crate::balancer_rules::interruption;
use crate::decide::JobStep;
use crate::image::{Image, Topic};
use crate::job::Pace;
use crate::partition::SharedState;

/// The moves in flight have this weight together. A large move weighs 100, so 50 of those run at a time.
const WINDOW: usize = 5_000;

/// A move up to this size takes its time for requests, not for copying.
const SMALL_MOVE_BYTES: u64 = 128 << 10;

/// A replica that its broker is to move to another directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Relocation {
    /// The broker.
    pub broker: BrokerId,
    /// The partition.
    pub partition: PartitionId,
    /// The new directory.
    pub directory: DirectoryId,
}

/// What to do next, and how far the job is.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The changes of the metadata.
    pub step: JobStep,
    /// The moves between directories that brokers are to begin.
    pub relocations: Vec<Relocation>,
    /// The number of the job's moves that are in flight and not blocked, those that begin now included.
    pub moving: usize,
    /// The time until the last move has its turn to change the leader.
    pub left_turns: Duration,
    /// The bytes that the job has yet to copy.
    pub left_bytes: u64,
    /// Why the first of the blocked moves cannot begin or end.
    pub obstacle: Option<String>,
}

/// Where a move stands.
enum Stage {
    Waiting,
    /// The move is in flight, and has these bytes left.
    Copying(u64),
    Complete,
    Failed(String),
}

/// A move that has yet to begin its next stage.
struct WaitingMove<'a> {
    planned: &'a Move,
    now: &'a SharedState,
    /// The topic whose turn the move needs.
    paced: Option<&'a Topic>,
}

/// `requested` has the moves between directories that this controller has already asked for. The moves that begin take
/// their `turns`.
pub fn next_step(
    image: &Image,
    reports: &Reports,
    requested: &BTreeSet<Relocation>,
    turns: &mut LeaderTurns,
) -> Survey {
    let mut rooms = Rooms::of(image, reports);
    let mut survey = Survey::default();
    survey.step.stopped = rooms.overflowing(image);
    let Some(job) = image.job() else { return survey };
    survey.step.job = Some(job.id);
    let mut waiting = Vec::new();
    // The moves that lack only the election of their preferred leader, and have had no turn.
    let mut electing = Vec::new();
    let mut weight = 0;
    for planned in image.job_moves() {
        let id = planned.partition;
        let partition = image.partition(id);
        let paced = partition.and_then(|now| topic_of_turn(image, planned, now, job.pace));
        match partition
            .map_or(Stage::Complete, |now| stage(planned, now, reports, requested, image))
        {
            Stage::Complete => match paced {
                Some(topic) if planned.from == planned.to => electing.push((id, topic)),
                _ if survey.step.ended.len() < MAX_LISTED_PARTITIONS => survey.step.ended.push(id),
                _ => {}
            },
            Stage::Failed(reason) => survey.step.stopped.push((id, reason)),
            Stage::Copying(left) => {
                survey.left_bytes = survey.left_bytes.saturating_add(left);
                weight += weight_of(planned, job.pace);
                match partition.and_then(|now| obstacle(image, planned, now)) {
                    Some(why) => drop(survey.obstacle.get_or_insert(why)),
                    None => survey.moving += 1,
                }
            }
            Stage::Waiting => {
                survey.left_bytes = survey.left_bytes.saturating_add(planned.copied_bytes());
                let paced =
                    paced.filter(|_| partition.is_some_and(|now| now.target() != planned.to));
                waiting.extend(partition.map(|now| WaitingMove { planned, now, paced }));
            }
        }
    }
    let topics = waiting.iter().filter_map(|one| one.paced);
    survey.left_turns = turns.wait_of(topics.chain(electing.iter().map(|(_, topic)| *topic)));
    if let Some(why) = interruption(image).filter(|_| job.is_automatic && !waiting.is_empty()) {
        survey.obstacle = Some(why);
        return survey;
    }
    for WaitingMove { planned, now, paced } in in_order(waiting) {
        if paced.is_some_and(|topic| !turns.is_free(topic)) {
            continue;
        }
        if weight + weight_of(planned, job.pace) > window(job.pace) {
            break;
        }
        match begin(image, planned, now, &mut rooms, &mut survey) {
            Ok(()) => {
                weight += weight_of(planned, job.pace);
                if let Some(topic) = paced {
                    turns.take(topic);
                }
            }
            Err(why) => drop(survey.obstacle.get_or_insert(why)),
        }
    }
    for (id, topic) in electing {
        if survey.step.ended.len() < MAX_LISTED_PARTITIONS && turns.is_free(topic) {
            turns.take(topic);
            survey.step.ended.push(id);
        }
    }
    survey
}

/// Small moves come before large ones. But the turns go to the large ones first, which then copy while the others have theirs.
fn in_order(mut waiting: Vec<WaitingMove<'_>>) -> Vec<WaitingMove<'_>> {
    waiting.sort_by_key(|WaitingMove { planned, paced, .. }| {
        let bytes = i128::from(planned.copied_bytes());
        (!planned.is_urgent, if paced.is_some() { -bytes } else { bytes })
    });
    waiting
}

/// The topic whose turn a move needs, because the move will change the leader. A repair does not wait.
fn topic_of_turn<'a>(
    image: &'a Image,
    planned: &Move,
    now: &SharedState,
    pace: Pace,
) -> Option<&'a Topic> {
    let is_repair = || planned.is_urgent || !planned.from.iter().all(|id| image.is_active(*id));
    if pace.throttle.is_some() || now.leader.as_ref() == planned.to.first() || is_repair() {
        return None;
    }
    image.topic(planned.partition.topic).map(|topic| &**topic)
}

fn window(pace: Pace) -> usize {
    pace.batch.map_or(WINDOW, usize::from)
}

fn weight_of(planned: &Move, pace: Pace) -> usize {
    match planned.copied_bytes() {
        _ if pace.batch.is_some() => 1,
        0 => 1,
        1..=SMALL_MOVE_BYTES => 10,
        _ => 100,
    }
}

/// A move first reassigns its partition, and then changes the directories of the replicas that stay.
fn stage(
    planned: &Move,
    now: &SharedState,
    reports: &Reports,
    requested: &BTreeSet<Relocation>,
    image: &Image,
) -> Stage {
    let id = planned.partition;
    if now.target() != planned.to {
        return Stage::Waiting;
    }
    if now.is_reassigning() {
        let size = reports.size(id, &now.replicas);
        let copied = |broker| reports.replica(broker, id).map_or(0, |replica| replica.bytes);
        return Stage::Copying(
            planned.added().map(|broker| size.saturating_sub(copied(broker))).sum(),
        );
    }
    let Some(next) = next_relocation(planned, now) else { return Stage::Complete };
    let Relocation { broker, directory, .. } = next;
    match (reports.future(broker, id), reports.replica(broker, id)) {
        (Some(future), _) => Stage::Copying(future.missing_bytes),
        // The broker has yet to tell the controller.
        (None, Some(replica)) if replica.directory == directory => Stage::Copying(0),
        (None, Some(_)) if requested.contains(&next) => Stage::Failed(format!(
            "broker {broker} could not move {} to another directory; its log has the reason",
            image.partition_name(id)
        )),
        (None, _) => Stage::Waiting,
    }
}

fn next_relocation(planned: &Move, now: &SharedState) -> Option<Relocation> {
    let mut open =
        planned.relocated().filter(|(broker, wanted)| now.directory(*broker) != Some(*wanted));
    open.next().map(|(broker, directory)| Relocation {
        broker,
        partition: planned.partition,
        directory,
    })
}

/// Why a reassignment cannot end. A move between directories needs only its own broker.
fn obstacle(image: &Image, planned: &Move, now: &SharedState) -> Option<String> {
    if now.replicas == planned.to && !now.is_reassigning() {
        return None;
    }
    let is_offline = |broker: &&BrokerId| {
        !image.is_active(**broker)
            || (now.replicas.contains(broker) && !image.serves(**broker, now))
    };
    let name = || image.partition_name(planned.partition);
    match now.leader {
        None => Some(Obstacle::NoLeader(planned.partition).explain(&name())),
        Some(_) if planned.copies() == 0 && planned.to.len() == planned.from.len() => None,
        Some(_) => planned.to.iter().find(is_offline).map(|broker| {
            format!(
                "{} needs broker {broker}, which is down or has a failed disk; bring that broker \
                 back, or cancel the job and then drain the broker",
                name()
            )
        }),
    }
}

/// Begins the next stage of a waiting move, or says why that is not possible now.
fn begin(
    image: &Image,
    planned: &Move,
    now: &SharedState,
    rooms: &mut Rooms<'_>,
    survey: &mut Survey,
) -> Result<(), String> {
    obstacle(image, planned, now).map_or(Ok(()), Err)?;
    let named = |why: String| format!("{} {why}", image.partition_name(planned.partition));
    if let Some(next) = next_relocation(planned, now).filter(|_| now.replicas == planned.to) {
        rooms.reserve(next.broker, Some(next.directory), planned.bytes).map_err(named)?;
        survey.relocations.push(next);
    } else {
        for broker in planned.to.iter().copied().filter(|broker| !now.replicas.contains(broker)) {
            if image.is_cordoned(broker) {
                return Err(named(format!("needs broker {broker}, which is cordoned")));
            }
            rooms.reserve(broker, planned.directory_on(broker), planned.bytes).map_err(named)?;
        }
        survey.step.started.push(planned.partition);
    }
    survey.moving += 1;
    Ok(())
}
