//! Unverified and damaged replicas, and claims: REPL-26 to REPL-30. `leadership.rs` explains the words.

use std::time::Duration;

use millrace_metadata::Sessions;
use millrace_metadata::decide::*;
use millrace_model::*;

use crate::common::*;
use crate::leadership::{check, told, world};

/// The brokers were stopped in the order 1, 2, 3.
const STOPPED: &str = "1,2,3 isr 3 elr 2 min 2 fenced 1,2,3";
const FULL: &str = "1,2,3 isr 1,2,3 leader 1 min 2";

#[test]
fn a_replica_that_proves_a_clean_stop_leads_alone() {
    check(STOPPED, "restart 3; beat 3", "1,2,3 isr 3 elr 2 leader 3 epoch 1");
}

#[test]
fn an_unverified_replica_waits_for_another_member() {
    for start in ["crash 3", "tamper 3", "crash 3; restart 3"] {
        let events = format!("{start}; beat 3; restart 1; beat 1");
        check(STOPPED, &events, "1,2,3 isr 3 elr 2 epoch 0 unverified 3");
    }
}

#[test]
fn trusting_a_restarted_replica_is_noticed() {
    // With the bug, the replica leads alone after a crash, which the test above forbids.
    Planted::during(Some(Planted::RestartTrusted), || {
        check(STOPPED, "crash 3; beat 3", "1,2,3 isr 3 elr 2 leader 3 epoch 1");
    });
    check(STOPPED, "crash 3; beat 3", "1,2,3 isr 3 elr 2 epoch 0 unverified 3");
}

#[test]
fn a_verified_member_is_elected_before_an_unverified_one() {
    let events = "crash 3; beat 3; restart 2; beat 2";
    check(STOPPED, events, "1,2,3 isr 2 elr 3 leader 2 epoch 1 unverified 3");
    check(STOPPED, &format!("{events}; join 3"), "1,2,3 isr 2,3 leader 2 epoch 1");
}

#[test]
fn two_unverified_members_verify_each_other_and_no_other_replica_does() {
    let both = "crash 3; beat 3; crash 2; beat 2; crash 1; beat 1";
    let waiting = "1,2,3 isr 3 elr 2 leader 3 epoch 1 unverified 2,3";
    check(STOPPED, both, waiting);
    check(STOPPED, &format!("{both}; join 1"), waiting);
    check(STOPPED, &format!("{both}; join 2"), "1,2,3 isr 3,2 leader 3 epoch 1");
    let overruled = "1,2,3 isr 3 leader 3 epoch 1 recovering";
    check(STOPPED, &format!("{both}; order-named"), overruled);
    check(STOPPED, &format!("{both}; fence 2"), "1,2,3 isr 3 elr 2 epoch 2 unverified 2,3");
}

#[test]
fn another_minimum_verifies_no_replica() {
    for minimum in [1, 3] {
        let events = format!("crash 3; beat 3; min.insync.replicas={minimum}");
        check(STOPPED, &events, "1,2,3 isr 3 elr 2 epoch 0 unverified 3");
        let events = format!("{events}; crash 2; beat 2; join 2");
        check(STOPPED, &events, "1,2,3 isr 3,2 leader 3 epoch 1");
    }
}

#[test]
fn the_only_member_needs_no_witness() {
    check("1 isr 1 leader 1", "crash 1; beat 1", "1 isr 1 leader 1 epoch 2");
    check(STOPPED, "crash 3; beat 3; wipe 2", "1,2,3 isr 3 leader 3 epoch 1");
    check(STOPPED, "crash 3; beat 3; unregister 2", "1,2,3 isr 3 leader 3 epoch 1");
}

#[test]
fn an_unclean_election_prefers_the_unverified_member() {
    let events = "restart 1; beat 1; crash 3; beat 3; order";
    check(STOPPED, events, "1,2,3 isr 3 leader 3 epoch 1 recovering");
}

#[test]
fn a_member_that_claims_leads_and_the_former_leader_leaves_the_isr() {
    check(FULL, "claim 3", "1,2,3 isr 2,3 leader 3 epoch 1");
    check(FULL, "fence 3; claim 2", "1,2,3 isr 2 elr 1 leader 2 epoch 1 unverified 1");
    let both = "crash 3; beat 3; crash 2; beat 2; claim 2";
    check(STOPPED, both, "1,2,3 isr 2 elr 3 leader 2 epoch 2 unverified 2,3");
    check(FULL, "leave 3; claim 3; claim 1; claim 4", "1,2,3 isr 1,2 leader 1 epoch 0");
}

