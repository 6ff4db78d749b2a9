//! The limits between healthy and not, and which cause gets the blame. `tests/cluster` plants real faults.

mod mirrors;

use millrace_client::admin::configs::ConfigEntry;
use millrace_model::BrokerId;
use millrace_protocol::report::SlownessReport;
use millrace_protocol::report::{
    FencingReport, HangReport, KeysReport, NodeReport, OpenErasureReport, RebalanceReport,
    TierProblem, TierProblemReport, TierReport,
};

use crate::admin::join;
use crate::commands::doctor::facts::{Broker, Clock, Facts, Group, Lag, Partition, Quorum, keys};
use crate::commands::doctor::finding::Finding;
use crate::commands::doctor::wording::Commands;

/// Changes a healthy cluster of three nodes with the topic `t`. The findings must be `expected`,
/// and have `words` in them.
#[track_caller]
fn check(expected: &str, words: &str, change: impl FnOnce(&mut Facts)) {
    let findings = findings_after(change);
    let found =
        findings.iter().map(|finding| format!("{:?} {}", finding.severity, finding.check.name()));
    assert_eq!(join(found, ", "), expected, "{findings:#?}");
    assert!(format!("{findings:?}").contains(words), "{findings:#?}");
}

fn findings_after(change: impl FnOnce(&mut Facts)) -> Vec<Finding> {
    let ids = [1, 2, 3].map(BrokerId);
    let mut facts = Facts {
        max_delay_ms: 300_000,
        brokers: ids
            .map(|id| (id, Broker { clock: Some(Clock::default()), ..Broker::default() }))
            .into(),
        quorum: Quorum::Voters(ids.map(|id| (id, Some(0))).into()),
        moves: Some([].into()),
        ..Facts::default()
    };
    for index in 0..12 {
        let replicas = Vec::from_iter((0..3).map(|place| BrokerId((index + place) % 3 + 1)));
        let leader = Some(replicas[0]);
        let isr = replicas.clone();
        let partition = Partition { leader, replicas, isr, ..Partition::default() };
        facts.partitions.insert(("t".to_owned(), index), partition);
    }
    inherit(&mut facts, keys::MIN_INSYNC, "2");
    change(&mut facts);
    super::all(&facts, &Commands("-b".to_owned()))
}

fn inherit(facts: &mut Facts, key: &str, value: &str) {
    let entry = ConfigEntry { name: key.into(), value: Some(value.into()), ..Default::default() };
    let settings = facts.topics.entry("t".to_owned()).or_default();
    std::sync::Arc::make_mut(&mut settings.0).insert(0, entry);
}

fn broker(facts: &mut Facts, id: i32) -> &mut Broker {
    facts.brokers.entry(BrokerId(id)).or_default()
}

fn first(facts: &mut Facts) -> &mut Partition {
    facts.partitions.values_mut().next().unwrap()
}

fn leave_isr(facts: &mut Facts, id: i32) {
    for partition in facts.partitions.values_mut() {
        partition.isr.retain(|member| member.get() != id);
        partition.leader = partition.isr.first().copied();
    }
}

fn kill(facts: &mut Facts, id: i32) {
    *broker(facts, id) =
        Broker { is_fenced: true, silence: Some("gone".into()), ..Broker::default() };
    leave_isr(facts, id);
}

#[test]
fn no_unclean_election_is_advised_for_a_partition_with_one_replica() {
    let findings = findings_after(|facts| {
        *first(facts) = Partition { replicas: vec![BrokerId(1)], ..Partition::default() };
    });
    let text = format!("{findings:?}");
    assert!(text.contains("no leader") && !text.contains("election"), "{findings:#?}");
}

