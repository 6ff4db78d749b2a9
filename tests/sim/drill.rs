//! Drills: a cluster of a chosen size goes through fixed steps under load. No broker may be fenced but
//! those that the steps name, and no acknowledged record may be lost.

mod large;
mod slow;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_data_path::node::Node;
use millrace_metadata::Image;
use millrace_model::{BrokerId, ImageVersion};
use millrace_testkit::history;
use tokio::sync::watch;

use crate::book::{Promise, SharedBook};
use crate::cluster::{Cluster, Size};
use crate::invariants::{self, Invariant, View};
use crate::plan::Plan;
use crate::run::Figures;
use crate::trace::{self, event};
use crate::workload::{Client, Stage, Topic};

/// How long any step of a drill may take, unless it has a limit of its own.
const PATIENCE: Duration = Duration::from_secs(120);
/// Between two checks of what a step waits for.
const CHECK: Duration = Duration::from_millis(20);
/// Between two looks of the invariants, which visit all awake replicas.
const LOOK: Duration = Duration::from_millis(500);

/// The drills.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drill {
    /// The controller is killed and returns, while each metadata record takes long on every node.
    SlowMetadata,
    /// A leader is replaced while its reconciler stands still.
    SlowReconciler,
    /// A large cluster loses a rack, and is then restarted broker by broker.
    Large {
        /// How many brokers.
        brokers: usize,
        /// How many partitions, of three replicas each.
        partitions: usize,
    },
}

impl Drill {
    /// How the command line names it.
    pub fn arguments(self) -> String {
        match self {
            Drill::SlowMetadata => "--slow-metadata".to_owned(),
            Drill::SlowReconciler => "--slow-reconciler".to_owned(),
            Drill::Large { brokers, partitions } => format!("--large {brokers} {partitions}"),
        }
    }
}

/// Runs a drill on this thread, which must be sealed.
///
/// # Errors
/// What did not hold.
pub fn run(drill: Drill, plan: Plan) -> Result<Figures, String> {
    match drill {
        Drill::SlowMetadata => slow::metadata(plan),
        Drill::SlowReconciler => slow::reconciler(plan),
        Drill::Large { brokers, partitions } => large::run(plan, brokers, partitions),
    }
}

/// A drill under way.
struct Site {
    cluster: Cluster,
    book: SharedBook,
    stage: watch::Sender<Stage>,
    /// The one topic that is written.
    written: Topic,
    /// The brokers that may be fenced now.
    excused: BTreeSet<i32>,
    /// The newest image that any node has had.
    image: Arc<Image>,
    /// The version of an image in which some partition lacked a replica.
    incomplete: Option<ImageVersion>,
    invariants: Vec<(&'static str, Box<dyn Invariant>)>,
    looked: Duration,
    faults: usize,
}

impl Site {
    /// Machines on which nothing runs yet.
    fn new(plan: Plan, brokers: usize, written_partitions: usize) -> Site {
        let partitions = i32::try_from(written_partitions).unwrap_or(i32::MAX);
        Site {
            cluster: Cluster::new(plan, Size { brokers, clients: 1 }),
            book: SharedBook::default(),
            stage: watch::Sender::new(Stage::Load),
            written: Topic { name: "written", partitions, promise: Promise::Exact, configs: &[] },
            excused: BTreeSet::new(),
            image: Arc::default(),
            incomplete: None,
            invariants: invariants::of_replicas(),
            looked: Duration::ZERO,
            faults: 0,
        }
    }

    fn ids(&self) -> Vec<i32> {
        self.cluster.brokers.iter().map(|broker| broker.id).collect()
    }

    /// Starts the brokers, makes the written topic and `idle` more partitions, and starts the load.
    fn form(&mut self, idle: usize) -> Result<(), String> {
        self.excused.extend(self.ids());
        self.ids().into_iter().for_each(|id| self.cluster.start(id));
        self.until_whole()?;
        let bootstrap = self.cluster.bootstrap();
        let book = self.book.clone();
        let stage = self.stage.subscribe();
        let written = self.written.clone();
        self.cluster.clients[0]
            .start(|host| Client::new(host, bootstrap, book, stage).drill(written, idle));
        self.until_acknowledged()?;
        self.until_whole()
    }