#[test]
fn a_claim_from_an_older_state_is_refused() {
    let image = world(FULL);
    let known = image.partition(pid(1, 0)).unwrap().partition_epoch;
    let image = after(&image, fence(&image, &[b(3)]).records);
    let answer = claim_leaderships(&image, b(2), BrokerEpoch(2), &[(pid(1, 0), known)]);
    assert_eq!(answer.reply, Ok(vec![ErrorCode::InvalidUpdateVersion]));
    assert!(answer.records.is_empty());
}

#[test]
fn damage_is_recorded_until_the_replica_is_in_sync_again() {
    check(FULL, "damage 1", "1,2,3 isr 2,3 leader 2 epoch 1 damaged 1");
    check(FULL, "damage 1; join 1", "1,2,3 isr 2,3,1 leader 2 epoch 1");
}

#[test]
fn an_unusable_replica_does_not_block_an_unclean_election() {
    let events = "restart 1; beat 1; restart 2; beat 2; unusable 2";
    let leaderless = "1,2,3 isr 2 elr 3 epoch 2 damaged 2 unusable 2";
    check(STOPPED, events, leaderless);
    let elected = "1,2,3 isr 1 leader 1 epoch 3 damaged 2 unusable 2 recovering";
    check(STOPPED, &format!("{events}; order"), elected);
    check(STOPPED, &format!("{events}; unclean.leader.election.enable=true"), elected);
    // After a restart it may have been repaired by hand.
    check(STOPPED, &format!("{events}; restart 2; beat 2"), "1,2,3 isr 2 elr 3 leader 2 epoch 3");
}

#[test]
fn an_unproven_replica_waits_for_the_other_member_or_for_an_order() {
    check(FULL, "unproven 1", "1,2,3 isr 2,3 leader 2 epoch 1 damaged 1");
    let events = "restart 1; beat 1; restart 3; beat 3; unproven 3";
    let waiting = "1,2,3 isr 3 elr 2 epoch 2 unverified 3";
    let cases = [
        ("unproven 3", waiting),
        ("min.insync.replicas=1", waiting),
        ("min.insync.replicas=3", waiting),
        ("restart 2; beat 2; unproven 3", "1,2,3 isr 2 leader 2 epoch 4 damaged 3"),
        ("order", "1,2,3 isr 3 leader 3 epoch 3 recovering"),
    ];
    for (then, wanted) in cases {
        check(STOPPED, &format!("{events}; {then}"), wanted);
    }
}

#[test]
fn the_last_of_three_unproven_replicas_leads() {
    let events = "unproven 1; unproven 2; unproven 3";
    check(FULL, events, "1,2,3 isr 3 leader 3 epoch 2 damaged 1,2");
}

#[test]
fn a_damaged_replica_does_not_win_an_unclean_election() {
    let offline = "1,2,3 isr 3 min 1 fenced 3";
    check(offline, "damage 1; order", "1,2,3 isr 2 leader 2 epoch 1 damaged 1 recovering");
    let only_damaged = "damage 1; fence 2; unclean.leader.election.enable=true";
    check(offline, only_damaged, "1,2,3 isr 3 epoch 0 damaged 1");
    let last_resort = "1,2,3 isr 1 leader 1 epoch 1 damaged 1 recovering";
    check(offline, &format!("{only_damaged}; order"), last_resort);
}

#[test]
fn a_damaged_leader_serves_until_an_order_names_its_partition() {
    let alone = "1,2 isr 1 leader 1 min 1";
    check(alone, "damage 1; order", "1,2 isr 1 leader 1 epoch 0 damaged 1");
    check(alone, "damage 1; order-named", "1,2 isr 2 leader 2 epoch 1 damaged 1 recovering");
    check(alone, "order-named", "1,2 isr 1 leader 1 epoch 0");
}

#[test]
fn after_a_power_cut_any_two_replicas_are_enough() {
    for (first, second) in [(1, 2), (2, 1), (1, 3), (3, 2)] {
        let mut image = world(FULL);
        image = after(&image, fence(&image, &[b(1), b(2), b(3)]).records);
        assert_eq!(told(&image), "1,2,3 isr 3 elr 1,2 epoch 1");
        for id in [first, second] {
            for verb in ["crash", "beat"] {
                image = crate::leadership::happen(&image, &format!("{verb} {id}"));
            }
        }
        assert!(image.partition(pid(1, 0)).unwrap().leader.is_some(), "{}", told(&image));
    }
}

