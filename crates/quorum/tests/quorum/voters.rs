//! Voters are added, removed and moved while the quorum runs.

use std::ops::RangeInclusive;
use std::time::Duration;

use millrace_metadata::{ControllerRegistration, FeatureRange, Refusal};
use millrace_model::liveness::QuorumTimes;
use millrace_model::{BrokerId, ErrorCode};
use millrace_quorum::{QuorumOptions, RaftId, VoterChange};
use tokio::task::JoinHandle;

use crate::cluster::{Cluster, Knowing, logged, trace, until};
use crate::wrong_voter::{files, folder, put_back, wait_repaired};

/// A cluster at `kraft.version` 1 with `voters` first voters; the nodes up to `controllers` have the
/// controller role. Every node keeps the configuration of its first start.
fn dynamic(knowing: Knowing, voters: usize, controllers: i32, all: usize) -> Cluster {
    trace();
    let mut cluster = Cluster::new(voters, all);
    cluster.knowing = knowing;
    let first = Vec::from_iter((1..=voters as i32).map(|id| cluster.place(id)));
    cluster.adjust(move |options| {
        let identity = options.channels.identity();
        options.is_controller = identity.node.get() <= controllers;
        options.bootstrap.features.push(("kraft.version".into(), 1));
        options.registration = Some(ControllerRegistration {
            id: identity.node,
            incarnation: identity.incarnation,
            listeners: Vec::new(),
            features: FeatureRange::supported(),
            unknown: Default::default(),
        });
        options.voters.iter_mut().zip(&first).for_each(|(voter, at)| voter.place = at.clone());
        options.bootstrap_servers.iter_mut().zip(&first).for_each(|(to, at)| *to = at.clone());
    });
    cluster
}

impl Cluster {
    fn adjust(&mut self, more: impl Fn(&mut QuorumOptions) + Sync + 'static) {
        let before = std::mem::replace(&mut self.adjust, Box::new(|_| {}));
        self.adjust = Box::new(move |options| {
            before(options);
            more(options);
        });
    }

    fn id(&self, id: i32) -> RaftId {
        RaftId { node: BrokerId(id), directory: self.directory(id) }
    }

    fn adding(&self, id: i32) -> VoterChange {
        VoterChange::Add(self.id(id), self.place(id))
    }

    fn removing(&self, id: i32) -> VoterChange {
        VoterChange::Remove(self.id(id))
    }

    fn begin(&self, at: i32, change: &VoterChange) -> JoinHandle<Result<(), Refusal>> {
        let quorum = self.quorum(at).clone();
        let change = change.clone();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(1);
        let runtime = self.node(at).runtime.as_ref().unwrap();
        runtime.spawn(async move { quorum.change_voters(change, deadline).await })
    }

    fn ask(&self, change: &VoterChange) -> Result<(), Refusal> {
        let at = self.wait_for_controller();
        self.on(at, self.begin(at, change)).unwrap()
    }

    /// Repeats the change until it is confirmed, or is refused because it was done.
    fn change(&self, change: &VoterChange) {
        let done = [Ok(()), Err(ErrorCode::DuplicateVoter), Err(ErrorCode::VoterNotFound)];
        until(&format!("{change:?}"), || {
            done.contains(&self.ask(change).map_err(|why| why.code)).then_some(())
        });
    }

    /// On a busy machine other refusals may come first.
    fn expect_refusal(&self, change: &VoterChange, code: ErrorCode, text: &str) {
        let why = until(text, || {
            Some(self.ask(change).unwrap_err()).filter(|why| why.to_string().contains(text))
        });
        assert_eq!(why.code, code);
    }