#[test]
fn a_missing_replica_is_blamed_on_one_cause() {
    check("", "", |_| {});
    check("Warning broker-down", "2 of 3 controllers are left", |facts| kill(facts, 3));
    check("Warning broker-down", "millrace broker drain 3 -b", |facts| {
        kill(facts, 3);
        broker(facts, 4);
    });
    check("Critical broker-down", "--election-type unclean", |facts| {
        kill(facts, 3);
        let partition = first(facts);
        partition.leader = None;
        partition.isr = vec![];
        partition.eligible = vec![BrokerId(3)];
    });
    check("Critical broker-down, Critical no-leader", "start broker 3", |facts| {
        kill(facts, 3);
        let partition = first(facts);
        partition.leader = None;
        partition.isr = vec![BrokerId(1)];
        partition.eligible = vec![BrokerId(3)];
    });
    check("Critical broker-down, Critical replicas-behind", "t-0: below min.insync", |facts| {
        kill(facts, 3);
        first(facts).isr.pop();
    });
    check("Critical damaged-data", "12 partitions (t-0, t-1, t-2, ...)", |facts| {
        broker(facts, 3).report = Some(NodeReport { damaged_replicas: 12, ..Default::default() });
        leave_isr(facts, 3);
    });
    check("Critical damaged-data, Warning replicas-behind", "may have the only copy", |facts| {
        broker(facts, 1).report = Some(NodeReport { damaged_replicas: 1, ..Default::default() });
        leave_isr(facts, 3);
    });
    check("Warning replicas-behind, Warning throttle", "replication is throttled", |facts| {
        inherit(facts, keys::THROTTLED_REPLICAS[0], "*");
        leave_isr(facts, 3);
    });
    check("Note reassignment", "t-0", |facts| {
        inherit(facts, keys::THROTTLED_REPLICAS[0], "*");
        let adding = first(facts).isr.split_off(2);
        facts.moves = Some([(("t".to_owned(), 0), adding)].into());
    });
}

#[test]
fn silence_means_death_only_without_a_controller() {
    let silence = |facts: &mut Facts| broker(facts, 3).silence = Some("timeout".into());
    check("Critical broker-unreachable", "4 partitions", silence);
    check("Critical no-quorum, Critical broker-down", "no leader", |facts| {
        silence(facts);
        facts.quorum = Quorum::Lost;
    });
}

#[test]
fn controllers_without_metadata_are_no_majority() {
    check("Critical no-quorum", "the majority of the controllers is gone", |facts| {
        facts.quorum = Quorum::Lost;
        facts.voters_without_metadata = (1..=3).map(|id| (BrokerId(id), id > 1)).collect();
    });
}

#[test]
fn a_quorum_is_weak_if_the_next_fault_ends_it() {
    let voters = |ages: &[(i32, i64)]| {
        let ages = ages.iter().map(|(id, age)| (BrokerId(*id), Some(*age))).collect();
        move |facts: &mut Facts| facts.quorum = Quorum::Voters(ages)
    };
    check("Warning weak-quorum", "only 2 voters", voters(&[(1, 0), (2, 0)]));
    let expected = "Warning weak-quorum, Note separate-controllers";
    check(expected, "controller 9 is down", voters(&[(7, 0), (8, 900), (9, 6_000)]));
}

#[test]
fn a_slow_answer_or_a_wrong_local_clock_is_no_fault_of_a_broker() {
    let clock = |uncertainty_ms| Some(Clock { ahead_ms: -3_000, uncertainty_ms });
    check("Warning clock", "broker 2 is 3 s behind", |facts| broker(facts, 2).clock = clock(5));
    check("", "", |facts| broker(facts, 2).clock = clock(1_400));
    check("Note clock", "machine is 3 s ahead", |facts| {
        (1..=3).for_each(|id| broker(facts, id).clock = clock(5));
    });
}

#[test]
fn a_disk_is_found_before_the_broker_gives_it_up() {
    for (expected, free_bytes, sync_ms) in
        [("", 100, 99), ("Warning disk-full", 99, 0), ("Warning disk-slow", 500, 100)]
    {
        check(expected, "", |facts| {
            let disk = broker(facts, 1).directories.entry("/data".into()).or_default();
            disk.total_bytes = 1_000;
            disk.free_bytes = free_bytes;
            disk.state.sync_ms = sync_ms;
        });
    }
}

