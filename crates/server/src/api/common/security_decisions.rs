//! Decisions about ACLs, SCRAM users, delegation tokens and quotas, on the active controller.

use millrace_metadata::decide::Outcomes;
use millrace_metadata::{Decision, Image, Refusal};

use crate::api::Context;

/// How long a decision may take. Requests about security have no timeout of their own.
const TIMEOUT_MS: i32 = 30_000;

/// Takes a decision.
pub(crate) async fn change<T: Send + 'static>(
    context: &Context,
    decide: impl FnMut(&Image) -> Decision<Result<T, Refusal>> + Send + 'static,
) -> Result<T, Refusal> {
    crate::api::decide(context, TIMEOUT_MS, decide).await?
}

/// Stores the valid ones of `changes`. Returns each change, or why it was invalid or refused.
pub(crate) async fn store_each<T: Clone + Send + 'static>(
    context: &Context,
    changes: Vec<Result<T, Refusal>>,
    decide: impl Fn(&Image, &[T]) -> Decision<Outcomes> + Send + 'static,
) -> Result<Vec<Result<T, Refusal>>, Refusal> {
    let valid: Vec<T> = changes.iter().flatten().cloned().collect();
    let outcomes = change(context, move |image| decide(image, &valid)).await?;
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
