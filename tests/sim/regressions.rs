//! The bugs that seeds have found, and what guards against each.
//!
//! Any change of the brokers moves the schedule, so a seed does not keep reaching the situation of its bug.
//! Instead a test builds the situation, or the brokers note it and seeds run until one has reached it.

use std::path::Path;

use Guard::{Probe, Test};
use millrace_model::Situation;

use crate::child;
use crate::plan::{Feature, Kind, Recipe};

/// A sound run prints this before each situation that it has reached.
pub const REACHED: &str = "reached: ";

/// How many seeds run before the search looks at their situations.
const SEEDS_AT_A_TIME: usize = 2;

/// What fails if a bug comes back.
#[derive(Clone, Copy)]
enum Guard {
    /// A file below `crates`, and the test in it that builds the situation.
    Test(&'static str, &'static str),
    /// Seeds must reach this situation, and be sound.
    Probe(Situation),
}

/// The seeds, from 1 on, among which one must reach a situation.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Search {
    recipe: Recipe,
    most_seeds: u64,
}

/// What each bug was, and its guard.
const BUGS: &[(&str, Guard)] = &[
    // The metadata quorum.
    (
        "a node whose quorum had stopped asked for the controller without ever waiting",
        Test(
            "quorum/tests/quorum/failures.rs",
            "a_node_whose_quorum_has_stopped_gives_a_request_up_at_once",
        ),
    ),
    (
        "a node with one checkpoint of the metadata had purged the log before it",
        Test(
            "quorum/tests/quorum/membership.rs",
            "a_node_starts_although_its_only_checkpoint_is_damaged",
        ),
    ),
    (
        "a checkpoint from the leader was the only one, and its damage stopped the start",
        Test(
            "quorum/src/checkpoint.rs",
            "a_checkpoint_from_the_leader_survives_damage_to_either_file",
        ),
    ),
    (
        "a node with keys copied its only checkpoint unencrypted",
        Test(
            "quorum/src/checkpoint.rs",
            "a_node_with_keys_encrypts_its_copy_of_a_plain_checkpoint",
        ),
    ),
    (
        "a restarted node believed what a failed sync of its metadata log had left in the cache",
        Test("quorum/src/log/tests.rs", "what_a_failed_sync_left_in_the_cache_is_not_believed"),
    ),
    (
        "a voter's new disk took the old one's place only half when its connection broke meanwhile",
        Test(
            "quorum/tests/quorum/membership.rs",
            "a_voter_that_dies_while_its_new_disk_is_let_in_leaves_no_change_half_done",
        ),
    ),
    (
        "a change of voters stopped halfway while too few answered the leader",
        Test(
            "quorum/tests/quorum/voters.rs",
            "a_change_is_finished_although_too_few_voters_answered_in_its_midst",
        ),
    ),
    (
        "a node whose metadata folder was removed under it waited for ever",
        Test(
            "quorum/tests/quorum/wrong_voter.rs",
            "a_voter_ends_if_its_folder_is_removed_before_it_can_record_a_repair",
        ),
    ),
    (
        "the voter with the longest log had missed a term, and never stood",
        Test("quorum/src/standing.rs", "only_the_newest_log_learns_the_term_that_it_must_pass"),
    ),
    // Starts and stops of brokers.
    (
        "a broker that had to register twice never served clients",
        Test(
            "server/tests/starts_and_stops.rs",
            "a_broker_that_must_register_twice_serves_clients",
        ),
    ),
    (
        "a restarted broker obeyed old images, and deleted a log that had left it and come back",
        Probe(Situation::OldImageLacksLog),
    ),
    (
        "a broker that stopped in order reported its closed store as damage",
        Test(
            "replication/tests/replication/stopping.rs",
            "a_stopping_broker_does_not_report_its_closed_store_as_damage",
        ),
    ),
    (
        "a broker stopped before it had deleted the log of a deleted topic",
        Test(
            "server/tests/starts_and_stops.rs",
            "a_stopping_broker_first_deletes_the_log_of_a_deleted_topic",
        ),
    ),
    (
        "a damaged directory stayed after its partition had left the broker",
        Test(
            "server/tests/starts_and_stops.rs",
            "a_damaged_folder_is_set_aside_when_its_partition_leaves_the_broker",
        ),
    ),
    // Producers and consumers.
    (
        "a batch that was sent again to a broker that had come back was an error",
        Test("server/tests/producing.rs", "no_batch_is_taken_before_one_that_was_refused"),
    ),
    (
        "batches in flight behind one that was given up were written twice",
        Test("client/src/producer/in_flight.rs", "behind_a_given_up_batch_nothing_more_is_sent"),
    ),
    (
        "a start from a snapshot forgot all but the newest of a producer's batches",
        Test("storage/src/producers/snapshot.rs", "a_snapshot_keeps_all_remembered_batches"),
    ),
    (
        "a producer with acks=0 kept writing to a former leader, which closed its connections",
        Test(
            "client/tests/producing.rs",
            "a_producer_without_acknowledgements_finds_the_new_leader",
        ),
    ),
    (
        "a producer's batch was taken in front of those that its leader had cut off its log",
        Test("storage/tests/store.rs", "a_producer_must_first_send_its_truncated_batches_again"),
    ),
    (
        "a retry that came after a later batch was taken for the producer's oldest",
        Test(
            "data-path/src/api/produce/sent_batches.rs",
            "retries_in_another_order_do_not_overtake_a_refused_batch",
        ),
    ),
    (
        "a member of a group believed a leader that was cut off that its offset is out of range",
        Test("client/tests/consuming.rs", "a_leader_of_an_older_epoch_is_not_asked"),
    ),
    (
        "a consumer was given a batch that had rotted",
        Test("server/tests/starts_and_stops.rs", "a_consumer_gets_no_batch_that_has_rotted"),
    ),
    // Coordinators, transactions and queues.
    (
        "a wall clock that was set back stopped the assignments of groups",
        Test(
            "coordinator/src/consumer/tests/settings.rs",
            "a_wall_clock_that_was_ahead_stops_no_assignment",
        ),
    ),
    (
        "a coordinator that heard of the controller again, and not yet of its successor, answered",
        Test("quorum/src/liveness.rs", "a_reply_counts_once_the_image_has_its_version"),
    ),
    (
        "a deposed coordinator took late answers of a follower for fresh ones, and answered",
        Test(
            "replication/src/replica/follower_routes.rs",
            "a_late_answer_confirms_a_leader_only_for_the_time_of_its_question",
        ),
    ),
    (
        "a deposed leader without a marker refused the next transaction for good",
        Test(
            "storage/tests/transactions.rs",
            "a_transaction_opens_only_while_its_confirmation_holds",
        ),
    ),
    (
        "a replica that was moved away and back unseen missed a compacted marker",
        Test(
            "server/tests/transactional_log/returning.rs",
            "an_aborted_record_does_not_come_back_with_an_old_log",
        ),
    ),
    (
        "a dead letter lost its copy when a read ran into other damage",
        Test(
            "server/tests/share_groups/dead_letters.rs",
            "a_dead_letter_keeps_its_copy_when_an_earlier_batch_is_damaged",
        ),
    ),
    // Replication.
    (
        "a follower entered the ISR before the log start that it had missed was durable",
        Test(
            "replication/src/core/leader.rs",
            "a_follower_enters_the_isr_when_the_log_start_that_it_missed_is_durable",
        ),
    ),
    (
        "a restarted follower was sent what its former process had asked for",
        Test(
            "replication/src/core/leader.rs",
            "a_restarted_follower_gets_nothing_that_its_former_process_asked_for",
        ),
    ),
    (
        "an in-sync replica began anew before offsets that it had deleted",
        Test(
            "replication/src/core/follower.rs",
            "a_follower_that_has_deleted_more_than_its_leader_keeps_its_offsets",
        ),
    ),
    (
        "a leader dropped a tombstone that a follower was about to fetch",
        Test(
            "replication/src/core/verify/tests.rs",
            "a_slow_copy_begins_anew_only_if_the_leader_drops_more_meanwhile",
        ),
    ),
    (
        "a damaged leader with a flipped epoch truncated a sound follower",
        Test(
            "replication/src/core/verify/tests.rs",
            "an_unverified_leader_wins_nothing_by_its_damaged_records",
        ),
    ),
    (
        "an eligible follower with a former topic's batches refused for ever",
        Test(
            "replication/tests/replication/missing_records.rs",
            "a_follower_gives_up_a_short_log_that_ends_within_a_batch_of_the_leader",
        ),
    ),
    // The files of logs.
    (
        "a log that could not be made for one I/O error stayed away, though its disk was used on",
        Test("storage/tests/failures.rs", "a_directory_that_takes_no_new_log_goes_offline"),
    ),
    (
        "a wall clock that was set back stopped the scrub for as long as the difference",
        Test("storage/tests/damage.rs", "the_scrub_goes_on_when_the_clock_is_set_back"),
    ),
    (
        "a batch whose base offset had rotted was read alone, and passed",
        Test("storage/tests/wrong_offsets.rs", "a_shifted_batch_is_found_by_a_read_of_it_alone"),
    ),
    (
        "a start after a power failure believed a leader epoch that had rotted",
        Test("storage/tests/damage.rs", "a_batch_with_a_wrong_epoch_is_found_by_a_start"),
    ),
    (
        "recovery took a gap of compaction at the checkpointed high watermark for a torn end",
        Test(
            "storage/tests/transactions.rs",
            "a_crash_loses_nothing_if_compaction_has_passed_the_checkpointed_high_watermark",
        ),
    ),
    (
        "a log called records durable while it cut them off",
        Test(
            "storage/tests/races.rs",
            "what_a_log_calls_durable_during_a_truncation_or_a_restart_survives_a_crash",
        ),
    ),
    (
        "a crash while a log began anew made its old records count as lost",
        Test(
            "storage/tests/damage.rs",
            "records_that_a_replica_drops_on_purpose_are_not_missing_after_a_crash",
        ),
    ),
    (
        "deleted records came back after a checkpoint had rotted",
        Test("storage/tests/flipped_bits.rs", "a_table_with_a_flipped_bit_loses_no_record"),
    ),
    (
        "records came back without epochs after a checkpoint had rotted",
        Test(
            "storage/tests/races.rs",
            "records_that_come_back_with_a_lost_log_start_have_their_epochs",
        ),
    ),
    (
        "a wake took deleted segments that its row had counted for lost ones",
        Test("storage/tests/accidents.rs", "a_power_cut_in_a_long_history_leaves_a_whole_log"),
    ),
    (
        "a segment that was lost in a compaction passed for one that Kafka had deleted",
        Test("storage/tests/contradictions.rs", "missing_first_segments_never_move_the_log_start"),
    ),
    (
        "an older segment with a raised epoch passed the check, and its log counted as the newest",
        Test(
            "storage/tests/contradictions.rs",
            "a_flipped_epoch_never_enters_the_epochs_of_the_log",
        ),
    ),
    (
        "the folder of a leaving log was opened under an older identity, and the new replica failed",
        Test(
            "storage/tests/namesakes.rs",
            "the_folder_of_a_leaving_log_is_not_opened_under_an_older_identity",
        ),
    ),
    (
        "a new log took the segment of a former topic for one of Kafka",
        Test("storage/tests/accidents.rs", "a_new_or_emptied_log_adopts_no_segment"),
    ),
    (
        "after a crash the segment of a former topic continued a log",
        Test(
            "storage/tests/accidents.rs",
            "no_accident_after_a_kill_passes_for_a_log_that_never_was",
        ),
    ),
    (
        "a damaged and a sound replica took the leadership from each other for ever",
        Test(
            "replication/src/core/verify/tests.rs",
            "a_damaged_follower_obeys_a_sound_leader_whose_log_differs",
        ),
    ),
    (
        "a move wrote indexes for an empty segment, which has no file",
        Test("storage/tests/moving.rs", "a_move_leaves_no_index_for_a_segment_without_a_file"),
    ),
    (
        "a start after a kill replaced a segment by the unsynced copy of an interrupted compaction",
        Test(
            "storage/tests/compaction/restarts.rs",
            "an_unsynced_copy_of_a_listed_segment_never_takes_its_place",
        ),
    ),
    (
        "a start trusted indexes that the start before a power cut had rebuilt and not synced",
        Test(
            "storage/tests/compaction/restarts.rs",
            "rebuilt_indexes_of_a_closed_segment_are_whole_after_a_power_cut",
        ),
    ),
    (
        "a former leader whose uncommitted records contradicted the tier reported its committed ones as lost",
        Test(
            "replication/tests/replication/tiers.rs",
            "a_former_leader_reports_a_loss_only_if_the_tier_contradicts_committed_records",
        ),
    ),
    (
        "a task waited for the disk when a compaction took its directory offline",
        Test(
            "storage/tests/sick_disks.rs",
            "no_task_waits_for_a_disk_that_has_failed_in_a_compaction",
        ),
    ),
];

