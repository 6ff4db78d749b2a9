//! The run of a seed with erasure, and the search of the disks for erased records.
//!
//! The search reads every file of every broker, whether it runs or not: as the file is now, and as a
//! power cut would leave it. It reads every object too. It is made as soon as a client hears that an order is complete, and then
//! again and again, since a copy could come back.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use millrace_host::disk::read_file;
use millrace_host::{Disk, Mutex};
use millrace_model::{BrokerId, PartitionId};

use super::{ARRIVING, FORMATION, Figures, HEALING, LEAN_TROUBLE, Run, dormancy, verdict};
use crate::book::transactions::Place;
use crate::faults::Weather;
use crate::plan::{Feature, Plan};
use crate::trace::{self, event};
use crate::workload::erasure::{Clients, Ledger, Outcome, PLACES, records};
use crate::workload::tiers::Tiers;

/// Between two searches of the disks.
const SEARCH_PAUSE: Duration = Duration::from_millis(500);
/// More than a file of the simulation ever has.
const FILE_LIMIT: u64 = 1 << 30;
/// The folder of the metadata log, which has the orders.
const METADATA: &str = "__millrace_metadata";

/// What the search of the disks remembers.
#[derive(Default)]
pub(super) struct Search {
    at: Duration,
    /// How many orders were complete at the last search.
    complete_orders: usize,
    /// Brokers that were fenced and had no replica of a partition while an order was open. An order does
    /// not wait for them, so they may have an old copy until the faults have ended.
    strays: BTreeSet<(i32, Place)>,
}

/// Takes a cluster that has not started to its verdict.
pub(super) fn run(mut run: Run, most_faults: usize) -> Result<Figures, String> {
    let plan = run.cluster.plan;
    let mut weather = Weather::new(plan, most_faults);
    run.book.open().ledger = run.cluster.ledger.clone();
    run.cluster.tiers = plan.has(Feature::Tiers).then(|| Arc::new(Tiers::new(plan)));
    run.erase(plan, &mut weather)?;
    run.judge()?;
    let dormancy = dormancy(&run.cluster);
    run.read_files()?;
    verdict(run.search_disks(&BTreeSet::new()))?;
    trace::fold(run.cluster.network.digest());
    let shared = run.erasure_ledger();
    let ledger = shared.lock();
    let committed = ledger.transactions.iter().filter(|outcome| **outcome == Outcome::Committed);
    Ok(Figures {
        digest: trace::digest(),
        simulated: run.cluster.now,
        acked: ledger.placed_records() as u64,
        transactions: (ledger.transactions.len(), committed.count()),
        faults: weather.struck(),
        dormancy,
        segments: run.cluster.network.delivered_segments(),
        files: ledger.to_string(),
    })
}

impl Run {
    /// Everything from the start of the brokers to the last answer.
    fn erase(&mut self, plan: Plan, weather: &mut Weather) -> Result<(), String> {
        for id in Vec::from_iter(self.cluster.brokers.iter().map(|broker| broker.id)) {
            self.cluster.start(id);
        }
        self.start_erasers(plan, Clients::prepare);
        self.await_erasers("the topics to be made", FORMATION)?;
        self.until("the cluster to form", FORMATION, |run| run.cluster.is_whole())?;

        self.start_erasers(plan, Clients::load);
        let end = self.cluster.now + LEAN_TROUBLE;
        self.cluster.allow_stalls(weather.has_stalls());
        while self.cluster.now < end {
            weather.blow(&mut self.cluster);
            self.step()?;
        }
        self.cluster.allow_stalls(false);
        weather.clear(&mut self.cluster);
        self.erasure_ledger().lock().has_load_ended = true;
        self.await_erasers("the clients to stop", ARRIVING)?;
        self.until("everything to be whole", HEALING, |run| {
            run.cluster.is_whole()
                && !run.cluster.network.is_retransmitting()
                && run.cluster.is_mended()
        })?;
        event!("everything is whole again");
        if let Some(tiers) = &self.cluster.tiers {
            self.erasure_ledger().lock().add("objects", tiers.bucket.content().len() as u64);
        }

        self.start_erasers(plan, Clients::conclude);
        self.await_erasers("all orders to complete, and every replica to be read", HEALING)?;
        let none = BTreeSet::new();
        let gone =
            self.until("old copies to go", HEALING, |run| run.search_disks(&none).is_empty());
        gone.or_else(|why| verdict(self.search_disks(&none)).and(Err(why)))?;
        self.search.strays = none;
        Ok(())
    }

