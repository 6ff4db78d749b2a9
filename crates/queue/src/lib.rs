//! What the leader of a partition knows of a share group (KIP-932): which records are locked by
//! which member, how often they were delivered, and which are finished. This crate knows no log, no
//! network and no clock. "QUEUE-12" and the like refer to `QUEUES.md`.
//!
//! - [`Window`] is the state of one group on one partition. `acquire` hands records out,
//!   `acknowledge` takes the members' verdicts, and `expire` ends locks and follows the log.
//! - [`Snapshot`] is the part of a window that survives its leader.
//! - [`Session`] is one member's sequence of requests to one broker.

mod acknowledge;
mod acquire;
mod expire;
pub mod limits;
mod session;
mod snapshot;
mod window;

pub use acknowledge::{Acknowledgement, Refusal, Verdict, VerdictCounts};
pub use acquire::{Acquired, Demand, Selection, Span};
pub use expire::DeadLetter;
pub use session::{CLOSING_EPOCH, OPENING_EPOCH, Session};
pub use snapshot::{SavedRange, SavedState, Snapshot};
pub use window::{Cause, Rules, Window};
