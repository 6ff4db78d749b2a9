//! Scenarios of transactions. The usual invariants judge them.
//!
//! Each begins with one transaction committed. Broker 1 coordinates the transactional id, broker 2
//! leads the partition `X`, and broker 3 leads `Y` and coordinates the group.

use std::time::Duration;

use millrace_model::{Planted, ProducerEpoch, ProducerId, Timestamp};
use millrace_protocol::Message;
use millrace_protocol::batch::{BatchBuilder, BatchOptions, Origin, UnvalidatedBatch};
use millrace_protocol::messages::transaction_log_key::TransactionLogKey;
use millrace_protocol::messages::transaction_log_value::TransactionLogValue;
use millrace_replication::Acks;
use millrace_storage::{Joined, PreviousBatch};
use tokio::time::{sleep, timeout};

use super::producer::{Producer, produce};
use super::wire::{Delivery, TxnResponse, Wire};
use super::{COMPACTED, IDS, LEDGERS, TIMEOUT, coordinator_of, elect, group_of, readers};
use crate::book::transactions::Place;
use crate::stalls::{Stalls, Traffic};
use crate::trace::event;
use crate::workload::Client;
use crate::workload::scenarios::Scenario;

/// The scenarios; [`Player::step`] has their steps.
pub const ALL: &[Scenario] = &[
    (
        "decision_is_truncated",
        &[Planted::AnswersBeforeCommit, Planted::MarkersBeforeCommit],
        "write X, write Y, hold replication 1 2, hold replication 1 3, hold questions 1 3, \
         try commit, wait, move coordinator 2, successor",
    ),
    (
        "successor_comes_between_markers",
        &[Planted::PrepareNotFinal, Planted::MarkersNotAwaited],
        "write X, write Y, hold questions 1 3, commit, wait, try successor, move coordinator 2, \
         move Y 2",
    ),
    ("zombie_writes_on", &[Planted::InitKeepsEpoch], "write X, successor, try write Y, try commit"),
    ("producer_vanishes", &[Planted::NoTransactionTimeout], "write X, offset, move coordinator 2"),
    (
        "producer_oversleeps",
        &[Planted::TimeoutKeepsEpoch],
        "write X, oversleep, try write Y, try commit",
    ),
    (
        "epochs_run_out",
        &[Planted::NoRoomToFence, Planted::ProducerIdNotRenewed],
        "age, move coordinator 2, init, write X, commit, init, write X, oversleep, try write Y, \
         try commit",
    ),
    (
        "epochs_of_a_new_client_run_out",
        &[],
        "age, move coordinator 2, upgrade, write X, offset, twice, commit, write X, deliver, commit",
    ),
    (
        "commit_is_late",
        &[Planted::LateEndDecided],
        "write X, twice, commit, twice, commit, write X, deliver",
    ),
    (
        "offset_is_late",
        &[Planted::LateOffsetsDecided],
        "twice, offset, commit, offset, deliver, commit",
    ),
    (
        "commit_waits_for_the_coordinator_to_return",
        &[Planted::OldConnectionsKept],
        "write X, abandon, try commit, move coordinator 2, commit, write X, move coordinator 1, \
         deliver",
    ),
    (
        "marker_is_late",
        &[Planted::EndOfAnyTransaction],
        "write X, hold questions 1 2, commit, move coordinator 3, write X, release questions, abort",
    ),
    (
        "marker_is_late_and_the_leader_changes",
        &[Planted::EndFromTwoImages, Planted::EndInAnyEpoch],
        "write X, hold questions 1 2, commit, move coordinator 3, write X, move X 3, move X 2, \
         release questions, abort",
    ),
    (
        "marker_of_the_group_is_late",
        &[Planted::UnstableOffsetsServed],
        "offset, hold questions 1 3, commit, wait, wait, wait, wait",
    ),
    ("batch_is_late", &[Planted::AppendsWithoutJoin], "abandon, try write X, abort, wait, deliver"),
    (
        "confirmation_is_late",
        &[Planted::JoinedAfterMarker, Planted::NoMarkerWithoutRecords],
        "hold answers 1 2, abandon, try write X, deliver, abort, wait",
    ),
    (
        "confirmation_is_late_and_the_leader_changes",
        &[Planted::JoinedInAnyEpoch],
        "hold answers 1 2, abandon, try write X, deliver, abort, wait, move X 3, move X 2",
    ),
    (
        "deposed_coordinator_confirms",
        &[Planted::JoinedByOldCoordinator],
        "write X, move coordinator 3, abort, wait, move X 1, confirm X",
    ),
    (
        "marker_is_truncated",
        &[Planted::EndedBeforeCommit, Planted::SoftStateKept, Planted::StableBeforeCommit],
        "write X, hold replication 2 1, hold replication 2 3, commit, wait, hold questions 1 2, \
         hold questions 1 3, move X 3, release replication, move X 2",
    ),
    ("log_is_compacted", &[Planted::AbortedNotNamed, Planted::MarkerCleanedEarly], "churn"),
];

const OPENING: &str = "move coordinator 1, move X 2, move Y 3, move group 3, init, write X, write Y, \
                       offset, commit, wait";
const CLOSING: &str = "wait, release replication, release questions, release answers";
const ID: &str = IDS[0];
/// Enough for everything that is not held up.
const MOMENT: Duration = Duration::from_millis(50);

