//! Asks a cluster for its facts. Brokers are asked side by side, and about many things at once.

mod brokers;
mod groups;
mod listeners;
mod metadata;
mod mirrors;
mod moves;
mod offsets;
mod policies;
mod schemas;
mod survey;
mod transactions;

use millrace_client::ClusterClient;
use millrace_command_support::failure::Failure;
use millrace_model::Timestamp;

use self::offsets::Offsets;
pub use self::survey::Restraint;
use self::survey::Survey;
use super::facts::Facts;

/// Gathers what the brokers tell this client, and notes the rest in [`Facts::unchecked`].
///
/// # Errors
/// If no broker answers.
pub async fn facts(
    cluster: ClusterClient,
    max_delay_seconds: u32,
    restraint: Restraint,
) -> Result<Facts, Failure> {
    let survey = Box::pin(Survey::new(cluster, restraint)).await?;
    let max_delay_ms = i64::from(max_delay_seconds) * 1_000;
    let mut facts = Facts { max_delay_ms, ..Facts::default() };
    let source = Box::pin(brokers::gather(&survey, &mut facts)).await?;
    Box::pin(listeners::gather(&survey, &mut facts)).await;
    let own_time = survey.cluster.host().clock.wall();
    facts.now = Timestamp(own_time.get().saturating_add(facts.median_clock().ahead_ms));
    Box::pin(metadata::gather(&survey, source, &mut facts)).await;
    Box::pin(brokers::add_sizes(&survey, &mut facts)).await;
    // Ask for the offsets before the groups, so that a group that keeps up is at or beyond them.
    let offsets = Box::pin(Offsets::gather(&survey, &facts)).await;
    facts.groups = Box::pin(groups::gather(&survey, &facts, &offsets)).await;
    match Box::pin(transactions::gather(&survey, &facts, &offsets)).await {
        Ok(transactions) => facts.transactions = transactions,
        Err(error) => survey.failed(transactions::SUBJECT, &error),
    }
    Box::pin(mirrors::gather(&survey, &mut facts)).await;
    facts.registry = Box::pin(schemas::gather(&survey, &facts)).await;
    Box::pin(policies::gather(&survey, &mut facts)).await;
    let wants_plan = super::checks::needs_plan(&facts);
    Box::pin(moves::gather(&survey, &mut facts, wants_plan)).await;
    facts.unchecked = survey.into_unchecked();
    Ok(facts)
}
