//! The steps of a move. Each may be repeated after a failure, and none prints.

mod check;
mod demote;
mod describe;
mod failover;
mod give_back;
mod order;
mod promote;
mod retention;
mod swap;
mod wait;

pub(crate) use check::{Outlook, check, check_start};
pub use demote::demote;
pub(crate) use describe::{Description, describe, noted_groups};
pub use failover::{FailedOver, failover};
pub(crate) use give_back::{Return, give_back};
pub use order::{Cut, Order};
pub(crate) use promote::dry_run;
pub use promote::promote;
pub(crate) use swap::undo;
pub use wait::wait;
