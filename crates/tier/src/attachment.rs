//! What makes the attached object of a remote segment, which is its key index.

use bytes::Bytes;
use millrace_storage::KeyIndexBuilder;

/// Makes the attached object of a remote segment from the segment's batches.
pub trait Attachment: Send {
    /// Takes the next block of whole batches.
    fn add(&mut self, batches: &[u8]);
    /// The object's content; `None` if the segment gets none.
    fn finish(self: Box<Self>) -> Option<Bytes>;
}

impl Attachment for KeyIndexBuilder {
    fn add(&mut self, batches: &[u8]) {
        KeyIndexBuilder::add(self, batches);
    }

    fn finish(self: Box<Self>) -> Option<Bytes> {
        KeyIndexBuilder::finish(*self)
    }
}
