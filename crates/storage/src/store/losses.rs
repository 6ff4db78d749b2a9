//! Lists the known losses of committed records, and removes those that an operator has acknowledged.

use millrace_host::disk::OpenMode;
use millrace_model::{PartitionId, Timestamp};

use super::{Store, StoreInner};
use crate::error::{IoContext, StorageError};
use crate::losses::Loss;
use crate::names::{self, ACCEPT_LOSS};

impl Store {
    /// The losses, oldest first, without those up to the one that was found at `acknowledged`. Any other time
    /// acknowledges nothing, so a mistyped one hides no later loss. Waits for no disk.
    pub fn losses(&self, acknowledged: Option<Timestamp>) -> Vec<Loss> {
        let lists = self.0.working_directories().flat_map(|directory| directory.losses.list());
        let mut losses = Vec::from_iter(lists);
        losses.sort_by_key(|loss| loss.found);
        let last = losses.iter().rposition(|loss| Some(loss.found) == acknowledged);
        losses.split_off(last.map_or(0, |last| last + 1))
    }

    /// Durably removes the losses that [`Store::losses`] leaves out.
    pub async fn remove_acknowledged_losses(&self, acknowledged: Timestamp) {
        if !self.losses(None).iter().any(|loss| loss.found == acknowledged) {
            return;
        }
        let remove = move |inner: &StoreInner| {
            for directory in inner.working_directories() {
                // On a full disk the file keeps them, and the next start removes them again.
                if let Err(error) = directory.losses.remove_until(acknowledged) {
                    directory.fail_if_broken(&error);
                }
            }
        };
        self.0.blocking(remove).await;
    }

    /// Gives a partition whose folder is gone a new one with the file `accept-loss`, as an operator would. Its
    /// row stays, so the log opens as one that [lacks its records](crate::Log::missing_records_end). Returns
    /// false if the partition has no row, or a folder has its name.
    pub async fn replace_missing_folder(&self, id: PartitionId) -> Result<bool, StorageError> {
        let replace = move |inner: &StoreInner| {
            let Some((open, row)) = inner.row_of(id) else { return Ok(false) };
            let directory = &open.directory;
            directory.check_online()?;
            let path = directory.path.join(names::partition(&row.topic, id.index));
            let folder = inner.context.folder(path);
            if folder.disk.exists(&folder.path) {
                return Ok(false);
            }
            folder.disk.create_directories(&folder.path).doing("making", &folder.path)?;
            let made = folder.open(ACCEPT_LOSS, OpenMode::Create);
            let made = made.and_then(|_| inner.context.folder(&directory.path).sync());
            made.map(|()| true).inspect_err(|_| _ = folder.disk.remove_directory(&folder.path))
        };
        self.0.blocking(replace).await
    }
}
