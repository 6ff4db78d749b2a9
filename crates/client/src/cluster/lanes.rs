//! Connections for calls that may wait for seconds. A broker answers the requests of a connection in their
//! order, so such a call has its connection to itself.

use millrace_host::Mutex;
use tokio::sync::Semaphore;

use super::ClusterClient;
use crate::connection::KafkaRequest;
use crate::error::ClientError;

/// The most calls of one kind that run at once.
const MAX_LANES: usize = 4;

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
    /// Asks any broker, on a connection without other calls. A call that `is_urgent` waits only for other urgent
    /// ones. It is sent again after a lost answer only if it `may_repeat`.
    pub(crate) async fn call_alone<R: KafkaRequest>(
        &self,
        request: &R,
        is_urgent: bool,
        may_repeat: bool,
    ) -> Result<R::Response, ClientError> {
        let lanes = &self.0.lanes[usize::from(is_urgent)];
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
