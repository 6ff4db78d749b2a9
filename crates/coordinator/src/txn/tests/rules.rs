//! TXN-2 to TXN-7 and TXN-10. The driver keeps TXN-1 and TXN-8, and the sender of markers TXN-9.

use millrace_model::Planted;

use super::script::{check, open};

/// TXN-2. Also: the brokers die before the markers are written.
#[test]
fn a_decided_commit_survives_failover_timeout_and_a_new_instance() {
    let script = "
        commit 1/0 => PrepareCommit 1/1, markers ab, is 1/1
        confirm a
        failover => markers ab
        sleep 60000
        init
        confirm ab => CompleteCommit 1/1, Empty 1/2, is 1/2";
    check(&[Planted::PrepareNotFinal], &open(script));
}

/// TXN-3.
#[test]
fn a_new_instance_aborts_and_fences_the_old_one() {
    let script = "
        init => PrepareAbort 1/1, markers ab
        abort 1/0 => ProducerFenced
        init 1/0 => ProducerFenced
        confirm ab => CompleteAbort 1/1, Empty 1/2, is 1/2
        add 1/0 a => ProducerFenced
        old-commit 1/0 => ProducerFenced";
    check(&[Planted::InitKeepsEpoch], &open(script));
}

/// TXN-3.
#[test]
fn a_running_instance_may_repeat_its_init_across_a_failover() {
    let script = "
        init 1/0 => PrepareAbort 1/1, markers ab
        failover => markers ab
        init 1/0
        confirm ab => CompleteAbort 1/1, Empty 1/2, is 1/2
        failover
        init 1/0 => is 1/2
        init => Empty 1/3, is 1/3
        init 1/0 => ProducerFenced
        init 1/2 => ProducerFenced";
    check(&[], &open(script));
}

/// TXN-4, KAFKA-18660.
#[test]
fn a_commit_at_the_last_epoch_brings_a_new_producer_id() {
    let script = "
        epoch 32766
        commit 1/32766 => PrepareCommit 1/32767, markers ab, is 2/0
        failover => markers ab
        commit 1/32766 => is 2/0
        confirm ab => CompleteCommit 2/0
        failover
        commit 1/32766 => is 2/0
        add 1/32767 a => barrier, ProducerFenced
        add 2/0 a => Ongoing 2/0, since 101";
    check(&[Planted::NoRoomToFence, Planted::ProducerIdNotRenewed], &open(script));
}

/// TXN-4, KAFKA-20090.
#[test]
fn a_transaction_at_the_last_epoch_can_time_out() {
    let script = "
        epoch 32766
        sleep 5000 => PrepareAbort 1/32767, markers ab, timed out
        confirm ab => CompleteAbort 1/32767
        add 1/32767 a => ProducerFenced
        abort 1/32766 => CompleteAbort 2/0, is 2/0
        abort 1/32766 => is 2/0";
    check(&[], &open(script));
}

/// TXN-4.
#[test]
fn init_at_the_last_epoch_brings_a_new_producer_id() {
    let script = "
        init => Empty 1/0, is 1/0
        epoch 32765
        init 1/32765 => Empty 1/32766, is 1/32766
        init 1/32766 => Empty 2/0, is 2/0
        init 1/32766 => is 2/0
        add 2/0 a => Ongoing 2/0, since 100
        epoch 32766
        init => PrepareAbort 2/32767, markers a
        confirm a => CompleteAbort 2/32767, NeedsProducerId
        init => Empty 3/0, is 3/0";
    check(&[Planted::NoRoomToFence, Planted::ProducerIdNotRenewed], script);
}

/// TXN-5.
#[test]
fn transactions_are_told_apart_although_the_clock_goes_back() {
    let script = "
        old-commit 1/0 => PrepareCommit 1/0, markers ab, is 1/0
        confirm ab => CompleteCommit 1/0
        clock -50
        add 1/0 a => Ongoing 1/0, since 101
        old-abort 1/0 => PrepareAbort 1/0, markers a, is 1/0
        confirm a 100
        confirm a 101 => CompleteAbort 1/0";
    check(&[], &open(script));
}

/// TXN-6. The waiting requests share one batch with the completion.
#[test]
fn the_next_transaction_waits_for_all_markers() {
    let script = "
        commit 1/0 => PrepareCommit 1/1, markers ab, is 1/1
        add 1/1 a
        confirm a
        sleep 999
        add 1/1 b
        add 1/1 c
        sleep 1 => ConcurrentTransactions
        confirm b => CompleteCommit 1/1, Ongoing 1/1, since 1100, since 1100
        describe => Ongoing since 1100 [bc]";
    check(&[Planted::MarkersNotAwaited], &open(script));
}

/// TXN-7.
#[test]
fn the_timeout_counts_from_the_start_across_failovers() {
    let script = "
        sleep 2000
        add 1/0 c => Ongoing 1/0, since 100
        failover
        sleep 2999
        sleep 1 => PrepareAbort 1/1, markers abc, timed out
        commit 1/0 => InvalidTxnState
        old-commit 1/0 => ProducerFenced
        abort 1/0 => is 1/1
        confirm abc => CompleteAbort 1/1
        init 1/0 => Empty 1/2, is 1/2";
    check(&[Planted::NoTransactionTimeout, Planted::TimeoutKeepsEpoch], &open(script));
}

/// TXN-7.
#[test]
fn a_wrong_clock_does_not_prolong_a_transaction() {
    let script = "
        clock -3600000
        failover
        sleep 4000
        add 1/0 c => Ongoing 1/0, since 100
        sleep 1000 => PrepareAbort 1/1, markers abc, timed out";
    check(&[], &open(script));
}

#[test]
fn records_that_the_log_refused_are_written_again() {
    let script = "
        refuse
        sleep 5000 => not appended
        sleep 200 => PrepareAbort 1/1, markers ab, timed out
        refuse
        confirm ab => not appended
        sleep 200 => CompleteAbort 1/1";
    check(&[], &open(script));
}

/// TXN-10.
#[test]
fn only_idle_ids_expire_and_they_come_back_with_a_new_producer_id() {
    let script = "
        sleep 4000
        commit 1/0 => PrepareCommit 1/1, markers ab, is 1/1
        sleep 4000
        confirm ab => CompleteCommit 1/1
        sleep 2999
        failover
        sleep 1 => forgotten
        add 1/1 a => barrier, InvalidProducerIdMapping
        init 1/1 => Empty 2/0, is 2/0
        sleep 3000 => forgotten";
    check(&[], &open(script));
}

/// KAFKA-14402.
#[test]
fn a_late_batch_is_not_verified_into_a_transaction_that_has_ended() {
    let script = "
        verify 1/0 a => since 100
        verify 1/0 ac => lacks c
        old-abort 1/0 => PrepareAbort 1/0, markers ab, is 1/0
        verify 1/0 a
        confirm ab => CompleteAbort 1/0, lacks a";
    check(&[], &open(script));
}

/// KAFKA-17754, for new clients.
#[test]
fn a_late_end_does_not_end_the_next_transaction() {
    let script = "
        commit 1/0 => PrepareCommit 1/1, markers ab, is 1/1
        confirm ab => CompleteCommit 1/1
        add 1/1 a => Ongoing 1/1, since 101
        commit 1/0 => ProducerFenced
        add 1/0 b => ProducerFenced
        describe => Ongoing since 101 [a]";
    check(&[], &open(script));
}
