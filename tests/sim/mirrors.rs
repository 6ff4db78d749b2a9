//! Short runs with two clusters on one network, and the real processes and commands of a mirror between them.
//!
//! This file has the machines and the faults. `story` chooses the steps, and `checks` has the invariants.

mod checks;
mod clients;
mod story;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use millrace_client::{ClusterClient, Producer};
use millrace_host::Host;
use millrace_metadata::Image;
use millrace_mirror::{Mirror, Process, Settings};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::sync::oneshot;

use self::checks::{GOES_ON, Ledger};
use self::story::Ending;
use crate::cluster::{CLIENT_PORT, Cluster, Size, broker_name};
use crate::plan::Plan;
use crate::run::Figures;
use crate::soak::COUNTS;
use crate::trace::{self, event};

/// How long anything may take that the run waits for.
const PATIENCE: Duration = Duration::from_secs(40);
/// How long a client waits for one answer.
const ANSWER: Duration = Duration::from_millis(700);
/// The mirror's `interval.ms`.
const ROUND: Duration = Duration::from_millis(300);
/// The machines of the mirror's processes. Machine 0 has the applications and the operator.
const PROCESSES: RangeInclusive<usize> = 1..=2;

/// One of the two clusters.
#[derive(Clone)]
struct Site {
    brokers: RangeInclusive<i32>,
    client: ClusterClient,
}

/// What ends a fault.
enum Repair {
    Link(String, String),
    Process(usize),
}

/// A run under way.
struct Run {
    cluster: Cluster,
    source: Site,
    target: Site,
    ledger: Ledger,
    /// The producer of the source's open transaction, and the numbers of its records.
    transaction: Option<(Producer, Vec<u32>)>,
    repairs: Vec<(Duration, Repair)>,
    counts: BTreeMap<&'static str, u64>,
    faults: usize,
    most_faults: usize,
    rng: StdRng,
}

/// Runs a seed on this thread, which must be sealed. Faults after the first `most_faults` are left out.
///
/// # Errors
/// The invariant that did not hold.
pub fn run(plan: Plan, most_faults: usize) -> Result<Figures, String> {
    let mut rng = StdRng::seed_from_u64(plan.seed ^ 0x3177_0125);
    let ending = *Ending::DRAWN.choose(&mut rng).expect("there are endings");
    // An unclean election needs a controller beside both replicas.
    let sources = if ending == Ending::UncleanElection { 3 } else { 2 };
    let brokers = sources + if rng.random_ratio(1, 5) { 3 } else { 1 };
    let mut cluster = Cluster::new(plan, Size { brokers: brokers as usize, clients: 3 });
    let mut kept = None;
    cluster.clients[0].start(|host| {
        kept = Some(host);
        async {}
    });
    let host = kept.expect("the process has started");
    let mut run = Run {
        source: Site::start(&mut cluster, &host, 1..=sources, 1, "c291cmNlLW9mLW1pcnJvcg"),
        target: Site::start(
            &mut cluster,
            &host,
            sources + 1..=brokers,
            brokers - sources,
            "dGFyZ2V0LW9mLW1pcnJvcg",
        ),
        cluster,
        ledger: Ledger::default(),
        transaction: None,
        repairs: Vec::new(),
        counts: BTreeMap::new(),
        faults: 0,
        most_faults,
        rng,
    };
    run.play(ending)?;
    let counts = Vec::from_iter(run.counts.iter().map(|(what, count)| format!("{count} {what}")));
    trace::fold(run.cluster.network.digest());
    Ok(Figures {
        digest: trace::digest(),
        simulated: run.cluster.now,
        acked: run.ledger.acked.len() as u64,
        transactions: (0, 0),
        faults: run.faults,
        dormancy: crate::run::dormancy(&run.cluster),
        segments: run.cluster.network.delivered_segments(),
        files: format!("{COUNTS}{}", counts.join(", ")),
    })
}

