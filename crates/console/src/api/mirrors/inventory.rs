//! Finds the topics of mirrors, in one pass over all topics that the person may describe.

use std::collections::BTreeMap;

use millrace_client::ClusterClient;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::admin::pages::{has_user_records, name_of};
use millrace_client::admin::shared_configs;
use millrace_command_support::mirror_notes::{Notes, TOPIC_PREFIX, TOPICS, TopicNote};
use millrace_model::{MirrorOf, Operation, TopicId, Uuid};
use millrace_protocol::messages::describe_configs_request::DescribeConfigsResource;

use crate::error::Result;
use crate::limits::MAX_PAGE_ROWS;

/// A topic that is a mirror, or was one until its promotion.
#[derive(Clone)]
pub struct Topic {
    pub name: String,
    pub id: TopicId,
    /// The id of the source cluster; empty if it is not known.
    pub source: String,
    pub is_mirror: bool,
}

/// Which topics are mirrors, and which are not.
#[derive(Default)]
pub struct Inventory {
    /// The mirror topics, by the name of their mirror. A mirror with only its notes has none.
    mirrored: BTreeMap<String, Vec<Topic>>,
    /// The ids of the topics that are known to be no mirrors, in order.
    ordinary: Vec<Uuid>,
    /// The number of topics whose settings the person may not see.
    pub unchecked: usize,
}

impl Inventory {
    /// Lists all topics, and reads their `millrace.mirror.of`.
    pub async fn take(client: &ClusterClient) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        let mut pages = client.topic_pages("");
        while let Some(page) = pages.next_page().await? {
            let mut ids = BTreeMap::new();
            for topic in
                page.iter().filter(|topic| has_user_records(name_of(topic), topic.is_internal))
            {
                if let Some(mirror) = name_of(topic).strip_prefix(TOPIC_PREFIX) {
                    inventory.mirrored.entry(mirror.to_owned()).or_default();
                } else if may_see_settings(topic.topic_authorized_operations) {
                    ids.insert(name_of(topic), topic.topic_id);
                } else {
                    inventory.unchecked += 1;
                }
            }
            let names = Vec::from_iter(ids.keys().copied());
            for (name, origin) in origins(client, &names).await? {
                let Some(&id) = ids.get(name.as_str()) else { continue };
                if let Some(origin) = origin {
                    let topic =
                        Topic { name, id: TopicId(id), source: origin.cluster, is_mirror: true };
                    inventory.mirrored.entry(origin.name).or_default().push(topic);
                } else {
                    inventory.ordinary.push(id);
                }
            }
        }
        inventory.ordinary.sort_unstable();
        Ok(inventory)
    }

    /// The names of the mirrors, in order.
    pub fn mirrors(&self) -> impl Iterator<Item = &str> {
        self.mirrored.keys().map(String::as_str)
    }

    /// The topics of a mirror, by name. Only its notes tell which topics were promoted.
    pub fn topics_of(&self, mirror: &str, notes: Option<&Notes>) -> Vec<Topic> {
        let mut topics = self.mirrored.get(mirror).cloned().unwrap_or_default();
        if let Some(notes) = notes {
            topics.extend(notes.keys(TOPICS).filter_map(|key| {
                let note: TopicNote = notes.get(key)?;
                let id: Uuid = note.id.parse().ok()?;
                self.ordinary.binary_search(&id).ok()?;
                let source = MirrorOf::parse(&note.origin).map(|origin| origin.cluster);
                Some(Topic {
                    name: key[TOPICS.len()..].to_owned(),
                    id: TopicId(id),
                    source: source.unwrap_or_default(),
                    is_mirror: false,
                })
            }));
        }
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        topics
    }
}

/// Whether the bits of a topic's authorized operations allow a look at its settings.
pub fn may_see_settings(operations: i32) -> bool {
    operations & Operation::DescribeConfigs.bit() != 0
}

/// What each topic mirrors, if anything. A topic with an error, such as a deleted one, is left out.
pub async fn origins(
    client: &ClusterClient,
    names: &[&str],
) -> Result<BTreeMap<String, Option<MirrorOf>>> {
    let resource = |name: &&str| {
        let keys = Some(vec![MirrorOf::SETTING.to_owned()]);
        DescribeConfigsResource::new(ConfigKind::Topic as i8, (*name).to_owned(), keys)
    };
    let mut found = BTreeMap::new();
    for batch in names.chunks(MAX_PAGE_ROWS) {
        let request = shared_configs::request(batch.iter().map(resource).collect());
        for (name, configs) in shared_configs::results(client.call(&request).await?) {
            let Ok(configs) = configs else { continue };
            let entry = configs.iter().find(|entry| entry.name == MirrorOf::SETTING);
            found.insert(name, entry.and_then(|entry| MirrorOf::parse(entry.value.as_deref()?)));
        }
    }
    Ok(found)
}
