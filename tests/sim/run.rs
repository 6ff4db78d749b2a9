//! One run: from a seed to a verdict.
//!
//! A cluster forms, clients load it, faults come and go; then the faults end, and within a bounded
//! time everything must be whole again; then the load ends, everything is read back, and what was
//! seen is judged.

mod alone;
mod erasure;
mod files;
mod takeovers;
mod tiers;
mod transactions;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use millrace_metadata::Image;
use millrace_model::{Offset, PartitionId};
use millrace_protocol::messages::streams_group_describe_response::DescribedGroup;
use millrace_replication::ReplicaState;
use tokio::sync::watch;

pub use self::alone::Alone;
use crate::book::{Book, SharedBook};
use crate::cluster::{BROKERS, Cluster, Size};
use crate::drill::{self, Drill};
use crate::faults::Weather;
use crate::invariants::{self, Invariant, View};
use crate::plan::{Feature, Kind, Plan};
use crate::trace::event;
use crate::workload::tiers::TierClient;
use crate::workload::{self, Client, GROUPS, Stage, TOPICS, jobs};
use crate::{clones, planted, rot, schemas, seal, trace, wrong_node};

/// What the command line asks of one run.
#[derive(Clone, Debug)]
pub struct Request {
    pub plan: Plan,
    /// Whether every event goes to standard error.
    pub aloud: bool,
    /// Faults from this number on are left out.
    pub most_faults: Option<usize>,
    /// The name of a bug to plant.
    pub planted: Option<String>,
    /// Nothing goes wrong but this.
    pub alone: Option<Alone>,
    /// A drill, which takes the place of the whole run.
    pub drill: Option<Drill>,
    /// The name of a scenario, which takes the place of load and faults.
    pub scenario: Option<String>,
}

/// What a sound run tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Figures {
    /// Stands for everything that happened.
    pub digest: u64,
    /// How long it was, as those in it saw it.
    pub simulated: Duration,
    /// Records that were acknowledged.
    pub acked: u64,
    /// Transactions that began, and those of them that were committed.
    pub transactions: (usize, usize),
    /// Faults that struck.
    pub faults: usize,
    /// How often a replica woke, and how many rows were compared, on the brokers' last processes.
    pub dormancy: (u64, u64),
    /// Segments that arrived.
    pub segments: u64,
    /// What the clients of churn or of tiers got done, and how many replicas were read from files.
    pub files: String,
}

impl Figures {
    /// How many faults struck, from what a sound run printed of itself.
    pub fn faults_in(report: &str) -> Option<usize> {
        let (before, _) = report.split_once(" faults,")?;
        before.rsplit(' ').next()?.parse().ok()
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "digest {:016x}, {:.1} s simulated, {} faults, {} records acknowledged, {} segments",
            self.digest,
            self.simulated.as_secs_f64(),
            self.faults,
            self.acked,
            self.segments
        )?;
        let (wakes, rows) = self.dormancy;
        write!(out, ", {wakes} wakes, {rows} rows compared")?;
        let (begun, committed) = self.transactions;
        write!(out, ", {committed} of {begun} transactions committed, {}", self.files)
    }
}

/// How long a cluster may take to form and to have its topics.
const FORMATION: Duration = Duration::from_secs(20);
/// How long a cluster is under load and faults; an unoptimized build shows only that it can.
const TROUBLE: Duration = Duration::from_secs(20);
/// How long the cluster of a lean seed is under load and faults.
const LEAN_TROUBLE: Duration = Duration::from_secs(4);
/// The same for a tier seed.
const TIER_TROUBLE: Duration = Duration::from_secs(3);
/// The same for a short seed.
const SHORT_TROUBLE: Duration = Duration::from_secs(8);
/// How long everything may take to be whole again when the faults are over, load going on.
const HEALING: Duration = Duration::from_secs(40);
/// How long acknowledgements that are under way may take when nothing is wrong.
const DRAIN: Duration = Duration::from_millis(1500);
/// How long what was sent before that may take to arrive: a producer gives up, a kernel does not.
const ARRIVING: Duration = Duration::from_secs(30);
/// How long replicas may take to be alike when nothing is written.
const SETTLING: Duration = Duration::from_secs(10);
/// How long groups may take to read what is left.
const CATCHING_UP: Duration = Duration::from_secs(30);
/// How long it may take to read everything back.
const READING: Duration = Duration::from_secs(30);
/// Between two looks of the invariants.
const LOOK: Duration = Duration::from_millis(10);

