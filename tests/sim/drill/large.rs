//! A large cluster loses a rack, and is then restarted broker by broker. What each fault costs is counted,
//! and must follow what the fault touches, not the size of the cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_model::{BrokerId, Incarnation};

use super::{PATIENCE, Site};
use crate::plan::Plan;
use crate::run::Figures;
use crate::trace::event;

const RACKS: i32 = 5;
/// Written partitions for each broker.
const WRITTEN: usize = 2;
/// A rack that loses its power is silent. Its brokers are fenced within an election and a session.
const RACK_FAILOVER: Duration = Duration::from_secs(7);
/// For how long the calm cluster is counted.
const CALM: Duration = Duration::from_secs(2);

/// Messages a second for each broker of a calm cluster: heartbeats of Raft and of its session, and the load.
const CALM_MESSAGES: u64 = 130;
/// Further messages for each broker of the cluster, when one broker leaves or returns.
const MESSAGES_PER_BROKER: u64 = 250;
/// Records for each state of partitions with a replica on that broker.
const RECORDS_PER_STATE: u64 = 4;
/// Visits for each written partition with a replica on that broker. Idle partitions allow none.
const VISITS_PER_WRITTEN: u64 = 40;

/// What the cluster did between two moments.
#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    time: Duration,
    /// Segments that the network delivered.
    messages: u64,
    /// Metadata records.
    records: u64,
    /// Visits of replicas for new images, on all brokers.
    visits: u64,
}

impl fmt::Display for Cost {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cost { time, messages, records, visits } = self;
        write!(out, "{time:.1?}, {messages} messages, {records} records, {visits} visits")
    }
}

/// The counters at one moment.
struct Counters {
    now: Duration,
    messages: u64,
    /// The applied records and the visits of each process.
    processes: BTreeMap<Incarnation, (u64, u64)>,
}

impl Counters {
    fn of(site: &Site) -> Counters {
        let processes = site.cluster.nodes().into_iter().map(|(_, node)| {
            let visits = node.broker().replicas.metrics().replica_visits.load(Ordering::Relaxed);
            (node.incarnation, (node.quorum.records_applied(), visits))
        });
        Counters {
            now: site.cluster.now,
            messages: site.cluster.network.delivered_segments(),
            processes: processes.collect(),
        }
    }

    fn since(&self, before: &Counters) -> Cost {
        let mut cost = Cost {
            time: self.now - before.now,
            messages: self.messages - before.messages,
            ..Cost::default()
        };
        for (process, (records, visits)) in &self.processes {
            // The records of a new process do not count, since it replays the log.
            let (records_before, visits_before) =
                before.processes.get(process).copied().unwrap_or((*records, 0));
            cost.records = cost.records.max(records - records_before);
            cost.visits += visits - visits_before;
        }
        cost
    }
}

/// The most that it may cost if `victims` leave or return, and that takes `time`.
fn budget(site: &Site, victims: &[i32], time: Duration) -> Cost {
    let brokers = site.cluster.brokers.len() as u64;
    let written = site.image.topic_named(site.written.name).map(|topic| topic.id);
    let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let messages = CALM_MESSAGES * brokers * millis / 1000;
    let mut budget = Cost { time, messages, ..Cost::default() };
    for victim in victims.iter().copied().map(BrokerId) {
        let states = site.image.states().filter(|count| count.state.replicas.contains(&victim));
        let written = written.into_iter().flat_map(|topic| site.image.partitions_of(topic));
        let written = written.filter(|(_, partition)| partition.replicas.contains(&victim));
        budget.messages += MESSAGES_PER_BROKER * brokers;
        budget.records += RECORDS_PER_STATE * states.count() as u64;
        budget.visits += VISITS_PER_WRITTEN * written.count() as u64;
    }
    budget
}

/// The cost of each fault beside its budget.
#[derive(Default)]
struct Report {
    lines: Vec<String>,
    is_over_budget: bool,
}

