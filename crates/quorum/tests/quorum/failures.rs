//! A node that is everything at once (leader of the quorum, broker, leader of partitions) dies or
//! stands still: how long until others have taken over all of it.

use std::time::{Duration, Instant};

use millrace_metadata::{Decision, Image};
use millrace_quorum::{ControllerSession, DecideError};

use crate::cluster::{Cluster, logged, trace, until};
use crate::elections::wait_for_another_controller;
use crate::sessions::{register_all, registered};

/// How long after a failure each part was taken over.
struct Phases {
    controller: Duration,
    fenced: Duration,
    /// Every node that is left knows the new leader of the partition.
    led: Duration,
}

impl std::fmt::Display for Phases {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Phases { controller, fenced, led } = self;
        write!(f, "a controller after {controller:?}, fenced {fenced:?}, led {led:?}")
    }
}

fn wait_for_takeover(cluster: &Cluster, failed: i32, topic: &str, since: Instant) -> Phases {
    let next = match cluster.quorum_if_running(failed) {
        Some(quorum) if !quorum.is_active() => cluster.wait_for_controller(),
        _ => wait_for_another_controller(cluster, failed),
    };
    let controller = since.elapsed();
    cluster.wait_for_fenced(next, failed, true);
    let fenced = since.elapsed();
    for id in cluster.running().map(|node| node.id) {
        if id != failed {
            until("a new leader of the partition", || {
                cluster.leader_of(id, topic).filter(|leader| *leader != failed)
            });
        }
    }
    Phases { controller, fenced, led: since.elapsed() }
}

/// A topic that this broker leads, and the others hold as well.
fn create_topic_led_by(cluster: &Cluster, controller: i32, name: &str, leader: i32) {
    let others = (1..=3).filter(|id| *id != leader);
    let replicas: Vec<i32> = [leader].into_iter().chain(others).collect();
    cluster.create_topic(controller, name, &replicas);
    until("the topic", || {
        let mut running = cluster.running();
        running.all(|node| cluster.leader_of(node.id, name) == Some(leader)).then_some(())
    });
}

fn wait_for_all_serving(cluster: &Cluster, sessions: &[ControllerSession]) {
    for (id, session) in (1..).zip(sessions) {
        cluster.wait_for_serving(id, session);
    }
}

#[test]
fn killed_as_controller_and_partition_leader() {
    trace();
    let (mut cluster, mut sessions) = register_all(Cluster::with_endless_sessions(3, 3));
    for round in 0..5 {
        let controller = cluster.wait_for_controller();
        let topic = format!("topic-{round}");
        create_topic_led_by(&cluster, controller, &topic, controller);
        let began = Instant::now();
        cluster.kill(controller);
        let phases = wait_for_takeover(&cluster, controller, &topic, began);
        println!("after a kill: {phases}");
        cluster.start(controller).unwrap();
        sessions[controller as usize - 1] = cluster.register(controller);
        wait_for_all_serving(&cluster, &sessions);
    }
}

#[test]
fn stopped_as_controller_and_partition_leader() {
    trace();
    let (cluster, sessions) = registered(3, 3);
    for round in 0..2 {
        let controller = cluster.wait_for_controller();
        let topic = format!("topic-{round}");
        create_topic_led_by(&cluster, controller, &topic, controller);
        let epoch = sessions[controller as usize - 1].epoch();
        let began = Instant::now();
        let frozen = cluster.freeze(controller);
        let phases = wait_for_takeover(&cluster, controller, &topic, began);
        println!("after SIGSTOP of the controller: {phases}");
        drop(frozen);
        // It finds itself deposed and fenced, and comes back as what it was.
        let next = cluster.wait_for_controller();
        println!("{next} is the controller now");
        wait_for_all_serving(&cluster, &sessions);
        assert_eq!(sessions[controller as usize - 1].epoch(), epoch);
    }
}

#[test]
fn stopped_as_a_broker() {
    trace();
    let (cluster, sessions) = registered(3, 4);
    let controller = cluster.wait_for_controller();
    cluster.create_topic(controller, "topic", &[4, 1, 2]);
    let epoch = sessions[3].epoch();
    let began = Instant::now();
    let frozen = cluster.freeze(4);
    let phases = wait_for_takeover(&cluster, 4, "topic", began);
    println!("after SIGSTOP of a broker: {phases}");
    assert!(phases.led > Duration::from_millis(800), "{phases}");
    drop(frozen);
    wait_for_all_serving(&cluster, &sessions);
    assert_eq!(sessions[3].epoch(), epoch);
}

#[test]
fn a_pause_of_the_only_controller_fences_no_broker() {
    trace();
    let (cluster, sessions) = registered(1, 3);
    cluster.confirm("before", "1");
    let version = cluster.quorum(1).image().version();
    let frozen = cluster.freeze(1);
    until("two session timeouts without the controller", || {
        (sessions[1].last_controller_contact().elapsed() > Duration::from_secs(2)).then_some(())
    });
    let resumed = tokio::time::Instant::now();
    drop(frozen);
    until("every broker to have fresh metadata", || {
        sessions.iter().all(|session| session.metadata_fresh_at() > resumed).then_some(())
    });
    assert_eq!(cluster.quorum(1).image().version(), version, "the controller wrote a record");
}

