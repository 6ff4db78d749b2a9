//! Findings on the records of the topics: lag, open transactions, producers that still write, different
//! histories, and old records that only the source has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_client::TopicPartition;
use millrace_command_support::mirror_notes::{BusyTopic, Level, State};
use millrace_command_support::txn_diagnosis::span;
use millrace_model::{Planted, map_of, set_of};
use tokio::time::Instant;

use super::{Goal, Inspected, Inspection};
use crate::core::topic_settings::{self, RETENTION};
use crate::error::Result;
use crate::limits::{BUSY_MS, CONCURRENCY, HANGING_TRANSACTION_MS, LONG_TRANSACTION_MS};
use crate::mirror::{Mirror, Topic, partitions_of};
use crate::side::{Bound, LedPartition, for_each};
use crate::verify::verify;
use crate::wording::{listed, percent};

/// Streams deletes the records of these topics once it has read them, in place of a retention.
const REPARTITION: &str = "-repartition";

/// The offsets of one partition in both clusters.
pub struct Partition {
    /// The topic's place in [`Inspected::mirrors`].
    topic: usize,
    pub here: LedPartition,
    pub there: LedPartition,
    pub(super) start: i64,
    /// The high watermark here.
    pub end: i64,
    pub source_start: i64,
    source_stable: i64,
    pub source_end: i64,
}

/// What earlier looks have seen.
#[derive(Default)]
pub struct Watch {
    /// By the partitions' names here.
    partitions: BTreeMap<TopicPartition, Watched>,
    /// When each topic was last seen to receive records at the source.
    grew_ms: BTreeMap<String, i64>,
    /// The first lag that was seen, and when.
    first_lag: Option<(i64, Instant)>,
}

struct Watched {
    /// The source's end and last stable offset at the first look.
    first_end: i64,
    first_stable: i64,
    /// The source's leader and end at the last look, and since when they are known to be so.
    leader: LedPartition,
    source_end: i64,
    since: Instant,
    /// Whether that look saw a change.
    has_changed: bool,
    /// The source's leader and the end here when the logs were found to agree.
    compared: Option<(LedPartition, i64)>,
}

impl Partition {
    /// The bound of the source's logs that a goal waits for.
    pub fn end_bound(goal: Goal<'_>) -> Bound {
        if Planted::PromotedByHighWatermark.is_here() {
            return Bound::HighWatermark;
        }
        match goal {
            Goal::Promotion(_) | Goal::Groups(_) => Bound::End,
            Goal::Following | Goal::CaughtUp | Goal::Rehearsal => Bound::HighWatermark,
        }
    }
}

