//! Plans and jobs that move replicas, by Millrace's own APIs.

use futures::future::BoxFuture;
use millrace_model::Uuid;
use millrace_protocol::messages::alter_moves_request::{
    AlterMovesRequest, WantedMove, WantedPlace,
};
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::messages::describe_moves_response::{DescribeMovesResponse, PlannedMove};

use crate::{ClientError, ClusterClient};

/// A move of a plan, as a request to start a job lists it.
pub fn wanted_move(planned: &PlannedMove) -> WantedMove {
    let places =
        planned.directories.iter().map(|one| WantedPlace::new(one.broker_id, one.directory_id));
    WantedMove {
        topic_id: planned.topic_id,
        partition_index: planned.partition_index,
        before: planned.before.clone(),
        after: planned.after.clone(),
        directories: places.collect(),
        bytes: planned.bytes,
        is_urgent: planned.is_urgent,
        ..Default::default()
    }
}

impl ClusterClient {
    /// The jobs and the balancer, with a plan if the request has a goal. It makes one attempt.
    pub fn describe_moves<'a>(
        &'a self,
        request: &'a DescribeMovesRequest,
    ) -> BoxFuture<'a, Result<DescribeMovesResponse, ClientError>> {
        Box::pin(async move {
            let mut answer = self.call_controller(request).await?;
            ClientError::check(answer.error_code, answer.error_message.take())?;
            Ok(answer)
        })
    }

    /// Starts or cancels a job, or pauses the balancer. Returns the id of the job.
    pub fn alter_moves<'a>(
        &'a self,
        request: &'a AlterMovesRequest,
    ) -> BoxFuture<'a, Result<Uuid, ClientError>> {
        Box::pin(self.retry("the controller", move || async move {
            let answer = self.call_controller(request).await?;
            ClientError::check(answer.error_code, answer.error_message)?;
            Ok(answer.job_id)
        }))
    }
}