#[test]
fn a_slow_broker_is_named_with_the_evidence() {
    for (is_network, has_recovered, expected, words) in [
        (
            false,
            false,
            "Warning disk-slow",
            "is slow (20.0 ms for a sync, against 1.2 ms on the other",
        ),
        (
            true,
            false,
            "Warning network-slow",
            "broker 1 is slow (20.0 ms for a round trip, against 1.2",
        ),
        (true, true, "Warning network-slow", "returns by itself"),
    ] {
        check(expected, words, |facts| {
            let slow = broker(facts, 1);
            slow.directories.entry("/data".into()).or_default().state.is_slow = !is_network;
            slow.slowness = Some(SlownessReport {
                is_network,
                time_us: 20_000,
                usual_us: 1_200,
                has_recovered,
            });
        });
    }
}

#[test]
fn the_size_of_logs_is_told_only_if_partitions_were_listed() {
    for (has_partitions, words) in [(true, "are free, and logs use"), (false, "are free\"")] {
        check("Warning disk-full", words, |facts| {
            facts.has_partitions = has_partitions;
            let disk = broker(facts, 1).directories.entry("/data".into()).or_default();
            disk.total_bytes = 1_000;
            disk.free_bytes = 99;
        });
    }
}

#[test]
fn a_streams_group_without_tasks_is_found_and_has_its_own_command() {
    for (expected, words, state, since_last_ms) in [
        ("", "", "NotReady", 9_000),
        ("Warning group-rebalances", "g has no tasks", "NotReady", 10_000),
        ("Warning group-rebalances", "streams-groups", "Reconciling", 400_000),
    ] {
        check(expected, words, |facts| {
            let group = facts.groups.entry("g".into()).or_default();
            group.state = state.into();
            group.kind = "streams".into();
            group.rebalances = Some(RebalanceReport { since_last_ms, ..Default::default() });
        });
    }
}

#[test]
fn a_queue_that_cannot_write_dead_letters_is_found_with_the_reason() {
    const FOUND: &str = "Warning dead-letters";
    for (expected, words, topic, is_enabled, has_all_topics) in [
        ("", "", "t", "true", true),
        (FOUND, "--alter --topic t --add-config errors.", "t", "false", true),
        (FOUND, "gone does not exist", "gone", "true", true),
        ("", "", "hidden", "true", false),
        (FOUND, "a name that brokers refuse", "__t", "true", true),
    ] {
        check(expected, words, |facts| {
            facts.groups.entry("g".into()).or_default().dead_letter_topic = Some(topic.into());
            facts.has_all_topics = has_all_topics;
            inherit(facts, keys::TAKES_DEAD_LETTERS, is_enabled);
        });
    }
}

#[test]
fn a_queue_whose_dead_letters_are_compacted_is_found() {
    check("Warning dead-letters", "cleanup.policy=delete", |facts| {
        facts.groups.entry("g".into()).or_default().dead_letter_topic = Some("t".into());
        inherit(facts, keys::CLEANUP_POLICY, "compact,delete");
    });
}

#[test]
fn a_queue_whose_level_has_no_dead_letters_is_found() {
    for (expected, words, level) in [("Warning dead-letters", "share.version=2", 1), ("", "", 2)] {
        check(expected, words, |facts| {
            facts.groups.entry("g".into()).or_default().dead_letter_topic = Some("t".into());
            facts.features.insert("share.version".into(), level);
        });
    }
}

#[test]
fn a_queue_is_behind_but_the_bookmark_of_its_redrive_is_not() {
    for (expected, words, name) in
        [("Warning group-behind", "share-groups", "jobs"), ("", "", "jobs.redrive")]
    {
        check(expected, words, |facts| {
            let group = facts.groups.entry(name.into()).or_default();
            group.kind = "share".into();
            group.lags.insert(("t".into(), 0), Lag { deleted: 0, unread: 50, overdue: 50 });
        });
    }
}

