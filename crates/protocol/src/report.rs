//! What a broker tells our own commands beyond Kafka's messages.
//!
//! A report is a tagged field (KIP-482) of a response, and is sent only if the request has the same
//! tag. So stock clients never get one, and a broker without reports answers as usual. Every struct
//! ends with tagged fields, where later versions can add to it.

use std::fmt;

use crate::{DecodeError, EncodeError, ReadWire, Reader, TaggedFields, WriteWire, Writer};

/// The tag of a report. It is far above the tags of Kafka, which count from 0.
const TAG: u32 = 10_000;

/// The tag of the [`FencingReport`]s beside a [`NodeReport`]. Older brokers do not send it.
const FENCINGS_TAG: u32 = 10_001;

/// The tag of [`Omissions`], and of the question for them.
const OMISSIONS_TAG: u32 = 10_002;

/// The tag of the [`TierReport`] beside a [`NodeReport`]. Only a broker with a store sends it.
const TIER_TAG: u32 = 10_010;

/// The tag of the [`KeysReport`] beside a [`NodeReport`]. Only a node with master keys sends it.
const KEYS_TAG: u32 = 10_020;

/// The tag of the [`SetAsideReport`] beside a [`NodeReport`]. Only a broker with such folders sends it.
const SET_ASIDE_TAG: u32 = 10_050;

/// The tag of the [`LossReport`]s beside a [`NodeReport`]. Only a broker that knows of a loss sends it.
const LOSSES_TAG: u32 = 10_055;

/// The tag of the [`OpenErasureReport`]s beside a [`NodeReport`]. Only a node that knows an open erasure sends it.
const ERASURES_TAG: u32 = 10_060;

/// The tag of the [`SlownessReport`] beside a [`NodeReport`]. Only a broker that is slow by comparison sends it.
const SLOWNESS_TAG: u32 = 10_065;

/// The tag of the [`HangReport`]s beside a [`NodeReport`]. Only a broker with such followers sends it.
const HANGS_TAG: u32 = 10_066;

/// The tag of the [`BudgetReport`]s beside a [`NodeReport`]. Older brokers do not send it.
const BUDGETS_TAG: u32 = 10_070;

macro_rules! reports {
    ($($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$about])* pub $field: $type,)*
        }

        impl ReadWire<'_> for $name {
            fn read(r: &mut Reader<'_>, v: i16, flex: bool) -> Result<Self, DecodeError> {
                let report = $name { $($field: ReadWire::read(r, v, flex)?,)* };
                TaggedFields::read(r).map(|_| report)
            }
        }

        impl WriteWire for $name {
            fn write(&self, w: &mut Writer, v: i16, flex: bool) -> Result<(), EncodeError> {
                $(self.$field.write(w, v, flex)?;)*
                TaggedFields::default().write(w);
                Ok(())
            }
        }
    )*};
}

