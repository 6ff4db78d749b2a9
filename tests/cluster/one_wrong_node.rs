//! The files of one node are old, missing, cut or flipped. The node leads afterwards. It serves every
//! acknowledged record and no deleted one, all replicas end identical, and no healthy process ends.
//!
//! The table is each kind of damage in each situation. A cell of it has a cluster of its own. One cell
//! has all damage to folders, with a partition for each kind. Damage to the whole directory takes a cell
//! for each kind. `MILLRACE_TEST_WRONG_NODE=all` runs all cells, and `control` runs the usual ones
//! without damage.

pub mod damage;
mod records;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use millrace_testkit::admin::NodeId;
use millrace_testkit::{Cluster, Options, ports, replicas, wait};

use self::damage::{Damage, OF_DIRECTORY, OF_FOLDER};
use self::records::Topic;

const MINUTE: Duration = Duration::from_secs(60);
const WRONG: NodeId = 3;
const HEALTHY: [NodeId; 2] = [1, 2];
/// Cells that run side by side. They mostly wait.
const WORKERS: usize = 3;

/// What the wrong node is when it stops, and whether the others stop too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    LeaderAlone,
    FollowerAlone,
    LeaderWithAll,
    FollowerWithAll,
    /// The others stop before it, one after the other.
    LastInIsr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Replicas {
    Awake,
    Dormant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Killed,
    Stopped,
}

/// The state of the replicas, how the wrong node ends, and its damage.
type Cell = (Replicas, End, Damage);

#[test]
fn a_leader_that_restarts_alone() {
    let usual = [
        (Replicas::Dormant, End::Stopped, Damage::EachFolder),
        (Replicas::Awake, End::Killed, Damage::OldDisk),
    ];
    check(Place::LeaderAlone, &usual);
}

#[test]
fn a_follower_that_restarts_alone() {
    let usual = [
        (Replicas::Awake, End::Killed, Damage::EachFolder),
        (Replicas::Dormant, End::Killed, Damage::LostTable),
    ];
    check(Place::FollowerAlone, &usual);
}

#[test]
fn a_leader_in_a_restart_of_all() {
    let usual = [
        (Replicas::Awake, End::Killed, Damage::EachFolder),
        (Replicas::Awake, End::Killed, Damage::LostTable),
    ];
    check(Place::LeaderWithAll, &usual);
}

#[test]
fn a_follower_in_a_restart_of_all() {
    let usual = [
        (Replicas::Dormant, End::Killed, Damage::EachFolder),
        (Replicas::Awake, End::Stopped, Damage::OldLogs),
        (Replicas::Awake, End::Killed, Damage::LostTableAndRuns),
    ];
    check(Place::FollowerWithAll, &usual);
}

#[test]
fn the_last_member_of_the_isr() {
    let usual = [
        (Replicas::Awake, End::Killed, Damage::EachFolder),
        (Replicas::Awake, End::Stopped, Damage::EachFolder),
        (Replicas::Awake, End::Stopped, Damage::OldDisk),
        (Replicas::Dormant, End::Stopped, Damage::OldTable),
        (Replicas::Dormant, End::Stopped, Damage::LostLogs),
    ];
    check(Place::LastInIsr, &usual);
}

/// Runs the cells that the environment asks for, and names all that fail.
fn check(place: Place, usual: &[Cell]) {
    if !Options::three().system.is_millrace() {
        return;
    }
    let (cells, does_damage) = match std::env::var("MILLRACE_TEST_WRONG_NODE").as_deref() {
        Err(_) => (usual.to_vec(), true),
        Ok("control") => (usual.to_vec(), false),
        Ok("all") => (all_cells(), true),
        Ok(other) => panic!("MILLRACE_TEST_WRONG_NODE is {other}; set it to `all` or `control`"),
    };
    let waiting = Mutex::new(cells.iter());
    let next = || waiting.lock().expect("nothing panics under this lock").next().copied();
    let work = || {
        let failures = std::iter::from_fn(next).filter_map(|cell| {
            let panic =
                std::panic::catch_unwind(|| Site::new(place, cell).run(does_damage)).err()?;
            let why = panic.downcast_ref::<String>().map_or("see above", String::as_str);
            Some(format!("{place:?}, {cell:?}: {why}"))
        });
        Vec::from_iter(failures)
    };
    let failures: Vec<String> = thread::scope(|scope| {
        let workers = [(); WORKERS].map(|()| scope.spawn(work));
        workers.into_iter().flat_map(|worker| worker.join().expect("panics are caught")).collect()
    });
    let count = failures.len();
    assert!(count == 0, "{count} of {} cells failed:\n{}", cells.len(), failures.join("\n"));
}