#[test]
fn a_rolling_restart_of_consumers_is_no_loop() {
    const FOUND: &str = "Warning group-rebalances";
    for (expected, state, count, most_members, first_s, last_s) in [
        ("", "Stable", 150, 50, 600, 1),
        (FOUND, "Stable", 24, 50, 4_000, 300),
        (FOUND, "Empty", 13, 1, 30, 1),
        ("", "Stable", 13, 1, 130, 100),
        ("", "PreparingRebalance", 1, 3, 20, 20),
        (FOUND, "Reconciling", 1, 3, 400, 400),
    ] {
        let since_first_ms = first_s * 1_000;
        let since_last_ms = last_s * 1_000;
        let report = RebalanceReport { count, since_first_ms, since_last_ms, most_members };
        check(expected, "", |facts| {
            let group = facts.groups.entry("g".into()).or_default();
            group.state = state.into();
            group.rebalances = Some(report);
        });
    }
}

#[test]
fn lag_counts_by_its_age() {
    for (expected, deleted, unread, overdue) in [
        ("", 0, 1_000_000, 0),
        ("", 0, 1, 1),
        ("Warning group-behind", 0, 50, 11),
        ("Critical group-behind", 11, 50, 0),
    ] {
        check(expected, "", |facts| {
            let lags = &mut facts.groups.entry("g".into()).or_default().lags;
            lags.insert(("t".into(), 0), Lag { deleted, unread, overdue });
        });
    }
}

#[test]
fn advice_fits_the_cluster() {
    check("Warning leader-skew", "--election-type preferred", |facts| {
        facts.partitions.values_mut().for_each(|partition| partition.leader = Some(BrokerId(1)));
    });
    check("Warning min-insync-replicas", "--broker-defaults", |facts| {
        inherit(facts, keys::MIN_INSYNC, "3");
    });
    // Two of the three replicas are in one rack. Only the planner knows whether another rack has room.
    for (widened, found, advice) in
        [(1, "Warning single-rack", "rebalance"), (0, "Note single-rack", "cannot spread")]
    {
        check(found, advice, |facts| {
            (1..=3).for_each(|id| broker(facts, id).rack = Some((id / 3).to_string()));
            facts.rebalance.get_or_insert_default().widened = widened;
        });
    }
    check("Warning upgrade", "older version runs on brokers 2, 3", |facts| {
        broker(facts, 1).features.insert("metadata.version".into(), 33);
    });
}

#[test]
fn a_broker_flaps_if_any_broker_has_seen_five_fencings() {
    let seen = |counts: [u32; 3]| {
        move |facts: &mut Facts| {
            for (id, count) in (1..).zip(counts) {
                broker(facts, id).fencings = vec![FencingReport { broker: 2, count }];
            }
        }
    };
    check("", "", seen([4, 4, 4]));
    check("Warning broker-flaps", "broker 2 was fenced 5 times", seen([0, 0, 5]));
}

#[test]
fn a_replica_that_is_out_after_a_hang_is_not_behind() {
    let hang = |facts: &mut Facts| {
        for leader in [1, 3] {
            broker(facts, leader).hangs = vec![HangReport { broker: 2, healthy_seconds: 16 }];
        }
    };
    check("", "", hang);
    check("Warning broker-hangs", "has responded for 16 s", |facts| {
        hang(facts);
        leave_isr(facts, 2);
    });
    check("Warning replicas-behind", "broker 3 is behind", |facts| {
        hang(facts);
        leave_isr(facts, 3);
    });
}

fn tier(facts: &mut Facts, id: i32) -> &mut TierReport {
    broker(facts, id).tier.get_or_insert_default()
}

fn store_problem(facts: &mut Facts, id: i32, kind: TierProblem, since_ms: i64) {
    let message = "cannot read s3://b/1-2.log".to_owned();
    let topic = "t".to_owned();
    let problem = TierProblemReport { kind: kind as i8, since_ms, message, topic, partition: 4 };
    tier(facts, id).problems.push(problem);
}

fn lag_uploads(facts: &mut Facts, id: i32, lag_ms: i64) {
    let tier = tier(facts, id);
    tier.lagging_partitions = 2;
    tier.lag_bytes = 1 << 30;
    tier.lag_ms = lag_ms;
}

