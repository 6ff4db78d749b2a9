//! Counts what clients make a node hold: bytes of memory, or open files. `docs/reference/budgets.md` lists the budgets.
//!
//! A budget may be a part of another one. What is taken of the part is also taken of the whole.

mod pool;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use millrace_model::limits::{OTHERS_KEEP_ONE_IN, RESERVED_ONE_IN};
use tokio::sync::Notify;

pub use self::pool::{Pool, PoolMember};
use crate::Mutex;

/// An amount of one resource, and how much of it is in use.
#[derive(Default)]
pub struct Budget {
    used: AtomicUsize,
    limit: Limit,
    whole: Option<Arc<Budget>>,
    /// Counts how often something was given back, or its holder made progress.
    progress: AtomicUsize,
    expired_early: AtomicUsize,
    /// Only the outermost budget uses its signals.
    freed: Notify,
    wanted: Notify,
    shares: Mutex<Shares>,
    /// Held by the first of the callers that wait in order. The others queue for this lock.
    turn: tokio::sync::Mutex<()>,
    /// Set for good when a caller first waits in order. From then on, every release signals `freed`.
    has_queue: AtomicBool,
}

/// Where the limit of a budget comes from.
#[derive(Default)]
enum Limit {
    Fixed(usize),
    /// The limit of the whole, less what the other owners keep.
    #[default]
    Share,
    Pooled(PoolMember),
}

#[derive(Default)]
struct Shares {
    by_owner: BTreeMap<String, Weak<Budget>>,
    /// Owners that hold nothing are forgotten when there are this many entries.
    sweep_at: usize,
}

impl Budget {
    /// A budget of `limit`. [`Reservation::grow_to`] may overrun it.
    pub fn new(limit: usize) -> Arc<Budget> {
        Arc::new(Budget { limit: Limit::Fixed(limit), ..Budget::default() })
    }

    /// A budget whose limit follows what the other members of its pool hold.
    pub fn in_pool(member: PoolMember) -> Arc<Budget> {
        Arc::new(Budget { limit: Limit::Pooled(member), ..Budget::default() })
    }

    /// A budget that is never used up.
    pub fn unlimited() -> Arc<Budget> {
        Budget::new(usize::MAX)
    }

    /// A new part of this budget, of which at most `limit` can be taken.
    pub fn part(self: &Arc<Self>, limit: usize) -> Arc<Budget> {
        self.part_with(Limit::Fixed(limit))
    }

    fn part_with(self: &Arc<Self>, limit: Limit) -> Arc<Budget> {
        Arc::new(Budget { limit, whole: Some(self.clone()), ..Budget::default() })
    }

    /// The part that all holders with this name share. It leaves room for other owners.
    pub fn share_of(self: &Arc<Self>, owner: &str) -> Arc<Budget> {
        self.share_with(owner, Limit::Share)
    }

    /// As [`Budget::share_of`], with the `limit` of a share that is new.
    pub fn share_up_to(self: &Arc<Self>, owner: &str, limit: usize) -> Arc<Budget> {
        self.share_with(owner, Limit::Fixed(limit))
    }

    fn share_with(self: &Arc<Self>, owner: &str, limit: Limit) -> Arc<Budget> {
        let mut shares = self.shares.lock();
        if let Some(share) = shares.by_owner.get(owner).and_then(Weak::upgrade) {
            return share;
        }
        if shares.by_owner.len() >= shares.sweep_at {
            shares.by_owner.retain(|_, share| share.strong_count() > 0);
            shares.sweep_at = 2 * shares.by_owner.len() + 1;
        }
        let share = self.part_with(limit);
        shares.by_owner.insert(owner.to_owned(), Arc::downgrade(&share));
        share
    }

    /// The limit of this budget itself. In a pool it changes with the use of the other members.
    pub fn limit(&self) -> usize {
        match &self.limit {
            Limit::Fixed(limit) => *limit,
            Limit::Share => {
                let whole = self.whole.as_ref().map_or(0, |whole| whole.limit());
                whole - whole / OTHERS_KEEP_ONE_IN
            }
            Limit::Pooled(member) => member.limit(self.used()),
        }
    }

    /// How much of this budget itself is in use.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// How much can still be taken, here and in each budget that this one is a part of.
    pub fn free(&self) -> usize {
        self.levels().map(|level| level.limit().saturating_sub(level.used())).min().unwrap_or(0)
    }

    /// Whether half is in use, of this budget or of one that it is a part of.
    pub fn is_short(&self) -> bool {
        self.levels().any(|level| level.used() >= level.limit() / 2)
    }

    /// Whether seven eighths are in use, of this budget or of one that it is a part of.
    pub fn is_nearly_used_up(&self) -> bool {
        self.levels().any(|level| level.used() >= level.limit() - level.limit() / RESERVED_ONE_IN)
    }

    /// Whether finished state must leave this budget, because new holders of it or of its pool would be refused.
    pub fn must_yield(&self) -> bool {
        self.is_nearly_used_up()
            || matches!(&self.limit, Limit::Pooled(member) if member.crowds_others(self.used()))
    }