impl Inspection<'_> {
    /// Fills `found.partitions`, and adds the findings on their records.
    pub(super) async fn inspect_records(&mut self, found: &mut Inspected) -> Result<()> {
        let clock = &self.mirror.host().clock;
        let asked = clock.now();
        self.read_partitions(found).await;
        self.watch.note(&found.partitions, clock.now(), clock.wall().get());
        // A partition is noted as stale before its records are appended, so the notes are read last.
        drop(self.mirror.journal.read().await?);
        let behind = self.inspect_lag(found).await;
        self.inspect_notes(found, &behind).await;
        self.inspect_transactions(found, &behind).await;
        if let Goal::Promotion(quiet) = self.goal {
            self.inspect_quiet(found, asked, quiet);
        }
        if !matches!(self.goal, Goal::Following | Goal::Groups(_)) {
            self.compare_logs(found).await;
        }
        if self.goal == Goal::Rehearsal {
            let leaders = Vec::from_iter(found.partitions.iter().map(|one| one.there.clone()));
            let confirmed = self.mirror.source.confirm(&leaders).await;
            found.take(confirmed);
        }
        Ok(())
    }

    async fn read_partitions(&self, found: &mut Inspected) {
        let Mirror { source, here, .. } = self.mirror;
        let mut error = None;
        let mut numbers = Vec::new();
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for (number, topic) in found.mirrors.iter().enumerate() {
            for index in 0..topic.partitions {
                match (here.place(&topic.name, index), source.place(&topic.source_name, index)) {
                    (Ok(own), Ok(origin)) => {
                        numbers.push(number);
                        ours.push(own);
                        theirs.push(origin);
                    }
                    (Err(lacking), _) | (_, Err(lacking)) => error = Some(lacking),
                }
            }
        }
        // Our starts follow those of the source, so they are read first. Our ends are read last.
        let mut read = Vec::new();
        for (side, places, bound) in [
            (here, &ours, Bound::Start),
            (source, &theirs, Bound::Start),
            (source, &theirs, Partition::end_bound(self.goal)),
            (source, &theirs, Bound::LastStable),
            (here, &ours, Bound::HighWatermark),
        ] {
            let (offsets, failure) = side.offsets(places, bound).await;
            let unanswered = places.iter().find(|place| !offsets.contains_key(&place.key()));
            error = error.or(failure).or_else(|| unanswered.map(|place| side.no_answer(place)));
            read.push(offsets);
        }
        let partitions = numbers.into_iter().zip(ours).zip(theirs).filter_map(|places| {
            let ((topic, here), there) = places;
            Some(Partition {
                topic,
                start: *read[0].get(&here.key())?,
                source_start: *read[1].get(&there.key())?,
                source_end: *read[2].get(&there.key())?,
                source_stable: *read[3].get(&there.key())?,
                end: *read[4].get(&here.key())?,
                here,
                there,
            })
        });
        found.partitions = partitions.collect();
        found.take(error.map_or(Ok(()), Err));
    }

    /// Adds one finding on all partitions that are behind the goal, and returns their places.
    async fn inspect_lag(&mut self, found: &mut Inspected) -> BTreeSet<usize> {
        let journal = &self.mirror.journal;
        let notes = journal.known().await;
        let mut behind = BTreeSet::new();
        let mut lag = 0;
        let mut total = 0;
        for (place, one) in found.partitions.iter().enumerate() {
            let follows = || {
                let note = notes.partition(one.here.id, one.here.index);
                note.is_some_and(|note| note.state == State::Following)
            };
            let goal = match self.goal {
                Goal::CaughtUp => self.watch.partitions[&one.here.key()].first_end,
                Goal::Rehearsal => self.watch.partitions[&one.here.key()].first_stable,
                Goal::Groups(_) => one.end,
                Goal::Following if follows() => one.end,
                Goal::Following | Goal::Promotion(_) => one.source_end,
            };
            total += (goal - one.source_start).max(0);
            if one.end < goal {
                lag += (goal - one.end.max(one.source_start)).max(0);
                behind.insert(place);
            }
        }
        if !behind.is_empty() {
            let topics = set_of(behind.iter().map(|place| &found.partitions[*place].here.topic));
            let left_ms = self.watch.time_left_ms(lag, self.mirror.host().clock.now());
            let problem = format!(
                "{} % copied, {lag} records to go{} ({})",
                percent(lag, total),
                left_ms.map(|ms| format!(", about {} left", span(ms))).unwrap_or_default(),
                listed(topics)
            );
            found.add(Level::Pending, problem, "");
        }
        behind
    }

    /// Adds what the processes have noted of each topic, and lists the topics that receive records.
    async fn inspect_notes(&self, found: &mut Inspected, behind: &BTreeSet<usize>) {
        let journal = &self.mirror.journal;
        let notes = journal.known().await;
        let now_ms = self.mirror.host().clock.wall().get();
        let behind = set_of(behind.iter().map(|place| found.partitions[*place].topic));
        let has_processes = notes.processes(journal.read_at()) > 0;
        let mut held_up = BTreeMap::new();
        for (number, topic) in found.mirrors.clone().iter().enumerate() {
            let name = &topic.name;
            let status = notes.status(topic.id, journal.read_at());
            if status.is_stale {
                found.add_cured_by_copy(
                    topic,
                    self.unless_forced(),
                    format!(
                        "{name} is stale: the copy was behind for longer than delete.retention.ms, \
                         and may keep keys that the source has deleted"
                    ),
                    "use --force to accept that risk. Otherwise raise delete.retention.ms at the \
                     source above the time that a full copy takes, and leave the topic out for now",
                );
            }
            if status.state >= State::Waiting
                && has_processes
                && (self.goal.looks_ahead() || behind.contains(&number))
            {
                let state = notes.shown_state(name, topic.id, true, journal.read_at());
                held_up.insert(name.clone(), state.reason);
            }
            let grew_ms = status.last_record_ms.max(self.watch.grew_ms.get(name).copied());
            if let Some(grew_ms) = grew_ms.filter(|grew_ms| now_ms - grew_ms < BUSY_MS) {
                let last_record_seconds = (now_ms - grew_ms).max(0) / 1_000;
                let busy = BusyTopic { topic: name.clone(), last_record_seconds };
                found.readiness.busy_topics.push(busy);
            }
        }
        found.readiness.busy_topics.sort_by_key(|busy| busy.last_record_seconds);
        if let Some((first, reason)) = held_up.first_key_value() {
            let problem =
                format!("the copy of {} is waiting ({first}, {reason})", listed(held_up.keys()));
            found.add(Level::Pending, problem, "");
        }
    }

    /// Names the open transactions that keep partitions behind the goal. A rehearsal expects transactions to end
    /// when their producers stop, so it names only those that have written nothing for long.
    async fn inspect_transactions(&self, found: &mut Inspected, behind: &BTreeSet<usize>) {
        let now_ms = self.mirror.host().clock.wall().get();
        let is_rehearsal = self.goal == Goal::Rehearsal;
        let mut held = Vec::new();
        for (place, one) in found.partitions.iter().enumerate() {
            let first_stable = self.watch.partitions[&one.here.key()].first_stable;
            let is_stuck = is_rehearsal && one.source_stable == first_stable;
            let is_asked = is_stuck || (behind.contains(&place) && held.len() < CONCURRENCY);
            if is_asked && one.source_stable <= one.end && one.source_stable < one.source_end {
                held.push(one);
            }
        }
        let client = &self.mirror.source.client;
        let described =
            for_each(&held, |one| client.open_transactions(&one.there.topic, one.there.index));
        // Kafka before 2.8 does not describe producers.
        let oldest = described.await.into_iter().map(|open| open.ok()?.into_iter().next());
        let mut idle = Vec::new();
        let mut young = Vec::new();
        for (one, open) in held.iter().zip(oldest) {
            match open.filter(|open| now_ms - open.last_write.get() > LONG_TRANSACTION_MS) {
                Some(open) => idle.push((one, open)),
                None => young.extend((!is_rehearsal).then_some(&one.there)),
            }
        }
        let mut findings = Vec::new();
        if let Some((one, open)) = idle.iter().min_by_key(|(_, open)| open.last_write) {
            let may_end = is_rehearsal && now_ms - open.last_write.get() < HANGING_TRANSACTION_MS;
            let problem = format!(
                "an open transaction at the source holds {} back; in {} its producer {} last wrote at \
                 {}, so it may hang at offset {}",
                listed(idle.iter().map(|(one, _)| &one.there)),
                one.there,
                open.producer_id,
                open.last_write.to_utc(),
                one.source_stable
            );
            findings.push((if may_end { Level::Warning } else { Level::Pending }, problem));
        }
        if !young.is_empty() {
            let problem = format!("an open transaction at the source holds {} back", listed(young));
            findings.push((Level::Pending, problem));
        }
        for (level, problem) in findings {
            found.add(
                level,
                problem,
                "transactions must commit or abort before their records are copied",
            );
        }
    }

    /// Adds a finding unless each partition of the source had stood still for `quiet` when it was `asked`.
    fn inspect_quiet(&self, found: &mut Inspected, asked: Instant, quiet: Duration) {
        let mut shortest = Duration::MAX;
        let mut restless = BTreeSet::new();
        for one in &found.partitions {
            let watched = &self.watch.partitions[&one.here.key()];
            let still = asked.saturating_duration_since(watched.since);
            if still < quiet || watched.has_changed || one.end > one.source_end {
                shortest = shortest.min(still);
                restless.insert(&one.here.topic);
            }
        }
        if restless.is_empty() {
            return;
        }
        restless.retain(|topic| self.watch.grew_ms.contains_key(*topic));
        let mut problem = format!(
            "the source has been quiet for {} of {} ms",
            shortest.as_millis(),
            quiet.as_millis()
        );
        let mut remedy = "";
        if !restless.is_empty() {
            problem += &format!(", and has just received records in {}", listed(restless));
            remedy = "stop their producers, or leave the topics out with --exclude";
        }
        found.add(Level::Pending, problem, remedy);
    }

    /// Applies MIRROR-6 once for each leader of the source, and for a promotion also at the final end. So
    /// another history is found before a process has noticed it.
    async fn compare_logs(&mut self, found: &mut Inspected) {
        let is_promotion = matches!(self.goal, Goal::Promotion(_));
        let mut due = Vec::from_iter(&found.partitions);
        due.retain(|one| {
            let watched = &self.watch.partitions[&one.here.key()];
            let is_final = is_promotion && one.end >= one.source_end && !watched.has_changed;
            watched.compared.as_ref().is_none_or(|(leader, end)| {
                *leader != one.there || (is_final && (*end != one.end || *end > one.source_end))
            })
        });
        let mirror = self.mirror;
        let mirrors = &found.mirrors;
        let outcomes = for_each(&due, |one| async move {
            let note = mirror.journal.known().await.partition(one.here.id, one.here.index);
            let epoch = note.unwrap_or_default().source_epoch;
            verify(mirror, &mirrors[one.topic], one.here.index, epoch).await
        });
        let mut diverged = BTreeMap::new();
        let mut error = Ok(());
        for (one, outcome) in due.iter().zip(outcomes.await) {
            match outcome.map(|logs| logs.divergence) {
                Ok(Some(why)) => {
                    _ = diverged.insert(one.topic, format!("partition {}: {why}", one.here.index));
                }
                Ok(None) => {
                    if let Some(watched) = self.watch.partitions.get_mut(&one.here.key()) {
                        watched.compared = Some((one.there.clone(), one.end));
                    }
                }
                Err(failure) => error = Err(failure),
            }
        }
        found.take(error);
        for (number, why) in diverged {
            found.add_divergence(&found.mirrors[number].clone(), &why);
        }
    }

    /// Names old records that only the source has. After a promotion they may be the last copy (MIRROR-19).
    pub(super) async fn inspect_old_records(&self, found: &mut Inspected) -> Result<()> {
        let Mirror { source, settings, .. } = self.mirror;
        let mut counts = BTreeMap::<usize, i64>::new();
        for one in &found.partitions {
            if one.source_start < one.start && !one.here.topic.ends_with(REPARTITION) {
                *counts.entry(one.topic).or_default() += one.start - one.source_start;
            }
        }
        let topics: Vec<(Topic, i64)> = counts
            .into_iter()
            .map(|(place, count)| (found.mirrors[place].clone(), count))
            .collect();
        let names = Vec::from_iter(topics.iter().map(|(topic, _)| topic.source_name.clone()));
        let theirs = source.settings(&names, &RETENTION, None).await?;
        for (topic, count) in topics {
            let name = &topic.source_name;
            let problem = format!("the oldest {count} offsets of {name} are only at the source");
            match theirs.get(name).and_then(|entries| topic_settings::is_unlimited(entries)) {
                Some(true) if !settings.has_own_retention() => {
                    let remedy = "use --force to accept that loss";
                    found.add_cured_by_copy(&topic, self.unless_forced(), problem, remedy);
                }
                // With a limit of retention, the borders of segments explain a small difference.
                Some(false) if !matches!(self.goal, Goal::Promotion(_) | Goal::Rehearsal) => {}
                Some(_) => found.add(Level::Warning, problem, ""),
                None => {}
            }
        }
        Ok(())
    }
}