/// A run under way.
struct Run {
    cluster: Cluster,
    book: SharedBook,
    stage: watch::Sender<Stage>,
    invariants: Vec<(&'static str, Box<dyn Invariant>)>,
    looked: Duration,
    looked_at_files: Duration,
    search: erasure::Search,
    freshness: BTreeMap<i32, tiers::Freshness>,
    jobs: jobs::Outcomes,
}

/// How long faults strike in a run.
fn trouble(plan: Plan) -> Duration {
    if plan.kind == Kind::Tiers {
        TIER_TROUBLE
    } else if plan.kind.is_lean() {
        LEAN_TROUBLE
    } else if plan.kind == Kind::Short {
        SHORT_TROUBLE
    } else {
        TROUBLE
    }
}

/// Tells clients what the run has.
fn note_draws(book: &mut Book, plan: Plan, weather: &Weather) {
    book.loses_disks = weather.loses_disks();
    book.bits_flip = plan.has(Feature::BitsFlip);
    book.pipelines = plan.has(Feature::Pipelines);
    book.moves = plan.has(Feature::Moves) || plan.has(Feature::Balancer);
    book.has_idle_partitions = plan.has(Feature::Dormancy);
}

/// Runs it on this thread, which must be a fresh one.
///
/// # Errors
/// The invariant that did not hold.
pub fn run(request: &Request) -> Result<Figures, String> {
    let plan = request.plan;
    seal::seal(plan.seed);
    trace::begin(request.aloud);
    event!("{plan}");
    if let Some(name) = &request.planted {
        planted::plant(planted::named(name)?)?;
    }
    if let Some(drill) = request.drill {
        return drill::run(drill, plan);
    }
    let most_faults = request.most_faults.unwrap_or(usize::MAX);
    match plan.kind {
        Kind::WrongNode => wrong_node::run(plan, most_faults),
        Kind::Schemas => schemas::run(plan, most_faults),
        Kind::Clones | Kind::Misconfigured => clones::run(plan, most_faults),
        Kind::Mirrors => crate::mirrors::run(plan, most_faults),
        _ => run_with_weather(request),
    }
}

/// A run in which faults come and go under a steady load.
fn run_with_weather(request: &Request) -> Result<Figures, String> {
    let plan = request.plan;
    // The clients of erasure know only the first three brokers.
    let has_new_broker = plan.has(Feature::Balancer) && plan.kind != Kind::Erasure;
    let brokers = BROKERS + usize::from(has_new_broker);
    let size = Size { brokers, clients: if plan.kind.is_lean() { 1 } else { 2 } };
    let mut run = Run {
        cluster: Cluster::new(plan, size),
        book: SharedBook::default(),
        stage: watch::Sender::new(Stage::Load),
        invariants: invariants::all(plan),
        looked: Duration::ZERO,
        looked_at_files: Duration::ZERO,
        search: erasure::Search::default(),
        freshness: BTreeMap::new(),
        jobs: jobs::Outcomes::default(),
    };
    run.invariants.extend(invariants::of_tiers(&run.cluster));
    let most_faults =
        if request.alone.is_some() { 0 } else { request.most_faults.unwrap_or(usize::MAX) };
    if plan.kind == Kind::Erasure {
        return erasure::run(run, most_faults);
    }
    run.invariants.extend(invariants::of_encryption(&run.cluster));
    let mut weather = Weather::new(plan, most_faults);
    note_draws(&mut run.book.open(), plan, &weather);
    run.book.open().ledger = run.cluster.ledger.clone();
    if plan.has(Feature::Churn) {
        let churn = workload::churn::plan(plan, weather.loses_disks());
        event!("{churn:?}");
        run.cluster.churn = Some(Arc::new(churn));
    }
    if let Some(alone) = request.alone {
        alone.prepare(&mut run.cluster);
    }
    run.form(plan)?;
    match &request.scenario {
        Some(name) => run.play(name)?,
        None => run.endure(request, &mut weather)?,
    }
    if !plan.kind.is_lean() {
        run.read_back(plan)?;
    }
    if run.cluster.has_transactions {
        run.conclude_transactions()?;
    }
    run.conclude_tiers()?;
    run.judge()?;
    run.conclude_churn(plan)?;
    let dormancy = dormancy(&run.cluster);
    run.read_files()?;
    trace::fold(run.cluster.network.digest());
    let book = run.book.open();
    Ok(Figures {
        digest: trace::digest(),
        simulated: run.cluster.now,
        acked: book.acked,
        transactions: (book.transactions.all.len(), book.transactions.committed().len()),
        faults: weather.struck(),
        dormancy,
        segments: run.cluster.network.delivered_segments(),
        files: match &run.cluster.tiers {
            Some(tiers) => format!("{}{}", tiers.ledger(), run.jobs),
            None => format!("{}{}", book.ledger.lock(), run.jobs),
        },
    })
}

impl Run {
    /// Starts the brokers and makes the topics.
    fn form(&mut self, plan: Plan) -> Result<(), String> {
        for place in 0..self.cluster.brokers.len() {
            let id = self.cluster.brokers[place].id;
            if id == jobs::NEW_BROKER {
                self.cluster.broker(id).restart_at = Some(jobs::NEW_BROKER_DELAY);
            } else {
                self.cluster.start(id);
            }
        }
        let client = self.client();
        let book = self.book.clone();
        let churn = self.cluster.churn.clone();
        book.open().churns = churn.is_some();
        book.open().queues.is_preparing = plan.has(Feature::Queues);
        self.cluster.clients[0].start(|host| async move {
            let client = client(host);
            client.clone().prepare(plan).await;
            book.open().queues.is_preparing = false;
            if let Some(churn) = churn {
                workload::churn::clients(&client, plan, churn).prepare().await;
                book.open().churns = false;
            }
        });
        self.until("the cluster to form", FORMATION, |run| {
            run.cluster.is_whole()
                && !run.book.open().churns
                && !run.book.open().queues.is_preparing
                && (!run.cluster.has_transactions || run.knows_leaders())
        })?;
        event!("the cluster is there");
        self.cluster.clients[0].kill();
        self.prepare_tiers()
    }

