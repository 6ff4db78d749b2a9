//! The space of a log directory, and how much of it moves may use.

use std::fmt;

/// Moves leave this fraction of a disk free beyond its reserve, so that producers can go on.
const MARGIN_DIVISOR: u64 = 50;

/// The file system of a log directory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// The size of the file system.
    pub total: u64,
    /// The free bytes.
    pub free: u64,
    /// The directory refuses producers when fewer bytes are free.
    pub reserve: u64,
}

impl Space {
    /// The bytes that are in use, also by other programs.
    pub fn used(self) -> u64 {
        self.total.saturating_sub(self.free)
    }

    /// The given percentage of the file system.
    pub fn share(self, percent: u8) -> u64 {
        (u128::from(self.total) * u128::from(percent) / 100) as u64
    }

    /// The most bytes that may be in use at the end of any move.
    pub fn ceiling(self) -> u64 {
        self.total.saturating_sub(self.reserve.saturating_add(self.total / MARGIN_DIVISOR))
    }

    /// The bytes that new moves may copy to the directory.
    pub fn room(self) -> u64 {
        self.ceiling().saturating_sub(self.used())
    }

    /// The bytes that running moves may still copy. They get half of the margin too, so that a move which barely
    /// fits is not stopped by the next batch of a producer.
    pub fn room_for_running(self) -> u64 {
        self.free.saturating_sub(self.reserve.saturating_add(self.total / MARGIN_DIVISOR / 2))
    }
}

/// A number of bytes that prints with a binary unit, such as `1.50 GiB`.
#[derive(Clone, Copy, Debug)]
pub struct Size(pub u64);

impl fmt::Display for Size {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let power = (self.0.max(1).ilog2() / 10).min(4);
        if power == 0 {
            return write!(formatter, "{} B", self.0);
        }
        let unit = ["KiB", "MiB", "GiB", "TiB"][power as usize - 1];
        write!(formatter, "{:.2} {unit}", self.0 as f64 / (1_u64 << (10 * power)) as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_leave_the_reserve_and_a_margin() {
        let space = Space { total: 1_000, free: 300, reserve: 50 };
        assert_eq!((space.ceiling(), space.room(), space.room_for_running()), (930, 230, 240));
        let full = Space { free: 40, ..space };
        assert_eq!((full.room(), full.room_for_running()), (0, 0));
    }

    #[test]
    fn sizes_have_binary_units() {
        let printed = [0, 1_023, 1_536, 5 << 30, 1 << 50].map(|bytes| Size(bytes).to_string());
        assert_eq!(printed, ["0 B", "1023 B", "1.50 KiB", "5.00 GiB", "1024.00 TiB"]);
    }
}
