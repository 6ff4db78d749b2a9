//! Memory that several budgets share. Each has a guaranteed amount, and may borrow what the others leave free.

use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

use millrace_model::limits::RESERVED_ONE_IN;

/// The memory that budgets may borrow beyond their guarantees.
pub struct Pool {
    spare_bytes: usize,
    /// Signed, because one thread may report a return before another has reported the loan.
    borrowed_bytes: AtomicIsize,
}

/// The place of one budget in a [`Pool`]. Its amounts are in the budget's own unit, such as bytes or connections.
pub struct PoolMember {
    pool: Arc<Pool>,
    guaranteed: usize,
    unit_bytes: usize,
    most: usize,
}

impl Pool {
    /// A pool that lends `spare_bytes`.
    pub fn new(spare_bytes: usize) -> Arc<Pool> {
        Arc::new(Pool { spare_bytes, borrowed_bytes: AtomicIsize::new(0) })
    }

    /// A member that counts bytes.
    pub fn member(self: &Arc<Self>, guaranteed_bytes: usize) -> PoolMember {
        self.member_of_items(guaranteed_bytes, 1, usize::MAX)
    }

    /// A member that counts items, and never has room for more than `most` of them. Each item beyond the `guaranteed`
    /// ones borrows `unit_bytes`.
    pub fn member_of_items(
        self: &Arc<Self>,
        guaranteed: usize,
        unit_bytes: usize,
        most: usize,
    ) -> PoolMember {
        PoolMember { pool: self.clone(), guaranteed, unit_bytes, most }
    }
}

impl PoolMember {
    /// How much the member may hold now, if it holds `used`.
    pub(super) fn limit(&self, used: usize) -> usize {
        let by_others = self.pool.borrowed_bytes.load(Ordering::Relaxed) - self.loan_bytes(used);
        let spare = self.pool.spare_bytes.saturating_sub(usize::try_from(by_others).unwrap_or(0));
        self.most.min(self.guaranteed + spare / self.unit_bytes)
    }

    /// Whether the member borrows, while so little is left that another member may soon refuse new holders.
    pub(super) fn crowds_others(&self, used: usize) -> bool {
        let borrowed =
            usize::try_from(self.pool.borrowed_bytes.load(Ordering::Relaxed)).unwrap_or(0);
        let free = self.pool.spare_bytes.saturating_sub(borrowed);
        used > self.guaranteed && free < self.pool.spare_bytes / (RESERVED_ONE_IN - 1)
    }

    /// Tells the pool that the member's use has gone from `before` to `after`.
    pub(super) fn note(&self, before: usize, after: usize) {
        let change = self.loan_bytes(after) - self.loan_bytes(before);
        if change != 0 {
            self.pool.borrowed_bytes.fetch_add(change, Ordering::Relaxed);
        }
    }

    fn loan_bytes(&self, used: usize) -> isize {
        let bytes = used.saturating_sub(self.guaranteed).saturating_mul(self.unit_bytes);
        isize::try_from(bytes).unwrap_or(isize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Budget;

    #[test]
    fn a_budget_borrows_what_is_free_and_never_the_guarantee_of_another() {
        let pool = Pool::new(100);
        let groups = Budget::in_pool(pool.member(10));
        let producers = Budget::in_pool(pool.member(20));
        let connections = Budget::in_pool(pool.member_of_items(2, 5, 12));
        let limits = || [&groups, &producers, &connections].map(|budget| budget.limit());
        assert_eq!(limits(), [110, 120, 12]);

        let mut held = groups.try_take(110).unwrap();
        assert_eq!(limits(), [110, 20, 2]);
        assert!(producers.try_take(21).is_none() && producers.try_take(20).is_some());

        held.shrink_to(30);
        let open = connections.try_take(10).unwrap();
        assert_eq!(limits(), [70, 60, 12]);
        assert_eq!(producers.share_of("ann").free(), 60 - 60 / 8);
        drop((held, open));
        assert_eq!(limits(), [110, 120, 12]);
    }

    #[test]
    fn a_small_borrower_yields_before_a_large_one_refuses() {
        let pool = Pool::new(700);
        let [groups, ids, producers] =
            [10, 10, 10].map(|guaranteed| Budget::in_pool(pool.member(guaranteed)));
        let _held = (ids.try_take(110), producers.try_take(10), groups.try_take(510));
        assert!(!ids.must_yield());
        let _more = groups.try_take(1);
        assert!(ids.must_yield() && !producers.must_yield() && !groups.is_nearly_used_up());
    }
}
