//! The file repeats the inherited settings for each topic. In memory a copy takes over a kilobyte, so
//! neighbouring topics share them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Inherited, Topic};

/// Writes the settings of one topic.
pub fn serialize<S: Serializer>(inherited: &Arc<Inherited>, to: S) -> Result<S::Ok, S::Error> {
    Inherited::serialize(inherited, to)
}

/// Reads the settings of one topic.
pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<Inherited>, D::Error> {
    Inherited::deserialize(from).map(Arc::new)
}

/// Reads the topics of a manifest.
pub fn read_topics<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<BTreeMap<String, Topic>, D::Error> {
    from.deserialize_map(TopicsReader)
}

struct TopicsReader;

impl<'de> Visitor<'de> for TopicsReader {
    type Value = BTreeMap<String, Topic>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut topics = BTreeMap::new();
        let mut previous = Arc::<Inherited>::default();
        while let Some((name, mut topic)) = entries.next_entry::<String, Topic>()? {
            if topic.inherited != previous {
                previous = topic.inherited;
            }
            topic.inherited = previous.clone();
            topic.partitions.shrink_to_fit();
            topics.insert(name, topic);
        }
        Ok(topics)
    }
}