fn client_of(host: &Host, brokers: &RangeInclusive<i32>) -> ClusterClient {
    let addresses =
        Vec::from_iter(brokers.clone().map(|id| format!("{}:{CLIENT_PORT}", broker_name(id))));
    ClusterClient::new(host, &addresses.join(","), "client", ANSWER)
        .expect("the addresses are valid")
}

/// A mirror as a new process on this machine has it.
fn mirror_on(host: &Host, source: &Site, target: &Site) -> Arc<Mirror> {
    let mut file = BTreeMap::from([("interval.ms".to_owned(), ROUND.as_millis().to_string())]);
    let [sources, targets] = [source, target].map(|site| site.brokers.clone().count());
    if targets < sources {
        file.insert("replication.factor".to_owned(), targets.to_string());
    }
    let settings = Settings::read("old", &file).expect("the settings are valid");
    Mirror::new(settings, client_of(host, &source.brokers), client_of(host, &target.brokers))
}

impl Site {
    /// Starts these brokers as a cluster, of which the first `voters` are controllers too.
    fn start(
        cluster: &mut Cluster,
        host: &Host,
        brokers: RangeInclusive<i32>,
        voters: i32,
        cluster_id: &'static str,
    ) -> Site {
        let voting = *brokers.start()..brokers.start() + voters;
        let quorum =
            Vec::from_iter(voting.clone().map(|id| format!("{id}@{}:9093", broker_name(id))))
                .join(",");
        let in_sync = voters / 2 + 1;
        for id in brokers.clone() {
            let name = broker_name(id);
            let (role, listener) = if voting.contains(&id) {
                (",controller", format!(",CONTROLLER://{name}:9093"))
            } else {
                ("", String::new())
            };
            cluster.broker(id).cluster_id = Some(cluster_id);
            cluster.broker(id).properties = format!(
                "process.roles=broker{role}\nlisteners=PLAINTEXT://{name}:{CLIENT_PORT}{listener}\n\
                 controller.quorum.voters={quorum}\ndefault.replication.factor={voters}\nmin.insync.replicas={in_sync}\n\
                 offsets.topic.num.partitions=1\noffsets.topic.replication.factor={voters}\n\
                 transaction.state.log.num.partitions=1\ntransaction.state.log.replication.factor={voters}\n\
                 transaction.state.log.min.isr={in_sync}\nauto.leader.rebalance.enable=false\n"
            );
            cluster.start(id);
        }
        Site { client: client_of(host, &brokers), brokers }
    }

    /// The newest image of a running node.
    fn image(&self, cluster: &Cluster) -> Option<Arc<Image>> {
        let nodes = cluster.nodes().into_iter().filter(|(id, _)| self.brokers.contains(id));
        nodes.map(|(_, node)| node.image()).max_by_key(|image| image.version())
    }

    fn is_whole(&self, cluster: &Cluster) -> bool {
        let Some(image) = self.image(cluster) else { return false };
        let active = cluster.nodes().into_iter().filter(|(_, node)| {
            image
                .broker(node.id)
                .is_some_and(|broker| broker.is_active() && broker.incarnation == node.incarnation)
        });
        active.count() == self.brokers.clone().count()
            && image
                .partitions()
                .all(|(_, one)| one.leader.is_some() && one.isr.len() == one.replicas.len())
    }
}

impl Run {
    /// Starts the process of the mirror on a machine, or lets it go on.
    fn start_process(&mut self, place: usize) {
        let machine = &mut self.cluster.clients[place];
        machine.paused = false;
        if !machine.runs() {
            event!("process {place} starts");
            machine.start(|host| {
                let mirror = mirror_on(&host, &self.source, &self.target);
                async move { Process::new(&mirror).run().await }
            });
        }
    }

    fn kill_processes(&mut self) {
        event!("all processes are killed");
        self.repairs.retain(|(_, repair)| !matches!(repair, Repair::Process(_)));
        PROCESSES.for_each(|place| self.cluster.clients[place].kill());
    }