    /// Load and faults, until everything is whole again.
    fn endure(&mut self, request: &Request, weather: &mut Weather) -> Result<(), String> {
        let plan = request.plan;
        self.book.open().longest_request = request.alone.and_then(Alone::longest_request);
        self.load(plan);
        self.start_tier_clients(TierClient::load);
        if let Some(alone) = request.alone {
            self.suffer(alone, plan.seed)?;
        }
        let end = self.cluster.now + trouble(plan);
        self.cluster.allow_stalls(weather.has_stalls());
        while self.cluster.now < end {
            weather.blow(&mut self.cluster);
            self.step()?;
        }
        self.cluster.allow_stalls(false);
        weather.clear(&mut self.cluster);
        self.end_churn()?;
        self.end_tier_load()?;
        self.until("everything to be whole", HEALING, |run| {
            run.cluster.is_whole() && run.cluster.is_mended()
        })?;
        event!("everything is whole again");
        Ok(())
    }

    /// Ends the load, and reads the topics without transactions back.
    fn read_back(&mut self, plan: Plan) -> Result<(), String> {
        self.progress(HEALING)?;
        // The faults of a short seed can leave no time for jobs.
        self.until("a confirmed job and a dead letter", HEALING, |run| {
            let queues = &run.book.open().queues;
            plan.kind != Kind::Short || !(queues.confirmed.is_empty() || queues.letters.is_empty())
        })?;
        self.reach(Stage::Drain);
        let end = self.cluster.now + DRAIN;
        while self.cluster.now < end {
            self.step()?;
        }
        // Data in a kernel's buffers would otherwise arrive after everything has been read back.
        self.until("what was sent to arrive", ARRIVING, |run| {
            run.book.open().under_way == 0 && !run.cluster.network.is_retransmitting()
        })?;
        self.until("jobs to end", HEALING, |run| run.cluster.is_at_rest())?;
        self.until("replicas to be alike", SETTLING, |run| run.is_settled())?;
        let settled = self.cluster.now;
        self.until("queues to drain", CATCHING_UP, |run| {
            let queues = &run.book.open().queues;
            queues.epochs.is_empty() || queues.drained.as_ref().is_some_and(|(at, _)| *at > settled)
        })?;
        self.until("groups to have read everything", CATCHING_UP, |run| run.unread().is_empty())?;
        let looks = self.book.open().streams.len();
        self.until("the streams group to be stable", CATCHING_UP, |run| {
            let is_stable = |group: &DescribedGroup| group.group_state == "Stable";
            !plan.has(Feature::Streams) || run.book.open().streams[looks..].iter().any(is_stable)
        })?;
        self.reach(Stage::ReadBack);
        let all = TOPICS.iter().map(|topic| topic.partitions).sum::<i32>();
        self.until("everything to be read back", READING, |run| {
            run.book.open().finished.len() == usize::try_from(all).unwrap_or(0)
        })
    }