/// Where a situation is looked for. The limits are generous, since a search ends as soon as it can.
fn search_for(situation: Situation) -> Search {
    match situation {
        Situation::OldImageLacksLog => {
            Search { recipe: Recipe::only(Kind::Ordinary, &[Feature::Moves]), most_seeds: 30 }
        }
    }
}

/// Checks that each test exists, and that seeds reach each situation. Situations with one search share its runs.
///
/// # Errors
/// The guards that are gone, and the reports of runs that were not sound.
pub fn check() -> Result<String, String> {
    let mut outcomes = Vec::new();
    let mut searches: Vec<(Search, Vec<(Situation, &str)>)> = Vec::new();
    for &(bug, guard) in BUGS {
        match guard {
            Test(file, name) if has_test(file, name) => {}
            Test(file, name) => {
                outcomes
                    .push(Err(format!("crates/{file} has no test {name}, for this bug: {bug}")));
            }
            Probe(situation) => {
                let search = search_for(situation);
                match searches.iter_mut().find(|(known, _)| *known == search) {
                    Some((_, wanted)) => wanted.push((situation, bug)),
                    None => searches.push((search, vec![(situation, bug)])),
                }
            }
        }
    }
    outcomes.extend(searches.into_iter().map(|(search, wanted)| search.run(wanted)));
    let failures = Vec::from_iter(outcomes.iter().filter_map(|outcome| outcome.clone().err()));
    if !failures.is_empty() {
        return Err(failures.join("\n"));
    }
    Ok(format!("{} bugs{}", BUGS.len(), String::from_iter(outcomes.into_iter().flatten())))
}

