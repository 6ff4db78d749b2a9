//! What clients may do under ACLs or a policy service, and what the audit log says about it.

#[macro_use]
mod call;
mod acls;
mod audit;
mod bench;
mod kafka_4_4;
mod matrix;
mod policy_service;
mod requests;
mod two_nodes;
mod voters;
