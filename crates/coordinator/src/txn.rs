//! The transaction coordinator (KIP-98, KIP-360, KIP-890): the transactional ids of one partition
//! of `__transaction_state`. "TXN-3" and the like refer to `TRANSACTIONS.md`.
//!
//! Each verb has its file. It reads the [`Transaction`] of one id and writes the next one as a
//! [`Record`]. When a verb ends a transaction, [`Markers`] go to the broker, which has them written
//! and reports back with [`Confirmed`].

mod add_partitions;
mod decision;
mod describe;
mod end;
mod expire;
mod init_producer_id;
mod list;
mod markers;
mod record;
mod request;
mod state;
mod transaction_shard;

#[cfg(test)]
mod tests;

pub use add_partitions::{AddPartitions, Added};
pub use end::End;
pub use init_producer_id::InitProducerId;
pub use list::{Filter, TransactionCounts};
pub use markers::{Confirmed, Markers};
pub use record::Record;
pub use request::{Change, Event, Request, Response, Settings, Work};
pub use state::{Outcome, Producer, State, TopicPartition, Transaction};
pub use transaction_shard::TransactionShard;