reports! {
    /// One of Millrace's own APIs that a listener serves. The report of ApiVersions is a list of them.
    ExtensionApi {
        /// The API's key.
        api_key: i16,
        /// The lowest version that is served.
        min_version: i16,
        /// The highest version that is served.
        max_version: i16,
    }

    /// The answering node, in a response to DescribeCluster. Needs Describe on the cluster.
    NodeReport {
        /// The node's wall clock, in milliseconds since 1970.
        wall_ms: i64,
        /// Whether the node has lost contact with the active controller.
        lacks_controller: bool,
        /// The topics of the cluster, also those that the client may not describe.
        topic_count: u32,
        /// The node's replicas with damaged or missing records.
        damaged_replicas: u32,
        /// The node's log directories.
        directories: Vec<DirectoryReport>,
        /// The node's listeners with a certificate.
        certificates: Vec<CertificateReport>,
    }

    /// A broker that was fenced lately without having asked for it.
    FencingReport {
        /// The broker's id.
        broker: i32,
        /// How often the answering node has seen that within `RECENT_FENCINGS_WITHIN`.
        count: u32,
    }

    /// A follower that the answering broker keeps out of its ISRs after a hang.
    HangReport {
        /// The follower's broker id.
        broker: i32,
        /// For how long the follower must respond before it returns.
        healthy_seconds: u32,
    }

    /// An erasure that is not complete.
    OpenErasureReport {
        /// The order's id, as commands take it.
        id: String,
        /// When it was ordered, in milliseconds since 1970.
        ordered_ms: i64,
    }

    /// The controller's evidence that the answering broker is slow.
    SlownessReport {
        /// Whether the broker's network is slow. Otherwise a disk is.
        is_network: bool,
        /// The microseconds of a round trip or a sync.
        time_us: u32,
        /// The link's earlier round trip, or the median sync of the other brokers.
        usual_us: u32,
        /// Whether the broker is quick again, and waits for the end of its healthy period.
        has_recovered: bool,
    }

    /// A budget of a node.
    BudgetReport {
        /// The budget's name, as in the metrics.
        name: String,
        /// Whether it counts open files. Otherwise it counts bytes of memory.
        counts_files: bool,
        /// How much is in use.
        used: i64,
        /// The size of the budget.
        limit: i64,
    }

    /// A log directory.
    DirectoryReport {
        /// The directory's path, as in DescribeLogDirs.
        path: String,
        /// Why the directory is offline.
        failure: Option<String>,
        /// Whether the directory refuses records for lack of space.
        is_full: bool,
        /// Whether the directory is so slow that other brokers lead in its place.
        is_slow: bool,
        /// The median of its recent waits for a sync; 0 if there were too few.
        sync_ms: u32,
    }

    /// The folders with records that a broker has set aside.
    SetAsideReport {
        /// The number of folders.
        count: u32,
        /// Some of them. Those with records that their partitions may lack come first.
        folders: Vec<StrayReport>,
    }

    /// A folder with records that are set aside.
    StrayReport {
        /// The folder's path.
        path: String,
        /// The topic of the records.
        topic: String,
        /// The partition of the records.
        partition: i32,
        /// `cut`, `diverged`, `duplicate`, `repaired`, `reassigned`, `doubtful`, `unmarked` or `torn`; empty if it is not known.
        reason: String,
        /// The first offset.
        from: i64,
        /// The offset after the last record; equal to `from` if the offsets are not known.
        to: i64,
        /// When the broker removes the folder, in milliseconds since 1970; -1 for never.
        expires_ms: i64,
    }

    /// Committed records that are lost. No operator has acknowledged that yet.
    LossReport {
        /// When the broker found the loss, in milliseconds since 1970.
        found_ms: i64,
        /// The topic of the records.
        topic: String,
        /// The partition of the records.
        partition: i32,
        /// The first offset.
        from: i64,
        /// The offset after the last record that is known to be lost.
        to: i64,
        /// `missing`, `missing-after-crash`, `dropped` or `aborted`.
        cause: String,
        /// The number of earlier losses that the broker has only counted.
        unlisted: u32,
    }

    /// The certificate that expires first, of a listener's chain and its trusted authority.
    CertificateReport {
        /// The name of the listener.
        listener: String,
        /// The distinguished name of the certificate's owner.
        subject: String,
        /// When the certificate expires, in milliseconds since 1970.
        not_after_ms: i64,
        /// Whether the listener refuses the stores that its settings name now.
        is_renewal_refused: bool,
    }

    /// A group's latest rebalances that had no long pause between them, in a response to ListGroups.
    RebalanceReport {
        /// The number of rebalances.
        count: u32,
        /// The time since the first rebalance began.
        since_first_ms: i64,
        /// The time since the last rebalance began.
        since_last_ms: i64,
        /// The most members that the group had in these rebalances.
        most_members: u32,
    }

    /// The master keys of a node, by their ids.
    KeysReport {
        /// The keys that the node has, the current one first.
        loaded: Vec<String>,
        /// For each of `loaded`, a number that differs between nodes if the key does.
        fingerprints: Vec<i64>,
        /// The keys that seal the node's directories, or a manifest of any tier.
        needed: Vec<String>,
        /// Why the keys could not be read or applied last time.
        problem: Option<String>,
    }

    /// A broker's work with its store of objects.
    TierReport {
        /// The store's URL.
        store: String,
        /// The led partitions that have records which are due for an upload.
        lagging_partitions: u32,
        /// The bytes of those records.
        lag_bytes: i64,
        /// For how long the longest of those partitions has had such records without an upload.
        lag_ms: i64,
        /// What is wrong now. The list may be cut short, but has each kind that occurs.
        problems: Vec<TierProblemReport>,
    }

    /// A failure of the store or of one object, which no later call has shown to be over.
    TierProblemReport {
        /// The number of a [`TierProblem`].
        kind: i8,
        /// For how long it has lasted.
        since_ms: i64,
        /// The latest error: one sentence that names the object, without secrets.
        message: String,
        /// The topic of a missing or damaged object; else empty.
        topic: String,
        /// The partition of a missing or damaged object.
        partition: i32,
    }

    /// A partition's records in the store, beside its local size in a response to DescribeLogDirs.
    TierSizeReport {
        /// The bytes of the records.
        bytes: i64,
        /// The first offset that is not in the store.
        end: i64,
    }

    /// Stands for the settings of a topic in a response to DescribeConfigs, if an earlier result has
    /// the same ones.
    SameSettingsReport {
        /// The place of that result in the response, counted from 0.
        result: u32,
    }

    /// What a list lacks, in a response to DescribeTopicPartitions, ListGroups or OffsetFetch.
    Omissions {
        /// Whether the policy service gave no verdict on some entry, which is therefore left out.
        lacks_verdict: bool,
        /// The ordinary topics that a page of all topics passes over, because the client may not
        /// describe them. Only a client with Describe on the cluster is told.
        hidden_topics: u32,
        /// The internal topics that it passes over.
        hidden_internal_topics: u32,
    }
}

