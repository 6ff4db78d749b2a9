//! The keys of objects: `HOME/identity`, `HOME/owner/GENERATION-TOKEN`, `HOME/owner/broker-ID`,
//! `HOME/owner/marks/NUMBER`, and `HOME/TOPIC-ID/PARTITION/E-N.KIND`.

use std::sync::Arc;

use millrace_model::{BrokerId, LeaderEpoch, ObjectName, PartitionId, StoreClaim, Tier};

/// A partition's tier at one moment.
#[derive(Clone, Debug)]
pub struct TierRef {
    /// The partition.
    pub id: PartitionId,
    /// `HOME/TOPIC-ID/PARTITION/`.
    pub prefix: Arc<str>,
    /// The pointer of the metadata.
    pub pointer: Tier,
}

/// What an object holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKind {
    /// Blocks of whole batches.
    Part,
    /// The blocks and the aborted transactions of a remote segment.
    Index,
    /// Bytes that another part of the broker keeps with a remote segment.
    Attached,
    /// The producers at the end of the tier.
    Snapshot,
    /// The list of a tier's remote segments.
    Manifest,
    /// A second copy of a manifest.
    Spare,
}

/// An object below a partition's prefix.
pub type Object = (ObjectName, ObjectKind);

impl ObjectKind {
    const ALL: [ObjectKind; 6] = [
        ObjectKind::Part,
        ObjectKind::Index,
        ObjectKind::Attached,
        ObjectKind::Snapshot,
        ObjectKind::Manifest,
        ObjectKind::Spare,
    ];

    /// Whether this is one of the two copies of a manifest.
    pub fn is_manifest(self) -> bool {
        matches!(self, ObjectKind::Manifest | ObjectKind::Spare)
    }

    fn extension(self) -> &'static str {
        match self {
            ObjectKind::Part => "log",
            ObjectKind::Index => "index",
            ObjectKind::Attached => "attached",
            ObjectKind::Snapshot => "snapshot",
            ObjectKind::Manifest => "manifest",
            ObjectKind::Spare => "spare",
        }
    }
}

/// The key of an object. `prefix` is empty or ends with a slash.
pub fn object_key(prefix: &str, name: ObjectName, kind: ObjectKind) -> String {
    format!("{prefix}{name}.{}", kind.extension())
}

/// The object that the last part of `key` names; `None` if no broker writes such a name.
pub fn parse_key(key: &str) -> Option<Object> {
    let file = key.rsplit('/').next()?;
    let (name, extension) = file.split_once('.')?;
    let (epoch, number) = name.split_once('-')?;
    let kind = ObjectKind::ALL.into_iter().find(|kind| kind.extension() == extension)?;
    let name = ObjectName { epoch: LeaderEpoch(epoch.parse().ok()?), number: number.parse().ok()? };
    (object_key("", name, kind) == file).then_some((name, kind))
}

/// The object that a folder's unfinished file `OBJECT.RANDOM.tmp` was to become. A crash leaves such files.
pub fn parse_unfinished(key: &str) -> Option<Object> {
    parse_key(key.strip_suffix(".tmp")?.rsplit_once('.')?.0)
}

/// The folder of the claims. No tier has this name, since each ends with an id.
pub(crate) fn claims_prefix(home: &str) -> String {
    format!("{home}/owner/")
}

/// The key of a broker's confirmation. Release 0.4.0 ignores it, since it is no claim's.
pub(crate) fn confirmation_key(home: &str, broker: BrokerId) -> String {
    format!("{}broker-{broker}", claims_prefix(home))
}

/// The folder of the marks (TIER-24). Release 0.4.0 ignores them, since their names are no claims'.
pub(crate) fn marks_prefix(home: &str) -> String {
    format!("{}marks/", claims_prefix(home))
}

/// The key of the mark of a series of claims. The newest series sorts first.
pub(crate) fn mark_key(home: &str, series: u64) -> String {
    format!("{}{:020}", marks_prefix(home), u64::MAX - series)
}

/// The series that the mark with this key names.
pub(crate) fn parse_mark(key: &str) -> Option<u64> {
    let (_, name) = key.rsplit_once("/marks/")?;
    let number = name.split('.').next().filter(|number| number.len() == 20)?;
    Some(u64::MAX - number.parse::<u64>().ok()?)
}

/// The last part of a claim's key.
pub(crate) fn claim_name(claim: StoreClaim) -> String {
    format!("{}-{:016x}", claim.generation, claim.token)
}

/// The claim that the last part of `key` names, also as a folder's unfinished file. A claim is recorded before it is
/// written, so such a file proves as much as a finished one.
pub(crate) fn parse_claim(key: &str) -> Option<StoreClaim> {
    let name = key.rsplit('/').next()?.split('.').next()?;
    let (generation, token) = name.split_once('-')?;
    let token = u64::from_str_radix(token, 16).ok()?;
    Some(StoreClaim { generation: generation.parse().ok()?, token })
        .filter(|claim| claim_name(*claim) == name)
}

/// The `HOME` that `broker` proposes (TIER-5). `topic_prefix` makes it random. Two brokers never
/// propose the same, and a broker can tell after a restart what it may have proposed.
pub fn home_for(cluster_id: &str, topic_prefix: &str, broker: BrokerId) -> String {
    let is_plain = |char: &char| char.is_ascii_alphanumeric() || "-_".contains(*char);
    let cluster: String = cluster_id.chars().filter(is_plain).take(64).collect();
    format!("{cluster}-{:016x}", hash(&format!("{broker}/{topic_prefix}")))
}

/// How a pointer names the master key with this id. It is never 0, which stands for no key.
pub fn key_tag(id: &str) -> u64 {
    hash(id).max(1)
}

/// FNV-1a.
fn hash(text: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_a_broker_writes_are_parsed() {
        let name = ObjectName { epoch: LeaderEpoch(3), number: 17 };
        for kind in ObjectKind::ALL {
            assert_eq!(parse_key(&object_key("h/t/0/", name, kind)), Some((name, kind)));
        }
        for key in ["h/identity", "3-17.log.bak", "03-17.log", "3-+17.log", "-3-17.log", "3.log"] {
            assert_eq!(parse_key(key), None, "{key}");
        }
    }

    #[test]
    fn an_unfinished_file_names_its_object() {
        let name = ObjectName { epoch: LeaderEpoch(3), number: 17 };
        assert_eq!(parse_unfinished("h/t/0/3-17.log.0a1b.tmp"), Some((name, ObjectKind::Part)));
        for key in ["3-17.log", "3-17.log.tmp", "3-17.log.0a.bak", "identity.0a.tmp"] {
            assert_eq!(parse_unfinished(key), None, "{key}");
        }
    }

    #[test]
    fn tags_and_homes_never_change() {
        assert_eq!(key_tag("a"), 0xaf63_dc4c_8601_ec8c);
        let home = |broker| home_for("a/b", "t-1", BrokerId(broker));
        assert!(home(1).starts_with("ab-") && home(1) != home(2));
    }
}