fn all_cells() -> Vec<Cell> {
    let mut cells = Vec::new();
    for replicas in [Replicas::Awake, Replicas::Dormant] {
        for end in [End::Killed, End::Stopped] {
            let kinds = [Damage::EachFolder].into_iter().chain(OF_DIRECTORY);
            cells.extend(kinds.map(|kind| (replicas, end, kind)));
        }
    }
    cells
}

/// The cluster of one cell.
struct Site {
    cluster: Cluster,
    place: Place,
    cell: Cell,
    /// The port of each node's metrics.
    pages: Vec<(NodeId, u16)>,
    /// A topic with DeleteRecords, and one that is deleted and made anew.
    topics: [Topic; 2],
}

impl Site {
    fn new(place: Place, cell: Cell) -> Site {
        let (replicas, _, damage) = cell;
        // After a kill, the records of an awake leader are older than its checkpoints, and all others newer.
        let follows = matches!(place, Place::FollowerAlone | Place::FollowerWithAll);
        let checkpoint_ms = if follows || replicas == Replicas::Dormant { "3600000" } else { "50" };
        let options = Options::three()
            .with("min.insync.replicas", "2")
            .with("auto.leader.rebalance.enable", "false")
            .with("log.initial.task.delay.ms", "0")
            .with("replica.high.watermark.checkpoint.interval.ms", checkpoint_ms)
            .with("log.flush.offset.checkpoint.interval.ms", checkpoint_ms)
            .with(
                "millrace.replica.idle.ms",
                if replicas == Replicas::Awake { "-1" } else { "200" },
            );
        let mut cluster = Cluster::format(&options);
        let pages = Vec::from_iter(cluster.ids().into_iter().map(|id| (id, ports::free())));
        for (id, port) in &pages {
            cluster
                .node_mut(*id)
                .set_property("millrace.http.listener", &format!("127.0.0.1:{port}"));
        }
        cluster.start_all();
        wait::until("the new cluster to finalize its records", MINUTE, || {
            let page = metrics(pages[0].1).map_err(|error| error.to_string())?;
            let start = "millrace_feature_level{feature=\"millrace.records.version\"} ";
            let level = page.lines().find_map(|line| line.strip_prefix(start));
            level.filter(|level| *level == "11").map(drop).ok_or_else(|| format!("level {level:?}"))
        });
        let labels = match damage {
            Damage::EachFolder => OF_FOLDER.map(|kind| format!("{kind:?}")).to_vec(),
            _ => vec![format!("{damage:?}")],
        };
        let kept = Topic::create(&cluster, "kept", labels);
        let remade = Topic::create(&cluster, "remade", vec!["made anew".to_owned()]);
        Site { cluster, place, cell, pages, topics: [kept, remade] }
    }

    fn run(mut self, does_damage: bool) {
        let copy = self.make_history();
        self.stop();
        if does_damage {
            self.cell.2.apply(self.cluster.node(WRONG).data(), &copy);
        }
        for id in self.cluster.ids() {
            if !self.cluster.node(id).should_answer() {
                self.cluster.node_mut(id).start();
            }
        }
        self.judge();
    }

    /// Writes in three leader epochs. Returns a copy of the wrong node's directory from the first one.
    fn make_history(&mut self) -> PathBuf {
        self.write(8);
        self.let_replicas_sleep();
        let copy = self.cluster.folder().join("copy");
        self.cluster.pause(WRONG);
        damage::copy(self.cluster.node(WRONG).data(), &copy);
        self.cluster.resume(WRONG);
        self.topics[1].make_anew(&self.cluster);
        self.lead(2);
        self.write(6);
        self.topics[0].delete_first_records(&self.cluster);
        let leads = matches!(self.place, Place::LeaderAlone | Place::LeaderWithAll);
        self.lead(if leads { WRONG } else { 1 });
        self.write(6);
        self.let_replicas_sleep();
        copy
    }