    /// Breaks a broker of either cluster, a process or a link for a moment.
    fn strike(&mut self) {
        if self.faults >= self.most_faults {
            return;
        }
        self.faults += 1;
        let span = Duration::from_millis(self.rng.random_range(10..900));
        let end = self.cluster.now + span;
        let id = self.rng.random_range(1..=*self.target.brokers.end());
        let place = self.rng.random_range(PROCESSES);
        let process = self.cluster.clients[place].name.clone();
        match self.rng.random_range(0..7) {
            kind @ 0..2 if self.cluster.broker(id).is_up() => {
                event!("broker {id} is down for {span:?}");
                let broker = self.cluster.broker(id);
                if kind == 0 {
                    broker.kill()
                } else {
                    broker.lose_power()
                }
                broker.restart_at = Some(end);
            }
            2 => {
                event!("process {place} is killed for {span:?}");
                self.cluster.clients[place].kill();
                self.repairs.push((end, Repair::Process(place)));
            }
            3 => {
                event!("process {place} is paused for {span:?}");
                self.cluster.clients[place].paused = true;
                self.repairs.push((end, Repair::Process(place)));
            }
            4 => self.cut(process, broker_name(id), span),
            5 => self.cut(broker_name(id), process, span),
            _ => _ = self.cluster.network.reset_connections(&process, &broker_name(id), false),
        }
    }

    fn cut(&mut self, from: String, to: String, span: Duration) {
        event!("the way from {from} to {to} is cut for {span:?}");
        self.cluster.cut(&from, &to, false, true);
        self.repairs.push((self.cluster.now + span, Repair::Link(from, to)));
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn step(&mut self) -> Result<(), String> {
        self.cluster.tick();
        let now = self.cluster.now;
        for (_, repair) in Vec::from_iter(self.repairs.extract_if(.., |(at, _)| *at <= now)) {
            match repair {
                Repair::Link(from, to) => self.cluster.cut(&from, &to, false, false),
                Repair::Process(place) => self.start_process(place),
            }
        }
        if let Some(why) = self.cluster.brokers.iter_mut().find_map(|broker| broker.failure.take())
        {
            return Err(format!("{GOES_ON}: a broker ended: {why}"));
        }
        trace::take_panics().pop().map_or(Ok(()), Err)
    }

    fn pass(&mut self, span: Duration) -> Result<(), String> {
        (0..span.as_millis()).try_for_each(|_| self.step())
    }

    /// Runs work on the machine of the applications. `None` if it takes longer than `limit`, which ends it.
    fn finish<T: Send + 'static>(
        &mut self,
        limit: Duration,
        work: BoxFuture<'static, T>,
    ) -> Result<Option<T>, String> {
        let (sender, mut outcome) = oneshot::channel();
        let runtime = self.cluster.clients[0].enter();
        self.source
            .client
            .host()
            .tasks
            .spawn(async move { _ = sender.send(tokio::time::timeout(limit, work).await.ok()) });
        drop(runtime);
        loop {
            self.step()?;
            if let Ok(outcome) = outcome.try_recv() {
                return Ok(outcome);
            }
        }
    }

    /// Repeats an attempt until it gives a value.
    fn insist<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Run) -> Result<Option<T>, String>,
    ) -> Result<T, String> {
        let end = self.cluster.now + PATIENCE;
        while self.cluster.now < end {
            match attempt(self)? {
                Some(value) => return Ok(value),
                None => self.pass(ROUND / 10)?,
            }
        }
        Err(format!("{GOES_ON}: waited {PATIENCE:?} for {what}"))
    }

    fn until_whole(&mut self) -> Result<(), String> {
        self.insist("both clusters to be whole", |run| {
            Ok((run.repairs.is_empty()
                && run.source.is_whole(&run.cluster)
                && run.target.is_whole(&run.cluster))
            .then_some(()))
        })
    }
}
