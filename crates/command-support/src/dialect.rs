//! Whose habits a command has: those of Kafka's tool under a name such as `kafka-topics.sh`, and
//! its own under the name `millrace`.
//!
//! | | Kafka's | own |
//! |---|---|---|
//! | an error | often on standard output, or twice, with a Java class | one message on standard error |
//! | the exit code after an error | often 0 | never 0 |
//! | without an address | `localhost:9092` | see [`crate::address`] |
//!
//! Verbs seldom ask for the dialect. They pass the reason and Kafka's words for it to
//! [`crate::failure`] and [`crate::java`], which choose.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_OWN: AtomicBool = AtomicBool::new(false);

/// Gives all commands of this process the habits of `millrace`.
pub fn use_own() {
    IS_OWN.store(true, Ordering::Relaxed);
}

/// Whether commands behave as Kafka's tools do. That is so until [`use_own`] is called.
pub fn is_stock() -> bool {
    !IS_OWN.load(Ordering::Relaxed)
}