    /// Waits until the leader describes these members, and all running nodes call these voters.
    fn expect_members(&self, voters: &[i32], observers: &[i32]) {
        let members = voters.iter().chain(observers);
        let expected = Vec::from_iter(
            members.map(|id| (self.directory(*id), self.place(*id), voters.contains(id))),
        );
        let called = voters.iter().map(|id| (BrokerId(*id), self.place(*id)));
        let called = std::collections::BTreeMap::from_iter(called);
        until(&format!("voters {voters:?} and observers {observers:?}"), || {
            let at = self.wait_for_controller();
            let quorum = self.quorum(at).clone();
            let replicas = self.on(at, async move { quorum.describe().await }).ok()?.replicas;
            let found =
                Vec::from_iter(replicas.into_iter().map(|r| (r.directory, r.place, r.voter)));
            let all_know = self.running().all(|node| *node.quorum.voters().borrow() == called);
            (found == expected && all_know).then_some(())
        });
    }

    /// Waits until a new decision has reached all running nodes.
    fn expect_progress(&self, name: &str) {
        self.confirm(name, "yes");
        self.wait_for_setting(name, "yes");
    }

    fn restart(&mut self, ids: RangeInclusive<i32>) {
        ids.clone().for_each(|id| self.kill(id));
        ids.for_each(|id| self.start(id).unwrap());
    }

    /// Takes effect at the node's next start.
    fn change_port(&mut self, id: i32) {
        self.ports[id as usize - 1] = millrace_testkit::ports::free();
    }
}

#[test]
fn all_voters_are_replaced_and_no_node_needs_a_new_configuration() {
    let mut cluster = dynamic(Knowing::Voters, 3, 6, 8);
    cluster.start_all();
    cluster.expect_progress("before");
    cluster.kill(8);
    for old in 1..=3 {
        cluster.change(&cluster.adding(old + 3));
        cluster.change(&cluster.removing(old));
        cluster.kill(old);
    }
    cluster.restart(4..=7);
    // The leader does not know this address, and the node knows none of the voters.
    cluster.change_port(8);
    cluster.start(8).unwrap();
    cluster.expect_progress("after");
    cluster.wait_for_setting("before", "yes");
    (1..=3).for_each(|id| cluster.start(id).unwrap());
    cluster.expect_members(&[4, 5, 6], &[1, 2, 3, 7, 8]);
}

/// Replaces the voters 1 to 3 by 4 to 6 while controller 7 is down. That one has never heard of them.
fn replace_all_voters_behind_a_controller() -> Cluster {
    let mut cluster = dynamic(Knowing::BootstrapServers, 3, 7, 7);
    [1, 2, 3, 7].into_iter().for_each(|id| cluster.start(id).unwrap());
    cluster.expect_progress("before");
    cluster.kill(7);
    (4..=6).for_each(|id| cluster.start(id).unwrap());
    for old in 1..=3 {
        cluster.change(&cluster.adding(old + 3));
        cluster.change(&cluster.removing(old));
        cluster.kill(old);
    }
    cluster
}

#[test]
fn a_controller_that_knows_only_replaced_voters_asks_those_of_its_configuration() {
    let mut cluster = replace_all_voters_behind_a_controller();
    let places = Vec::from_iter((4..=6).map(|id| cluster.place(id)));
    cluster.adjust(move |options| options.bootstrap_servers = places.clone());
    cluster.timing.start_wait = Duration::MAX;
    cluster.start(7).unwrap();
    cluster.expect_progress("after");
}

#[test]
fn a_controller_that_gets_no_answer_asks_the_leader_that_calls_it() {
    let mut cluster = replace_all_voters_behind_a_controller();
    cluster.timing.start_wait = Duration::MAX;
    cluster.start(7).unwrap();
    cluster.expect_progress("after");
}

#[test]
fn the_active_controller_hands_over_and_observes() {
    let mut cluster = dynamic(Knowing::BootstrapServers, 1, 2, 2);
    // No election timeout ends within the test.
    cluster.times = QuorumTimes::new(Duration::from_secs(800), Duration::ZERO, Duration::ZERO);
    cluster.start_all();
    for (old, new) in [(1, 2), (2, 1)] {
        cluster.change(&cluster.adding(new));
        cluster.change(&cluster.removing(old));
        cluster.expect_members(&[new], &[old]);
        cluster.expect_progress(&format!("led by {new}"));
    }
}