/// The names of the situations in the report of a run.
pub fn reached(report: &str) -> impl Iterator<Item = &str> {
    report.lines().filter_map(|line| line.strip_prefix(REACHED))
}

/// Whether the file has a function of this name right below the attribute of a test.
fn has_test(file: &str, name: &str) -> bool {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates").join(file);
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let signature = format!("fn {name}()");
    text.lines().map(str::trim).zip(text.lines().skip(1)).any(|(above, line)| {
        line.contains(&signature) && (above == "#[test]" || above.starts_with("#[tokio::test"))
    })
}

impl Search {
    /// Runs seeds until each situation is reached, and says in which seeds.
    fn run(self, mut wanted: Vec<(Situation, &str)>) -> Result<String, String> {
        let mut found = String::new();
        let all_plans = Vec::from_iter(self.recipe.plans(1, self.most_seeds));
        for plans in all_plans.chunks(SEEDS_AT_A_TIME) {
            let outcomes = child::on_all_cores(plans, |plan| child::run(*plan, &[]));
            for (plan, outcome) in plans.iter().zip(outcomes) {
                if !outcome.sound {
                    return Err(outcome.report);
                }
                let is_reached = |(situation, _): &mut (Situation, &str)| {
                    reached(&outcome.report).any(|name| name == format!("{situation:?}"))
                };
                for (situation, _) in wanted.extract_if(.., is_reached) {
                    found.push_str(&format!("\n    {situation:?} with {plan}"));
                }
            }
            if wanted.is_empty() {
                return Ok(found);
            }
        }
        let count = self.most_seeds;
        let missed = wanted.iter().map(|(situation, bug)| {
            format!("none of {count} seeds reaches {situation:?}, for this bug: {bug}")
        });
        Err(Vec::from_iter(missed).join("\n"))
    }
}
