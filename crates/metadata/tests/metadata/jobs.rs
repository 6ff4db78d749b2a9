//! Jobs, the protection of disks from moves, and the triggers of the balancer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::brokers::registration;
use crate::common::*;
use millrace_metadata::decide::*;
use millrace_metadata::moves::*;
use millrace_metadata::*;
use millrace_model::space::Space;
use millrace_model::*;
use millrace_placement::{BrokerState, Goal, Move};

const NOW: Timestamp = Timestamp(1_000);
const HOUR: Duration = Duration::from_secs(3_600);
const TEN_MINUTES: Duration = Duration::from_secs(600);
const MIB: u64 = 1 << 20;

/// Four brokers, and the topic `t` with three partitions on the brokers 1 and 2.
fn start() -> Image {
    with_topic(&cluster(&[1, 2, 3, 4]), 1, "t", vec![partition(&[1, 2], &[1, 2]); 3])
}

/// Each broker has a disk of 1,000 MiB with this much free, and each replica in an ISR has 100 MiB.
fn reports(image: &Image, free_mib: u64) -> Reports {
    let report = |id: BrokerId| {
        let space = Space { total: 1_000 * MIB, free: free_mib * MIB, reserve: 20 * MIB };
        let replicas = image.hosted_by(id).map(|(partition, state)| {
            let bytes = if state.isr.contains(&id) { 100 * MIB } else { 0 };
            ReplicaReport { id: partition, directory: dir(id.get()), bytes }
        });
        let directory =
            DirectoryReport { id: dir(id.get()), path: "/data".into(), space, deleted_bytes: 0 };
        (
            id,
            BrokerReport {
                directories: vec![directory],
                replicas: replicas.collect(),
                futures: Vec::new(),
            },
        )
    };
    Reports(image.brokers().filter(|one| one.is_active()).map(|one| report(one.id)).collect())
}

/// A job that moves all partitions to the brokers `to`. Its throttle lets their leaders change at the same time.
fn job(id: u128, title: &str, image: &Image, to: &[i32]) -> NewJob {
    let planned = |(partition, state): (PartitionId, &Partition)| {
        let directories = Vec::new();
        Arc::new(Move {
            partition,
            from: state.target(),
            to: ids(to),
            directories,
            bytes: 100 * MIB,
            is_urgent: false,
        })
    };
    NewJob {
        id: uuid(id),
        title: title.into(),
        pace: Pace { throttle: Some(100 * MIB), batch: None },
        moves: image.partitions().map(planned).collect(),
        ..NewJob::default()
    }
}

fn submit(image: &mut Image, new: &NewJob) -> Result<Uuid, Refusal> {
    commit(image, |image| start_job(image, new, NOW))
}

/// Takes the next step on an image that has been through a snapshot, as a new controller would.
fn step(image: &mut Image, free_mib: u64) -> Survey {
    assert_eq!(Image::decode_snapshot(image.encode_snapshot()).as_ref(), Ok(&*image));
    let survey =
        next_step(image, &reports(image, free_mib), &BTreeSet::new(), &mut LeaderTurns::default());
    commit(image, |image| take_step(image, &survey.step, uuid(99), NOW));
    survey
}

/// The new replicas of all running reassignments join their ISRs.
fn catch_up(image: &mut Image) {
    for (id, state) in image.clone().reassigning() {
        let member =
            |id: &BrokerId| IsrMember { broker: *id, epoch: image.broker(*id).unwrap().epoch };
        let change = IsrChange {
            id,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            isr: state.replicas.iter().map(member).collect(),
            recovery: Recovery::Recovered,
            confirms_fsync: false,
        };
        let IsrMember { broker, epoch } = member(&state.leader.unwrap());
        let request = IsrRequest { broker, broker_epoch: epoch, changes: vec![change] };
        commit(image, |image| alter_partitions(image, &request)).unwrap();
    }
}

fn replicas(image: &Image) -> Vec<Vec<BrokerId>> {
    image.partitions().map(|(_, state)| state.replicas.clone()).collect()
}

fn outcome(image: &Image) -> &JobOutcome {
    image.job_outcomes().last().unwrap()
}

fn by_hand(index: i32, replicas: Option<&[i32]>) -> Reassignment {
    Reassignment {
        topic: "t".into(),
        index,
        replicas: replicas.map(ids),
        may_change_factor: true,
        is_temporary: false,
    }
}

fn edited(image: &Image, id: i32, edit: impl FnOnce(&mut Broker)) -> Image {
    let mut broker = Broker::clone(image.broker(b(id)).unwrap());
    edit(&mut broker);
    after(image, vec![Record::RegisterBroker(broker)])
}

