//! Deletion of topics, by id.

use millrace_model::mqtt_topics::{retained_topic_of, source_of_retained};
use millrace_model::{ErrorCode, TopicId};

use super::{Decision, Draft, Refusal, internal_topics, policies, refuse};
use crate::image::Image;
use crate::record::Record;

/// Deletes topics with their partitions and configurations; each has its own answer, in order.
/// The copies of a topic's retained MQTT messages are deleted with it.
///
/// Codes: UNKNOWN_TOPIC_ID, INVALID_TOPIC_EXCEPTION for an internal topic, and POLICY_VIOLATION for a protected one.
pub fn delete_topics(image: &Image, topics: &[TopicId]) -> Decision<Vec<Result<(), Refusal>>> {
    let mut draft = Draft::of(image);
    let results = topics.iter().map(|id| {
        let Some(topic) = draft.image.topic(*id) else {
            if image.topic(*id).is_some_and(|old| source_of_retained(old.name.as_str()).is_some()) {
                // It was deleted with an earlier topic of this request.
                return Ok(());
            }
            return refuse(ErrorCode::UnknownTopicId, "This server does not host this topic ID.");
        };
        internal_topics::check_deletion(topic.name.as_str())?;
        draft.image.check_not_registry(topic.name.as_str(), "be deleted")?;
        policies::check_deletion(image, topic.name.as_str())?;
        let copies = retained_topic_of(topic.name.as_str());
        let copies = copies.and_then(|name| Some(draft.image.topic_named(&name)?.id));
        for id in std::iter::once(*id).chain(copies) {
            draft.remove_tier(id);
            draft.push(Record::RemoveTopic { id });
        }
        Ok(())
    });
    let results = results.collect();
    draft.finish(results)
}
