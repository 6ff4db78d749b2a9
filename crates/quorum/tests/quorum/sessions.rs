//! Brokers that live, die, stop and come back.

use std::time::{Duration, Instant};

use millrace_metadata::feature_names::RECORDS;
use millrace_metadata::{Decision, Image, OLDEST_LEVEL, Record};
use millrace_model::liveness::QuorumTimes;

use crate::cluster::{Cluster, trace, until};

pub fn registered(voters: usize, all: usize) -> (Cluster, Vec<millrace_quorum::ControllerSession>) {
    register_all(Cluster::started(voters, all))
}

pub fn register_all(cluster: Cluster) -> (Cluster, Vec<millrace_quorum::ControllerSession>) {
    let all = cluster.nodes.len();
    let sessions: Vec<_> = (1..=all as i32).map(|id| cluster.register(id)).collect();
    for (id, session) in (1..).zip(&sessions) {
        cluster.wait_for_serving(id, session);
    }
    (cluster, sessions)
}

#[test]
fn brokers_register_and_are_unfenced() {
    trace();
    let begun = Instant::now();
    let (cluster, sessions) = registered(3, 4);
    println!("four brokers serve after {:?}", begun.elapsed());
    until("the sessions say so", || {
        sessions.iter().all(|session| !session.state().borrow().fenced).then_some(())
    });
    let epochs: std::collections::BTreeSet<_> =
        sessions.iter().map(|session| session.epoch().unwrap()).collect();
    assert_eq!(epochs.len(), 4);
    let quorum = cluster.quorum(4).clone();
    let first = cluster.on(4, async move { quorum.allocate_producer_ids().await }).unwrap();
    let quorum = cluster.quorum(1).clone();
    let second = cluster.on(1, async move { quorum.allocate_producer_ids().await }).unwrap();
    assert!(first.end <= second.start || second.end <= first.start);
}

#[test]
fn a_killed_broker_is_fenced_at_once_and_comes_back() {
    trace();
    let (mut cluster, mut sessions) = register_all(Cluster::with_endless_sessions(3, 4));
    let controller = cluster.wait_for_controller();
    let epoch = sessions[3].epoch().unwrap();
    cluster.kill(4);
    cluster.wait_for_fenced(controller, 4, true);
    cluster.start(4).unwrap();
    sessions[3] = cluster.register(4);
    cluster.wait_for_serving(4, &sessions[3]);
    assert!(sessions[3].epoch().unwrap() > epoch);
}

#[test]
fn a_killed_controller_that_is_a_broker_is_fenced_by_the_next() {
    trace();
    let (mut cluster, mut sessions) = register_all(Cluster::with_endless_sessions(3, 3));
    for _ in 0..5 {
        let controller = cluster.wait_for_controller();
        let other = cluster.another(controller);
        cluster.kill(controller);
        cluster.wait_for_fenced(other, controller, true);
        cluster.start(controller).unwrap();
        sessions[controller as usize - 1] = cluster.register(controller);
        for (id, session) in (1..).zip(&sessions) {
            cluster.wait_for_serving(id, session);
        }
    }
}

#[test]
fn a_broker_whose_stream_ends_is_given_a_moment() {
    trace();
    let (cluster, mut sessions) = register_all(Cluster::with_endless_sessions(3, 4));
    let controller = cluster.wait_for_controller();
    // The process lives and listens, only its session is gone.
    let began = Instant::now();
    drop(sessions.pop());
    cluster.wait_for_fenced(controller, 4, true);
    let took = began.elapsed();
    assert!(took > Duration::from_millis(200), "{took:?}");
}