#[test]
fn a_voter_that_missed_its_removal_causes_no_election() {
    let mut cluster = dynamic(Knowing::Voters, 3, 3, 3);
    cluster.start_all();
    cluster.change(&cluster.removing(2));
    cluster.change(&cluster.adding(2));
    cluster.expect_members(&[1, 2, 3], &[]);
    cluster.kill(3);
    cluster.change(&cluster.removing(3));
    cluster.change(&cluster.removing(2));
    cluster.expect_members(&[1], &[2, 3]);
    let epoch = cluster.quorum(1).epoch();
    // Nodes 2 and 3 are a majority of the configured voters, and of those in the log of node 3.
    cluster.kill(1);
    cluster.restart(2..=2);
    cluster.start(3).unwrap();
    std::thread::sleep(cluster.times.latest_election());
    assert!(cluster.running().all(|node| !node.quorum.is_active() && node.quorum.epoch() <= epoch));
    cluster.start(1).unwrap();
    cluster.expect_members(&[1], &[2, 3]);
}

#[test]
fn changes_that_cannot_work_are_refused() {
    let mut cluster = dynamic(Knowing::Voters, 3, 4, 5);
    cluster.start_all();
    cluster.expect_progress("before");
    let stranger = |id| RaftId { directory: cluster.directory(5), ..cluster.id(id) };
    for (change, code, text) in [
        (VoterChange::Add(stranger(2), cluster.place(2)), ErrorCode::DuplicateVoter, "already"),
        (
            VoterChange::Add(stranger(4), cluster.place(4)),
            ErrorCode::RequestTimedOut,
            "not an observer",
        ),
        (cluster.adding(5), ErrorCode::InvalidRequest, "lacks the controller role"),
        (cluster.removing(4), ErrorCode::VoterNotFound, "is no voter"),
        (VoterChange::Remove(stranger(2)), ErrorCode::VoterNotFound, "is no voter"),
        (
            VoterChange::Move(cluster.id(2), cluster.place(3)),
            ErrorCode::RequestTimedOut,
            "not respond",
        ),
    ] {
        cluster.expect_refusal(&change, code, text);
    }
    [3, 4].into_iter().for_each(|id| cluster.kill(id));
    cluster.expect_refusal(&cluster.adding(4), ErrorCode::RequestTimedOut, "does not respond");
    cluster.expect_refusal(&cluster.removing(2), ErrorCode::InvalidRequest, "remove controller 3");
    [3, 2].into_iter().for_each(|id| cluster.change(&cluster.removing(id)));
    cluster.expect_refusal(&cluster.removing(1), ErrorCode::VoterNotFound, "the only voter");
}

#[test]
fn a_change_is_finished_although_too_few_voters_answered_in_its_midst() {
    let mut cluster = dynamic(Knowing::BootstrapServers, 3, 3, 3);
    cluster.start_all();
    cluster.expect_members(&[1, 2, 3], &[]);
    until("a change that begins", || {
        cluster.expect_progress("before");
        let leader = cluster.wait_for_controller();
        let removed = cluster.another(leader);
        // The leader finds that all voters answer, and then waits for a decision.
        let undecided = cluster.freeze_metadata(leader);
        let changing = cluster.begin(leader, &cluster.removing(removed));
        std::thread::sleep(Duration::from_millis(200));
        // Both steps need the third voter. It stays frozen until the request has timed out.
        let _frozen = cluster.freeze(6 - leader - removed);
        let before = cluster.contents_of_disks();
        drop(undecided);
        let answer = cluster.on(leader, changing).unwrap();
        let has_timed_out = answer.unwrap_err().code == ErrorCode::RequestTimedOut;
        (has_timed_out && cluster.contents_of_disks() != before).then_some(())
    });
    until("the end of the change", || {
        let controller = cluster.quorum(cluster.wait_for_controller());
        (controller.voters().borrow().len() == 2).then_some(())
    });
}

