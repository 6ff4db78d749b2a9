//! The node, the client and the disk that the tests share.

pub mod disk;
pub mod node;
pub mod second_broker;
pub mod wire;