#[test]
fn a_problem_of_the_store_is_one_finding_and_critical_once_topics_need_it() {
    for (kind, name) in [
        (TierProblem::WrongBucket, "store-wrong"),
        (TierProblem::Other, "store-wrong"),
        (TierProblem::Denied, "store-denied"),
        (TierProblem::Unavailable, "store-down"),
    ] {
        let fail =
            |facts: &mut Facts| (1..=3).for_each(|id| store_problem(facts, id, kind, 30_000));
        check(&format!("Warning {name}"), "the object store of brokers 1, 2, 3", fail);
        check(&format!("Critical {name}"), "cannot read s3://b/1-2.log", |facts| {
            fail(facts);
            inherit(facts, keys::TIERED, "true");
        });
        check(&format!("Critical {name}"), "2.00 GiB of 4 partitions stay", |facts| {
            fail(facts);
            (1..=2).for_each(|id| lag_uploads(facts, id, 400_000));
        });
    }
    check("Warning store-down", "for 29 s", |facts| {
        inherit(facts, keys::TIERED, "true");
        store_problem(facts, 2, TierProblem::Unavailable, 29_999);
    });
}

#[test]
fn a_cluster_that_does_not_own_its_store_is_not_told_to_delete_records() {
    check("Critical store-not-owned", "does not own its object store", |facts| {
        inherit(facts, keys::TIERED, "true");
        store_problem(facts, 1, TierProblem::NotOwner, 0);
        store_problem(facts, 2, TierProblem::MissingObject, 0);
        lag_uploads(facts, 3, 400_000);
    });
}

#[test]
fn an_erasure_that_stays_open_is_named_once() {
    let open = |facts: &mut Facts, ordered_ms| {
        let report = OpenErasureReport { id: "abc".into(), ordered_ms };
        (1..=2).for_each(|id| broker(facts, id).erasures.push(report.clone()));
        facts.now = millrace_model::Timestamp(300_000);
    };
    check("", "", |facts| open(facts, 1));
    check("Warning open-erasure", "erase -b --cancel=abc", |facts| open(facts, 0));
}