/// The kinds of a [`TierProblemReport`]. The numbers never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TierProblem {
    /// A setting, a certificate or a key cannot be used. Unknown kinds count as this one too.
    Other = 0,
    /// The bucket does not exist, or lacks this cluster's `identity`.
    WrongBucket = 1,
    /// The store refuses the keys, or they lack a right.
    Denied = 2,
    /// The store is out of reach or failing.
    Unavailable = 3,
    /// An object that a current manifest or pointer names does not exist.
    MissingObject = 4,
    /// Such an object fails its checksum.
    DamagedObject = 5,
    /// Another copy of the cluster has used the store last, or an adoption is unfinished.
    NotOwner = 6,
}

impl TierProblemReport {
    /// The problem's kind.
    pub fn problem(&self) -> TierProblem {
        use TierProblem::{
            DamagedObject, Denied, MissingObject, NotOwner, Other, Unavailable, WrongBucket,
        };
        let known = [WrongBucket, Denied, Unavailable, MissingObject, DamagedObject, NotOwner];
        known.into_iter().find(|kind| *kind as i8 == self.kind).unwrap_or(Other)
    }
}

impl fmt::Display for LossReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LossReport { topic, partition, from, to, .. } = self;
        if from >= to {
            return write!(f, "any records of {topic}-{partition} from offset {from} on");
        }
        write!(f, "offsets {from} to {} of {topic}-{partition}", to - 1)?;
        if self.cause == "missing-after-crash" {
            write!(f, ", and perhaps later ones")
        } else {
            Ok(())
        }
    }
}

impl Omissions {
    /// The tagged fields of a request that asks what its answer lacks.
    pub fn question() -> TaggedFields {
        let mut fields = TaggedFields::default();
        fields.push(OMISSIONS_TAG, &[]);
        fields
    }

    /// Whether the tagged fields of a request ask what its answer lacks.
    pub fn is_asked(fields: &TaggedFields) -> bool {
        fields.iter().any(|(tag, _)| tag == OMISSIONS_TAG)
    }

    /// The tagged fields of the response to a request with the tagged fields `asked`.
    pub fn answer(&self, asked: &TaggedFields) -> TaggedFields {
        let mut fields = TaggedFields::default();
        if Omissions::is_asked(asked) {
            push(&mut fields, OMISSIONS_TAG, self);
        }
        fields
    }

    /// The omissions in the tagged fields of a response. Kafka and releases before 0.3.0 tell none.
    pub fn of(fields: &TaggedFields) -> Omissions {
        read_tag(fields, OMISSIONS_TAG).unwrap_or_default()
    }
}

/// The tagged fields of a request that asks for a report.
pub fn question() -> TaggedFields {
    let mut fields = TaggedFields::default();
    fields.push(TAG, &[]);
    fields
}

/// Whether the tagged fields of a request ask for a report.
pub fn is_asked(fields: &TaggedFields) -> bool {
    fields.iter().any(|(tag, _)| tag == TAG)
}

/// The tagged fields of a response with this report. They are empty if one of its texts is too long
/// for the wire.
pub fn answer(report: &impl WriteWire) -> TaggedFields {
    let mut fields = TaggedFields::default();
    push(&mut fields, TAG, report);
    fields
}

/// Adds the recent fencings to the tagged fields that hold a [`NodeReport`].
pub fn add_fencings(fields: &mut TaggedFields, fencings: Vec<FencingReport>) {
    push(fields, FENCINGS_TAG, &fencings);
}

/// Adds the folders that are set aside to the tagged fields that hold a [`NodeReport`].
pub fn add_set_aside(fields: &mut TaggedFields, set_aside: &SetAsideReport) {
    push(fields, SET_ASIDE_TAG, set_aside);
}

