//! Finds the volume that was mounted for the data of another image.

use std::path::Path;

use super::draft::Draft;

/// The data folder of Millrace's image.
const OWN: &str = "/data";

/// The data folders of Confluent's, Bitnami's and Apache's images.
const OTHERS: [&str; 4] =
    ["/var/lib/kafka/data", "/bitnami/kafka/data", "/tmp/kraft-combined-logs", "/tmp/kafka-logs"];

/// Mounts at these places are not meant for a broker's data.
const GENERAL: [&str; 4] = ["/", "/tmp", "/var", "/var/lib"];

/// The folder of the image's sample files, and their `log.dirs`.
const SAMPLES: &str = "/opt/kafka/config";
const SAMPLE_LOG_DIRS: &str = "/tmp/kraft-combined-logs";

/// Chooses the data directory for a start that names its `file`.
pub(super) fn choose_for_file(draft: &mut Draft, file: &Path) {
    if !draft.sources.environment.defaults.contains_key("log.dirs") {
        return;
    }
    // A sample file is part of the image. Obeying its directory would bypass the volume at /data.
    let is_sample = std::path::absolute(file).is_ok_and(|file| file.starts_with(SAMPLES));
    if is_sample && draft.sources.file.get("log.dirs").is_some_and(|own| own == SAMPLE_LOG_DIRS) {
        draft.sources.file.remove("log.dirs");
    }
    // The image's default for log.dirs would hide the older setting log.dir.
    if let Some(folder) = draft.get("log.dir").map(str::to_owned) {
        draft.sources.file.entry("log.dirs".to_owned()).or_insert(folder);
    }
    choose(draft);
}

/// If `log.dirs` is the image's default, moves it to a volume that was mounted for another image's
/// data. Existing data in the image's own folder stay in use.
pub(super) fn choose(draft: &mut Draft) {
    if !draft.sources.is_left_to_image("log.dirs") || draft.get("log.dirs") != Some(OWN) {
        return;
    }
    let mounts = draft.read("log.dirs", "/proc/self/mounts").unwrap_or_default();
    let is_formatted = |folder: &str| draft.exists(&format!("{folder}/meta.properties"));
    let folders = draft.get("log.dir").into_iter().chain(OTHERS);
    let folders = folders.filter(|folder| *folder != OWN && is_on_volume(&mounts, folder));
    let Some(folder) = folders.min_by_key(|folder| !is_formatted(folder)) else { return };
    if is_formatted(OWN) {
        draft.warn(format!(
            "The volume for {folder} is not used, because {OWN} has this node's data; to use it, \
             move the data there and set KAFKA_LOG_DIRS."
        ));
    } else {
        draft.set("log.dirs", folder.to_owned());
    }
}

/// Whether `folder` is on a writable volume that is meant for data. `mounts` has the format of
/// fstab(5).
fn is_on_volume(mounts: &str, folder: &str) -> bool {
    mounts.lines().any(|line| match line.split(' ').collect::<Vec<_>>()[..] {
        [_, at, _, options, ..] => {
            options.starts_with("rw") && !GENERAL.contains(&at) && Path::new(folder).starts_with(at)
        }
        _ => false,
    })
}