impl Inspected {
    /// The partition with this name here.
    pub(super) fn partition(&self, key: &TopicPartition) -> Option<&Partition> {
        let order = |one: &Partition| (&one.here.topic, one.here.index).cmp(&(&key.0, key.1));
        Some(&self.partitions[self.partitions.binary_search_by(order).ok()?])
    }

    /// The highest offset that a group can have in each partition here: the source's end in a mirror, and
    /// the cut in a topic that no longer follows. A client may have committed an offset beyond it.
    pub(super) fn offset_limits(&self) -> BTreeMap<TopicPartition, i64> {
        let cuts = partitions_of(&self.survey.topics)
            .into_iter()
            .filter_map(|(topic, index)| Some(((topic.name.clone(), index), topic.cut(index)?)));
        map_of(cuts.chain(self.partitions.iter().map(|one| (one.here.key(), one.source_end))))
    }
}

impl Watch {
    fn note(&mut self, partitions: &[Partition], now: Instant, now_ms: i64) {
        for one in partitions {
            let watched = self.partitions.entry(one.here.key()).or_insert_with(|| Watched {
                first_end: one.source_end,
                first_stable: one.source_stable,
                leader: one.there.clone(),
                source_end: one.source_end,
                since: now,
                has_changed: false,
                compared: None,
            });
            if one.source_end > watched.source_end {
                self.grew_ms.insert(one.here.topic.clone(), now_ms);
            }
            watched.has_changed =
                one.source_end != watched.source_end || one.there != watched.leader;
            if watched.has_changed {
                watched.leader = one.there.clone();
                watched.source_end = one.source_end;
                watched.since = now;
            }
        }
    }

    /// The time until the lag is gone, at the average rate since it was largest.
    fn time_left_ms(&mut self, lag: i64, now: Instant) -> Option<i64> {
        self.first_lag.take_if(|(first, _)| *first < lag);
        let (first, since) = *self.first_lag.get_or_insert((lag, now));
        let copied = first - lag;
        (copied > 0)
            .then(|| ((now - since).as_millis() as f64 * lag as f64 / copied as f64).ceil() as i64)
    }
}