#[test]
fn a_broker_whose_heartbeats_are_rarer_than_the_controllers_session_stays() {
    trace();
    let mut cluster = Cluster::new(1, 2);
    cluster.adjust = Box::new(|options| {
        if !options.is_controller {
            options.heartbeat_interval = Duration::from_secs(2);
            options.session_timeout = Duration::from_secs(8);
        }
    });
    cluster.start_all();
    let session = cluster.register(2);
    cluster.wait_for_serving(2, &session);
    let version = cluster.quorum(1).image().version();
    let since = session.last_controller_contact();
    until("a heartbeat after more than the controller's session timeout", || {
        (session.last_controller_contact() > since + Duration::from_millis(1200)).then_some(())
    });
    assert_eq!(cluster.quorum(1).image().version(), version, "the controller wrote a record");
}

#[test]
fn killed_and_started_again_at_once() {
    trace();
    let (mut cluster, mut sessions) = register_all(Cluster::with_endless_sessions(3, 3));
    for round in 0..4 {
        let controller = cluster.wait_for_controller();
        let topic = format!("topic-{round}");
        create_topic_led_by(&cluster, controller, &topic, controller);
        let epoch = sessions[controller as usize - 1].epoch();
        cluster.kill(controller);
        cluster.start(controller).unwrap();
        let session = cluster.register(controller);
        cluster.wait_for_serving(controller, &session);
        assert!(session.epoch() > epoch);
        sessions[controller as usize - 1] = session;
        let leaders = cluster.running().map(|node| cluster.leader_of(node.id, &topic));
        assert!(leaders.flatten().all(|leader| leader != controller));
    }
}

#[test]
fn the_only_node_serves_at_once_after_a_restart() {
    trace();
    let (mut cluster, sessions) = register_all(Cluster::with_endless_sessions(1, 1));
    cluster.create_topic(1, "topic", &[1]);
    drop(sessions);
    cluster.kill(1);
    cluster.start(1).unwrap();
    let session = cluster.register(1);
    cluster.wait_for_serving(1, &session);
    until("it to lead again", || (cluster.leader_of(1, "topic") == Some(1)).then_some(()));
}

/// Whether `quorum-state` names the last entry of this short log. That index is the file's last byte.
fn has_saved_end(segment: &std::path::Path) -> bool {
    let disk = millrace_host::disk::RealDisk;
    let (entries, _) = millrace_quorum::inspect::entries(&disk, segment).unwrap();
    let state = std::fs::read(segment.with_file_name("quorum-state")).unwrap();
    entries.last().map(|entry| entry.index) == state.last().map(|byte| u64::from(*byte))
}

#[test]
fn an_idle_cluster_writes_only_its_counters() {
    trace();
    let (cluster, _sessions) = registered(3, 4);
    cluster.confirm("last", "1");
    cluster.wait_for_setting("last", "1");
    // A node can apply a committed entry before its own disk has it.
    let before = until("all disks to have the last entry, and its index", || {
        let files = cluster.contents_of_disks();
        let logs = files.iter().filter(|(path, ..)| path.extension() == Some("entries".as_ref()));
        let lengths: Vec<u64> = logs.clone().map(|(_, length, _)| *length).collect();
        let has_settled = lengths.iter().all(|length| *length == lengths[0])
            && logs.clone().all(|(path, ..)| has_saved_end(path));
        has_settled.then(|| cluster.contents_of_disks())
    });
    std::thread::sleep(Duration::from_millis(600));
    assert_eq!(cluster.contents_of_disks(), before);
}

#[test]
fn a_controller_that_no_majority_answers_refuses_requests() {
    trace();
    let (cluster, sessions) = registered(3, 3);
    let controller = cluster.wait_for_controller();
    let session = &sessions[controller as usize - 1];
    let others = (1..=3).filter(|id| *id != controller);
    let frozen: Vec<_> = others.map(|id| cluster.freeze(id)).collect();
    // Its own broker must not take its word for being in touch with the cluster.
    until("its broker to be out of touch", || {
        (session.last_controller_contact().elapsed() > Duration::from_millis(1500)).then_some(())
    });
    let refused = cluster.set(controller, "late", "1");
    assert!(matches!(refused, Err(DecideError::NotController { .. })), "{refused:?}");
    drop(frozen);
    cluster.confirm("late", "2");
    cluster.wait_for_setting("late", "2");
    wait_for_all_serving(&cluster, &sessions);
}

#[test]
fn a_new_cluster_says_that_it_waits_for_its_last_controller() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    trace();
    let mut cluster = Cluster::new(3, 3);
    (1..=2).for_each(|id| cluster.start(id).unwrap());
    until("both nodes to say so", || {
        let lines = logged(&["a new cluster waits for all", "cannot reach controller 3."]);
        (lines.len() == 2).then_some(())
    });
    assert_eq!(logged(&["quorum recover"]), [""; 0]);
    cluster.start(3).unwrap();
    cluster.wait_for_controller();
}

