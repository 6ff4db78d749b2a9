//! Copies the partitions of one process (MIRROR-4 to MIRROR-9).
//!
//! Each partition is a `job` with a task of its own. The task compares the logs, and hands a `cursor` to a
//! `lane`, which fetches for many partitions from one broker. After any error the lane gives the partition
//! back, and the task begins again.

mod cursor;
mod job;
mod lane;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_client::BrokerNode;
use millrace_command_support::mirror_notes::State;
use millrace_host::{Backoff, Budget, Mutex, log_limited};
use millrace_model::Offset;
use millrace_protocol::batch::restored::{MAX_SPAN, MIRROR_ACKS, filler};
use tokio::sync::{Semaphore, mpsc, oneshot};

use self::cursor::Cursor;
pub use self::job::Job;
use self::lane::{Lane, Seat};
use crate::core::members::turn;
use crate::error::{Error, Result};
use crate::limits::{CONCURRENCY, FETCHED_BYTES, LANES_BEHIND, PAUSE};
use crate::mirror::{Mirror, TOMBSTONES, Topic};
use crate::side::{Side, value_of};
use crate::verify::{Logs, verify};

/// What the partitions of a process share.
pub struct Copier {
    mirror: Arc<Mirror>,
    pub memory: Arc<Budget>,
    comparisons: Semaphore,
    /// Connections to this cluster, for each number of a lane.
    outlets: Vec<Arc<Side>>,
    /// The lanes by broker and number. A channel holds at most one seat for each job.
    lanes: Mutex<BTreeMap<(BrokerNode, u64), mpsc::UnboundedSender<Seat>>>,
}

impl Copier {
    pub fn new(mirror: &Arc<Mirror>) -> Arc<Copier> {
        let outlet =
            |_| Arc::new(Side::new(mirror.here.client.with_own_connections(), mirror.here.label));
        Arc::new(Copier {
            mirror: mirror.clone(),
            memory: Budget::new(FETCHED_BYTES),
            comparisons: Semaphore::new(CONCURRENCY),
            outlets: (0..=LANES_BEHIND).map(outlet).collect(),
            lanes: Mutex::default(),
        })
    }

    /// Copies a partition until it stops or the future is dropped.
    pub async fn copy(self: Arc<Self>, job: Arc<Job>) {
        let clock = &self.mirror.host().clock;
        let round = self.mirror.settings.times.round;
        let mut backoff = Backoff::gentle(PAUSE, round);
        while job.note().state != State::Stopped {
            let error = match self.prepare(&job).await {
                Ok(cursor) => {
                    let began = clock.now();
                    let from = cursor.next;
                    let error = self.follow(cursor).await;
                    if job.note().end > from || clock.now() > began + round {
                        backoff.reset();
                    }
                    error
                }
                Err(error) => error,
            };
            if job.note().state == State::Stopped {
                return;
            }
            job.set_state(State::Waiting, error.to_string());
            // A change of leader passes in a moment, and needs no line.
            if backoff.waited() > round {
                let topic = &job.topic.name;
                log_limited!(
                    warn,
                    "",
                    topic,
                    partition = job.index,
                    "copying is paused and will be retried: {error}"
                );
            }
            backoff.pause().await;
        }
    }

    async fn prepare(&self, job: &Arc<Job>) -> Result<Box<Cursor>> {
        let _permit = self.comparisons.acquire().await;
        let prepared = Box::pin(self.find_start(job)).await;
        if prepared.is_err() {
            // Many partitions fail together, and the permits then bound their rate.
            tokio::time::sleep(PAUSE).await;
        }
        prepared
    }

    async fn find_start(&self, job: &Arc<Job>) -> Result<Box<Cursor>> {
        let mirror = &*self.mirror;
        let source_epoch = job.note().source_epoch;
        let mut logs = verify(mirror, &job.topic, job.index, source_epoch).await?;
        if let Some(why) = logs.divergence.take() {
            self.stop(job, &why).await?;
            return Err(Error::refusal(why));
        }
        job.take_comparison(&logs, mirror.host().clock.wall());
        // The log will not show a gap or a lost tombstone, so the note comes before the append.
        if job.has_unnoted_loss(&*mirror.journal.known().await) {
            self.save(job).await?;
        }
        self.span_gap(&mut logs).await?;
        let mut tombstones_ms = job.topic.tombstones_ms;
        if tombstones_ms.is_some() && mirror.settings.overrides.contains_key(TOMBSTONES) {
            let theirs = mirror
                .source
                .settings(std::slice::from_ref(&logs.there.topic), &[TOMBSTONES], None)
                .await?;
            tombstones_ms = theirs
                .values()
                .find_map(|all| value_of(all, TOMBSTONES)?.parse().ok())
                .or(tombstones_ms);
        }
        Ok(Box::new(Cursor::new(job.clone(), logs, tombstones_ms, mirror.host().clock.wall())))
    }

    /// Fills the log up to the source's start (MIRROR-7).
    async fn span_gap(&self, logs: &mut Logs) -> Result<()> {
        while logs.end < logs.source_start {
            let end = logs.source_start.min(logs.end + MAX_SPAN);
            self.mirror
                .here
                .append(&logs.here, MIRROR_ACKS, &filler(Offset(logs.end), Offset(end)))
                .await?;
            logs.end = end;
        }
        Ok(())
    }

    async fn stop(&self, job: &Job, why: &str) -> Result<()> {
        let topic = &job.topic.name;
        // The own records of a promoted topic differ from the source too.
        let survey = self.mirror.survey_of(&|name| name == topic).await?;
        if !survey.topics.first().is_some_and(Topic::is_following) {
            return Err(Error::not_yet("the topic is no longer a mirror"));
        }
        job.set_state(State::Stopped, why.to_owned());
        tracing::error!(
            topic,
            partition = job.index,
            "copying has stopped permanently: {why}; this may be the last copy of some records, so \
             run `millrace mirror describe` to see what to do"
        );
        self.save(job).await
    }

    async fn save(&self, job: &Job) -> Result<()> {
        let Mirror { journal, settings, .. } = &*self.mirror;
        let now = self.mirror.host().clock.wall();
        journal.update(&mut |notes, changes| job.save(notes, changes, now, &settings.times)).await
    }

    /// Passes the cursor from lane to lane until an error.
    async fn follow(&self, mut cursor: Box<Cursor>) -> Error {
        loop {
            let (exit, returned) = oneshot::channel();
            self.seat(Seat { cursor, exit });
            match returned.await {
                Ok(Ok(moved)) => cursor = moved,
                Ok(Err(error)) => return error,
                Err(_) => return Error::not_yet("its connection to the source was closed"),
            }
        }
    }

    fn seat(&self, seat: Seat) {
        let Cursor { there, here, is_behind, job, .. } = &*seat.cursor;
        let number = if *is_behind { 1 + turn(here.id, job.rank) % LANES_BEHIND } else { 0 };
        let mut lanes = self.lanes.lock();
        lanes.retain(|_, lane| !lane.is_closed());
        let lane = lanes.entry((there.leader.clone(), number)).or_insert_with(|| {
            let (sender, arrivals) = mpsc::unbounded_channel();
            let lane =
                Lane::new(self.mirror.clone(), self.outlets[number as usize].clone(), *is_behind);
            self.mirror.host().tasks.spawn(Box::pin(lane.run(
                there.leader.clone(),
                self.memory.clone(),
                arrivals,
            )));
            sender
        });
        // If the lane has just ended, the dropped seat tells its task.
        let _ = lane.send(seat);
    }
}