impl Report {
    fn measure(
        &mut self,
        site: &mut Site,
        name: &str,
        victims: &[i32],
        steps: impl FnOnce(&mut Site) -> Result<(), String>,
    ) -> Result<(), String> {
        let before = Counters::of(site);
        steps(site).map_err(|why| format!("{name}: {why}\n{}", self.lines.join("\n")))?;
        let cost = Counters::of(site).since(&before);
        let most = budget(site, victims, cost.time);
        let is_over = cost.messages > most.messages
            || cost.records > most.records
            || cost.visits > most.visits;
        let verdict = if is_over { "TOO MUCH" } else { "within" };
        let Cost { messages, records, visits, .. } = most;
        self.lines.push(format!("{name}: {cost}; {verdict}: {messages}, {records}, {visits}"));
        self.is_over_budget |= is_over;
        Ok(())
    }
}

pub(super) fn run(plan: Plan, brokers: usize, partitions: usize) -> Result<Figures, String> {
    let written = WRITTEN * brokers;
    let idle = partitions.checked_sub(written).filter(|_| brokers >= 2 * RACKS as usize);
    let idle = idle.ok_or("--large needs ten brokers, and two partitions for each")?;
    let mut site = Site::new(plan, brokers, written);
    site.cluster.has_default_times = true;
    site.cluster.racks = Some(RACKS);
    site.form(idle)?;
    site.pass(CALM)?;
    let mut report = Report::default();
    report.measure(&mut site, "calm", &[], |site| site.pass(CALM))?;

    let controller = site.controller()?;
    let mut rack = site.ids();
    rack.retain(|id| id % RACKS == controller % RACKS);
    report.measure(&mut site, "rack lost", &rack, |site| lose(site, &rack))?;
    report.measure(&mut site, "rack back", &rack, |site| {
        bring_back(site, &rack)?;
        until_balanced(site)
    })?;
    for id in site.ids() {
        report.measure(&mut site, &format!("restart of {id}"), &[id], |site| {
            restart(site, id)?;
            until_balanced(site)
        })?;
    }
    site.until_acknowledged()?;
    if report.is_over_budget {
        return Err(format!("a fault cost too much\n{}", report.lines.join("\n")));
    }
    site.conclude(format!("costs and their limits:\n{}", report.lines.join("\n")))
}

fn lose(site: &mut Site, rack: &[i32]) -> Result<(), String> {
    event!("brokers {rack:?} lose their power");
    site.excused.extend(rack);
    site.faults += 1;
    rack.iter().for_each(|id| site.cluster.power_off(*id));
    site.until_fenced(rack, RACK_FAILOVER)?;
    if let Some((id, _)) = site.image.leaderless().next() {
        return Err(format!("{id} has no leader after the loss of one rack"));
    }
    site.until_acknowledged()
}

fn bring_back(site: &mut Site, rack: &[i32]) -> Result<(), String> {
    for id in rack {
        site.cluster.broker(*id).restart_at = Some(site.cluster.now);
    }
    site.until_whole()
}

fn restart(site: &mut Site, id: i32) -> Result<(), String> {
    site.excused.insert(id);
    site.faults += 1;
    site.cluster.broker(id).terminate();
    site.until("the broker to stop", PATIENCE, |site| !site.cluster.broker(id).is_up())?;
    if site.image.load(BrokerId(id)).leaders > 0 {
        return Err(format!("broker {id} stopped while it led partitions"));
    }
    bring_back(site, &[id])
}

/// The rebalance begins where a broker misses more than a tenth of its leaderships.
fn until_balanced(site: &mut Site) -> Result<(), String> {
    site.until("leaders to return", PATIENCE, |site| {
        let mut loads = site.image.brokers().map(|broker| site.image.load(broker.id));
        loads.all(|load| load.missed * 10 <= load.preferred)
    })
}
