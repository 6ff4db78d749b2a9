//! What a move leaves behind, and whether the records fit. A part that the mirror's user may not read is named
//! with the permission that it needs, and fails nothing.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::TopicPartition;
use millrace_client::admin::pages::has_user_records;
use millrace_command_support::mirror_notes::{Finding, Level};
use millrace_command_support::progress::HumanBytes;
use millrace_model::ErrorCode;
use millrace_model::topic_names::SCHEMAS;
use serde::Serialize;

use crate::error::Result;
use crate::manager::access;
use crate::mirror::{Mirror, Offer};
use crate::settings::is_internal;
use crate::side::Side;
use crate::wording::listed;

const BY_HAND: &str = "create those that you need here";

/// What will not move. `None` stands for a figure that a cluster does not tell.
#[derive(Default, Serialize)]
pub struct Inventory {
    /// The size of the chosen topics at the source, without further replicas and without its tiered storage.
    pub source_bytes: Option<i64>,
    /// The disk space that the rest of the copy takes here, with all replicas.
    pub needed_bytes: Option<i64>,
    pub free_bytes: Option<i64>,
    pub topics_not_chosen: Vec<String>,
    pub missing_acls: Option<Vec<String>>,
    pub missing_quotas: Option<Vec<String>>,
    pub missing_policies: Option<Vec<String>>,
    pub missing_users: Option<Vec<String>>,
    /// The same in words, each with its subject.
    #[serde(skip)]
    pub lines: Vec<(&'static str, String)>,
}

impl Inventory {
    /// Compares the clusters. `replicas` has the replication factor here of each topic that is to be copied, by its
    /// name at the source.
    pub async fn take(
        mirror: &Mirror,
        offer: &Offer,
        replicas: &BTreeMap<String, usize>,
    ) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        Box::pin(inventory.measure(mirror, offer, replicas)).await;
        Box::pin(inventory.list_topics(mirror)).await?;
        Box::pin(inventory.compare_access(mirror)).await;
        Ok(inventory)
    }

    /// The finding on a cluster that is too small. A tier or a retention of its own may make the copy fit.
    pub fn shortage(&self, mirror: &Mirror) -> Option<Finding> {
        let (needed, free) = self.needed_bytes.zip(self.free_bytes)?;
        let keeps_less = mirror.settings.has_own_retention()
            || mirror.settings.overrides.contains_key("remote.storage.enable");
        (needed > free).then(|| Finding {
            level: if keeps_less { Level::Warning } else { Level::Obstacle },
            problem: format!("the copy needs {}, and only {} are free", size(needed), size(free)),
            remedy: "add disks or brokers, select fewer topics, or set \
                     topic.remote.storage.enable=true"
                .to_owned(),
        })
    }

    async fn measure(
        &mut self,
        mirror: &Mirror,
        offer: &Offer,
        replicas: &BTreeMap<String, usize>,
    ) {
        let partitions = |name_of: &dyn Fn(&str) -> String| {
            let topics = replicas.keys().filter_map(|name| offer.topics.get(name));
            Vec::from_iter(topics.flat_map(|topic| {
                (0..topic.partitions.len() as i32).map(|index| (name_of(&topic.name), index))
            }))
        };
        let there = partitions(&str::to_owned);
        let here = partitions(&|name| mirror.settings.name_here(name));
        let theirs = Disks::read(&mirror.source, &there).await;
        let ours = Disks::read(&mirror.here, &here).await;
        self.free_bytes = ours.as_ref().map(|ours| ours.free_bytes);
        let free = self.free_bytes.map_or_else(|| "an unknown amount".to_owned(), size);
        let Some(theirs) = theirs else {
            let sentence = format!(
                "the source's size is unknown, because reading it requires Describe on the \
                 cluster; look it up in the source's monitoring, and multiply it by the \
                 replication factor. Free here: {free}"
            );
            return self.lines.push(("Size", sentence));
        };
        let copies = theirs.largest.iter().map(|((topic, _), bytes)| {
            bytes * replicas.get(topic).map_or(1, |count| *count as i64)
        });
        let needed = (copies.sum::<i64>() - ours.map_or(0, |ours| ours.used_bytes)).max(0);
        let bytes = theirs.largest.values().sum();
        self.source_bytes = Some(bytes);
        self.needed_bytes = Some(needed);
        let sentence = format!(
            "{} on the source's disks; with its replicas the copy needs {} more, and {free} are free",
            size(bytes),
            size(needed)
        );
        self.lines.push(("Size", sentence));
    }

    async fn list_topics(&mut self, mirror: &Mirror) -> Result<()> {
        let Mirror { source, settings, .. } = mirror;
        let mut all = source.ask("list the topics", source.client.list_topics()).await?;
        all.retain(|(name, is_marked)| has_user_records(name, *is_marked) && !is_internal(name));
        let has_schemas = all.iter().any(|(name, _)| name == SCHEMAS);
        let names = all.into_iter().map(|(name, _)| name);
        self.topics_not_chosen = names.filter(|name| !settings.has_topic(name)).collect();
        let topics = match self.topics_not_chosen.len() {
            0 => "all topics that the mirror's user can see are selected".to_owned(),
            count => format!("{count} are not selected: {}", listed(&self.topics_not_chosen)),
        };
        self.lines.push(("Topics", topics));
        let schemas = match (has_schemas, settings.has_topic(SCHEMAS)) {
            (true, true) if !settings.prefix.is_empty() => {
                "_schemas is copied with the prefix, so no registry here serves its schemas"
            }
            (true, true) => "_schemas is copied; run `millrace schemas adopt` after its promotion",
            (true, false) => {
                "_schemas is not selected, so a topic with schema ids needs --force; copy it \
                 without a prefix, or import the schemas here"
            }
            (false, _) => "the source shows no topic _schemas, so no schemas are copied",
        };
        self.lines.push(("Schemas", schemas.to_owned()));
        Ok(())
    }