#[test]
fn a_job_moves_a_few_partitions_at_a_time_and_elects_their_leaders() {
    let image = &mut start();
    let new = NewJob {
        pace: Pace { throttle: Some(MIB), batch: Some(2) },
        ..job(1, "drain", image, &[3, 2])
    };
    assert_eq!([submit(image, &new), submit(image, &new)], [Ok(uuid(1)), Ok(uuid(1))]);
    for (started, ended) in [(2, 0), (1, 2), (0, 1)] {
        let survey = step(image, 900);
        assert_eq!((survey.step.started.len(), survey.step.ended.len()), (started, ended));
        catch_up(image);
    }
    assert!(
        image
            .partitions()
            .all(|(_, state)| state.replicas == ids(&[3, 2]) && state.leader == Some(b(3)))
    );
    assert_eq!(
        (image.job(), outcome(image).job.dropped, outcome(image).is_cancelled),
        (None, 0, false)
    );
}

/// The times at which the moves of a job begin, in tenths of a second. The controller looks once in each tenth.
fn starts_of(mut image: Image, new: &NewJob) -> Vec<usize> {
    submit(&mut image, new).unwrap();
    let mut turns = LeaderTurns::default();
    let mut starts = Vec::new();
    for tenth in 0..1_000 {
        let survey = next_step(&image, &reports(&image, 900), &BTreeSet::new(), &mut turns);
        assert_eq!(survey.obstacle, None);
        starts.extend(survey.step.started.iter().map(|_| tenth));
        commit(&mut image, |image| take_step(image, &survey.step, uuid(99), NOW));
        catch_up(&mut image);
        if image.job().is_none() {
            return starts;
        }
        turns.pass(Duration::from_millis(100));
    }
    panic!("the job does not end");
}

#[test]
fn with_the_default_throttle_the_partitions_of_a_topic_take_turns_to_change_their_leaders() {
    let unthrottled =
        |image: &Image, to| NewJob { pace: Pace::default(), ..job(1, "drain", image, to) };
    assert_eq!(starts_of(start(), &unthrottled(&start(), &[3, 2])), [0, 36, 76]);

    let with = |image: &Image, id, name, count| {
        with_topic(image, id, name, vec![partition(&[1, 2], &[1, 2]); count])
    };
    let two_topics = with(&start(), 2, "u", 2);
    assert_eq!(
        starts_of(two_topics.clone(), &unthrottled(&two_topics, &[3, 2])),
        [0, 0, 36, 36, 76]
    );

    let large = with(&cluster(&[1, 2]), 1, "t", 1_000);
    let starts = starts_of(large.clone(), &unthrottled(&large, &[2, 1]));
    assert_eq!(starts.iter().filter(|tenth| (100..110).contains(*tenth)).count(), 20);
    assert_eq!((starts.len(), starts.last()), (1_000, Some(&495)));
}

#[test]
fn elections_take_turns_too() {
    let image = with_topic(&cluster(&[1, 2]), 1, "t", vec![partition(&[1, 2], &[2, 1]); 3]);
    for (throttle, ended) in [(None, 1), (Some(MIB), 3)] {
        let mut image = image.clone();
        let new =
            NewJob { pace: Pace { throttle, batch: None }, ..job(1, "rebalance", &image, &[1, 2]) };
        submit(&mut image, &new).unwrap();
        assert_eq!(step(&mut image, 900).step.ended.len(), ended);
        assert_eq!(image.partitions().filter(|(_, now)| now.leader == Some(b(1))).count(), ended);
    }
}

#[test]
fn the_largest_move_gets_the_first_turn_and_the_job_knows_the_time_until_the_last() {
    let image = &mut start();
    let mut new = NewJob { pace: Pace::default(), ..job(1, "drain", image, &[3, 2]) };
    Arc::make_mut(&mut new.moves[1]).bytes += 1;
    submit(image, &new).unwrap();
    let survey = step(image, 900);
    assert_eq!(survey.step.started, [new.moves[1].partition]);
    assert_eq!(survey.left_turns, Duration::from_secs(8));
}

#[test]
fn a_move_needs_no_turn_if_it_keeps_its_leader_or_is_a_repair_or_has_an_explicit_throttle() {
    let unthrottled = NewJob { pace: Pace::default(), ..job(1, "drain", &start(), &[3, 4]) };
    let mut lost = fenced(&start(), &[2]);
    submit(&mut lost, &unthrottled).unwrap();
    assert_eq!(step(&mut lost, 900).step.started.len(), 3);

    let throttled = job(1, "drain", &start(), &[3, 2]);
    let same_leader = NewJob { pace: Pace::default(), ..job(1, "drain", &start(), &[1, 3]) };
    let mut urgent = NewJob { pace: Pace::default(), ..throttled.clone() };
    for planned in &mut urgent.moves {
        Arc::make_mut(planned).is_urgent = true;
    }
    for new in [throttled, same_leader, urgent] {
        assert_eq!(starts_of(start(), &new), [0, 0, 0]);
    }
}