    fn client(&self) -> impl FnOnce(millrace_host::Host) -> Client + Send + 'static {
        let bootstrap = self.cluster.bootstrap();
        let book = self.book.clone();
        let stage = self.stage.subscribe();
        move |host| Client::new(host, bootstrap, book, stage)
    }

    fn load(&mut self, plan: Plan) {
        for number in 0..self.cluster.clients.len() {
            let client = self.client();
            let churn = self.cluster.churn.clone().filter(|_| number == 0);
            let book = self.book.clone();
            book.open().churns |= churn.is_some();
            self.cluster.clients[number].start(|host| async move {
                let client = client(host);
                let churn = churn.map(|churn| workload::churn::clients(&client, plan, churn));
                let churning = async {
                    let Some(churn) = churn else { return };
                    churn.load().await;
                    book.open().churns = false;
                };
                futures::join!(churning, client.work(plan, number == 0));
            });
        }
    }

    fn reach(&mut self, stage: Stage) {
        event!("{stage:?}");
        self.stage.send_replace(stage);
    }

    /// One step of time, and a look now and then.
    fn step(&mut self) -> Result<(), String> {
        self.cluster.tick();
        self.observe_tiers();
        let panics = trace::take_panics();
        if !panics.is_empty() {
            return Err(panics.join("\n"));
        }
        if self.cluster.now < self.looked + LOOK {
            return Ok(());
        }
        self.looked = self.cluster.now;
        let mut findings = std::mem::take(&mut self.cluster.findings);
        findings.append(&mut self.book.open().findings);
        findings.append(&mut self.findings_about_files());
        findings.append(&mut self.findings_about_erasure());
        findings.extend(self.cluster.tiers.iter().flat_map(|tiers| tiers.take_findings()));
        self.cluster.restart_for_failed_directories();
        let view = View::of(&self.cluster);
        self.jobs.note(&view);
        transactions::note_leaders(&view, &mut self.book.open().transactions);
        workload::queues::note_epochs(&view, &mut self.book.open().queues);
        for (name, invariant) in &mut self.invariants {
            let found = invariant.watch(&view).into_iter();
            findings.extend(found.map(|what| format!("{name}: {what}")));
        }
        verdict(findings)
    }

    fn until(
        &mut self,
        what: &str,
        limit: Duration,
        mut reached: impl FnMut(&mut Run) -> bool,
    ) -> Result<(), String> {
        let end = self.cluster.now + limit;
        while !reached(self) {
            if self.cluster.now >= end {
                let state = self.describe();
                return Err(format!("waited {limit:?} for {what}\n{state}"));
            }
            let next = self.cluster.now + LOOK;
            while self.cluster.now < next {
                self.step()?;
            }
        }
        Ok(())
    }

    /// What groups have not read though it is committed.
    fn unread(&self) -> Vec<String> {
        let committed = self.committed();
        let Some(image) = self.cluster.newest_image() else {
            return vec!["no broker has an image".to_owned()];
        };
        let book = self.book.open();
        let mut unread = Vec::new();
        for group in GROUPS {
            let read = |index| {
                let consumed = book.groups.get(group.name)?.consumed.get(&index)?;
                i64::try_from(consumed.len()).ok()
            };
            let topic = image.topic_named(group.topic).map(|topic| topic.id);
            let of_topic = committed.iter().filter(|(id, _)| Some(id.topic) == topic);
            for (id, end) in of_topic {
                let read = read(id.index).unwrap_or(0);
                if read < end.get() {
                    let name = group.name;
                    let index = id.index;
                    unread.push(format!("{name} has read {read} of {index} up to {end}"));
                }
            }
        }
        unread
    }

    /// Every partition takes records again, and commits them.
    fn progress(&mut self, limit: Duration) -> Result<(), String> {
        let before = self.committed();
        let moved = self.until("every partition to commit records", limit, |run| {
            let now = run.committed();
            before.iter().all(|(id, then)| now.get(id) > Some(then))
        });
        moved.map_err(|why| {
            let now = self.committed();
            let stand = before.iter().filter(|(id, then)| now.get(id) <= Some(then));
            format!("{why}\nnothing new in {:?}", stand.collect::<Vec<_>>())
        })
    }

    /// The highest high watermark of any broker, for each partition of the workload.
    fn committed(&self) -> BTreeMap<PartitionId, Offset> {
        self.highest(|replica| replica.high_watermark)
    }