#[test]
fn sessions_follow_the_controller() {
    trace();
    let (mut cluster, sessions) = registered(3, 4);
    let epochs: Vec<_> = sessions.iter().map(|session| session.epoch()).collect();
    let controller = cluster.wait_for_controller();
    cluster.kill(controller);
    let next = cluster.wait_for_controller();
    let since = Instant::now();
    let after: Vec<_> = (1..=4).filter(|id| *id != controller).collect();
    until("every session has moved", || {
        let moved =
            |id: &i32| sessions[*id as usize - 1].last_controller_contact().into_std() > since;
        after.iter().all(moved).then_some(())
    });
    for id in after {
        assert_eq!(sessions[id as usize - 1].epoch(), epochs[id as usize - 1]);
        assert_eq!(cluster.is_fenced(next, id), Some(false));
    }
}

#[test]
fn sessions_go_on_while_no_node_decides_or_applies() {
    trace();
    let mut cluster = Cluster::new(3, 4);
    // A new controller could not begin its work while its metadata thread stands still.
    cluster.times = QuorumTimes::default();
    cluster.start_all();
    let (mut cluster, sessions) = register_all(cluster);
    let controller = cluster.wait_for_controller();
    let frozen = [1, 2, 3].map(|id| cluster.freeze_metadata(id));
    // The fence waits for the metadata thread, and the heartbeats of the others do not.
    cluster.kill(4);
    let later = Instant::now() + Duration::from_millis(2500);
    until("answers to heartbeats after more than two sessions", || {
        let mut contacts = sessions[..3].iter().map(|session| session.last_controller_contact());
        contacts.all(|contact| contact.into_std() > later).then_some(())
    });
    assert_eq!(cluster.is_fenced(controller, 4), Some(false));
    drop(frozen);
    cluster.wait_for_fenced(controller, 4, true);
}

#[test]
fn a_broker_whose_fence_is_under_way_gets_no_answer_before_it() {
    trace();
    let (cluster, sessions) = registered(1, 2);
    let stuck = cluster.freeze_metadata(1);
    let paused = cluster.freeze(2);
    let expired = Instant::now() + Duration::from_secs(2);
    let has_answer_after = |moment| sessions[0].last_controller_contact().into_std() > moment;
    until("the session of broker 2 to expire", || has_answer_after(expired).then_some(()));
    let resumed = Instant::now();
    drop(paused);
    until("time for broker 2 to ask", || {
        has_answer_after(resumed + Duration::from_millis(500)).then_some(())
    });
    assert!(sessions[1].metadata_fresh_at().into_std() < resumed);
    drop(stuck);
    until("broker 2 to have fresh metadata", || {
        (sessions[1].metadata_fresh_at().into_std() > resumed).then_some(())
    });
    cluster.wait_for_serving(2, &sessions[1]);
}

#[test]
fn a_controlled_shutdown_is_granted_and_ends_fenced() {
    trace();
    let (cluster, mut sessions) = registered(3, 4);
    let controller = cluster.wait_for_controller();
    let begun = Instant::now();
    let session = sessions.pop().unwrap();
    cluster.on(4, async move { session.controlled_shutdown().await });
    println!("a controlled shutdown took {:?}", begun.elapsed());
    cluster.wait_for_fenced(controller, 4, true);
}

#[test]
fn a_decision_never_sees_metadata_below_the_oldest_level() {
    trace();
    let cluster = Cluster::started(1, 1);
    let controller = cluster.wait_for_controller();
    let quorum = cluster.quorum(controller).clone();
    let level = cluster.on(controller, async move {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        let older = Record::FeatureLevel { name: RECORDS.into(), level: 4 };
        let store =
            move |_: &Image, _: &mut _, _| Decision { records: vec![older.clone()], reply: () };
        quorum.decide(deadline, store).await.unwrap();
        let look = |image: &Image, _: &mut _, _| Decision::unchanged(image.feature(RECORDS));
        quorum.decide(deadline, look).await.unwrap().0
    });
    assert_eq!(level, OLDEST_LEVEL);
    assert_eq!(cluster.quorum(controller).image().feature(RECORDS), OLDEST_LEVEL);
}