#[test]
fn a_crash_in_the_midst_of_a_change_loses_nothing() {
    let mut cluster = dynamic(Knowing::BootstrapServers, 3, 4, 4);
    cluster.start_all();
    cluster.change(&cluster.adding(4));
    for round in 0..3 {
        let changed = cluster.another(cluster.wait_for_controller());
        for change in [cluster.removing(changed), cluster.adding(changed)] {
            let name = format!("{round} {change:?}");
            cluster.expect_progress(&name);
            let leader = cluster.wait_for_controller();
            let before = cluster.contents_of_disks();
            let changing = cluster.begin(leader, &change);
            // The first write is the first of the change's two steps.
            while !changing.is_finished() && cluster.contents_of_disks() == before {}
            cluster.restart([leader..=leader, changed..=changed, 1..=4][round].clone());
            cluster.change(&change);
            cluster.wait_for_setting(&name, "yes");
        }
        cluster.expect_members(&[1, 2, 3, 4], &[]);
    }
}

#[test]
fn voters_are_followed_to_new_addresses() {
    let mut cluster = dynamic(Knowing::Voters, 3, 3, 4);
    cluster.start_all();
    cluster.expect_progress("before");
    // First a majority at once, then the last voter that is at its configured address.
    for moved in [1..=2, 3..=3] {
        moved.clone().for_each(|id| cluster.change_port(id));
        cluster.restart(moved);
        cluster.expect_members(&[1, 2, 3], &[4]);
        cluster.expect_progress(&format!("{:?}", cluster.ports));
    }
    cluster.restart(1..=4);
    cluster.expect_progress("after");
}

#[test]
fn a_controller_joins_by_itself_once_in_a_run() {
    let mut cluster = dynamic(Knowing::BootstrapServers, 1, 3, 4);
    cluster.adjust(|options| options.auto_join = true);
    cluster.start_all();
    cluster.expect_members(&[1, 2, 3], &[4]);
    cluster.change(&cluster.removing(3));
    cluster.expect_progress("removed");
    cluster.expect_members(&[1, 2], &[3, 4]);
    cluster.restart(3..=3);
    cluster.expect_members(&[1, 2, 3], &[4]);

    // The first controller is formatted with --standalone again, and finds the quorum.
    cluster.kill(1);
    cluster.wipe(1);
    cluster.formatted[0] = cluster.directory(1);
    let other = cluster.place(2);
    cluster.adjust(move |options| options.bootstrap_servers.push(other.clone()));
    cluster.start(1).unwrap();
    cluster.expect_members(&[1, 2, 3], &[4]);
    cluster.wait_for_setting("removed", "yes");
}

#[test]
fn a_controller_that_formed_a_second_quorum_on_a_new_disk_yields_to_the_first() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    let mut cluster = dynamic(Knowing::BootstrapServers, 1, 3, 3);
    let others = [2, 3].map(|id| cluster.place(id));
    cluster.adjust(move |options| {
        options.auto_join = true;
        options.bootstrap_servers.extend(others.clone());
    });
    cluster.start_all();
    cluster.expect_members(&[1, 2, 3], &[]);
    cluster.expect_progress("before");
    (1..=3).for_each(|id| cluster.kill(id));
    cluster.wipe(1);
    cluster.formatted[0] = cluster.directory(1);
    cluster.start(1).unwrap();
    cluster.expect_progress("alone");

    (2..=3).for_each(|id| cluster.start(id).unwrap());
    until("the second quorum to end", || logged(&["has formed a second quorum"]).pop());
    let second = cluster.quorum(1).clone();
    cluster.on(1, async move { second.failed().await });
    cluster.restart(1..=1);
    cluster.expect_members(&[1, 2, 3], &[]);
    cluster.wait_for_setting("before", "yes");
}

