//! The steps of a move. Each may be repeated after a failure, and none prints.

mod adopt;
mod check;
mod describe;
mod failover;
mod give_back;
mod order;
mod promote;
mod retention;
mod swap;
mod wait;

pub use adopt::adopt;
pub(crate) use check::{Outlook, check, check_start};
pub(crate) use describe::{Description, describe};
pub use failover::failover;
pub(crate) use give_back::{Returned, give_back};
pub use order::{Cut, Order};
pub use promote::promote;
pub(crate) use swap::undo;
pub use wait::wait;
