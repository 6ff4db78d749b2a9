//! Why a tier was not read or changed.

use millrace_objects::ObjectError;
use millrace_storage::ReadError;

/// Each variant gives one sentence without secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TierError {
    /// The store fails as a whole.
    #[error(transparent)]
    Store(#[from] ObjectError),
    /// An object does not exist, though the store has this cluster's `identity`.
    #[error("{0}")]
    Missing(String),
    /// An object has other bytes than were written.
    #[error("{0}")]
    Damaged(String),
    /// An object is sealed under a master key that this node lacks.
    #[error("{0}")]
    NoKey(String),
    /// This cluster may not change the store.
    #[error("{0}")]
    NotOwner(String),
    /// The local log, a filter or a limit stands in the way.
    #[error("{0}")]
    Local(String),
    /// The leader, the pointer or the log has changed meanwhile. The caller begins again.
    #[error("the partition's leader or its tier has changed meanwhile")]
    Changed,
}

impl TierError {
    /// Whether one object is at fault, so that only its repair helps.
    pub fn is_of_object(&self) -> bool {
        matches!(self, TierError::Missing(_) | TierError::Damaged(_))
    }

    /// The object `key` does not exist.
    pub fn missing(key: &str) -> TierError {
        TierError::Missing(format!(
            "the object {key} is missing from the object store; restore it, or skip its records \
             with kafka-delete-records.sh"
        ))
    }

    pub(crate) fn damaged(key: &str, why: &str) -> TierError {
        TierError::Damaged(format!(
            "the object {key} is damaged ({why}); restore it, or skip its records with \
             kafka-delete-records.sh"
        ))
    }
}

impl From<ReadError> for TierError {
    fn from(error: ReadError) -> TierError {
        match error {
            ReadError::Changed | ReadError::Deleted | ReadError::OutOfRange { .. } => {
                TierError::Changed
            }
            error => TierError::Local(format!("cannot read the local log: {error}")),
        }
    }
}