#[test]
fn a_forgotten_observer_joins_its_quorum_again_but_no_other() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    let mut cluster = dynamic(Knowing::BootstrapServers, 1, 1, 2);
    cluster.timing.observer_timeout = Duration::from_millis(400);
    cluster.start_all();
    cluster.expect_progress("before");
    cluster.kill(2);
    until("the observer to be forgotten", || logged(&["removed unresponsive observers"]).pop());
    cluster.expect_members(&[1], &[]);
    cluster.start(2).unwrap();
    cluster.expect_progress("back");

    cluster.kill(1);
    cluster.wipe(1);
    cluster.formatted[0] = cluster.directory(1);
    cluster.start(1).unwrap();
    until("the observer to refuse", || logged(&["node 1 is in a quorum that shares no"]).pop());
    assert_eq!(cluster.get(2, "before").as_deref(), Some("yes"));
}

#[test]
fn a_voter_from_before_the_third_was_added_waits_for_the_third() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    let mut cluster = dynamic(Knowing::BootstrapServers, 2, 3, 3);
    cluster.timing.start_wait = Duration::MAX;
    cluster.start_all();
    cluster.expect_progress("early");
    let restored = cluster.wait_for_controller();
    let old = files(&folder(&cluster, restored));
    cluster.change(&cluster.adding(3));
    cluster.expect_members(&[1, 2, 3], &[]);
    cluster.expect_progress("grown");
    cluster.kill(restored);
    cluster.kill(3);
    put_back(&folder(&cluster, restored), &old);
    cluster.start(restored).unwrap();
    until("the restored voter to say whom it waits for", || {
        logged(&["does not take part in elections until controllers [3] respond"]).pop()
    });
    cluster.start(3).unwrap();
    cluster.expect_progress("after");
}

#[test]
fn a_voter_that_waits_for_all_does_not_wait_for_one_that_was_removed() {
    let mut cluster = dynamic(Knowing::BootstrapServers, 3, 4, 4);
    cluster.timing.start_wait = Duration::MAX;
    cluster.start_all();
    cluster.expect_progress("before");
    cluster.kill(3);
    cluster.change(&cluster.adding(4));
    cluster.change(&cluster.removing(2));
    cluster.kill(2);
    cluster.start(3).unwrap();
    cluster.expect_progress("after");
}

#[test]
fn what_a_voter_from_when_it_was_alone_has_applied_keeps_no_other_voter_waiting() {
    let mut cluster = dynamic(Knowing::BootstrapServers, 1, 3, 3);
    let places = Vec::from_iter((1..=3).map(|id| cluster.place(id)));
    cluster.adjust(move |options| options.bootstrap_servers = places.clone());
    cluster.timing.start_wait = Duration::from_millis(100);
    cluster.start_all();
    cluster.expect_progress("early");
    let old = files(&folder(&cluster, 1));
    (2..=3).for_each(|id| cluster.change(&cluster.adding(id)));
    cluster.expect_progress("late");
    (1..=3).for_each(|id| cluster.kill(id));
    put_back(&folder(&cluster, 1), &old);
    // At its next start, the node has applied its checkpoint.
    cluster.timing.entries_per_checkpoint = 10;
    cluster.start(1).unwrap();
    (0..60).for_each(|round| cluster.confirm("fork", &round.to_string()));
    cluster.kill(1);
    [2, 1].into_iter().for_each(|id| cluster.start(id).unwrap());
    let outdated = cluster.quorum(1).clone();
    cluster.on(1, async move { outdated.failed().await });
    cluster.kill(1);
    cluster.start(3).unwrap();
    cluster.expect_progress("after");
}