#[test]
fn a_job_is_refused_before_the_finalization_beside_other_moves_and_for_an_outdated_plan() {
    let code = |mut image: Image, new: &NewJob| submit(&mut image, new).unwrap_err().code;
    let new = job(1, "drain", &start(), &[3, 2]);
    let old = with_topic(
        &cluster_at(OLDEST_LEVEL, &[1, 2, 3]),
        1,
        "t",
        vec![partition(&[1, 2], &[1, 2])],
    );
    assert_eq!(code(old, &new), ErrorCode::UnsupportedVersion);
    let mut image = start();
    commit(&mut image, |image| reassign(image, &[by_hand(0, Some(&[1, 4]))]));
    assert_eq!(code(image.clone(), &new), ErrorCode::ReassignmentInProgress);
    catch_up(&mut image);
    assert_eq!(code(image, &new), ErrorCode::InvalidReplicaAssignment);
    let mut image = start();
    submit(&mut image, &new).unwrap();
    assert_eq!(
        code(image.clone(), &job(2, "rebalance", &image, &[4, 2])),
        ErrorCode::ReassignmentInProgress
    );
    let pace = Pace { throttle: Some(7), batch: None };
    assert_eq!(submit(&mut image, &NewJob { id: uuid(2), pace, ..new }), Ok(uuid(1)));
    assert_eq!(image.job().unwrap().pace, pace);
}

#[test]
fn a_move_starts_only_with_room_and_stops_before_its_target_is_full() {
    let image = &mut start();
    submit(image, &job(1, "drain", image, &[3, 2])).unwrap();
    let survey = step(image, 250);
    assert_eq!(survey.step.started.len(), 2);
    assert_eq!(
        survey.obstacle.unwrap(),
        "t-2 needs 100.00 MiB in /data of broker 3, which has room for 10.00 MiB"
    );
    assert!(step(image, 235).step.is_empty(), "a running move may use half of the margin");
    assert_eq!(step(image, 200).step.stopped.len(), 1);
    assert_eq!(replicas(image), [ids(&[1, 2]), ids(&[3, 2, 1]), ids(&[1, 2])]);
    for _ in 0..3 {
        catch_up(image);
        step(image, 900);
    }
    assert_eq!(outcome(image).job.dropped, 1);
    assert!(
        outcome(image).job.reason.contains("t-0 was stopped before it filled /data of broker 3")
    );
}

#[test]
fn a_reassignment_by_kafkas_api_is_refused_or_stopped_if_it_does_not_fit() {
    let image = &mut start();
    let asked = [0, 1].map(|index| by_hand(index, Some(&[1, 3])));
    let refusal = check_fit(image, &reports(image, 239), &asked).unwrap_err().message.unwrap();
    assert!(
        refusal.contains("copies 200.00 MiB there") && refusal.contains("room for 199.00 MiB"),
        "{refusal}"
    );
    assert_eq!(check_fit(image, &reports(image, 240), &asked), Ok(()));
    assert_eq!(check_fit(image, &Reports::default(), &asked), Ok(()));
    commit(image, |image| reassign(image, &asked));
    assert!(check_fit(image, &reports(image, 300), &[by_hand(2, Some(&[1, 3]))]).is_err());
    assert!(step(image, 240).step.is_empty());
    step(image, 50);
    assert_eq!((image.reassigning().count(), outcome(image).job.dropped), (0, 2));
}

#[test]
fn a_cancelled_job_restores_the_replicas_and_pauses_only_the_balancer() {
    for is_automatic in [false, true] {
        let image = &mut start();
        submit(image, &NewJob { is_automatic, ..job(1, "job", image, &[2, 3]) }).unwrap();
        step(image, 900);
        assert!(commit(image, |image| cancel_job(image, Some(uuid(2)), NOW)).is_err());
        commit(image, |image| cancel_job(image, Some(uuid(1)), NOW)).unwrap();
        assert_eq!(
            (replicas(image), image.balancer().is_paused),
            (replicas(&start()), is_automatic)
        );
        assert_eq!((outcome(image).is_cancelled, outcome(image).job.dropped), (true, 3));
    }
}

