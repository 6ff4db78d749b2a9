//! Carries moves out in batches. However it ends, no move goes on that can be cancelled, and no throttle stays: a move without
//! its throttle would take the whole network, and a forgotten throttle slows the next recovery.

mod meter;
mod throttle;

use std::time::{Duration, Instant};

use millrace_client::admin::partitions::ElectionType;
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_command_support::failure::Failure;
use millrace_command_support::moves::layout::Move;
use millrace_command_support::moves::survey;
use millrace_command_support::stop::Stop;
use millrace_host::Backoff;
use millrace_model::{BrokerId, ErrorCode};

use self::meter::Meter;
pub use self::throttle::ignore_gone;
use super::journal::{Journal, Resource};
use crate::admin::{join, partition_name};

/// The pauses between two looks at the running moves.
const LOOKS: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_millis(500));

/// For so long, a broker that shows no trace of a move may just be behind the controller.
const LAG_LIMIT: Duration = Duration::from_secs(10);

/// How many partitions move at a time, unless they are small.
const DEFAULT_BATCH: usize = 50;

/// The lists of this many throttled replicas fit into the 32 KiB of a setting.
const MAX_THROTTLED_BATCH: u16 = 500;

/// A move up to this size takes its time for requests, not for copying. So such moves go
/// [`MAX_THROTTLED_BATCH`] at a time.
const SMALL_MOVE_BYTES: u64 = 128 << 10;

/// How many moves that copy nothing go at a time without a throttle. They wake no dormant replica.
const MAX_EMPTY_BATCH: usize = 5_000;

/// A look at thousands of moves costs the cluster much of what the moves do. So the command first
/// watches this many of them, at the first pause and for a limited time.
const SAMPLE: usize = 64;
const SAMPLE_LIMIT: Duration = Duration::from_secs(3);

/// How fast partitions move.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct Pace {
    /// Limit the bytes per second that each broker sends and receives for the moves, for example
    /// 50000000 or 50M
    #[arg(long, value_name = "BYTES/S", value_parser = parse_rate)]
    throttle: Option<u64>,
    /// How many partitions move at a time [default: 50, and more if they are small]
    #[arg(long, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_THROTTLED_BATCH)))]
    batch: Option<u16>,
}

impl Pace {
    /// How many of `moves`, which are sorted by their copied bytes, go into the next batch.
    fn next_batch(self, moves: &[Move]) -> usize {
        let up_to = |bytes| moves.partition_point(|planned| planned.copied_bytes() <= bytes);
        let small = up_to(SMALL_MOVE_BYTES).min(MAX_THROTTLED_BATCH.into());
        let empty = if self.throttle.is_none() { up_to(0).min(MAX_EMPTY_BATCH) } else { 0 };
        self.batch.map_or_else(|| DEFAULT_BATCH.max(small).max(empty), usize::from).min(moves.len())
    }
}

/// Carries out `moves` until they have ended, or a signal has come. Returns those whose first replica cannot lead now.
pub async fn run(
    cluster: &ClusterClient,
    journal: &mut Journal,
    mut moves: Vec<Move>,
    pace: Pace,
    stop: &Stop,
) -> Result<Vec<Move>, Failure> {
    let mut unelected = Vec::new();
    // Partitions of similar size end at similar times.
    moves.sort_by_key(Move::copied_bytes);
    let batches = async {
        let mut meter = Meter::of(&moves);
        let mut waiting = &moves[..];
        while let Some(batch @ [_, ..]) = waiting.split_off(..pace.next_batch(waiting)) {
            journal.begin(batch)?;
            if let Some(rate) = pace.throttle {
                throttle::set(cluster, journal, batch, rate).await?;
            }
            start(cluster, batch).await?;
            if batch.len() > usize::from(MAX_THROTTLED_BATCH) {
                Box::pin(wait_for_sample(cluster, batch)).await;
            }
            let misled = wait(cluster, batch, &mut meter).await?;
            if !misled.is_empty() {
                // A replica that cannot lead now becomes the leader when the controller next balances.
                let elect = || cluster.elect_leaders(ElectionType::Preferred, Some(misled.clone()));
                let results = cluster.retry("elections", elect).await?;
                let refusal = Some(ErrorCode::PreferredLeaderNotAvailable);
                let is_refused = |planned: &&Move| matches!(results.get(&planned.partition), Some(Err(why)) if why.code() == refusal);
                unelected.extend(batch.iter().filter(is_refused).cloned());
            }
            throttle::clear(cluster, journal, |resource| matches!(resource, Resource::Topic(_)))
                .await?;
        }
        Ok::<(), Failure>(())
    };
    let outcome = stop.or(Box::pin(batches)).await;
    match (outcome, clean_up(cluster, journal).await) {
        (Err(first), Err(second)) if first.message != second.message => {
            Err(Failure::new(format!("{first}\n{second}")))
        }
        (outcome, cleaned) => outcome.and(cleaned).map(|()| unelected),
    }
}