#[test]
fn a_broker_that_followed_a_voter_from_when_it_was_alone_is_repaired() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    let mut cluster = dynamic(Knowing::BootstrapServers, 1, 3, 4);
    let places = Vec::from_iter((1..=3).map(|id| cluster.place(id)));
    cluster.adjust(move |options| options.bootstrap_servers = places.clone());
    cluster.timing.start_wait = Duration::from_millis(100);
    cluster.start_all();
    cluster.expect_progress("early");
    let old = files(&folder(&cluster, 1));
    cluster.kill(4);
    (2..=3).for_each(|id| cluster.change(&cluster.adding(id)));
    cluster.expect_progress("late");
    (1..=3).for_each(|id| cluster.kill(id));
    put_back(&folder(&cluster, 1), &old);
    [1, 4].into_iter().for_each(|id| cluster.start(id).unwrap());
    cluster.expect_progress("fork");
    cluster.kill(1);
    // Both sides take their terms from the clock's seconds.
    cluster.timing.start_wait = Duration::from_secs(4);
    (2..=3).for_each(|id| cluster.start(id).unwrap());
    until("the broker to ask for a restart", || {
        logged(&["contradicts metadata that this node has applied"]).pop()
    });
    until("the broker to note its repair", || {
        files(&folder(&cluster, 4)).iter().any(|(path, _)| path.ends_with("repair")).then_some(())
    });
    cluster.restart(4..=4);
    cluster.expect_progress("after");
    assert_eq!((cluster.get(4, "late").is_some(), cluster.get(4, "fork")), (true, None));
}

#[test]
fn the_first_voter_forms_no_second_quorum_when_its_metadata_is_gone() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    let mut cluster = dynamic(Knowing::BootstrapServers, 1, 3, 3);
    let places = Vec::from_iter((1..=3).map(|id| cluster.place(id)));
    cluster.adjust(move |options| options.bootstrap_servers = places.clone());
    cluster.timing.start_wait = Duration::from_millis(100);
    cluster.start_all();
    (2..=3).for_each(|id| cluster.change(&cluster.adding(id)));
    cluster.expect_progress("before");
    (1..=3).for_each(|id| cluster.kill(id));
    std::fs::remove_dir_all(folder(&cluster, 1)).unwrap();
    cluster.start(1).unwrap();
    until("the node to say whom it waits for", || {
        assert!(!cluster.quorum(1).is_active(), "it has formed a quorum");
        logged(&["was in a cluster, and has lost its metadata"]).pop()
    });
    (2..=3).for_each(|id| cluster.start(id).unwrap());
    cluster.expect_progress("after");
    cluster.wait_for_setting("before", "yes");
}

#[test]
fn a_voter_from_when_it_was_alone_ends_and_is_repaired() {
    for starts_first in [true, false] {
        let mut cluster = dynamic(Knowing::BootstrapServers, 1, 3, 3);
        let places = Vec::from_iter((1..=3).map(|id| cluster.place(id)));
        cluster.adjust(move |options| options.bootstrap_servers = places.clone());
        cluster.timing.start_wait = Duration::from_millis(100);
        cluster.start_all();
        cluster.confirm("early", "1");
        cluster.wait_for_setting("early", "1");
        let old = files(&folder(&cluster, 1));
        (2..=3).for_each(|id| cluster.change(&cluster.adding(id)));
        cluster.confirm("late", "1");
        cluster.wait_for_setting("late", "1");
        (1..=3).for_each(|id| cluster.kill(id));
        put_back(&folder(&cluster, 1), &old);
        // Each start raises its term above that of the others.
        for round in (0..3).filter(|_| starts_first) {
            cluster.start(1).unwrap();
            cluster.confirm("fork", &round.to_string());
            if round < 2 {
                cluster.kill(1);
            }
        }
        (2..=3).for_each(|id| cluster.start(id).unwrap());
        if !starts_first {
            cluster.start(1).unwrap();
        }
        let outdated = cluster.quorum(1).clone();
        let why = cluster.on(1, async move { outdated.failed().await.to_string() });
        assert!(why.contains("when it was the only controller"), "{why}");
        cluster.kill(1);
        cluster.start(1).unwrap();
        cluster.confirm("after", "1");
        cluster.wait_for_setting("after", "1");
        wait_repaired(&cluster, 1);
        for id in 1..=3 {
            assert_eq!((cluster.get(id, "late").is_some(), cluster.get(id, "fork")), (true, None));
        }
    }
}
