//! `millrace mirror run`: loops that give signs of life and choose this process's partitions. The oldest process
//! also does the manager's rounds, and notes its findings for the console (MIRROR-10).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, join5};
use millrace_command_support::mirror_notes::{
    Finding, Level, Notes, PROCESSES, ProcessNote, READINESS, Readiness,
};
use millrace_host::TaskHandle;
use millrace_host::{Backoff, Mutex, log_limited};
use millrace_model::{Timestamp, TopicId, map_of};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout, timeout_at};

use crate::copier::{Copier, Job};
use crate::core::members::{Members, owner};
use crate::erasures;
use crate::error::Result;
use crate::inspection::{Goal, Inspection};
use crate::journal::{Changes, TOPICS, TopicNote};
use crate::limits::{FAREWELL, NOTE_BATCH_BYTES, PAUSE, ROUNDS_PER_INSPECTION};
use crate::manager::Manager;
use crate::metrics;
use crate::mirror::{Mirror, Topic};
use crate::risks::schemas::SchemaSearch;

/// One process of a mirror.
pub struct Process {
    mirror: Arc<Mirror>,
    /// The key of its note. Keys sort by the start of their process.
    key: String,
    copier: Arc<Copier>,
    manager: Manager,
    living: Mutex<Vec<String>>,
    jobs: Mutex<BTreeMap<(TopicId, i32), Running>>,
    /// Notified when this process has become the manager.
    appointed: Notify,
    /// Notified when the topics or the processes have changed.
    changed: Arc<Notify>,
}

