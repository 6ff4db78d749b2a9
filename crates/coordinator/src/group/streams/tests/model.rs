//! Random runs of members that crash, stall and lose answers, while coordinators fail and topics grow.
//! The invariants are checked on what the members really run, after every step.

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::Planted;
use millrace_testkit::cases::seeds;

use super::super::tasks::{Role, Task};
use super::client::{Client, call, commit, group, ready};
use crate::consumer::tests::bench::{Bench, GROUP};

const STEPS: usize = 250;
const CLIENTS: usize = 6;
const PROCESSES: usize = 3;

struct Run {
    random: u64,
    bench: Bench,
    clients: Vec<Client>,
    partitions: i32,
    /// Commits that are still on their way: member, epoch and task.
    late_commits: Vec<(String, i32, Task)>,
    restarts: usize,
}

/// The broken invariant, if any.
type Verdict = Result<(), String>;

impl Run {
    fn new(seed: u64) -> Run {
        let mut bench = ready(3);
        let settings = &mut bench.settings.streams.defaults;
        settings.standby_replicas = (seed % 3) as usize;
        settings.assignment_interval_ms = [0, 1_000][(seed / 3 % 2) as usize];
        settings.initial_rebalance_delay_ms = [0, 3_000][(seed / 6 % 2) as usize];
        let client = |number: usize| {
            let mut client =
                Client::new(&format!("m{number}"), &format!("p{}", number % PROCESSES));
            client.instance = (number >= CLIENTS - 2).then(|| format!("i{number}"));
            client
        };
        let clients = (0..CLIENTS).map(client).collect();
        Run { random: seed, bench, clients, partitions: 3, late_commits: Vec::new(), restarts: 0 }
    }

