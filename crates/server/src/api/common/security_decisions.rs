//! Decisions about ACLs, SCRAM users, delegation tokens and quotas, on the active controller.

use std::time::Duration;

use millrace_metadata::decide::Outcomes;
use millrace_metadata::{Decision, Image, Refusal};
use millrace_model::{BrokerId, ErrorCode};

use crate::api::Context;

/// How long a decision may take. Requests about security have no timeout of their own.
const TIMEOUT_MS: i32 = 30_000;

/// The voters of a new cluster register within this time if they are running.
const REGISTRATION_WAIT: Duration = Duration::from_secs(3);

/// Takes a decision that changes or removes what the metadata already has.
pub(crate) async fn change<T: Send + 'static>(
    context: &Context,
    decide: impl FnMut(&Image) -> Decision<Result<T, Refusal>> + Send + 'static,
) -> Result<T, Refusal> {
    crate::api::decide(context, TIMEOUT_MS, decide).await?
}

/// Takes a decision that may store the first security record. `decide` gets the voters, which must
/// be able to read that record.
pub(crate) async fn store<T: Send + 'static>(
    context: &Context,
    decide: impl Fn(&Image, &[BrokerId]) -> Decision<Result<T, Refusal>> + Send + 'static,
) -> Result<T, Refusal> {
    let is_first = !context.node.image().has_security_records();
    let voters = if is_first { voters(context).await? } else { Vec::new() };
    change(context, move |image| decide(image, &voters)).await
}

/// Stores the valid ones of `changes`. Returns each change, or why it was invalid or refused.
pub(crate) async fn store_each<T: Clone + Send + 'static>(
    context: &Context,
    changes: Vec<Result<T, Refusal>>,
    decide: impl Fn(&Image, &[BrokerId], &[T]) -> Decision<Outcomes> + Send + 'static,
) -> Result<Vec<Result<T, Refusal>>, Refusal> {
    let valid: Vec<T> = changes.iter().flatten().cloned().collect();
    let outcomes = store(context, move |image, voters| decide(image, voters, &valid)).await?;
    let mut outcomes = outcomes.into_iter();
    let mut decided =
        |change| outcomes.next().expect("each change has an outcome").map(|()| change);
    Ok(changes.into_iter().map(|change| change.and_then(&mut decided)).collect())
}

/// Searches the active controller's image on a blocking thread, where it cannot delay heartbeats.
pub(crate) async fn search<T: Send + 'static>(
    context: &Context,
    search: impl FnOnce(&Image) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let image = change(context, |image| Decision::unchanged(Ok(image.clone()))).await?;
    Ok(context.node.host.tasks.blocking(move || search(&image)).await)
}

/// The voters that must be able to read the cluster's first record of Kafka 4.4; none after that.
pub(crate) async fn readers_of_kafka_4_4(context: &Context) -> Result<Vec<BrokerId>, Refusal> {
    if context.node.image().has_kafka_4_4_records() {
        Ok(Vec::new())
    } else {
        voters(context).await
    }
}

/// The voters, after a short wait for those that have not registered yet.
pub(crate) async fn voters(context: &Context) -> Result<Vec<BrokerId>, Refusal> {
    let quorum = &context.node.quorum;
    let described = quorum.describe().await;
    let described =
        described.map_err(|why| Refusal::new(ErrorCode::RequestTimedOut, why.to_string()))?;
    let voters = described.replicas.iter().filter(|replica| replica.voter);
    let voters: Vec<_> = voters.map(|voter| voter.id).collect();
    let mut images = quorum.images();
    let registered =
        images.wait_for(|image| voters.iter().all(|id| image.controller(*id).is_some()));
    // If a voter does not register in time, the decision names it.
    let _ = tokio::time::timeout(REGISTRATION_WAIT, registered).await;
    Ok(voters)
}
