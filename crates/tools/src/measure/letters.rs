//! Payloads that cost nothing to make.

use bytes::Bytes;

/// The number of places at which a piece may begin.
const STARTS: usize = 1 << 20;

/// Random letters, of which every record is a piece.
pub struct Pool(Bytes);

impl Pool {
    /// A pool for pieces of up to `max_bytes`.
    pub fn new(max_bytes: usize) -> Pool {
        Pool(letters(STARTS + max_bytes).into())
    }

    /// A piece that differs from record to record.
    pub fn piece(&self, number: u64, bytes: usize) -> Bytes {
        // A large prime, so that records that follow one another share nothing.
        let from = number.wrapping_mul(7_368_787) as usize % STARTS;
        self.0.slice(from..from + bytes)
    }
}

/// Random letters as `kafka-producer-perf-test.sh` makes them, so that they compress equally well.
pub fn letters(bytes: usize) -> Vec<u8> {
    // A quick generator (xorshift); nothing depends on its quality.
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut letter = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        b'A' + (state >> 33).rem_euclid(26) as u8
    };
    (0..bytes).map(|_| letter()).collect()
}