#[test]
fn every_node_knows_and_logs_that_no_majority_answers() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    trace();
    let mut cluster = Cluster::started(5, 6);
    // A broker, too, that has no vote.
    let session = cluster.register(6);
    let controller = cluster.wait_for_controller();
    cluster.wait_for_serving(6, &session);
    assert!((1..=6).all(|id| cluster.quorum(id).has_controller()));
    let mut followers = (1..=5).filter(|id| *id != controller);
    let left = followers.next().unwrap();
    let killed: Vec<_> = followers.collect();
    killed.iter().for_each(|id| cluster.kill(*id));
    let silent = format!("silent={killed:?}");
    // The leader still speaks to the follower now and then.
    for id in [controller, left, 6] {
        until("the loss of the majority to be known", || {
            (!cluster.quorum(id).has_controller()).then_some(())
        });
    }
    until("each of the three nodes to say so", || {
        let lines = logged(&["no majority of the controllers answers", &silent]);
        (lines.len() == 3).then_some(())
    });
    killed.iter().for_each(|id| cluster.start(*id).unwrap());
    for id in 1..=6 {
        until("contact with the controller again", || {
            let since = cluster.quorum(id).time_since_controller();
            (since < Duration::from_millis(300)).then_some(())
        });
    }
    until("the nodes to say so", || {
        (logged(&["a majority of the controllers answers again"]).len() >= 3).then_some(())
    });
}

#[test]
fn a_change_that_is_too_large_is_refused_and_costs_nothing_else() {
    trace();
    let cluster = Cluster::started(3, 3);
    let controller = cluster.wait_for_controller();
    let refused = cluster.set_long(controller, 0..60, 1_000_000);
    assert!(matches!(refused, Err(DecideError::TooLarge(_))), "{refused:?}");
    cluster.confirm("later", "1");
    cluster.wait_for_setting("later", "1");
}

#[test]
fn a_node_catches_up_that_missed_more_than_fits_one_message() {
    trace();
    let mut cluster = Cluster::started(3, 3);
    let controller = cluster.wait_for_controller();
    let away = cluster.another(controller);
    cluster.kill(away);
    for _ in 0..20 {
        until("a change to be confirmed", || {
            cluster.set_long(cluster.wait_for_controller(), 0..4, 1_000_000).ok()
        });
    }
    cluster.confirm("last", "1");
    cluster.start(away).unwrap();
    cluster.wait_for_setting("last", "1");
}

#[test]
fn a_panic_of_the_controller_ends_its_node() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    trace();
    let cluster = Cluster::started(1, 1);
    cluster.wait_for_controller();
    let quorum = cluster.quorum(1).clone();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
    let decide = |_: &Image, _: &mut _, _| -> Decision<()> { panic!("a decision went wrong") };
    let decided = cluster.on(1, async move { quorum.decide(deadline, decide).await });
    assert!(decided.is_err());
    until("the node to say why it ends", || {
        let why = r#"the task "controller" ended in a panic: a decision went wrong"#;
        (!logged(&["the process exits immediately", why]).is_empty()).then_some(())
    });
}

#[test]
fn a_voter_whose_disk_lost_what_it_acknowledged_says_so_and_catches_up() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    trace();
    let mut cluster = Cluster::started(3, 3);
    cluster.confirm("early", "1");
    cluster.wait_for_setting("early", "1");
    let controller = cluster.wait_for_controller();
    let voter = cluster.another(controller);
    let folder = cluster.folder(voter).join("__millrace_metadata");
    let files = std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path());
    let before: Vec<_> = files.map(|file| (file.clone(), std::fs::read(file).unwrap())).collect();
    cluster.confirm("late", "1");
    until("the controller to have every acknowledgement", || {
        let quorum = cluster.quorum(controller).clone();
        let state = cluster.on(controller, async move { quorum.describe().await }).ok()?;
        state.replicas.iter().all(|voter| voter.log_end >= state.high_watermark).then_some(())
    });
    cluster.kill(voter);
    before.iter().for_each(|(file, content)| std::fs::write(file, content).unwrap());
    cluster.start(voter).unwrap();
    until("the node and the controller to say so", || {
        let own = logged(&["the metadata log lacks entry"]);
        let text = format!("node {voter} lost entries of the metadata log");
        (!own.is_empty() && !logged(&[&text]).is_empty()).then_some(())
    });
    cluster.wait_for_setting("late", "1");
    assert_eq!(cluster.wait_for_controller(), controller);
    cluster.kill(voter);
    cluster.confirm("after", "1");
}

/// No status changes any more, so retries would run without a pause until the request times out.
#[test]
fn a_node_whose_quorum_has_stopped_gives_a_request_up_at_once() {
    let request_timeout = Duration::from_secs(5);
    let mut cluster = Cluster::started(1, 2);
    cluster.confirm("known", "yes");
    cluster.wait_for_setting("known", "yes");
    cluster.kill(1);
    let quorum = cluster.quorum(2).clone();
    let took = cluster.on(2, async move {
        quorum.stop().await;
        let began = tokio::time::Instant::now();
        assert!(quorum.describe().await.is_err());
        began.elapsed()
    });
    assert!(took < request_timeout, "{took:?}");
}