/// Cancels the moves and removes the throttle that the journal names.
pub async fn clean_up(cluster: &ClusterClient, journal: &mut Journal) -> Result<(), Failure> {
    if journal.notes.moving.is_empty() && journal.notes.throttled.is_empty() {
        return Ok(());
    }
    let cancelled = cluster.retry("the end of the moves", || cancel(cluster, journal)).await;
    let cleared = throttle::clear(cluster, journal, |_| true).await;
    let refused = cancelled.and_then(|refused| cleared.map(|()| refused)).map_err(|error| {
        Failure::new(format!(
            "Cannot cancel the moves and remove their throttle ({error}); run the command again."
        ))
    })?;
    if let [(name, former), others @ ..] = &refused[..] {
        return Err(Failure::new(format!(
            "The move of {} continues without a throttle, as do {} other(s): too few of its former \
             brokers ({}) have all records. Start the brokers that are down, or assign the \
             partition to other brokers with `millrace reassign-partitions --execute \
             --additional`; then run the command again.",
            partition_name(name),
            others.len(),
            join(former, ",")
        )));
    }
    journal.notes.moving.clear();
    journal.save()
}

async fn start(cluster: &ClusterClient, batch: &[Move]) -> Result<(), Failure> {
    let targets =
        Vec::from_iter(batch.iter().map(|planned| (&planned.partition, Some(&planned.to[..]))));
    let results =
        cluster.retry("the moves", || cluster.alter_reassignments(&targets, false)).await?;
    results.into_iter().try_for_each(|(partition, result)| {
        let name = partition_name(&partition);
        result
            .or_else(ignore_gone)
            .map_err(|why| Failure::new(format!("Cannot move {name}: {why}")))
    })
}

/// Waits until some moves of a batch have ended. [`wait`] deals with whatever keeps them from that.
async fn wait_for_sample(cluster: &ClusterClient, batch: &[Move]) {
    let mut sample = Vec::from_iter(batch.iter().step_by(batch.len().div_ceil(SAMPLE)));
    let began = Instant::now();
    while !sample.is_empty() && began.elapsed() < SAMPLE_LIMIT {
        tokio::time::sleep(LOOKS.peek()).await;
        let topics = sample.iter().map(|planned| planned.partition.0.as_str()).collect();
        let Ok(layout) = survey::places(cluster, Some(topics)).await else { return };
        sample.retain(|planned| {
            layout.partitions.get(&planned.partition).is_some_and(|now| now.replicas != planned.to)
        });
    }
}

/// Waits until all moves have ended. Returns the partitions that their first replica did not lead then.
async fn wait(
    cluster: &ClusterClient,
    batch: &[Move],
    meter: &mut Meter,
) -> Result<Vec<TopicPartition>, Failure> {
    let mut misled = Vec::new();
    let mut running = Vec::from_iter(batch);
    let mut backoff = LOOKS;
    let mut seen_at = Instant::now();
    while !running.is_empty() {
        backoff.pause().await;
        let topics = || Some(running.iter().map(|planned| planned.partition.0.as_str()).collect());
        let layout = cluster.retry("the moves", || survey::places(cluster, topics())).await?;
        let replicas =
            |planned: &Move| layout.partitions.get(&planned.partition).map(|now| &now.replicas);
        for ended in
            running.extract_if(.., |planned| replicas(planned).is_none_or(|now| *now == planned.to))
        {
            meter.count(ended);
            let now = layout.partitions.get(&ended.partition);
            if now.is_some_and(|now| now.leader != ended.to.first().copied()) {
                misled.push(ended.partition.clone());
            }
        }
        // While a partition moves, its replicas begin with the target.
        match running
            .iter()
            .find(|planned| replicas(planned).is_some_and(|now| !now.starts_with(&planned.to)))
        {
            None => seen_at = Instant::now(),
            Some(_) if seen_at.elapsed() < LAG_LIMIT => {}
            Some(Move { partition, to, .. }) => {
                let name = partition_name(partition);
                let to = join(to, ",");
                return Err(Failure::new(format!(
                    "Another command has changed the move of {name} to {to}; run this command \
                     again."
                )));
            }
        }
        meter
            .show(cluster, &running, running.iter().find_map(|planned| layout.obstacle(planned)))
            .await;
    }
    Ok(misled)
}

