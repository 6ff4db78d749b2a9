//! The name of this machine.

use std::path::Path;

use millrace_host::network::is_loopback;
use millrace_host::text;
use millrace_model::limits::MAX_PROPERTIES_FILE_BYTES;

/// The name of the machine whose files are below `root`. It is the canonical one in `/etc/hosts`,
/// where Kubernetes writes the full name of a pod. Waits for the disk.
pub(crate) fn read(root: &Path) -> Option<String> {
    let read = |path: &str| {
        let name = text::read(&root.join(path), MAX_PROPERTIES_FILE_BYTES).ok()?;
        Some(name.trim().to_owned())
    };
    let name = read("proc/sys/kernel/hostname").filter(|name| !name.is_empty())?;
    let hosts = read("etc/hosts").unwrap_or_default();
    let mut entries = hosts.lines().filter_map(|line| line.split('#').next());
    let own = entries.find(|entry| entry.split_whitespace().any(|word| word == name));
    let canonical = own.and_then(|entry| entry.split_whitespace().nth(1));
    Some(canonical.filter(|host| !is_loopback(host)).unwrap_or(&name).to_owned())
}