/// Adds the report of the store to the tagged fields that hold a [`NodeReport`].
pub fn add_tier(fields: &mut TaggedFields, tier: &TierReport) {
    push(fields, TIER_TAG, tier);
}

/// Adds the report of the master keys to the tagged fields that hold a [`NodeReport`].
pub fn add_keys(fields: &mut TaggedFields, keys: &KeysReport) {
    push(fields, KEYS_TAG, keys);
}

/// Adds the losses, oldest first, to the tagged fields that hold a [`NodeReport`].
pub fn add_losses(fields: &mut TaggedFields, losses: Vec<LossReport>) {
    if !losses.is_empty() {
        push(fields, LOSSES_TAG, &losses);
    }
}

/// Adds the open erasures to the tagged fields that hold a [`NodeReport`].
pub fn add_erasures(fields: &mut TaggedFields, open: Vec<OpenErasureReport>) {
    if !open.is_empty() {
        push(fields, ERASURES_TAG, &open);
    }
}

/// Adds the evidence of a slow broker to the tagged fields that hold a [`NodeReport`].
pub fn add_slowness(fields: &mut TaggedFields, slowness: &SlownessReport) {
    push(fields, SLOWNESS_TAG, slowness);
}

/// Adds the followers that have hung to the tagged fields that hold a [`NodeReport`].
pub fn add_hangs(fields: &mut TaggedFields, hangs: Vec<HangReport>) {
    if !hangs.is_empty() {
        push(fields, HANGS_TAG, &hangs);
    }
}

/// Adds the budgets to the tagged fields that hold a [`NodeReport`]. They come last.
pub fn add_budgets(fields: &mut TaggedFields, budgets: Vec<BudgetReport>) {
    push(fields, BUDGETS_TAG, &budgets);
}

fn push(fields: &mut TaggedFields, tag: u32, report: &impl WriteWire) {
    let mut writer = Writer::new();
    if report.write(&mut writer, 0, true).is_ok() {
        fields.push(tag, &writer.into_bytes());
    }
}

/// The report in the tagged fields of a response; `None` if it is missing or malformed.
pub fn read<'a, T: ReadWire<'a>>(fields: &'a TaggedFields) -> Option<T> {
    read_tag(fields, TAG)
}

/// The recent fencings in the tagged fields of a response; `None` if they are missing or malformed.
pub fn read_fencings(fields: &TaggedFields) -> Option<Vec<FencingReport>> {
    read_tag(fields, FENCINGS_TAG)
}

/// The folders that are set aside in the tagged fields of a response; none if the report is missing.
pub fn read_set_aside(fields: &TaggedFields) -> SetAsideReport {
    read_tag(fields, SET_ASIDE_TAG).unwrap_or_default()
}

/// The report of the store in the tagged fields of a response; `None` if it is missing or malformed.
pub fn read_tier(fields: &TaggedFields) -> Option<TierReport> {
    read_tag(fields, TIER_TAG)
}

/// The report of the master keys in the tagged fields of a response, if it is there and well-formed.
pub fn read_keys(fields: &TaggedFields) -> Option<KeysReport> {
    read_tag(fields, KEYS_TAG)
}

/// The losses in the tagged fields of a response, oldest first; none if the report is missing.
pub fn read_losses(fields: &TaggedFields) -> Vec<LossReport> {
    read_tag(fields, LOSSES_TAG).unwrap_or_default()
}

/// The open erasures in the tagged fields of a response; none if the report is missing.
pub fn read_erasures(fields: &TaggedFields) -> Vec<OpenErasureReport> {
    read_tag(fields, ERASURES_TAG).unwrap_or_default()
}

/// The evidence of a slow broker in the tagged fields of a response, if there is any.
pub fn read_slowness(fields: &TaggedFields) -> Option<SlownessReport> {
    read_tag(fields, SLOWNESS_TAG)
}

/// The followers that have hung in the tagged fields of a response; none if the report is missing.
pub fn read_hangs(fields: &TaggedFields) -> Vec<HangReport> {
    read_tag(fields, HANGS_TAG).unwrap_or_default()
}

/// The budgets in the tagged fields of a response; none if the report is missing.
pub fn read_budgets(fields: &TaggedFields) -> Vec<BudgetReport> {
    read_tag(fields, BUDGETS_TAG).unwrap_or_default()
}

fn read_tag<'a, T: ReadWire<'a>>(fields: &'a TaggedFields, wanted: u32) -> Option<T> {
    let (_, bytes) = fields.iter().find(|(tag, _)| *tag == wanted)?;
    T::read(&mut Reader::new(bytes), 0, true).ok()
}