    /// Whether more than the limit is in use, of this budget or of one that it is a part of.
    pub fn is_overrun(&self) -> bool {
        self.levels().any(|level| level.used() > level.limit())
    }

    /// A number that changes whenever something is given back, and with each [`Budget::note_progress`].
    pub fn progress(&self) -> usize {
        self.progress.load(Ordering::Relaxed)
    }

    /// Shows that the holder of this budget works, though it cannot give anything back yet.
    pub fn note_progress(&self) {
        self.progress.fetch_add(1, Ordering::Relaxed);
    }

    /// How many items have expired before their time, because this budget was short.
    pub fn expired_early(&self) -> usize {
        self.expired_early.load(Ordering::Relaxed)
    }

    /// Adds to [`Budget::expired_early`].
    pub fn note_early_expiry(&self, items: usize) {
        self.expired_early.fetch_add(items, Ordering::Relaxed);
    }

    /// Takes `amount`, if that much is free.
    pub fn try_take(self: &Arc<Self>, amount: usize) -> Option<Reservation> {
        let mut reservation = Reservation::empty(self);
        reservation.try_grow_to(amount).then_some(reservation)
    }

    /// Takes `amount`, if that much is free or the budget is not short. So an item that is larger than
    /// the budget passes too, while few others are there.
    pub fn admit(self: &Arc<Self>, amount: usize) -> Option<Reservation> {
        let mut reservation = Reservation::empty(self);
        reservation.admit_to(amount).then_some(reservation)
    }

    /// Returns when something is given back while the budget is short. It counts from this call on.
    pub fn until_freed(&self) -> impl Future<Output = ()> {
        self.outermost().freed.notified()
    }

    /// Returns when the budget is not used up.
    pub async fn wait_for_room(&self) {
        while self.free() == 0 {
            let outermost = self.outermost();
            let freed = outermost.freed.notified();
            if self.free() > 0 {
                return;
            }
            outermost.wanted.notify_one();
            freed.await;
        }
    }

    /// Returns when a caller has waited for room, or was not admitted. One task may wait here.
    pub async fn until_wanted(&self) {
        self.outermost().wanted.notified().await;
    }

    fn levels(&self) -> impl Iterator<Item = &Budget> {
        std::iter::successors(Some(self), |level| level.whole.as_deref())
    }

    fn outermost(&self) -> &Budget {
        self.levels().last().unwrap_or(self)
    }

    fn note_change(&self, before: usize, after: usize) {
        if let Limit::Pooled(member) = &self.limit {
            member.note(before, after);
        }
    }

    /// Gives `amount` back to so many levels, from this one on.
    fn give_back(&self, amount: usize, levels: usize) {
        let mut was_short = false;
        for level in self.levels().take(levels) {
            let before = level.used.fetch_sub(amount, Ordering::SeqCst);
            level.note_change(before, before - amount);
            was_short |= before >= level.limit() / 2;
            was_short |= level.has_queue.load(Ordering::SeqCst);
        }
        if was_short {
            self.outermost().freed.notify_waiters();
        }
    }
}

/// What one holder has taken of a budget. Dropping it gives that back.
pub struct Reservation {
    budget: Arc<Budget>,
    amount: usize,
}

impl Reservation {
    /// A reservation of nothing.
    pub fn empty(budget: &Arc<Budget>) -> Reservation {
        Reservation { budget: budget.clone(), amount: 0 }
    }

    /// The budget that it is taken of.
    pub fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    /// How much is taken.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Whether nothing is taken.
    pub fn is_empty(&self) -> bool {
        self.amount == 0
    }

    /// Grows to `amount`, also beyond the budget.
    pub fn grow_to(&mut self, amount: usize) {
        if amount > self.amount {
            for level in self.budget.levels() {
                let before = level.used.fetch_add(amount - self.amount, Ordering::Relaxed);
                level.note_change(before, before + (amount - self.amount));
            }
            self.amount = amount;
        }
    }

    /// Grows to `amount` if that much is free, and says whether it did. Two threads cannot both get
    /// the same room.
    pub fn try_grow_to(&mut self, amount: usize) -> bool {
        let more = amount.saturating_sub(self.amount);
        if more == 0 {
            return true;
        }
        // A failed attempt below gives something back, and so wakes those who wait.
        if self.budget.free() < more {
            return false;
        }
        for (taken, level) in self.budget.levels().enumerate() {
            let limit = level.limit();
            let take = |used: usize| used.checked_add(more).filter(|after| *after <= limit);
            let Ok(before) = level.used.try_update(Ordering::Relaxed, Ordering::Relaxed, take)
            else {
                self.budget.give_back(more, taken);
                return false;
            };
            level.note_change(before, before + more);
        }
        self.amount = amount;
        true
    }