#[test]
fn a_controller_that_has_heard_no_broker_fences_all_or_none() {
    let image = world(FULL);
    let now = Duration::ZERO;
    let mut sessions = Sessions::new(Duration::from_secs(1));
    sessions.activate(&image, now);
    for id in 1..=3 {
        sessions.end(b(id), BrokerEpoch(id.into()));
    }
    assert_eq!(sessions.expired(&image, now), []);
    let restarted =
        Registration { cluster_id: "test".into(), ..crate::brokers::registration(1, 99) };
    let refusal = register_broker(&image, &sessions, &restarted, now).reply.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::DuplicateBrokerRegistration);

    let mut with_survivor = sessions.clone();
    with_survivor.stream_began(b(4), BrokerEpoch(4), now);
    assert_eq!(with_survivor.expired(&image, now), [b(1), b(2), b(3)]);

    sessions.end(b(4), BrokerEpoch(4));
    let image = after(&image, register_broker(&image, &sessions, &restarted, now).records);
    assert_eq!(told(&image), "1,2,3 isr 3 elr 1,2 epoch 1 unverified 1");
}

#[test]
fn in_metadata_from_a_copy_every_replica_is_compared_with_a_second_one() {
    let doubted = |state: &str| {
        let image = world(state);
        told(&after(&image, doubt_all_replicas(&image).records))
    };
    assert_eq!(doubted(FULL), "1,2,3 isr 3 elr 1,2 epoch 1 unverified 1,2,3");
    assert_eq!(doubted(STOPPED), "1,2,3 isr 3 elr 1,2 epoch 0 unverified 1,2,3");
    assert_eq!(doubted("1,2 isr 1 leader 1"), "1,2 isr 1 elr 2 epoch 1 unverified 1,2");
    assert_eq!(doubted("1 isr 1 leader 1"), "1 isr 1 epoch 1");
}

#[test]
fn epochs_and_producer_ids_jump() {
    let before = world(FULL);
    let jumped = after(&before, jump_epochs(&before, |range| range.start).records);
    assert_eq!(jumped.next_producer_id().get(), before.next_producer_id().get() + 1_000_000_000);
    assert!(before.partitions().count() > 0);
    for ((_, old), (_, new)) in before.partitions().zip(jumped.partitions()) {
        assert_eq!(new.leader_epoch.get(), old.leader_epoch.get() + 10_000);
        assert_eq!(new.partition_epoch, old.partition_epoch.next());
        assert_eq!((new.leader, &new.isr), (old.leader, &old.isr));
    }
}

#[test]
fn an_empty_replica_does_not_take_the_place_of_one_with_records() {
    let stale = "2,3,1 isr 2 elr 3 min 2 fenced 2,3";
    for (events, last) in [
        ("wipe 2; beat 2; wipe 3; beat 3; assign 3", "2,3"),
        ("wipe 3; beat 3; wipe 2; beat 2; assign 2", "2"),
        ("wipe 2; wipe 3; assign 3; restart 2; restart 3; beat 2; beat 3", "2,3"),
    ] {
        check(stale, events, &format!("2,3,1 epoch 0 last {last} damaged 2,3"));
        check(stale, &format!("{events}; order"), "2,3,1 isr 1 leader 1 epoch 1 recovering");
        let elected = "2,3,1 isr 1 leader 1 epoch 1 damaged 1 recovering";
        check(stale, &format!("{events}; damage 1; order"), elected);
    }
    check(stale, "wipe 2; beat 2; restart 3; beat 3; join 2", "2,3,1 isr 3,2 leader 3 epoch 1");
    check("1,2 isr 1 leader 1", "wipe 1; beat 1; assign 1", "1,2 epoch 1 last 1 damaged 1");
    let alone = "1 isr 1 leader 1";
    check(alone, "wipe 1; beat 1; assign 1", "1 isr 1 leader 1 epoch 2 recovering");
}

#[test]
fn a_disk_that_was_not_mounted_once_keeps_its_place() {
    let stale = "2,3,1 isr 2 elr 3 min 2 fenced 2,3";
    let missed = "wipe 2; beat 2; assign 2; remount 2; beat 2";
    check(stale, &format!("{missed}; wipe 3; beat 3"), "2,3,1 isr 2 leader 2 epoch 1 recovering");
    check(stale, &format!("{missed}; restart 3; beat 3; join 2"), "2,3,1 isr 3,2 leader 3 epoch 1");
}

#[test]
fn unclean_elections_that_are_enabled_later_take_an_empty_replica_last() {
    let events = "wipe 1; beat 1; assign 1; unclean.leader.election.enable=true";
    check("1,2 isr 1 leader 1 fenced 2", events, "1,2 isr 1 leader 1 epoch 2 recovering");
    check("1,2 isr 1 leader 1", events, "1,2 isr 2 leader 2 epoch 2 recovering");
}
