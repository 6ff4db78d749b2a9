//! What a remote segment takes along beside its batches.

use millrace_metadata::Image;
use millrace_model::PartitionId;
use millrace_tier::Attachment;

use crate::node::Node;

/// What makes the attached object of the partition's next remote segment; `None` if it gets none.
pub fn attachment_for(
    _node: &Node,
    _image: &Image,
    _id: PartitionId,
) -> Option<Box<dyn Attachment>> {
    None
}
