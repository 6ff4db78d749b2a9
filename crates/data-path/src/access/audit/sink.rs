//! Writes audit lines on a thread of its own: to their file, or else to the node's log.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use millrace_config::{ConfigError, Key, Settings, broker, key};
use millrace_host::disk::OpenMode;
use millrace_host::{Disk, Host, Worker, log_limited};
use millrace_model::limits::MAX_AUDIT_QUEUE_BYTES;

pub(super) const FILE: Key<key::Text> = broker::MILLRACE_AUDIT_FILE;

/// The queue of the writer.
pub(super) struct Sink {
    writer: Worker<String>,
    queued_bytes: Arc<AtomicUsize>,
}

struct AuditFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    max_bytes: u64,
}

impl Sink {
    pub(super) async fn start(settings: &Settings, host: &Host) -> Result<Sink, ConfigError> {
        let file = AuditFile::create(settings, host).await?;
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let queued = queued_bytes.clone();
        let writer = host.control.worker("audit-writer", move |lines: Vec<String>| {
            write(file.as_ref(), &lines);
            queued.fetch_sub(lines.iter().map(String::len).sum(), Ordering::Relaxed);
        });
        Ok(Sink { writer, queued_bytes })
    }

    /// Queues a line without blocking. Returns false if the queue is full.
    pub(super) fn submit(&self, line: String) -> bool {
        if self.queued_bytes.load(Ordering::Relaxed) >= MAX_AUDIT_QUEUE_BYTES {
            return false;
        }
        self.queued_bytes.fetch_add(line.len(), Ordering::Relaxed);
        self.writer.submit(line)
    }
}

fn write(file: Option<&AuditFile>, lines: &[String]) {
    if let Some(file) = file {
        let Err(error) = file.append(lines) else { return };
        log_limited!(error, FILE, path = %file.path.display(), %error,
            "cannot write the audit file, so its lines go to this log; check its disk and \
             permissions");
    }
    for line in lines {
        tracing::info!(target: "audit", "{line}");
    }
}

impl AuditFile {
    async fn create(settings: &Settings, host: &Host) -> Result<Option<AuditFile>, ConfigError> {
        let path = settings.text(FILE);
        if path.is_empty() {
            return Ok(None);
        }
        let max_bytes = settings.get(broker::MILLRACE_AUDIT_FILE_BYTES);
        let file = AuditFile { disk: host.disk.clone(), path: path.into(), max_bytes };
        let create = move || file.disk.open(&file.path, OpenMode::Create).map(|_| Some(file));
        host.control.blocking(create).await.map_err(|error| {
            ConfigError(format!(
                "Cannot open {FILE}={path}: {error}. Name a file in a directory that this node \
                 may write."
            ))
        })
    }

    /// Opens the file each time, so that logrotate may move or empty it.
    fn append(&self, lines: &[String]) -> io::Result<()> {
        let mut file = self.disk.open(&self.path, OpenMode::Create)?;
        if file.len()? >= self.max_bytes {
            self.disk.rename(&self.path, &self.path.with_added_extension("1"))?;
            file = self.disk.open(&self.path, OpenMode::Create)?;
        }
        file.write_at(&[Bytes::from(lines.join("\n") + "\n")], file.len()?)
    }
}
