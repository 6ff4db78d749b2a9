//! Locks that stay usable after a panic.
//!
//! A panic under a lock of the standard library poisons it, and every later caller has to decide
//! what that means. State behind these locks is changed in one step that cannot be half done, so a
//! later caller can use it as it is. A lock whose state a panic may leave broken must be
//! [`std::sync::Mutex`], and its callers must handle the poison.
//!
//! The simulation suspends jobs at calls of the disk, all on one thread. So a lock that is held
//! across such a call must be one of these: they can let the holder go on instead of waiting for it.

use std::cell::Cell;
use std::sync::{
    self, MutexGuard, PoisonError, RwLockReadGuard, RwLockWriteGuard, TryLockError, TryLockResult,
};

thread_local! {
    static HAND_OVER: Cell<Option<fn()>> = const { Cell::new(None) };
}

/// For a simulation: when this thread meets a held lock, it calls `hand_over` until the lock is free.
pub fn on_held_lock(hand_over: fn()) {
    HAND_OVER.set(Some(hand_over));
}

/// Takes a lock. A free one costs the same single atomic operation as in the standard library.
#[inline]
fn acquire<G>(
    attempt: impl Fn() -> TryLockResult<G>,
    wait: impl FnOnce() -> sync::LockResult<G>,
) -> G {
    match attempt() {
        Ok(guard) => guard,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => acquire_held(attempt, wait),
    }
}

#[cold]
fn acquire_held<G>(
    attempt: impl Fn() -> TryLockResult<G>,
    wait: impl FnOnce() -> sync::LockResult<G>,
) -> G {
    let Some(hand_over) = HAND_OVER.get() else {
        return wait().unwrap_or_else(PoisonError::into_inner);
    };
    loop {
        hand_over();
        match attempt() {
            Ok(guard) => return guard,
            Err(TryLockError::Poisoned(poisoned)) => return poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => {}
        }
    }
}

/// A [`sync::Mutex`] without poison.
#[derive(Debug, Default)]
pub struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    /// An unlocked mutex around `value`.
    pub const fn new(value: T) -> Mutex<T> {
        Mutex(sync::Mutex::new(value))
    }

    /// Waits for the lock.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        acquire(|| self.0.try_lock(), || self.0.lock())
    }

    /// The value, without a lock: the caller holds the only reference.
    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A [`sync::RwLock`] without poison.
#[derive(Debug, Default)]
pub struct RwLock<T>(sync::RwLock<T>);

impl<T> RwLock<T> {
    /// An unlocked lock around `value`.
    pub const fn new(value: T) -> RwLock<T> {
        RwLock(sync::RwLock::new(value))
    }

    /// Waits until no thread writes.
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        acquire(|| self.0.try_read(), || self.0.read())
    }

    /// Waits until no other thread reads or writes.
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        acquire(|| self.0.try_write(), || self.0.write())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_lock_is_handed_over() {
        static LOCK: Mutex<u8> = Mutex::new(1);
        thread_local! {
            static HELD: Cell<Option<MutexGuard<'static, u8>>> = const { Cell::new(None) };
        }
        HELD.set(Some(LOCK.lock()));
        on_held_lock(|| *HELD.take().unwrap() = 2);
        assert_eq!(*LOCK.lock(), 2);
    }

    #[test]
    fn locks_stay_usable_after_a_panic() {
        let mutex = Mutex::new(1);
        let rw_lock = RwLock::new(1);
        std::thread::scope(|scope| {
            let panicked = scope.spawn(|| {
                let _mutex = mutex.lock();
                let _rw_lock = rw_lock.write();
                panic!("while both locks are held");
            });
            assert!(panicked.join().is_err());
        });
        *mutex.lock() += 1;
        *rw_lock.write() += 1;
        assert_eq!((*mutex.lock(), *rw_lock.read()), (2, 2));
    }
}
