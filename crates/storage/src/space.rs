//! The free space of a log directory, and the reserve that appends leave.
//!
//! Retention, compaction and the metadata log need space to work. So appends are refused while some
//! is left, and accepted again once there is enough. Coordinators and their markers may use
//! half of the reserve.

use std::io::ErrorKind;
use std::sync::atomic::Ordering;

use millrace_host::disk::Space;
use millrace_model::space;

use crate::directory::Directory;

/// The default reserve is this part of the file system.
const AUTOMATIC_SHARE: u64 = 50;

/// The largest default reserve.
const AUTOMATIC_MOST: u64 = 1 << 30;

/// Bytes that must be free for appends.
fn reserve(setting: Option<u64>, total_bytes: u64) -> u64 {
    setting.unwrap_or_else(|| (total_bytes / AUTOMATIC_SHARE).min(AUTOMATIC_MOST))
}

/// The space of a directory at the last measurement.
pub(crate) fn last_measured(directory: &Directory) -> space::Space {
    let total = directory.total_bytes.load(Ordering::Acquire);
    let reserve = reserve(directory.context.options.reserve_bytes, total);
    space::Space { total, free: directory.free_bytes.load(Ordering::Relaxed), reserve }
}

/// The bytes that were free beyond the reserve at the last measurement.
pub(crate) fn spare_bytes(directory: &Directory) -> u64 {
    let space = last_measured(directory);
    space.free.saturating_sub(space.reserve)
}

/// Measures the free space and decides whether appends are accepted; may wait for the disk.
pub(crate) fn measure(directory: &Directory) {
    let context = &directory.context;
    let space = match context.host.disk.space(&directory.path) {
        Ok(space) => space,
        Err(error) if error.kind() == ErrorKind::Interrupted => return,
        Err(error) => {
            let why = format!("measuring the free space of {}: {error}", directory.path.display());
            return directory.fail(why);
        }
    };
    let reserve = reserve(context.options.reserve_bytes, space.total_bytes);
    let queued = directory.queued_bytes.load(Ordering::Relaxed) as u64;
    let was_low = directory.low.load(Ordering::Relaxed);
    let is_low = is_short(&space, reserve, queued, was_low);
    let was_very_low = directory.very_low.load(Ordering::Relaxed);
    let is_very_low = is_short(&space, reserve / 2, queued, was_very_low);
    directory.very_low.store(is_very_low, Ordering::Relaxed);
    directory.free_bytes.store(space.free_bytes, Ordering::Relaxed);
    directory.total_bytes.store(space.total_bytes, Ordering::Release);
    if is_low == was_low {
        return;
    }
    directory.low.store(is_low, Ordering::Relaxed);
    if is_low {
        context.maintenance_wakeup.notify_one();
    }
    directory.report_health();
}

/// Whether too little space is free. Queued bytes count as used. Once space is low, a quarter more
/// than the reserve must be free, so that the state does not change with each batch.
fn is_short(space: &Space, reserve: u64, queued: u64, was_low: bool) -> bool {
    let wanted = if was_low { reserve.saturating_add(reserve / 4) } else { reserve };
    space.free_bytes < wanted.saturating_add(queued)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserve_is_left_alone_until_there_is_a_quarter_more() {
        assert_eq!(reserve(None, 1_000), 20);
        assert_eq!(reserve(None, u64::MAX), 1 << 30);
        assert_eq!(reserve(Some(7), 1_000), 7);
        let low = |free_bytes, queued, was_low| {
            let total_bytes = 1_000;
            let space = Space { free_bytes, total_bytes };
            is_short(&space, 100, queued, was_low)
        };
        assert!(!low(100, 0, false) && low(99, 0, false) && low(110, 11, false));
        assert!(low(124, 0, true) && !low(125, 0, true));
    }
}
