//! A share session: the order of one member's requests to one broker, and the partitions that they
//! fetch (QUEUE-18).

use std::collections::BTreeMap;

use millrace_model::{ErrorCode, PartitionId};

use crate::limits::MAX_SHARE_PARTITIONS;

/// The epoch of the request that opens a session.
pub const OPENING_EPOCH: i32 = 0;

/// The epoch of the request that closes a session.
pub const CLOSING_EPOCH: i32 = -1;

/// An open session. The broker keeps a `T` for each of its partitions.
#[derive(Debug)]
pub struct Session<T> {
    next_epoch: i32,
    /// Counts the calls of [`Session::rotated`].
    rotations: usize,
    /// The partitions that the session fetches.
    pub partitions: BTreeMap<PartitionId, T>,
}

impl<T> Default for Session<T> {
    fn default() -> Self {
        Session { next_epoch: 1, rotations: 0, partitions: BTreeMap::new() }
    }
}

impl<T: Default> Session<T> {
    /// Takes the request with this epoch as the session's next.
    ///
    /// # Errors
    /// INVALID_SHARE_SESSION_EPOCH.
    pub fn advance(&mut self, epoch: i32) -> Result<(), ErrorCode> {
        if epoch != self.next_epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        self.next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }

    /// All partitions. Each call begins with another, so that a busy one starves none (QUEUE-13).
    pub fn rotated(&mut self) -> Vec<PartitionId> {
        let mut ids = Vec::from_iter(self.partitions.keys().copied());
        let first = self.rotations.checked_rem(ids.len()).unwrap_or(0);
        ids.rotate_left(first);
        self.rotations = first + 1;
        ids
    }

    /// Adds partitions, and then removes the forgotten ones.
    ///
    /// # Errors
    /// INVALID_REQUEST if the session could get too many partitions. It is unchanged then.
    pub fn update(
        &mut self,
        added: &[PartitionId],
        forgotten: &[PartitionId],
    ) -> Result<(), ErrorCode> {
        let new = added.iter().filter(|id| !self.partitions.contains_key(id)).count();
        if self.partitions.len() + new > MAX_SHARE_PARTITIONS {
            return Err(ErrorCode::InvalidRequest);
        }
        for id in added {
            self.partitions.entry(*id).or_default();
        }
        for id in forgotten {
            self.partitions.remove(id);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_follow_each_other_and_wrap_to_one() {
        let mut session = Session::<()>::default();
        assert_eq!(session.advance(2), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(session.advance(1), Ok(()));
        assert_eq!(session.advance(1), Err(ErrorCode::InvalidShareSessionEpoch));
        session.next_epoch = i32::MAX;
        assert_eq!(session.advance(i32::MAX), Ok(()));
        assert_eq!(session.advance(1), Ok(()));
    }
}