#[test]
fn a_move_that_kafkas_api_cancels_is_not_started_again() {
    let image = &mut start();
    submit(image, &NewJob { is_automatic: true, ..job(1, "job", image, &[1, 3]) }).unwrap();
    step(image, 900);
    commit(image, |image| reassign(image, &[by_hand(0, None)]));
    assert!(step(image, 900).step.is_empty());
    assert_eq!((image.reassigning().count(), image.balancer().is_paused), (2, true));
}

#[test]
fn an_operator_replaces_the_job_of_the_balancer_and_plans_from_its_targets() {
    let image = &mut start();
    let pace = Pace { throttle: Some(MIB), batch: Some(2) };
    submit(image, &NewJob { is_automatic: true, pace, ..job(1, "relief", image, &[1, 3]) })
        .unwrap();
    step(image, 900);
    let planned = layout(image, &reports(image, 500), 85, false);
    let free =
        Vec::from_iter(planned.brokers.iter().map(|one| one.directories[0].space.free / MIB));
    assert_eq!((free, planned.partitions[0].replicas[1].broker), (vec![500, 700, 300, 500], b(3)));
    let mut new = job(2, "drain", image, &[1, 4]);
    new.moves.truncate(1);
    submit(image, &new).unwrap();
    step(image, 900);
    assert_eq!(replicas(image), [ids(&[1, 4, 2, 3]), ids(&[1, 3, 2]), ids(&[1, 2])]);
    assert_eq!((image.job_moves().len(), image.balancer().is_paused), (2, false));
    commit(image, |image| cancel_job(image, None, NOW)).unwrap();
    assert_eq!(replicas(image), replicas(&start()));
}

#[test]
fn a_partition_with_one_replica_takes_writes_while_it_is_copied() {
    let two = Record::Config {
        resource: Resource::cluster(),
        name: "min.insync.replicas".into(),
        value: Some("2".into()),
    };
    let image =
        with_topic(&cluster_at(OLDEST_LEVEL, &[1, 2, 3]), 1, "t", vec![partition(&[1], &[1])]);
    let image = &mut after(&image, vec![two]);
    let needed = |image: &Image| image.min_insync_of(image.partition(pid(1, 0)).unwrap());
    commit(image, |image| reassign(image, &[by_hand(0, Some(&[1, 2, 3]))]));
    assert_eq!(needed(image), 2, "a leader of release 0.5.0 counts the new replicas");
    *image = after(image, vec![level_record(newest_level())]);
    assert_eq!(needed(image), 1);
    catch_up(image);
    assert_eq!(needed(image), 2);
}

/// What a new balancer wants for this image after `time`.
fn triggers(image: &Image, time: Duration) -> Triggers {
    let mut balancer = Balancer::default();
    balancer.observe(image, Duration::ZERO, HOUR, TEN_MINUTES);
    balancer.observe(image, time, HOUR, TEN_MINUTES)
}

fn fenced(image: &Image, brokers: &[i32]) -> Image {
    after(image, fence(image, &ids(brokers)).records)
}

#[test]
fn a_broker_is_replaced_after_an_hour_if_it_alone_is_down() {
    assert_eq!(triggers(&start(), 9 * HOUR), Triggers::default());
    assert_eq!(
        triggers(&fenced(&start(), &[3, 4]), 9 * HOUR),
        Triggers::default(),
        "they have no replicas"
    );
    let one = fenced(&start(), &[2, 4]);
    let two = fenced(&start(), &[1, 2]);
    assert_eq!(triggers(&one, HOUR / 2).due, []);
    assert_eq!(triggers(&one, 2 * HOUR).due, [Goal::Drain(ids(&[2]))]);
    assert_eq!(triggers(&two, 2 * HOUR).due, []);
    assert!(triggers(&two, 2 * HOUR).note.unwrap().contains("brokers 1, 2 are down"));
    assert_ne!(
        Planted::during(Some(Planted::BalancerImpatient), || triggers(&one, HOUR / 2)).due,
        []
    );
    assert_ne!(
        Planted::during(Some(Planted::BalancerIgnoresOutage), || triggers(&two, 2 * HOUR)).due,
        []
    );
    let mut paused = one.clone();
    commit(&mut paused, |image| pause_balancer(image, true, NOW)).unwrap();
    let mut busy = one;
    commit(&mut busy, |image| reassign(image, &[by_hand(0, Some(&[1, 3]))]));
    assert_eq!([triggers(&paused, 2 * HOUR).due, triggers(&busy, 2 * HOUR).due], [[], []]);
}

