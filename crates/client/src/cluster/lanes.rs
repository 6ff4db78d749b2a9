//! Connections for calls that may wait for seconds. A broker answers the requests of a connection in their
//! order, so such a call has its connection to itself.

use millrace_host::Mutex;
use tokio::sync::Semaphore;

use super::ClusterClient;
use crate::connection::KafkaRequest;
use crate::error::ClientError;

/// The most calls of one kind that run at once.
const MAX_LANES: usize = 4;

/// A call waits only for those of its kind.
#[derive(Clone, Copy)]
pub(crate) enum CallKind {
    /// Asks only a broker's cache.
    Peek,
    /// Reads a schema by its id, for which a consumer waits.
    ById,
    Other,
}

/// The clients for one kind of calls.
pub(super) struct Lanes {
    free: Semaphore,
    idle: Mutex<Vec<ClusterClient>>,
}

impl Default for Lanes {
    fn default() -> Lanes {
        Lanes { free: Semaphore::new(MAX_LANES), idle: Mutex::default() }
    }
}

impl ClusterClient {
    /// Whether a further call of this kind would wait for a connection.
    pub(crate) fn is_busy_with(&self, kind: CallKind) -> bool {
        self.0.lanes[kind as usize].free.available_permits() == 0
    }

    /// Asks any broker, on a connection without other calls. The call is sent again after a lost answer only if
    /// it `may_repeat`.
    pub(crate) async fn call_alone<R: KafkaRequest>(
        &self,
        request: &R,
        kind: CallKind,
        may_repeat: bool,
    ) -> Result<R::Response, ClientError> {
        let lanes = &self.0.lanes[kind as usize];
        let _place = lanes.free.acquire().await;
        let idle = lanes.idle.lock().pop();
        let lane = idle.unwrap_or_else(|| self.with_own_connections());
        let answer = if may_repeat {
            lane.call(request).await?
        } else {
            lane.any_broker().await?.call(request, self.0.limit).await?
        };
        lanes.idle.lock().push(lane);
        Ok(answer)
    }
}
