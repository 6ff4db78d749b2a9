//! What a remote segment takes along beside its batches: the index of its keys.

use millrace_config::topic;
use millrace_metadata::{Image, Resource};
use millrace_model::PartitionId;
use millrace_storage::KeyIndexBuilder;
use millrace_tier::Attachment;

use crate::broker::LocalBroker;

/// What makes the attached object of the partition's next remote segment; `None` if it gets none.
pub fn attachment_for(
    node: &LocalBroker,
    image: &Image,
    id: PartitionId,
) -> Option<Box<dyn Attachment>> {
    let own = image.configs_of(&Resource::topic(&image.topic(id.topic)?.name))?;
    let is_indexed: bool = topic::get(&node.config().settings, own, topic::MILLRACE_KEY_INDEX);
    is_indexed.then(|| Box::new(KeyIndexBuilder::new(id.topic.0)) as Box<dyn Attachment>)
}