    /// What the clients have found, and erased records on disks.
    pub(super) fn findings_about_erasure(&mut self) -> Vec<String> {
        let shared = self.erasure_ledger();
        let mut ledger = shared.lock();
        if ledger.orders.is_empty() {
            return std::mem::take(&mut ledger.findings);
        }
        let down = self.cluster.brokers.iter().filter(|broker| !broker.is_up());
        down.for_each(|broker| ledger.note_down(broker.id));
        let open_orders = ledger.open_orders().count();
        let complete_orders = ledger.orders.len() - open_orders;
        let mut findings = std::mem::take(&mut ledger.findings);
        drop(ledger);
        if open_orders > 0 || complete_orders > self.search.complete_orders {
            self.note_strays();
        }
        let is_due = self.cluster.now >= self.search.at + SEARCH_PAUSE;
        if is_due || complete_orders > self.search.complete_orders {
            self.search.at = self.cluster.now;
            self.search.complete_orders = complete_orders;
            findings.extend(self.search_disks(&self.search.strays));
        }
        findings
    }

    /// A sentence for each file and object with an erased record, and for each file of the metadata with a key.
    fn search_disks(&self, strays: &BTreeSet<(i32, Place)>) -> Vec<String> {
        let shared = self.erasure_ledger();
        let ledger = shared.lock();
        let erased = ledger.erased();
        let mut findings = Vec::new();
        for broker in self.cluster.brokers.iter().filter(|_| !erased.is_empty()) {
            let disk = &broker.machine.disk;
            let mut searched = BTreeSet::new();
            for (when, disk) in
                [("", disk.mount()), (" after a power cut", disk.synced_copy().mount())]
            {
                let directories = self.cluster.directories().iter();
                for path in directories.flat_map(|directory| files(&*disk, Path::new(directory))) {
                    let bytes = read_file(&*disk, &path, FILE_LIMIT).unwrap_or_default();
                    if !searched.insert((path.clone(), crc32c::crc32c(&bytes))) {
                        continue;
                    }
                    let is_forbidden = |number: &usize| {
                        erased.contains(number)
                            && !strays.contains(&(broker.id, ledger.sent[*number].place))
                    };
                    let at = format!("{} of broker {}{when}", path.display(), broker.id);
                    let found = records::numbers_in_file(&bytes).into_iter().find(is_forbidden);
                    findings.extend(found.map(|number| {
                        format!("a disk holds an erased record: {at}; {}", ledger.describe(number))
                    }));
                    if path.iter().any(|name| name == METADATA) && records::has_key(&bytes) {
                        findings.push(format!("the metadata hold a key: {at}"));
                    }
                }
            }
        }
        for (key, bytes) in self.cluster.tiers.iter().flat_map(|tiers| tiers.bucket.content()) {
            let found =
                records::numbers_in_file(&bytes).into_iter().find(|number| erased.contains(number));
            findings.extend(found.map(|number| {
                format!("an object holds an erased record: {key}; {}", ledger.describe(number))
            }));
        }
        findings
    }

    fn note_strays(&mut self) {
        let Some(image) = self.cluster.newest_image() else { return };
        for broker in &self.cluster.brokers {
            let id = BrokerId(broker.id);
            if image.broker(id).is_some_and(|registration| !registration.fenced) {
                continue;
            }
            let is_elsewhere = |(topic, index): &Place| {
                // The running brokers may have just started, and have no metadata yet.
                let Some(topic) = image.topic_named(topic).map(|topic| topic.id) else {
                    return false;
                };
                let partition = image.partition(PartitionId { topic, index: *index });
                partition.is_some_and(|partition| !partition.replicas.contains(&id))
            };
            let places = PLACES.into_iter().filter(is_elsewhere);
            self.search.strays.extend(places.map(|place| (broker.id, place)));
        }
    }

    fn erasure_ledger(&self) -> Arc<Mutex<Ledger>> {
        self.book.open().erasure.clone()
    }

    fn start_erasers<F>(&mut self, plan: Plan, work: fn(Clients) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let client = self.client();
        let ledger = self.erasure_ledger();
        ledger.lock().is_busy = true;
        self.cluster.clients[0].kill();
        self.cluster.clients[0].start(move |host| async move {
            work(Clients::new(&client(host), plan)).await;
            ledger.lock().is_busy = false;
        });
    }

    fn await_erasers(&mut self, what: &str, limit: Duration) -> Result<(), String> {
        let ledger = self.erasure_ledger();
        let ended = self.until(what, limit, |_| !ledger.lock().is_busy);
        ended.map_err(|why| format!("{why}\nwaiting for {:#?}", ledger.lock().pending))
    }
}

/// All files below a folder.
fn files(disk: &dyn Disk, folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in disk.list(folder).unwrap_or_default() {
        let path = folder.join(&entry.name);
        if entry.is_directory {
            found.extend(files(disk, &path));
        } else {
            found.push(path);
        }
    }
    found
}