/// Plays the steps of a scenario.
pub async fn play(client: &Client, stalls: Stalls, steps: &'static str) {
    readers::spawn(client, &[ID]);
    let producer = Producer::new(client, ID, false, TIMEOUT);
    let mut player = Player { client: client.clone(), stalls, producer };
    for step in [OPENING, steps, CLOSING].join(", ").split(", ") {
        event!("step: {step}");
        let words: Vec<&str> = step.split(' ').collect();
        if words[0] == "try" {
            let _ = timeout(MOMENT, player.step(&words[1..])).await;
        } else if let Err(error) = player.step(&words).await {
            client.book.open().findings.push(format!("the step `{step}` is refused: {error:?}"));
        }
    }
}

struct Player {
    client: Client,
    stalls: Stalls,
    producer: Producer,
}

impl Player {
    async fn step(&mut self, words: &[&str]) -> TxnResponse {
        let producer = &mut self.producer;
        match *words {
            ["init"] => producer.init().await?,
            ["write", name] => producer.write(place(name)).await?,
            ["offset"] => producer.send_offset().await?,
            ["commit"] => producer.commit().await?,
            ["abort"] => producer.abort().await?,
            ["twice"] => producer.next = Delivery::Twice,
            ["abandon"] => producer.next = Delivery::Abandoned,
            ["deliver"] => producer.deliver_late_requests(),
            ["oversleep"] => sleep(TIMEOUT + MOMENT).await,
            ["successor"] => Producer::new(&self.client, ID, false, TIMEOUT).init().await?,
            ["upgrade"] => {
                *producer = Producer::new(&self.client, ID, true, TIMEOUT);
                producer.init().await?;
            }
            ["hold", name, from, to] => self.stalls.hold(traffic(name), broker(from), broker(to)),
            ["release", name] => self.stalls.release(traffic(name)),
            ["move", name, to] => self.move_leader(place(name), broker(to)).await,
            ["age"] => self.age().await?,
            ["confirm", name] => self.confirm_as_deposed_coordinator(place(name)),
            ["churn"] => self.churn().await?,
            ["wait"] => {}
            _ => panic!("{words:?} is no step"),
        }
        if matches!(words[0], "wait" | "deliver" | "release" | "move") {
            sleep(MOMENT).await;
        }
        Ok(())
    }

    async fn move_leader(&self, place: Place, to: i32) {
        let cluster = self.client.cluster("elector");
        while self.client.book.open().transactions.leaders[&place].broker != to {
            if let Err(error) = elect(&cluster, place, vec![to, to % 3 + 1, (to + 1) % 3 + 1]).await
            {
                self.client.book.met("electing", &error);
            }
            sleep(MOMENT / 2).await;
        }
    }

    /// Writes the state of the transactional id with one epoch left, for the next coordinator to load.
    async fn age(&self) -> TxnResponse {
        fn versioned(message: &impl Message) -> Vec<u8> {
            [&[0, 0], &message.to_bytes(0).expect("it fits version 0")[..]].concat()
        }
        let now = self.client.host.clock.wall();
        let key = TransactionLogKey { transactional_id: ID.to_owned() };
        let value = TransactionLogValue {
            producer_id: self.producer.identity.0,
            producer_epoch: i16::MAX - 2,
            transaction_last_update_timestamp_ms: now.get(),
            ..Default::default()
        };
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.push(now, Some(&versioned(&key)), Some(&versioned(&value)), &[]);
        let batch = batch.build().expect("nothing is compressed");
        let mut wire = Wire::new(&self.client, "__admin_client");
        produce(&mut wire, (coordinator_of(ID), 12, Delivery::Prompt), None, &batch).await.map(drop)
    }

    /// Hands a leader the first coordinator's confirmation, and a batch. No message can do that,
    /// since a leader finds the coordinator in metadata that is as new as its own leader epoch.
    fn confirm_as_deposed_coordinator(&mut self, place: Place) {
        let leader = self.client.book.open().transactions.leaders[&place].clone();
        let replica = leader.replica.upgrade().expect("no broker stops in a scenario");
        let joined = Joined {
            producer: ProducerId(self.producer.identity.0),
            epoch: ProducerEpoch(self.producer.identity.1),
            started: Some(Timestamp(0)),
            coordinator_epoch: 0,
            new_client: false,
        };
        if replica.join(leader.epoch, joined).is_ok() {
            let origin = Origin::Client { produce_version: 11 };
            let batch = UnvalidatedBatch::of(self.producer.next_batch(place).1, origin);
            let _ =
                replica.append(batch.expect("it is a batch"), Acks::All, PreviousBatch::Unknown);
        }
    }

    /// Commits and aborts in turn while several compactions run.
    async fn churn(&mut self) -> TxnResponse {
        for round in 0..40 {
            self.producer.write(COMPACTED).await?;
            self.producer.write(LEDGERS[0]).await?;
            if round % 2 == 0 {
                self.producer.commit().await?
            } else {
                self.producer.abort().await?
            }
        }
        Ok(())
    }
}

fn place(name: &str) -> Place {
    match name {
        "X" => LEDGERS[0],
        "Y" => LEDGERS[1],
        "coordinator" => coordinator_of(ID),
        "group" => group_of(ID),
        _ => panic!("{name} is no partition"),
    }
}

fn traffic(name: &str) -> Traffic {
    match name {
        "questions" => Traffic::TxnRequests,
        "answers" => Traffic::TxnResponses,
        "replication" => Traffic::Replication,
        _ => panic!("{name} is no traffic"),
    }
}

fn broker(number: &str) -> i32 {
    number.parse().expect("a step names a broker by its number")
}