    /// One step of time.
    fn step(&mut self) -> Result<(), String> {
        self.cluster.tick();
        let mut findings = trace::take_panics();
        if let Some(image) = self.cluster.newest_image()
            && image.version() > self.image.version()
        {
            let fenced = image.brokers().filter(|broker| broker.fenced);
            let needless = fenced.filter(|broker| !self.excused.contains(&broker.id.get()));
            findings.extend(needless.map(|broker| format!("broker {} was fenced", broker.id)));
            self.image = image;
        }
        if self.cluster.now >= self.looked + LOOK {
            self.looked = self.cluster.now;
            findings.append(&mut self.cluster.findings);
            findings.append(&mut self.book.open().findings);
            let alarms = trace::take_alarms().into_iter();
            findings.extend(alarms.map(|(machine, line)| format!("{machine} reports: {line}")));
            let view = View::of(&self.cluster);
            for (name, invariant) in &mut self.invariants {
                let found = invariant.watch(&view).into_iter();
                findings.extend(found.map(|what| format!("{name}: {what}")));
            }
        }
        if findings.is_empty() { Ok(()) } else { Err(findings.join("\n")) }
    }

    fn pass(&mut self, span: Duration) -> Result<(), String> {
        let end = self.cluster.now + span;
        while self.cluster.now < end {
            self.step()?;
        }
        Ok(())
    }

    fn until(
        &mut self,
        what: &str,
        limit: Duration,
        mut reached: impl FnMut(&mut Site) -> bool,
    ) -> Result<(), String> {
        let end = self.cluster.now + limit;
        while !reached(self) {
            if self.cluster.now >= end {
                return Err(format!("waited {limit:?} for {what}"));
            }
            self.pass(CHECK)?;
        }
        event!("reached: {what}");
        Ok(())
    }

    fn until_fenced(&mut self, ids: &[i32], limit: Duration) -> Result<(), String> {
        self.until(&format!("brokers {ids:?} to be fenced"), limit, |site| {
            ids.iter().all(|id| site.image.broker(BrokerId(*id)).is_some_and(|known| known.fenced))
        })
    }

    /// Waits until all brokers serve with all their replicas in sync. From then on none may be fenced.
    fn until_whole(&mut self) -> Result<(), String> {
        self.until("all replicas to be in sync", PATIENCE, Site::is_whole)?;
        self.excused.clear();
        Ok(())
    }

    fn is_whole(&mut self) -> bool {
        let nodes = self.cluster.nodes();
        let serves = |(_, node): &(i32, Arc<Node>)| {
            let known = self.image.broker(node.id);
            known.is_some_and(|known| known.is_active() && known.incarnation == node.incarnation)
        };
        let version = Some(self.image.version());
        if nodes.len() < self.cluster.brokers.len()
            || !nodes.iter().all(serves)
            || self.incomplete == version
        {
            return false;
        }
        let is_whole = self.image.partitions().all(|(_, partition)| {
            partition.leader.is_some() && partition.isr.len() == partition.replicas.len()
        });
        self.incomplete = version.filter(|_| !is_whole);
        is_whole
    }

    /// Waits until each written partition has acknowledged a further record.
    fn until_acknowledged(&mut self) -> Result<(), String> {
        let mut waiting = BTreeSet::from_iter(0..self.written.partitions);
        let name = self.written.name;
        let mut seen = self.book.open().topics.get(name).map_or(0, |topic| topic.acked.len());
        self.until("each written partition to take records", PATIENCE, |site| {
            let book = site.book.open();
            for placed in book.topics.get(name).map_or(&[][..], |topic| &topic.acked[seen..]) {
                waiting.remove(&placed.partition);
                seen += 1;
            }
            waiting.is_empty()
        })
    }

    fn controller(&self) -> Result<i32, String> {
        let active = self.cluster.nodes().into_iter().find(|(_, node)| node.quorum.is_active());
        active.map(|(id, _)| id).ok_or_else(|| "a sound cluster has no controller".to_owned())
    }

    /// Ends the load, reads the written topic back and judges it. `counts` goes into the figures.
    fn conclude(mut self, counts: String) -> Result<Figures, String> {
        self.stage.send_replace(Stage::Drain);
        self.until("the last answers", PATIENCE, |site| site.book.open().under_way == 0)?;
        self.stage.send_replace(Stage::ReadBack);
        let all = usize::try_from(self.written.partitions).unwrap_or(0);
        self.until("all to be read back", PATIENCE, |site| site.book.open().finished.len() == all)?;
        let book = self.book.open();
        let history = book.topics[self.written.name].history(self.written.promise);
        if let Some(violation) = history::check(&history).first() {
            return Err(format!("history is sound: {violation:?}"));
        }
        trace::fold(self.cluster.network.digest());
        Ok(Figures {
            digest: trace::digest(),
            simulated: self.cluster.now,
            acked: book.acked,
            transactions: (0, 0),
            faults: self.faults,
            dormancy: crate::run::dormancy(&self.cluster),
            segments: self.cluster.network.delivered_segments(),
            files: counts,
        })
    }
}
