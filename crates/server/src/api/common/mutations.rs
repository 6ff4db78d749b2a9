//! Decisions that create or delete partitions, under the client's `controller_mutation_rate`.

use millrace_metadata::{Decision, Image, Refusal};
use millrace_model::ErrorCode;

use crate::api::Context;

type Results<R> = Vec<Result<R, Refusal>>;

/// Takes a decision with one result for each of `topics`, by [`crate::api::decide`]. Also returns
/// the throttle time in milliseconds.
///
/// Each valid topic costs its `partitions`. If the request's version `can_refuse`, the topics that
/// find the quota overdrawn get THROTTLING_QUOTA_EXCEEDED (KIP-599).
pub(crate) async fn decide<T: Send + 'static, R: Send + 'static>(
    context: &Context,
    timeout_ms: i32,
    can_refuse: bool,
    topics: Vec<T>,
    mut decide: impl FnMut(&Image, &[T]) -> Decision<Results<R>> + Send + 'static,
    partitions: fn(&Image, &T, &R) -> i32,
) -> Result<(Results<R>, i32), Refusal> {
    let quota = context.node.quotas.mutations(&context.caller);
    let clock = context.node.host.clock.clone();
    let mut charged = 0;
    let within_quota = move |image: &Image| {
        let mut decision = decide(image, &topics);
        let Some(quota) = &quota else { return decision.map(|results| (results, 0)) };
        let now = clock.now();
        // The controller repeats a decision if the image has changed. Only the last one counts.
        quota.charge(-std::mem::take::<i64>(&mut charged), now);
        let mut admitted = 0;
        while admitted < topics.len() && !(can_refuse && quota.throttle_time_ms(now) > 0) {
            if let Ok(result) = &decision.reply[admitted] {
                let cost = i64::from(partitions(image, &topics[admitted], result));
                quota.charge(cost, now);
                charged += cost;
            }
            admitted += 1;
        }
        if admitted < topics.len() {
            let rest = decision.reply.split_off(admitted);
            decision = decide(image, &topics[..admitted]);
            decision.reply.extend(rest.into_iter().map(|result| result.and_then(|_| exceeded())));
        }
        decision.map(|results| (results, quota.throttle_time_ms(now)))
    };
    crate::api::decide(context, timeout_ms, within_quota).await
}

fn exceeded<R>() -> Result<R, Refusal> {
    Err(Refusal::new(ErrorCode::ThrottlingQuotaExceeded, "The throttling quota has been exceeded."))
}