/// Returns the moves that the controller refuses to take back, with their former replicas.
async fn cancel(
    cluster: &ClusterClient,
    journal: &Journal,
) -> Result<Vec<(TopicPartition, Vec<BrokerId>)>, ClientError> {
    let origins = journal.notes.moving.iter();
    let mut origins = Vec::from_iter(origins.map(|origin| {
        ((origin.topic.clone(), origin.partition), survey::brokers(&origin.replicas))
    }));
    let cancels = Vec::from_iter(origins.iter().map(|(name, _)| (name, None)));
    let results = match cluster.alter_reassignments(&cancels, true).await {
        // Without the right to cancel moves, the command cannot have begun any.
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            return Ok(Vec::new());
        }
        results => results?,
    };
    let is_refusal =
        |error: &ClientError| error.code() == Some(ErrorCode::InvalidReplicaAssignment);
    let is_refused =
        |name: &TopicPartition| matches!(results.get(name), Some(Err(error)) if is_refusal(error));
    let refused = Vec::from_iter(origins.extract_if(.., |(name, _)| is_refused(name)));
    // A cancel leaves the replicas in another order, and so with another preferred leader.
    origins.retain(|(name, _)| results.get(name).is_some_and(Result::is_ok));
    let orders = Vec::from_iter(origins.iter().map(|(name, from)| (name, Some(&from[..]))));
    cluster.alter_reassignments(&orders, false).await?;
    let errors = results.into_values().filter_map(Result::err);
    errors
        .filter(|error| {
            error.code() != Some(ErrorCode::NoReassignmentInProgress) && !is_refusal(error)
        })
        .try_for_each(ignore_gone)?;
    Ok(refused)
}

fn parse_rate(text: &str) -> Result<u64, &'static str> {
    let units = [("K", 10), ("M", 20), ("G", 30), ("", 0)];
    let rate = units.into_iter().find_map(|(unit, shift)| {
        text.to_uppercase().strip_suffix(unit)?.parse::<i64>().ok()?.checked_mul(1 << shift)
    });
    let positive = rate.filter(|rate| *rate > 0).map(i64::unsigned_abs);
    positive
        .ok_or("expected bytes per second above 0, optionally with K, M or G for powers of 1024")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of the batches for so many moves of so many bytes.
    fn batches(pace: Pace, counts: &[(usize, u64)]) -> Vec<usize> {
        let planned = |bytes| Move {
            partition: ("t".to_owned(), 0),
            from: vec![BrokerId(1)],
            to: vec![BrokerId(2)],
            bytes,
        };
        let moves = counts.iter().flat_map(|(count, bytes)| vec![planned(*bytes); *count]);
        let moves = Vec::from_iter(moves);
        let mut waiting = &moves[..];
        let sizes = std::iter::from_fn(|| waiting.split_off(..pace.next_batch(waiting)));
        sizes.map(<[Move]>::len).take_while(|size| *size > 0).collect()
    }

    #[test]
    fn small_partitions_move_in_larger_batches() {
        let usual = Pace { throttle: None, batch: None };
        let large = SMALL_MOVE_BYTES + 1;
        assert_eq!(
            batches(usual, &[(6_000, 0), (700, 9), (60, large)]),
            [5_000, 1_000, 500, 200, 50, 10]
        );
        assert_eq!(batches(usual, &[(10, 0), (60, large)]), [50, 20]);
        assert_eq!(batches(Pace { throttle: Some(1), ..usual }, &[(1_100, 0)]), [500, 500, 100]);
        assert_eq!(batches(Pace { batch: Some(2), ..usual }, &[(5, 0)]), [2, 2, 1]);
    }

    #[test]
    fn a_rate_may_have_a_unit() {
        assert_eq!(["7", "2k", "50M"].map(super::parse_rate), [Ok(7), Ok(2048), Ok(50 << 20)]);
        for wrong in ["", "0", "-1", "M", "1.5G", "9999999999999G"] {
            assert!(super::parse_rate(wrong).is_err(), "{wrong}");
        }
    }
}
