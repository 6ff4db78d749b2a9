//! A broker acts alone for a session after its metadata was fresh. No controller fences it sooner for
//! its silence.

use std::time::Duration;

use millrace_model::liveness::QuorumTimes;
use millrace_quorum::ControllerSession;
use tokio::time::Instant;

use crate::cluster::{Cluster, PATIENCE, trace, until};
use crate::sessions::register_all;

const SESSION: Duration = Duration::from_secs(4);

fn registered(voters: usize, all: usize, session: Duration) -> (Cluster, Vec<ControllerSession>) {
    trace();
    let mut cluster = Cluster::new(voters, all);
    // With the shortest times, a busy machine could cause an election.
    cluster.times = QuorumTimes::default();
    cluster.adjust = Box::new(move |options| options.session_timeout = session);
    cluster.start_all();
    register_all(cluster)
}

fn wait_until_fresh_at(session: &ControllerSession, moment: Instant) {
    until("fresh metadata", || (session.metadata_fresh_at() > moment).then_some(()));
}

#[test]
fn a_successor_that_has_long_not_heard_the_controller_waits_for_its_lease() {
    let (cluster, sessions) = registered(3, 3, SESSION);
    cluster.confirm("all have", "the same log");
    cluster.wait_for_setting("all have", "the same log");
    let controller = cluster.wait_for_controller();
    let session = &sessions[controller as usize - 1];
    // The third voter keeps the controller's majority alive. It cannot ask the deaf one for a vote.
    let successor = cluster.another(controller);
    cluster.deafen(successor);
    wait_until_fresh_at(session, Instant::now() + SESSION);
    let _paused = cluster.freeze(controller);
    cluster.wait_for_fenced(successor, controller, true);
    let age = session.metadata_fresh_at().elapsed();
    assert!(age >= SESSION, "fenced {age:?} after its metadata was fresh");
}

#[test]
fn a_controller_without_a_majority_renews_no_lease() {
    let (cluster, sessions) = registered(3, 4, 2 * SESSION);
    let controller = cluster.wait_for_controller();
    let session = &sessions[3];
    wait_until_fresh_at(session, Instant::now());
    // On the other side of a network partition, these two would elect a controller and fence the broker.
    let others = (1..=3).filter(|id| *id != controller);
    let _paused: Vec<_> = others.map(|id| cluster.freeze(id)).collect();
    let cut_at = Instant::now();
    until("an answer of the controller that is cut off", || {
        (session.last_controller_contact() > cut_at + SESSION / 8).then_some(())
    });
    assert!(session.metadata_fresh_at() <= cut_at);
    until("the broker to turn to its followers", || {
        (!*session.controller_reachable().borrow()).then_some(())
    });
    let turned_at = Instant::now();
    until("a later answer, which shows that the lease had not run out", || {
        (session.last_controller_contact() > turned_at).then_some(())
    });
}

#[test]
fn a_connection_that_is_closed_for_silence_does_not_shorten_a_session() {
    let long_session = millrace_rpc::SILENCE_LIMIT + Duration::from_secs(3);
    let (cluster, sessions) = registered(1, 2, long_session);
    wait_until_fresh_at(&sessions[1], Instant::now());
    let _paused = cluster.freeze(2);
    cluster.wait_for_fenced(1, 2, true);
    let age = sessions[1].metadata_fresh_at().elapsed();
    assert!(age >= long_session, "fenced {age:?} after its metadata was fresh");
}

#[test]
fn a_broker_that_is_killed_after_a_long_silence_is_fenced_without_the_rest_of_its_session() {
    let (mut cluster, sessions) = registered(1, 2, 10 * PATIENCE);
    let paused = cluster.freeze(2);
    let closed_at = Instant::now() + millrace_rpc::SILENCE_LIMIT + Duration::from_secs(1);
    wait_until_fresh_at(&sessions[0], closed_at);
    assert_eq!(cluster.is_fenced(1, 2), Some(false));
    cluster.kill(2);
    drop(paused);
    cluster.wait_for_fenced(1, 2, true);
}
