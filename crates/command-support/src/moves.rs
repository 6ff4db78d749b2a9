//! Where the replicas of a cluster are. Drains, rebalances and the console plan their moves from it.

pub mod layout;
pub mod survey;
