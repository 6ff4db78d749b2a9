//! Gives back the memory of verified batches that can go from their file to the socket.

use millrace_model::limits::MIN_SENT_FROM_FILE_BYTES;
use millrace_protocol::batch::BatchHeader;
use millrace_storage::Loaded;

use super::{Origin, PartitionRead, PartitionReader};

impl PartitionReader<'_> {
    /// Leaves the batches of `read`, which are all that were `loaded`, in their file if that pays.
    pub(super) fn leave_in_file(&self, read: &mut PartitionRead, loaded: Loaded) {
        if self.may_leave_in_file
            && read.bytes >= MIN_SENT_FROM_FILE_BYTES
            && !may_need_stand_in(read)
            && let Some(origin) = self.origin_in_file(read, loaded)
        {
            read.origin = origin;
            read.batches.parts.clear();
            read.reservation.shrink_to(0);
        }
    }

    fn origin_in_file(&self, read: &PartitionRead, loaded: Loaded) -> Option<Origin> {
        let files = &self.node.budgets.answer_files;
        if !files.admits(read.bytes) {
            return None;
        }
        let batches = Box::new(loaded.in_file(self.node.host.clock.now())?);
        let file = files.hold(batches.range())?;
        Some(Origin::File { batches, file, next_offset: read.next_offset()? })
    }
}

/// [`PartitionRead::replace_lone_empty_batch`] needs the bytes of a lone batch with a gap.
fn may_need_stand_in(read: &PartitionRead) -> bool {
    let first = read.batches.parts.first().and_then(|part| BatchHeader::parse(part).ok());
    first.is_some_and(|batch| {
        batch.size == read.bytes && batch.record_count <= batch.last_offset_delta
    })
}