    /// A number below `bound` (SplitMix64).
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ self.random >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ mixed >> 31) % bound as u64) as usize
    }

    fn step(&mut self) -> Verdict {
        let place = self.below(CLIENTS);
        match self.below(100) {
            0..45 => self.beat(place, true),
            45..51 => self.beat(place, false),
            51..66 => self.clients[place].finish_revoking(),
            66..76 => self.commit_now(place)?,
            76..82 => self.commit_late()?,
            82..88 => self.bench.pass(700),
            88..90 => self.bench.pass(20_000),
            90..94 => self.restart(place),
            94..96 => self.bench.fail_over(),
            96 => {
                self.bench.fails_append = true;
                self.beat(place, true);
            }
            97..99 => self.bench.truncates_append_at = Some(self.below(16)),
            _ => self.grow(),
        }
        self.check_holders()
    }

    fn beat(&mut self, place: usize, is_answered: bool) {
        let client = &mut self.clients[place];
        let answer = call(&mut self.bench, 1, client.request()).filter(|_| is_answered);
        client.receive(answer.as_ref().map(|answer| &*answer.response));
    }

    /// The member crashes or leaves, and comes back under a new id, perhaps in another process.
    fn restart(&mut self, place: usize) {
        let way = self.below(3);
        let process = self.below(PROCESSES);
        let client = &mut self.clients[place];
        match way {
            0 => client.stop(),
            1 if client.instance.is_some() => client.leave(&mut self.bench, -2),
            _ => client.leave(&mut self.bench, -1),
        }
        self.restarts += 1;
        client.id = format!("m{place}.{}", self.restarts);
        client.process = format!("p{process}");
    }

    /// The source gets a partition, or the internal topics catch up with it.
    fn grow(&mut self) {
        if self.below(2) == 0 {
            self.partitions += 1;
            self.bench.topics.make("lines", self.partitions);
        } else {
            self.mend_topics();
        }
    }

    fn mend_topics(&mut self) {
        self.bench.topics.make("words", self.partitions);
        self.bench.topics.make("counts", self.partitions);
    }

    /// The clients that the coordinator counts as members. The others are zombies, and only their
    /// commits are fenced.
    fn members(&self) -> impl Iterator<Item = &Client> {
        let group = self.bench.groups.state().streams(GROUP);
        let known = move |client: &&Client| {
            let member = group.and_then(|group| group.members.get(client.id.as_str()));
            member.is_some_and(|member| member.progress.epoch >= 0)
        };
        self.clients.iter().filter(known)
    }

    fn check_holders(&self) -> Verdict {
        let mut active = BTreeSet::new();
        let mut in_process = BTreeSet::new();
        for client in self.members() {
            for (task, role) in &client.running.0 {
                if *role == Role::Active && !active.insert(task) {
                    return Err(format!("two active holders of {task:?}"));
                }
                if !in_process.insert((&client.process, task)) {
                    return Err(format!("two holders within a process of {task:?}"));
                }
            }
        }
        Ok(())
    }

    fn commit_now(&mut self, place: usize) -> Verdict {
        let client = self.clients[place].clone();
        let tasks = Vec::from_iter(client.running.with_role(Role::Active));
        if tasks.is_empty() {
            return Ok(());
        }
        let task = tasks[self.below(tasks.len())];
        self.late_commits.push((client.id.clone(), client.epoch, task.clone()));
        let is_member = self.members().any(|member| member.id == client.id);
        match self.commit(&client.id, client.epoch, task)? {
            Some(code) if code != 0 && is_member => {
                Err(format!("the holder of {task:?} is refused"))
            }
            _ => Ok(()),
        }
    }

    fn commit_late(&mut self) -> Verdict {
        let Some((member, epoch, task)) = self.late_commits.pop() else { return Ok(()) };
        self.commit(&member, epoch, &task).map(drop)
    }

    fn commit(&mut self, member: &str, epoch: i32, task: &Task) -> Result<Option<i16>, String> {
        let topic = if &*task.subtopology == "0" { "lines" } else { "words" };
        let code = commit(&mut self.bench, member, epoch, topic, task.partition);
        let is_rival =
            |other: &Client| other.id != member && other.running.covers(task, Role::Active);
        if code == Some(0) && self.members().any(is_rival) {
            return Err(format!("a commit of a lost task counts: {task:?} by {member}"));
        }
        Ok(code)
    }

    /// Without faults the group becomes stable, and its members run every task.
    fn finish(&mut self) -> Verdict {
        self.bench.truncates_append_at = None;
        self.mend_topics();
        for _ in 0..20 {
            self.bench.pass(4_000);
            for place in 0..CLIENTS {
                self.beat(place, true);
                self.clients[place].finish_revoking();
                self.check_holders()?;
            }
        }
        assert_eq!(group(&self.bench).state_name(), "Stable");
        let mut holders = BTreeMap::<&Task, [usize; 2]>::new();
        for (task, role) in self.clients.iter().flat_map(|client| &client.running.0) {
            holders.entry(task).or_default()[*role as usize] += 1;
        }
        let processes = BTreeSet::from_iter(self.clients.iter().map(|client| &client.process));
        let standbys =
            self.bench.settings.streams.defaults.standby_replicas.min(processes.len() - 1);
        assert_eq!(
            holders.len(),
            2 * self.partitions as usize,
            "a stable group assigns every task"
        );
        for (task, roles) in holders {
            assert_eq!(
                roles,
                [1, if &*task.subtopology == "1" { standbys } else { 0 }],
                "{task:?}"
            );
        }
        let compacted = self.bench.compacted();
        assert_eq!(compacted.state().streams(GROUP), Some(group(&self.bench)));
        Ok(())
    }
}

fn run(seed: u64) -> Verdict {
    let mut run = Run::new(seed);
    for step in 0..STEPS {
        run.step().map_err(|broken| format!("{broken} (seed {seed}, step {step})"))?;
    }
    run.finish().map_err(|broken| format!("{broken} (seed {seed}, at the end)"))
}

#[test]
fn nothing_breaks_a_streams_group() {
    for seed in seeds(72) {
        assert_eq!(run(seed), Ok(()));
    }
}

#[test]
fn the_planted_bugs_of_streams_groups_are_found() {
    let bugs = [
        (Planted::TaskBeforeRelease, "two active holders"),
        (Planted::StandbyBesideActive, "two holders within a process"),
        (Planted::CommitOfLostTask, "a commit of a lost task counts"),
    ];
    for (bug, symptom) in bugs {
        let found = Planted::during(Some(bug), || (0..100).find_map(|seed| run(seed).err()));
        assert!(
            found.as_ref().is_some_and(|found| found.starts_with(symptom)),
            "{bug:?}: {found:?}"
        );
    }
}
