//! One seeded source of random numbers for everything that needs one.

use std::sync::Arc;

use millrace_model::Uuid;
use rand::rngs::{StdRng, SysRng};
use rand::{Rng, RngExt, SeedableRng};

use crate::Mutex;

/// Random numbers; clones share one sequence.
#[derive(Clone)]
pub struct Random(Arc<Mutex<StdRng>>);

impl Random {
    /// An unpredictable sequence.
    ///
    /// # Panics
    /// If the operating system gives no random numbers.
    pub fn from_entropy() -> Random {
        let rng =
            StdRng::try_from_rng(&mut SysRng).expect("the operating system has random numbers");
        Random(Arc::new(Mutex::new(rng)))
    }

    /// The sequence of this seed, the same at every run.
    pub fn from_seed(seed: u64) -> Random {
        Random(Arc::new(Mutex::new(StdRng::seed_from_u64(seed))))
    }

    fn with<T>(&self, draw: impl FnOnce(&mut StdRng) -> T) -> T {
        draw(&mut self.0.lock())
    }

    /// 64 random bits.
    pub fn u64(&self) -> u64 {
        self.with(|rng| rng.next_u64())
    }

    /// Random bytes, fit for a key unless the sequence has a seed.
    pub fn bytes<const COUNT: usize>(&self) -> [u8; COUNT] {
        let mut bytes = [0; COUNT];
        self.with(|rng| rng.fill_bytes(&mut bytes));
        bytes
    }

    /// A number of `range`.
    ///
    /// # Panics
    /// If the range is empty.
    pub fn range(&self, range: std::ops::Range<u64>) -> u64 {
        self.with(|rng| rng.random_range(range))
    }

    /// A new identity.
    pub fn uuid(&self) -> Uuid {
        self.with(|rng| Uuid::from_random(|| rng.random()))
    }
}