    /// As [`Reservation::try_grow_to`], but it does not overtake a caller of [`Reservation::grow_in_order`].
    pub fn try_grow_in_order(&mut self, amount: usize) -> bool {
        amount <= self.amount
            || self.budget.levels().all(|level| level.turn.try_lock().is_ok())
                && self.try_grow_to(amount)
    }

    /// Waits until `amount` fits, after those who waited before. A caller whose own part is used up does not hold
    /// up the other parts. Cancelling takes nothing.
    pub async fn grow_in_order(&mut self, amount: usize) {
        let budget = self.budget.clone();
        let more = amount.saturating_sub(self.amount);
        let mut turns = Vec::new();
        for level in Vec::from_iter(budget.levels().filter(|_| more > 0)) {
            turns.push(level.turn.lock().await);
            level.has_queue.store(true, Ordering::SeqCst);
            loop {
                let freed = budget.until_freed();
                if level.used.load(Ordering::SeqCst).saturating_add(more) <= level.limit() {
                    break;
                }
                freed.await;
            }
        }
        self.grow_to(amount);
    }

    /// Grows to `amount` if that much is free, or if all other holders together leave the budget half free.
    /// Says whether it did.
    pub fn admit_to(&mut self, amount: usize) -> bool {
        let own = self.amount;
        if self.budget.levels().all(|level| level.used().saturating_sub(own) < level.limit() / 2) {
            self.grow_to(amount);
        }
        let is_admitted = self.try_grow_to(amount);
        if !is_admitted {
            self.budget.outermost().wanted.notify_one();
        }
        is_admitted
    }

    /// Gives back what is taken beyond `amount`.
    pub fn shrink_to(&mut self, amount: usize) {
        if amount < self.amount {
            self.budget.note_progress();
            self.budget.give_back(self.amount - amount, usize::MAX);
            self.amount = amount;
        }
    }

    /// Grows or shrinks to `amount`, also beyond the budget.
    pub fn resize(&mut self, amount: usize) {
        self.grow_to(amount);
        self.shrink_to(amount);
    }

    /// Grows or shrinks to `amount`, unless it must grow and that much is not free. Says whether it did.
    pub fn try_resize(&mut self, amount: usize) -> bool {
        self.shrink_to(amount);
        self.try_grow_to(amount)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn room_that_another_holder_took_meanwhile_is_refused() {
        let memory = Budget::new(10);
        let mut first = Reservation::empty(&memory);
        let mut second = Reservation::empty(&memory);
        assert!(first.try_grow_to(7));
        assert!(!second.try_grow_to(5));
        assert!(second.try_grow_to(3));
        assert_eq!(memory.used(), 10);
    }

    #[test]
    fn no_owner_takes_a_whole_budget() {
        let whole = Budget::new(80);
        let greedy = whole.share_of("ann").try_take(70).unwrap();
        assert!(whole.share_of("ann").try_take(1).is_none());
        let other = whole.share_of("bob");
        assert!(other.try_take(11).is_none());
        assert_eq!((other.used(), other.free()), (0, 10));
        drop(greedy);
        assert_eq!(whole.used(), 0);
    }

    #[test]
    fn an_oversized_item_is_admitted_only_while_the_budget_is_not_short() {
        let memory = Budget::new(10);
        let oversized = memory.admit(25).unwrap();
        assert!(memory.until_wanted().now_or_never().is_none());
        assert!(memory.admit(1).is_none());
        assert!(memory.until_wanted().now_or_never().is_some());
        drop(oversized);
        let _half = memory.admit(5).unwrap();
        assert!(memory.admit(6).is_none() && memory.admit(5).is_some());
    }

    #[tokio::test]
    async fn dropping_a_reservation_makes_room_in_all_parts() {
        let memory = Budget::new(10);
        let mut reservation = Reservation::empty(&memory.part(100));
        reservation.grow_to(12);
        reservation.grow_to(3);
        assert_eq!((memory.used(), memory.free()), (12, 0));
        let other = memory.part(5);
        let waiting = tokio::spawn(async move { other.wait_for_room().await });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(reservation);
        waiting.await.unwrap();
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn waiters_are_served_in_order_and_a_full_share_holds_up_no_other() {
        use futures::FutureExt;

        let whole = Budget::new(100);
        let open = |owner| Reservation::empty(&whole.share_up_to(owner, 90));
        let held = whole.share_up_to("ann", 90).try_take(20);
        let mut over_its_share = open("ann");
        let mut over_its_share = Box::pin(over_its_share.grow_in_order(80));
        assert!((&mut over_its_share).now_or_never().is_none());
        assert!(!open("ann").try_grow_in_order(1) && open("bob").try_grow_in_order(1));
        drop(over_its_share);
        assert!(open("ann").try_grow_in_order(1));

        let mut large = open("bob");
        let mut waiting = Box::pin(large.grow_in_order(90));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(!open("cy").try_grow_in_order(1));
        drop(held);
        assert!(waiting.now_or_never().is_some());
        assert_eq!(whole.used(), 90);
    }
}
