//! Deletion of topics, by id.

use millrace_model::{ErrorCode, TopicId};

use super::internal_topics;
use super::{Decision, Draft, Refusal, refuse};
use crate::image::Image;
use crate::record::Record;

/// Deletes topics with their partitions and configurations; each has its own answer, in order.
///
/// Codes: UNKNOWN_TOPIC_ID, and INVALID_TOPIC_EXCEPTION for an internal topic.
pub fn delete_topics(image: &Image, topics: &[TopicId]) -> Decision<Vec<Result<(), Refusal>>> {
    let mut draft = Draft::of(image);
    let results = topics.iter().map(|id| {
        let Some(topic) = draft.image.topic(*id) else {
            return refuse(ErrorCode::UnknownTopicId, "This server does not host this topic ID.");
        };
        internal_topics::check_deletion(topic.name.as_str())?;
        draft.image.check_not_registry(topic.name.as_str(), "be deleted")?;
        draft.remove_tier(*id);
        draft.push(Record::RemoveTopic { id: *id });
        Ok(())
    });
    let results = results.collect();
    draft.finish(results)
}