    /// The highest of these offsets among the replicas, for each partition of the workload.
    fn highest(&self, which: impl Fn(&ReplicaState) -> Offset) -> BTreeMap<PartitionId, Offset> {
        let view = View::of(&self.cluster);
        let mut highest = BTreeMap::new();
        for (id, state) in view.brokers.iter().flat_map(|broker| &broker.replicas) {
            let known = highest.entry(*id).or_insert_with(|| which(state));
            *known = which(state).max(*known);
        }
        highest.retain(|id, _| view.newest().is_some_and(|image| is_of_workload(image, *id)));
        highest
    }

    /// Whether all replicas end at the same offset, and all of it is committed.
    fn is_settled(&self) -> bool {
        let view = View::of(&self.cluster);
        let Some(image) = view.newest() else {
            return false;
        };
        let mut ends = BTreeMap::new();
        for (id, state) in view.brokers.iter().flat_map(|broker| &broker.replicas) {
            let end = state.log_end;
            if is_of_workload(image, *id)
                && (*ends.entry(*id).or_insert(end) != end
                    || state.durable_end != end
                    || state.high_watermark != end)
            {
                return false;
            }
        }
        self.cluster.is_whole()
    }

    fn judge(&mut self) -> Result<(), String> {
        let mut findings = Vec::new();
        let book = self.book.open();
        for (name, invariant) in &mut self.invariants {
            let found = invariant.judge(&self.cluster, &book).into_iter();
            findings.extend(found.map(|what| format!("{name}: {what}")));
        }
        for (error, count) in &book.errors {
            event!("met {count} times: {error}");
        }
        verdict(findings)
    }

    /// The state of brokers and partitions, for a report.
    fn describe(&self) -> String {
        let view = View::of(&self.cluster);
        let mut lines = Vec::new();
        for broker in &self.cluster.brokers {
            lines.push(format!(
                "broker {}: runs {}, paused {}, restarts at {:?}",
                broker.id,
                broker.is_up(),
                broker.machine.paused,
                broker.restart_at
            ));
        }
        if let Some(image) = view.newest() {
            for broker in image.brokers() {
                let id = broker.id;
                let fenced = broker.fenced;
                let epoch = broker.epoch;
                lines.push(format!("registered: {id}, fenced {fenced}, epoch {epoch}"));
            }
            for (id, partition) in image.partitions() {
                let name = image.topic(id.topic).map(|topic| topic.name.to_string());
                let name = name.unwrap_or_default();
                let leader = partition.leader;
                let epoch = partition.leader_epoch;
                let isr = &partition.isr;
                let elr = &partition.elr;
                lines.push(format!(
                    "{name}-{}: leader {leader:?} in {epoch}, isr {isr:?}, elr {elr:?}",
                    id.index
                ));
            }
        }
        for broker in &view.brokers {
            for (id, state) in &broker.replicas {
                let role = state.role;
                let end = state.log_end;
                let hw = state.high_watermark;
                let epoch = state.leader_epoch;
                lines.push(format!(
                    "broker {}, {id}: {role:?} in {epoch}, ends at {end}, committed {hw}",
                    broker.id
                ));
            }
        }
        lines.extend(self.unread());
        if let Some(rot) = &self.cluster.rot {
            let mut brokers = self.cluster.brokers.iter();
            let broker = brokers.find(|broker| broker.id == rot.broker);
            let files = broker.map(|broker| rot::files(&broker.machine.disk, rot));
            lines.push(format!("{rot}; there are {}", files.unwrap_or_default()));
        }
        lines.join("\n")
    }
}

fn is_of_workload(image: &Image, id: PartitionId) -> bool {
    let topic = image.topic(id.topic);
    topic.is_some_and(|topic| {
        let mut known = TOPICS.iter();
        known.any(|known| known.name == topic.name.as_str())
    })
}

fn verdict(findings: Vec<String>) -> Result<(), String> {
    match findings.as_slice() {
        [] => Ok(()),
        findings => Err(findings.join("\n")),
    }
}

/// See [`Figures::dormancy`].
pub fn dormancy(cluster: &Cluster) -> (u64, u64) {
    cluster.nodes().iter().fold((0, 0), |(wakes, rows), (_, node)| {
        let metrics = node.broker().replicas.metrics();
        (wakes + metrics.wakes.load(Relaxed), rows + metrics.rows_compared.load(Relaxed))
    })
}