#[test]
fn a_step_of_the_balancer_starts_no_move_if_a_second_broker_has_failed_since_it_was_made() {
    let mut image = with_topic(&start(), 2, "u", vec![partition(&[2, 4], &[2, 4])]);
    let mut new = NewJob { is_automatic: true, ..job(1, "relief", &image, &[1, 3]) };
    new.moves.truncate(3);
    submit(&mut image, &new).unwrap();
    let step =
        next_step(&image, &reports(&image, 900), &BTreeSet::new(), &mut LeaderTurns::default())
            .step;
    for (down, started) in [(&[4][..], 3), (&[2, 4], 0)] {
        let mut image = fenced(&image, down);
        commit(&mut image, |image| take_step(image, &step, uuid(99), NOW));
        assert_eq!(image.reassigning().count(), started);
    }
}

#[test]
fn a_rolling_restart_triggers_nothing_however_long_it_takes() {
    let mut balancer = Balancer::default();
    let turns = [&[1][..], &[], &[2], &[], &[1], &[2], &[]];
    for (turn, down) in (0..).zip(turns) {
        for minute in [0, 59] {
            let now = HOUR * turn + Duration::from_secs(60 * minute);
            assert_eq!(balancer.observe(&fenced(&start(), down), now, HOUR, TEN_MINUTES).due, []);
        }
    }
}

#[test]
fn a_full_disk_is_relieved_only_if_another_one_has_room() {
    let mark =
        |image: Image, id| edited(&image, id, |broker| broker.marks.above_limit = vec![dir(id)]);
    assert_eq!(triggers(&mark(start(), 1), Duration::ZERO).due, [Goal::Relieve]);
    assert_eq!(triggers(&(1..=4).fold(start(), mark), HOUR), Triggers::default());
}

#[test]
fn a_new_broker_is_filled_once_and_an_emptied_one_never() {
    let join = |image: &Image, incarnation| {
        let sessions = Sessions::new(HOUR);
        let image = after(
            image,
            register_broker(image, &sessions, &registration(5, incarnation), HOUR).records,
        );
        let epoch = image.broker(b(5)).unwrap().epoch;
        after(&image, vec![Record::UnfenceBroker { id: b(5), epoch }])
    };
    assert_eq!(
        triggers(&join(&cluster(&[1]), 1), HOUR),
        Triggers::default(),
        "the cluster was empty"
    );
    let image = &mut join(&start(), 1);
    assert_eq!(triggers(image, TEN_MINUTES / 2).due, []);
    assert_eq!(triggers(&fenced(image, &[1]), HOUR / 2).due, []);
    assert_eq!(triggers(image, HOUR).due, [Goal::Fill(ids(&[5]))]);
    submit(
        image,
        &NewJob { is_automatic: true, newcomers: ids(&[5]), ..job(1, "fill", image, &[1, 5]) },
    )
    .unwrap();
    step(image, 900);
    catch_up(image);
    step(image, 900);
    assert_eq!((image.job(), triggers(image, HOUR)), (None, Triggers::default()));

    commit(image, |image| reassign(image, &[0, 1, 2].map(|index| by_hand(index, Some(&[1, 2])))));
    catch_up(image);
    let states = [true, false].map(|is_automatic| state_of(image, b(5), is_automatic));
    assert_eq!(states, [BrokerState::Cordoned, BrokerState::Up]);
    commit(image, |image| unregister_broker(image, b(5))).unwrap();
    assert_eq!(triggers(&join(image, 2), HOUR), Triggers::default(), "its disk is known");
}

#[test]
fn new_partitions_avoid_a_full_broker_and_are_not_led_by_it() {
    let image = edited(&cluster(&[1, 2, 3]), 1, |broker| broker.degraded.low_space = vec![dir(1)]);
    let manual =
        NewTopic { assignments: vec![(0, ids(&[1, 2]))], ..crate::topics::topic("manual", -1, -1) };
    let topics = [crate::topics::topic("two", 6, 2), crate::topics::topic("three", 6, 3), manual];
    let image = after(&image, crate::topics::create(&image, &topics).records);
    assert_eq!(
        (image.partition_count(), image.load(b(1)).replicas, image.load(b(1)).leaders),
        (13, 7, 0)
    );
}

#[test]
fn a_broker_is_cordoned_once_all_its_directories_are() {
    let image = edited(&start(), 3, |broker| broker.directories.push(dir(13)));
    let cordon = |directories: Vec<DirectoryId>| {
        edited(&image, 3, |broker| broker.marks.cordoned = directories)
    };
    assert!(!cordon(vec![dir(3)]).is_cordoned(b(3)));
    assert!(cordon(vec![dir(3), dir(13)]).is_cordoned(b(3)));
}