struct Running {
    job: Arc<Job>,
    task: TaskHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Process {
    /// A process that does nothing yet.
    pub fn new(mirror: &Arc<Mirror>) -> Process {
        let host = mirror.host();
        let changed = Arc::new(Notify::new());
        Process {
            mirror: mirror.clone(),
            key: format!(
                "{PROCESSES}{:015}-{}-{}",
                host.clock.wall().get(),
                host.random.uuid(),
                mirror.settings.choice
            ),
            copier: Copier::new(mirror),
            manager: Manager::new(mirror.clone(), changed.clone()),
            living: Mutex::default(),
            jobs: Mutex::default(),
            appointed: Notify::new(),
            changed,
        }
    }

    /// Copies until the future is dropped. It outlasts all errors of both clusters.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            join5(
                Box::pin(self.keep_alive()),
                Box::pin(self.keep_share()),
                Box::pin(self.keep_managing()),
                Box::pin(self.keep_inspecting()),
                Box::pin(self.keep_searching()),
            )
            .await;
        })
    }

    /// Hands the partitions over at once, after [`Process::run`] was dropped.
    pub(crate) async fn leave(&self) {
        let now = self.mirror.host().clock.wall();
        let mut decide = |notes: &Notes, changes: &mut Changes| {
            self.save_jobs(notes, changes, now);
            changes.remove(&self.key);
        };
        // Without this note the other processes take over after a session.
        let _ = timeout(FAREWELL, self.mirror.journal.update(&mut decide)).await;
    }

    /// The metrics, in the text format of Prometheus.
    pub(crate) fn metrics(&self) -> String {
        let jobs = Vec::from_iter(self.jobs.lock().values().map(|running| running.job.clone()));
        metrics::page(&self.mirror, &jobs, &self.manager.report.lock(), self.copier.memory.used())
    }

    fn is_manager(&self) -> bool {
        self.living.lock().first() == Some(&self.key)
    }

    async fn keep_alive(&self) {
        let times = self.mirror.settings.times;
        let mut members = Members::default();
        let mut backoff = Backoff::doubling(PAUSE, times.beat);
        let mut known_cuts = 0;
        loop {
            if let Err(error) = self.beat(&mut members).await {
                let error = self.mirror.open_journal().await.err().unwrap_or(error);
                if backoff.is_at_longest() {
                    log_limited!(
                        warn,
                        "",
                        "this process cannot save its state, and will retry: {error}"
                    );
                }
                backoff.pause().await;
                continue;
            }
            backoff.reset();
            let cuts = count_cuts(&*self.mirror.journal.known().await);
            if std::mem::replace(&mut known_cuts, cuts) != cuts {
                self.changed.notify_one();
            }
            sleep(times.beat).await;
        }
    }

    async fn beat(&self, members: &mut Members) -> Result<()> {
        let clock = &self.mirror.host().clock;
        let times = self.mirror.settings.times;
        let mut living = Vec::new();
        let mut decide = |notes: &Notes, changes: &mut Changes| {
            let now = clock.wall();
            let own = ProcessNote { expires_ms: now.after(times.session).get() };
            let expiry = |key| notes.get::<ProcessNote>(key).unwrap_or_default().expires_ms;
            let mut signs = map_of(notes.keys(PROCESSES).map(|key| (key.to_owned(), expiry(key))));
            signs.insert(self.key.clone(), own.expires_ms);
            members.observe(signs, clock.now(), now.get());
            living = members.living(clock.now(), times.session);
            for dead in notes.keys(PROCESSES).filter(|key| !living.iter().any(|one| one == key)) {
                changes.remove(dead);
            }
            changes.put(self.key.clone(), &own);
            self.save_jobs(notes, changes, now);
        };
        self.mirror.journal.update(&mut decide).await?;
        if *self.living.lock() != living {
            let processes = living.len();
            *self.living.lock() = living;
            tracing::info!(
                processes,
                is_manager = self.is_manager(),
                "the partitions of the mirror are redistributed among its processes"
            );
            self.changed.notify_one();
            self.appointed.notify_one();
        }
        Ok(())
    }

    fn save_jobs(&self, notes: &Notes, changes: &mut Changes, now: Timestamp) {
        for Running { job, .. } in self.jobs.lock().values() {
            job.save(notes, changes, now, &self.mirror.settings.times);
        }
    }

    async fn keep_share(&self) {
        let times = self.mirror.settings.times;
        loop {
            let pause = match self.mirror.survey().await {
                Ok(survey) => {
                    self.take_share(survey.topics, &*self.mirror.journal.known().await);
                    times.round
                }
                Err(error) => {
                    log_limited!(warn, "", "this process keeps its partitions for now: {error}");
                    times.fetch_wait.max(PAUSE)
                }
            };
            // Either ends the pause.
            let _ = timeout(pause, self.changed.notified()).await;
        }
    }

    /// Starts the jobs that are new, and ends those that belong to another process or to no mirror.
    fn take_share(&self, topics: Vec<Topic>, notes: &Notes) {
        let mut living = self.living.lock().clone();
        if living.extract_if(.., |key| !key.ends_with(&self.mirror.settings.choice)).count() > 0 {
            log_limited!(
                warn,
                "",
                "another process of this mirror selects different topics, and committed \
                 offsets are copied only for the topics of the oldest process; give all \
                 processes the same file"
            );
        }
        let mut jobs = self.jobs.lock();
        let mut before = std::mem::take(&mut *jobs);
        for topic in topics.into_iter().filter(Topic::is_following).map(Arc::new) {
            let own = (0..topic.partitions)
                .filter(|index| owner(&living, topic.id, *index) == Some(&self.key));
            for (index, rank) in own.zip(0..) {
                let kept =
                    before.remove(&(topic.id, index)).filter(|running| running.job.topic == topic);
                let running = kept.unwrap_or_else(|| {
                    let job = Arc::new(Job::new(topic.clone(), index, rank, notes));
                    let task =
                        self.mirror.host().tasks.spawn(self.copier.clone().copy(job.clone()));
                    Running { job, task }
                });
                jobs.insert((topic.id, index), running);
            }
        }
    }

    async fn keep_managing(&self) {
        let times = self.mirror.settings.times;
        loop {
            let next = self.mirror.host().clock.now() + times.round;
            if self.is_manager() {
                self.manager.round().await;
                // A round that takes longer than its time is followed by a pause too.
                sleep(times.fetch_wait).await;
            } else {
                self.manager.resign();
            }
            // Either ends the pause.
            let _ = timeout_at(next, self.appointed.notified()).await;
        }
    }

    /// Searches for records that the source has erased, and for foreign schema ids. These searches read whole topics,
    /// so they have a loop of their own.
    async fn keep_searching(&self) {
        let mirror = &*self.mirror;
        let mut schemas = SchemaSearch::default();
        loop {
            sleep(mirror.settings.times.round).await;
            if !self.is_manager() {
                continue;
            }
            let outcomes = [
                ("erased records", Box::pin(erasures::compare_all(mirror)).await),
                ("foreign schema ids", Box::pin(schemas.round(mirror)).await),
            ];
            for (what, outcome) in outcomes {
                if let Err(error) = outcome {
                    log_limited!(warn, what, "the search for {what} will be repeated: {error}");
                }
            }
        }
    }

    /// It is a loop of its own, so that a slow inspection delays no offsets.
    async fn keep_inspecting(&self) {
        let mirror = &*self.mirror;
        loop {
            sleep(mirror.settings.times.round * ROUNDS_PER_INSPECTION).await;
            if !self.is_manager() {
                continue;
            }
            let inspected_ms = mirror.host().clock.wall().get();
            let mut inspection =
                Inspection::new(mirror, &|_| true, Goal::Following, false).without_searches();
            let readiness = match Box::pin(inspection.look()).await {
                Ok(found) => shortened(found.readiness),
                Err(error) => {
                    let level = if error.is_temporary { Level::Pending } else { Level::Obstacle };
                    let finding =
                        Finding { level, problem: error.to_string(), remedy: String::new() };
                    Readiness { inspected_ms, findings: vec![finding], ..Readiness::default() }
                }
            };
            // The console shows the age of the last note, and the next inspection tries again.
            let mut decide =
                |_: &Notes, changes: &mut Changes| changes.put(READINESS.to_owned(), &readiness);
            let _ = mirror.journal.update(&mut decide).await;
        }
    }
}

/// Halves the lists until they fit into a note.
fn shortened(mut readiness: Readiness) -> Readiness {
    while serde_json::to_vec(&readiness).map_or(0, |bytes| bytes.len()) > NOTE_BATCH_BYTES / 2 {
        let Readiness { findings, busy_topics, groups, is_partial, .. } = &mut readiness;
        let longest = findings.len().max(busy_topics.len()).max(groups.len());
        findings.truncate(longest / 2);
        busy_topics.truncate(longest / 2);
        groups.truncate(longest / 2);
        *is_partial = true;
    }
    readiness
}

/// How many topics a command has begun to promote or to fail over.
fn count_cuts(notes: &Notes) -> usize {
    notes
        .keys(TOPICS)
        .filter_map(|key| notes.get::<TopicNote>(key))
        .filter(|note| !note.cuts.is_empty())
        .count()
}
