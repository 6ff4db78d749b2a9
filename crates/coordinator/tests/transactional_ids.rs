//! Idle transactional ids expire by the trusted clock (TXN-10).

use millrace_coordinator::txn::{Change, InitProducerId, Request, Settings, TransactionShard};
use millrace_coordinator::{Input, Now, RecordOrigin, ReplyTo, Shard};
use millrace_model::{Offset, ProducerId, Timestamp};

const SETTINGS: Settings =
    Settings { max_timeout_ms: 9_000, id_expiration_ms: 3_000, max_batch_bytes: 300 };

/// The time after `passed_ms` on a node whose wall clock has jumped an hour ahead.
fn after_jump(passed_ms: i64) -> Now {
    let steady = Timestamp(passed_ms);
    Now { steady, wall: Timestamp(passed_ms + 3_600_000), trusted: steady }
}

#[test]
fn a_jump_of_the_wall_clock_expires_no_transactional_id() {
    let start = Now::of(Timestamp(0), Timestamp(0));
    let mut former = TransactionShard::default();
    assert!(former.handle(Input::Loaded, start, SETTINGS).records.is_empty());
    let init = InitProducerId { timeout_ms: 5_000, producer: None, fresh_id: Some(ProducerId(1)) };
    let request = Request::Change("t".into(), Change::InitProducerId(init));
    let input = Input::Request { reply_to: ReplyTo(1), request };

    // A new coordinator computes the deadline from the time in the record.
    let mut shard = TransactionShard::default();
    for record in former.handle(input, start, SETTINGS).records {
        shard.replay(record, RecordOrigin { offset: Offset::ZERO, producer: None });
    }
    assert!(shard.handle(Input::Loaded, after_jump(1_000), SETTINGS).records.is_empty());
    assert!(shard.handle(Input::Tick, after_jump(2_999), SETTINGS).records.is_empty());
    let expired = shard.handle(Input::Tick, after_jump(3_000), SETTINGS).records;
    assert!(matches!(&expired[..], [record] if record.transaction.is_none()), "{expired:?}");
}
