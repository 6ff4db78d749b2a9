//! The empty file `led-alone`, which says that this node's replicas may be from another history.
//!
//! A node that went back to being the only voter may have led, and committed records by itself. Its leader
//! epochs and high watermarks then look sound, and mean nothing to the others. The file exists from the moment at
//! which the node learns that until its broker has set those replicas aside.

use std::io;
use std::path::Path;

use bytes::Bytes;
use millrace_host::{Disk, disk};

use crate::Quorum;
use crate::options::METADATA_FOLDER;

pub(crate) const NAME: &str = "led-alone";

pub(crate) fn save(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
    disk::replace_file(disk, &folder.join(NAME), Bytes::new())
}

impl Quorum {
    /// Whether this node may have led by itself while the real quorum had other voters. Its broker must
    /// then not offer its replicas to the others.
    pub async fn may_have_led_alone(&self) -> bool {
        self.in_folder(|disk, folder| disk.exists(&folder.join(NAME))).await
    }

    /// Ends [`Quorum::may_have_led_alone`], durably.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn forget_led_alone(&self) -> io::Result<()> {
        self.in_folder(|disk, folder| {
            disk.remove_file(&folder.join(NAME))?;
            disk.open_directory(folder)?.sync()
        })
        .await
    }

    async fn in_folder<T: Send + 'static>(&self, work: fn(&dyn Disk, &Path) -> T) -> T {
        let member = &self.0.member;
        let disk = member.host.disk.clone();
        let folder = member.options.metadata_dir.join(METADATA_FOLDER);
        member.host.control.blocking(move || work(&*disk, &folder)).await
    }
}
