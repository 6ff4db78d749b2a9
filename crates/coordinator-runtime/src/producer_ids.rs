//! Hands out producer ids from the block that the controller gave to this broker.

use std::ops::Range;

use millrace_model::ProducerId;
use millrace_quorum::Quorum;
use tokio::sync::Mutex;

/// The ids this broker may still give to producers.
#[derive(Default)]
pub struct ProducerIds {
    block: Mutex<Range<i64>>,
}

impl ProducerIds {
    /// The next unused id. Asks the controller for a block when this one is used up.
    ///
    /// # Errors
    /// If the controller gave none; the client tries again.
    pub async fn next(&self, quorum: &Quorum) -> Result<ProducerId, String> {
        // The lock is held while waiting, since concurrent callers need the same block.
        let mut block = self.block.lock().await;
        if block.is_empty() {
            let granted = quorum.allocate_producer_ids().await;
            *block = granted.map_err(|error| error.to_string())?;
        }
        let id = block.start;
        block.start += 1;
        Ok(ProducerId(id))
    }
}
