//! The table of refusals, limits, and what tools are told.

use millrace_model::limits::MAX_TRANSACTION_WAITERS;

use super::script::{check, open};

#[test]
fn unknown_producers_and_bad_timeouts() {
    let script = "
        add 1/0 a => barrier, InvalidProducerIdMapping
        commit 1/0 => InvalidProducerIdMapping
        describe => TransactionalIdNotFound
        init-with-timeout 0 => InvalidTransactionTimeout
        init-with-timeout 9001 => InvalidTransactionTimeout
        init-with-timeout 9000 => Empty 1/0, is 1/0
        add 7/0 a => barrier, InvalidProducerIdMapping
        old-abort 7/0 => InvalidProducerIdMapping
        init 7/0 => ProducerFenced
        add 1/1 a => barrier, ProducerFenced";
    check(&[], script);
}

#[test]
fn an_old_client_may_only_repeat_the_last_outcome() {
    let script = "
        old-commit 1/0 => PrepareCommit 1/0, markers ab, is 1/0
        old-commit 1/0 => is 1/0
        old-abort 1/0 => InvalidTxnState
        confirm ab => CompleteCommit 1/0
        old-commit 1/0 => is 1/0
        old-abort 1/0 => InvalidTxnState
        init 1/0 => Empty 1/1, is 1/1
        old-commit 1/1 => InvalidTxnState
        old-abort 1/1 => InvalidTxnState";
    check(&[], &open(script));
}

#[test]
fn a_new_client_may_also_abort_what_has_not_begun() {
    let script = "
        commit 1/0 => PrepareCommit 1/1, markers ab, is 1/1
        commit 1/0 => is 1/1
        abort 1/0 => InvalidTxnState
        abort 1/1
        confirm ab => CompleteCommit 1/1, CompleteAbort 1/2, is 1/2
        abort 1/1 => is 1/2
        commit 1/1 => InvalidTxnState
        commit 1/2 => InvalidTxnState
        init 1/2 => Empty 1/3, is 1/3
        abort 1/2 => ProducerFenced
        commit 1/3 => InvalidTxnState
        abort 1/3 => CompleteAbort 1/4, is 1/4";
    check(&[], &open(script));
}

#[test]
fn a_transaction_has_no_more_partitions_than_fit_in_a_record() {
    let script = "
        add 1/0 cdefghijk => PolicyViolation
        commit 1/0 => PrepareCommit 1/1, markers ab, is 1/1";
    check(&[], &open(script));
}

#[test]
fn tools_see_what_is_open_and_which_markers_are_missing() {
    let script = "
        sleep 10
        list state=Empty state=Ongoing producer=1 older=9 pattern=[st] => 1 listed
        list state=Unheard => 0 listed
        list producer=2 => 0 listed
        list older=10 => 0 listed
        list pattern=x* => 0 listed
        list pattern=( => InvalidRegularExpression
        init => PrepareAbort 1/1, markers ab
        confirm a
        describe => PrepareAbort since 100 [b]
        confirm b => CompleteAbort 1/1, Empty 1/2, is 1/2
        describe => Empty since -1 []
        list older=0 => 0 listed
        list pattern= => 1 listed";
    check(&[], &open(script));
}

#[test]
fn only_so_many_requests_wait() {
    let ending = open("commit 1/0 => PrepareCommit 1/1, markers ab, is 1/1\n");
    let waiting = "add 1/1 a\n".repeat(MAX_TRANSACTION_WAITERS);
    check(&[], &(ending + &waiting + "add 1/1 a => ConcurrentTransactions"));
}