    fn stop(&mut self) {
        let (replicas, end, _) = self.cell;
        let stop = if end == End::Killed { Cluster::kill } else { Cluster::stop };
        match self.place {
            Place::LeaderAlone | Place::FollowerAlone => {
                stop(&mut self.cluster, WRONG);
                self.wait_for_isr(2);
                // A dormant replica that has missed nothing joins the ISR without a look at its files.
                if replicas == Replicas::Awake {
                    self.write(6);
                }
            }
            Place::LeaderWithAll | Place::FollowerWithAll => {
                [WRONG, 1, 2].into_iter().for_each(|id| stop(&mut self.cluster, id));
            }
            Place::LastInIsr => {
                self.cluster.stop(1);
                self.wait_for_isr(2);
                self.write(1);
                self.let_replicas_sleep();
                self.cluster.stop(2);
                stop(&mut self.cluster, WRONG);
            }
        }
    }

    fn judge(&mut self) {
        self.cluster.ids().into_iter().for_each(|id| self.cluster.wait_started(id));
        // The wrong node may find damage only when it reads. It then hands over, and is repaired.
        for leader in [WRONG, HEALTHY[0]] {
            self.until(&format!("broker {leader} to serve all records"), |site| {
                let topics = site.topics.iter();
                topics.clone().try_for_each(|topic| topic.try_lead(&site.cluster, leader))?;
                let reads = Vec::from_iter(topics.map(|topic| topic.read(&site.cluster, leader)));
                reads.into_iter().collect()
            });
            self.write(1);
        }
        self.wait_for_isr(3);
        self.until("identical replicas", |site| {
            let topics = site.topics.iter();
            let mut found =
                topics.flat_map(|topic| replicas::differences(&site.cluster, topic.name));
            found.next().map_or(Ok(()), Err)
        });
    }

    /// Waits for a state. No process may end meanwhile.
    fn until(&mut self, what: &str, mut probe: impl FnMut(&Site) -> Result<(), String>) {
        wait::until(what, MINUTE, || {
            for id in self.cluster.ids() {
                let node = self.cluster.node_mut(id);
                if !node.is_running() {
                    let output = node.output();
                    let last = Vec::from_iter(output.lines().rev().take(3)).join("\n");
                    panic!("node {id} has ended; its last lines, backwards:\n{last}");
                }
            }
            probe(self)
        });
    }

    fn write(&mut self, batches: usize) {
        self.topics.iter_mut().for_each(|topic| topic.write(&self.cluster, batches));
    }

    fn lead(&mut self, leader: NodeId) {
        self.until(&format!("broker {leader} to lead"), |site| {
            site.topics.iter().try_for_each(|topic| topic.try_lead(&site.cluster, leader))
        });
    }

    fn wait_for_isr(&self, members: usize) {
        for topic in &self.topics {
            self.cluster.wait_partitions(topic.name, "leaders and their ISRs", MINUTE, |all| {
                all.iter().all(|state| state.leader.is_some() && state.isr.len() == members)
            });
        }
    }

    /// In a cell with dormant replicas, waits until all replicas of the running nodes are dormant.
    fn let_replicas_sleep(&self) {
        if self.cell.0 == Replicas::Awake {
            return;
        }
        let all: usize = self.topics.iter().map(|topic| topic.partitions().len()).sum();
        let line = format!("\nmillrace_dormant_replicas {all}\n");
        for (id, port) in self.pages.iter().filter(|(id, _)| self.cluster.node(*id).should_answer())
        {
            wait::until("dormant replicas", MINUTE, || {
                let page = metrics(*port).map_err(|error| error.to_string())?;
                if page.contains(&line) { Ok(()) } else { Err(format!("node {id} has awake ones")) }
            });
        }
    }
}

fn metrics(port: u16) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(MINUTE))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    Ok(page)
}