    async fn compare_access(&mut self, mirror: &Mirror) {
        let Mirror { source, here, settings, .. } = mirror;
        let acls =
            async |side| Ok(access::acls(side).await?.values().map(access::acl_text).collect());
        let quotas =
            async |side| Ok(access::quotas(side).await?.values().map(access::quota_text).collect());
        let users = async |side: &Side| {
            let all = side.ask("list the SCRAM users", side.client.describe_credentials(None));
            Ok(all
                .await
                .map_err(|error| side.name_permission(error, "Describe"))?
                .into_keys()
                .collect())
        };
        let is_following = !access::have_ended(mirror).await;
        if settings.copies_acls && is_following {
            self.lines.push(("ACLs", "all are copied".to_owned()));
        } else {
            let both = [acls(source).await, acls(here).await];
            let can_copy = is_following && settings.prefix.is_empty();
            let remedy = if can_copy { "acls=true copies them" } else { BY_HAND };
            self.missing_acls = self.compare("ACLs", both, remedy);
        }
        if settings.copies_quotas && is_following {
            self.lines.push(("Quotas", "all are copied".to_owned()));
        } else {
            let both = [quotas(source).await, quotas(here).await];
            let remedy = if is_following { "quotas=true copies them" } else { BY_HAND };
            self.missing_quotas = self.compare("Quotas", both, remedy);
        }
        // A policy with other rules counts as missing.
        let policies = async |side: &Side| {
            let all = side.ask("list the topic policies", side.client.policy_rules()).await;
            all.map_err(|error| side.name_permission(error, "Describe"))
        };
        let theirs = policies(source).await;
        let equal = policies(here).await.map(|mut ours| {
            ours.retain(|name, rules| {
                theirs.as_ref().is_ok_and(|all| all.get(name) == Some(rules))
            });
            ours
        });
        let both = [theirs, equal].map(|all| all.map(|all| all.into_keys().collect()));
        let remedy = "they are absent here or have other rules, so use `millrace policies set`";
        self.missing_policies = match &both[0] {
            Ok(none) if BTreeSet::is_empty(none) => Some(Vec::new()),
            _ => self.compare("Policies", both, remedy),
        };
        let both = [users(source).await, users(here).await];
        self.missing_users =
            self.compare("SCRAM users", both, "passwords cannot be copied, so create these users");
    }

    /// Adds a line on the items of the source that this cluster lacks, and returns those.
    fn compare(
        &mut self,
        subject: &'static str,
        both: [Result<BTreeSet<String>>; 2],
        remedy: &str,
    ) -> Option<Vec<String>> {
        let [theirs, ours] = both.map(|items| match items {
            Err(error) if error.code == Some(ErrorCode::SecurityDisabled) => Ok(BTreeSet::new()),
            items => items,
        });
        let missing = theirs.and_then(|theirs| match ours {
            Ok(ours) => Ok(Vec::from_iter(theirs.difference(&ours).cloned())),
            Err(_) if theirs.is_empty() => Ok(Vec::new()),
            Err(error) => Err(error),
        });
        let sentence = match &missing {
            Ok(missing) if missing.is_empty() => "none will be missing".to_owned(),
            Ok(missing) => {
                format!("{} will be missing: {}; {remedy}", missing.len(), listed(missing))
            }
            Err(error) => format!("not copied, and not compared: {error}, or compare them by hand"),
        };
        self.lines.push((subject, sentence));
        missing.ok()
    }
}

/// The log directories of one cluster.
#[derive(Default)]
struct Disks {
    /// The size of the largest replica of each partition that was asked for.
    largest: BTreeMap<TopicPartition, i64>,
    /// The size of all these replicas.
    used_bytes: i64,
    free_bytes: i64,
}

impl Disks {
    /// `None` if a broker does not answer. Managed services often refuse this request.
    async fn read(side: &Side, partitions: &[TopicPartition]) -> Option<Disks> {
        let mut disks = Disks::default();
        for node in side.client.nodes() {
            let wanted = Vec::from_iter(partitions);
            let directories = side.client.describe_logs(node.id, &wanted).await.ok()?;
            // Kafka before 3.2 answers a denied request with an empty list.
            directories.first()?;
            for directory in directories {
                disks.free_bytes = disks.free_bytes.saturating_add(directory.usable_bytes.max(0));
                for (key, replica) in directory.replicas {
                    disks.used_bytes = disks.used_bytes.saturating_add(replica.size_bytes);
                    let largest = disks.largest.entry(key).or_default();
                    *largest = replica.size_bytes.max(*largest);
                }
            }
        }
        Some(disks)
    }
}

fn size(bytes: i64) -> String {
    HumanBytes(bytes.try_into().unwrap_or(0)).to_string()
}