#[test]
fn a_schema_registry_is_named_if_it_is_silent_full_or_has_lost_ids() {
    for (found, words, status) in [
        ("", "", r#"{"bytes": 800, "maxBytes": 1000, "uncleanElection": null}"#),
        ("", "", r#"{"error_code": 503}"#),
        ("Critical schema-registry", "does not answer", r#"{"error_code": 50004}"#),
        ("Warning schema-registry", "900 of", r#"{"bytes": 900, "maxBytes": 1000}"#),
        ("Warning schema-registry", "lost", r#"{"uncleanElection": {"timeMs": 0}}"#),
        ("", "", r#"{"conflicts": {"error_code": 404}}"#),
        (
            "Warning schema-ids",
            "nested in shop.Event, in version 2 of the subject a-value",
            r#"{"conflicts": [{"subject": "a-value", "version": 2, "id": 7, "ambiguousMessage": "shop.Event"}]}"#,
        ),
        (
            "Warning schema-ids",
            "the id 2 in the subject b-key, and the id 1 in a-key",
            r#"{"conflicts": [{"subject": "b-key", "id": 2, "sameAs": {"subject": "a-key", "id": 1}}]}"#,
        ),
    ] {
        check(found, words, |facts| facts.registry = status.parse().unwrap());
    }
    check("Critical schema-registry", "not adopted", |facts| {
        facts.registry = serde_json::json!({"error_code": 503});
        inherit(facts, keys::VALIDATION[1], "true");
    });
}

#[test]
fn a_budget_is_named_before_it_runs_out() {
    let held = |facts: &mut Facts, name: &str, used| {
        let report = millrace_protocol::report::BudgetReport {
            name: name.into(),
            counts_files: true,
            used,
            limit: 300,
        };
        broker(facts, 2).budgets.push(report);
    };
    check("", "", |facts| held(facts, "connections", 209));
    check("", "", |facts| held(facts, "records", 300));
    check("Warning budget", "70% of their budget of 300 files on broker 2", |facts| {
        held(facts, "connections", 210)
    });
    check("Warning budget", r#"no longer used; 2 begin with \"billing-job-\"""#, |facts| {
        held(facts, "coordinators", 210);
        for (id, state) in [
            ("billing-job-7f3a", "Empty"),
            ("billing-job-81", "Empty"),
            ("billing-job-9", "Stable"),
            ("audit", "Empty"),
        ] {
            facts.groups.insert(id.into(), Group { state: state.into(), ..Group::default() });
        }
    });
    check("Warning budget", "lower transactional.id.expiration.ms", |facts| {
        held(facts, "transactions", 210)
    });
}

#[test]
fn a_lost_object_is_named_with_its_partition() {
    check("Critical tier-damaged", "missing objects of partition t-4: cannot read s3", |facts| {
        (1..=2).for_each(|id| store_problem(facts, id, TierProblem::MissingObject, 0));
    });
    check("Critical tier-damaged", "damaged objects", |facts| {
        store_problem(facts, 3, TierProblem::DamagedObject, 0);
    });
}

#[test]
fn late_uploads_are_critical_while_any_disk_fills() {
    check("", "", |facts| lag_uploads(facts, 1, 299_999));
    check("Warning uploads-behind", "has uploaded nothing for 300 s", |facts| {
        lag_uploads(facts, 1, 300_000);
    });
    check("Critical uploads-behind, Warning disk-full", "is running out on broker 2", |facts| {
        lag_uploads(facts, 1, 0);
        let disk = broker(facts, 2).directories.entry("/data".to_owned()).or_default();
        disk.total_bytes = 1_000;
        disk.free_bytes = 99;
    });
}

/// Gives the brokers 1 to 3 these master keys, and the needed ones.
fn give_keys(facts: &mut Facts, keys: [(&str, &str); 3]) {
    let ids = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
    for (id, (loaded, needed)) in (1..).zip(keys) {
        let report =
            KeysReport { loaded: ids(loaded), needed: ids(needed), ..KeysReport::default() };
        broker(facts, id).report = Some(NodeReport::default());
        broker(facts, id).keys = Some(report).filter(|keys| !keys.loaded.is_empty());
    }
}

#[test]
fn an_old_master_key_is_unused_only_if_every_broker_says_so() {
    let done = ("new old", "new");
    check("", "", |facts| give_keys(facts, [("new", "new"); 3]));
    check("Note master-key", "no tier uses the master key 'old'", |facts| {
        give_keys(facts, [done; 3])
    });
    check("Note master-key", "still needed by broker 2", |facts| {
        give_keys(facts, [done, ("new old", "new old"), done]);
    });
    check("Note master-key", "may still be needed by broker 3", |facts| {
        give_keys(facts, [done, done, ("", "")]);
        broker(facts, 3).report = None;
    });
    check("Warning master-key", "'new' is in use, and missing on broker 3", |facts| {
        give_keys(facts, [done, done, ("old", "old")]);
    });
    check("Warning master-key", "is off on broker 1", |facts| {
        give_keys(facts, [("", ""), ("new", "new"), ("new", "new")]);
    });
}

#[test]
fn a_failed_directory_may_need_an_old_master_key() {
    check("Note master-key", "'old' may still be needed by broker 2", |facts| {
        give_keys(facts, [("new old", "new"); 3]);
        let directories = &mut broker(facts, 2).report.as_mut().unwrap().directories;
        directories.resize_with(1, Default::default);
        directories[0].failure = Some("Input/output error".to_owned());
    });
}

#[test]
fn brokers_with_a_store_need_the_same_key_under_one_id() {
    let differ = |facts: &mut Facts, tier: Option<TierReport>| {
        give_keys(facts, [("one", "one"); 3]);
        for (id, fingerprint) in [(1, 7), (2, 7), (3, 8)] {
            broker(facts, id).keys.as_mut().unwrap().fingerprints = vec![fingerprint];
            broker(facts, id).tier.clone_from(&tier);
        }
    };
    check("", "", |facts| differ(facts, None));
    check(
        "Warning master-key",
        "'one' of broker 1 differs from the key with that id on broker 3",
        |facts| {
            differ(facts, Some(TierReport::default()));
        },
    );
}
