//! `check`, and the start of `run`: addresses, versions, settings and permissions, before anything is created.

mod inventory;
mod permissions;

use std::collections::BTreeMap;

use millrace_client::NewTopic;
use millrace_command_support::mirror_notes::{Finding, Level};
use millrace_model::ErrorCode;
use serde::Serialize;

use self::inventory::Inventory;
pub use self::permissions::{check_write, missing_permissions};
use crate::core::replicas::factor;
use crate::error::{Error, Obstacles, Result};
use crate::groups;
use crate::inspection::{Goal, Inspected, Inspection, unmatched_exclusions};
use crate::limits::{SETTINGS_PER_ROUND, SHORT_TOMBSTONES_MS};
use crate::manager::topics::plan;
use crate::mirror::{Mirror, check_source};
use crate::wording::listed;

/// What a mirror would copy.
#[derive(Serialize)]
pub struct Outlook {
    pub source: String,
    pub topics: usize,
    pub partitions: usize,
    pub groups: usize,
    /// The obstacles and warnings.
    pub findings: Vec<Finding>,
    /// The same as sentences.
    pub notes: Vec<String>,
    #[serde(flatten)]
    pub inventory: Inventory,
}

/// Checks all that a mirror needs, and finds out what it will not move.
pub async fn check(mirror: &Mirror) -> Result<Outlook> {
    let (found, mut findings) = Box::pin(inspect(mirror)).await?;
    findings.extend(found.readiness.findings.iter().cloned());
    // What is pending passes once the mirror runs.
    findings.retain(|finding| finding.level != Level::Pending);
    let replicas = inspect_new_topics(mirror, &found, &mut findings).await?;
    let inventory = Box::pin(Inventory::take(mirror, &found.offer, &replicas)).await?;
    findings.extend(inventory.shortage(mirror));
    let groups = groups::list(mirror, &mirror.source).await?;
    if groups.is_empty() && mirror.settings.groups.is_some() {
        let remedy = "if the source has groups, check the groups setting in the mirror's file, and \
                      the Describe permission on the groups";
        findings.push(warning("the source lists no groups".to_owned(), remedy));
    }
    findings.sort_by_key(|finding| finding.level);
    let topics = replicas.keys().filter_map(|name| found.offer.topics.get(name));
    Ok(Outlook {
        partitions: topics.map(|topic| topic.partitions.len()).sum(),
        source: found.offer.cluster,
        topics: replicas.len(),
        groups: groups.len(),
        notes: findings.iter().map(Finding::to_string).collect(),
        findings,
        inventory,
    })
}

/// The checks at the start of a process. Once a mirror exists, neither a source that is down nor the permissions
/// on one topic keep the other work from starting. Returns what the log should say.
pub async fn check_start(mirror: &Mirror) -> Result<Vec<String>> {
    if !mirror.journal.exists().await? {
        let (found, denied) = Box::pin(inspect(mirror)).await?;
        // A topic that was copied by mistake cannot be taken back.
        let mut mistakes = unmatched_exclusions(mirror).await?;
        mistakes.retain(|finding| finding.level == Level::Obstacle);
        Obstacles::from_iter(denied.iter().chain(&mistakes)).check()?;
        let mut findings = found.readiness.findings.clone();
        findings.retain(|finding| finding.level != Level::Pending);
        inspect_new_topics(mirror, &found, &mut findings).await?;
        return Ok(findings.iter().map(Finding::to_string).collect());
    }
    let checked = async {
        check_clusters(mirror).await?;
        check_source(&mirror.survey().await?, &mirror.offer().await?)
    };
    match Box::pin(checked).await {
        Err(error) if error.is_temporary => Ok(vec![error.to_string()]),
        checked => checked.map(|()| Vec::new()),
    }
}

/// Checks that this cluster can keep the mirror, and that the source is another cluster.
pub async fn check_clusters(mirror: &Mirror) -> Result<()> {
    let Mirror { source, here, settings, journal } = mirror;
    mirror.probe_brokers().await?;
    let notes = journal.new_topic(settings);
    permissions::check_notes(here, &notes).await?;
    let sample =
        NewTopic { name: journal.unused_name(), configs: settings.overrides.clone(), ..notes };
    if let Err(error) = here.ask("apply the settings", here.client.validate_topic(&sample)).await
        && error.code == Some(ErrorCode::InvalidConfig)
    {
        return Err(error.advise("correct the topic.* settings in the mirror's file"));
    }
    let id = source
        .look_up(&[])
        .await
        .map_err(|error| error.advise("check the source.* settings in the mirror's file"))?;
    // Clusters from one image may share their id.
    let own = here.client.nodes();
    if id == here.cluster_id() && source.client.nodes().iter().any(|node| own.contains(node)) {
        return Err(Error::refusal(
            "the source and the target are the same cluster; set source.bootstrap.servers to the \
             source, and --bootstrap-server to the target",
        ));
    }
    Ok(())
}

/// Inspects all topics that the file chooses. The second value has the missing permissions.
async fn inspect(mirror: &Mirror) -> Result<(Inspected, Vec<Finding>)> {
    check_clusters(mirror).await?;
    let found = Inspection::new(mirror, &|_| true, Goal::Following, false).look().await?;
    let offer = &found.offer;
    if offer.topics.is_empty() && offer.echoes.is_empty() && mirror.settings.topics.is_some() {
        return Err(Error::refusal(
            "the topics setting matches no topic of the source; check the expression, and the \
             Describe permission on the source's topics",
        ));
    }
    let denied = missing_permissions(mirror, &found, &|_| true).await?;
    Ok((found, denied))
}

/// Adds warnings on what the topics here will lack. Returns the replication factor here of each topic that is
/// copied or will be, by its name at the source.
async fn inspect_new_topics(
    mirror: &Mirror,
    found: &Inspected,
    findings: &mut Vec<Finding>,
) -> Result<BTreeMap<String, usize>> {
    let names = mirror.missing(&found.survey, &found.offer).await;
    let mut replicas = BTreeMap::new();
    let mut left_out = BTreeMap::<String, Vec<String>>::new();
    let mut forgetful = Vec::new();
    for some in names.chunks(SETTINGS_PER_ROUND) {
        for (name, planned) in some.iter().zip(plan(mirror, &found.offer, some).await?) {
            let count = planned.as_ref().and_then(|planned| planned.topic.replication_factor);
            replicas.insert(name.clone(), count.unwrap_or(1).unsigned_abs().into());
            let Some(planned) = planned else { continue };
            if !planned.left_out.is_empty() {
                left_out.entry(planned.left_out).or_default().push(name.clone());
            }
            let is_short = planned.tombstones_ms.is_some_and(|ms| ms < SHORT_TOMBSTONES_MS);
            forgetful.extend(is_short.then_some(name));
        }
    }
    for (settings, topics) in left_out {
        findings.push(warning(
            format!("{}: these settings are not copied: {settings}", listed(topics)),
            "",
        ));
    }
    if !forgetful.is_empty() {
        findings.push(warning(
            format!(
                "{}: delete.retention.ms is below an hour, and if the first copy takes longer, it \
                 may keep deleted keys",
                listed(forgetful)
            ),
            "raise the setting at the source before the mirror starts",
        ));
    }
    for topic in &found.mirrors {
        let present = mirror.here.client.cached_topic(&topic.name).map(|here| factor(&here));
        replicas.insert(topic.source_name.clone(), present.unwrap_or(1));
    }
    Ok(replicas)
}

fn warning(problem: String, remedy: &str) -> Finding {
    Finding { level: Level::Warning, problem, remedy: remedy.to_owned() }
}
