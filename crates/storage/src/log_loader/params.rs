//! What a start or a wake knows before it opens a log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::progress::RecoveryProgress;
use crate::directory::Directory;
use crate::epochs::Witness;
use crate::settings::LogSettings;
use crate::table::TableRow;

/// What all logs of one directory are opened with.
pub(crate) struct LoadParams {
    pub(crate) directory: Arc<Directory>,
    /// The directory was closed cleanly.
    pub(crate) clean: bool,
    /// Bytes of the logs may be in the page cache only.
    pub(super) maybe_unsynced: bool,
    /// Whether [`crate::names::ACCEPT_LOSS`] counts. A dormant log must end where its row says.
    pub(crate) may_accept_loss: bool,
    /// The epoch of the last record, by the row of a dormant log.
    pub(super) row_witness: Option<Witness>,
    pub(crate) settings: Arc<LogSettings>,
    pub(crate) progress: RecoveryProgress,
}

impl LoadParams {
    /// The parameters for one directory and its number of logs.
    pub(crate) fn new(directory: Arc<Directory>, clean: bool, logs: usize) -> LoadParams {
        let settings = Arc::new(directory.context.options.default_settings.clone());
        let progress = RecoveryProgress::new(&directory.context.host, &directory.path, logs);
        let maybe_unsynced = directory.maybe_unsynced;
        // Only a start asks the metadata whether the order may hold.
        let may_accept_loss = !directory.context.accepts_adopted.load(Ordering::Relaxed);
        LoadParams {
            directory,
            clean,
            maybe_unsynced,
            may_accept_loss,
            row_witness: None,
            settings,
            progress,
        }
    }

    /// The parameters for one dormant log. Its files were synced before it got its row.
    pub(crate) fn of_dormant(directory: Arc<Directory>, row: &TableRow, clean: bool) -> LoadParams {
        let params = LoadParams::new(directory, clean, 1);
        let offsets = row.log_end.plus(-1)..row.log_end;
        let row_witness = Some(Witness { epoch: row.last_epoch, offsets });
        LoadParams { maybe_unsynced: false, may_accept_loss: false, row_witness, ..params }
    }
}
