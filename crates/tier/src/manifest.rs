//! `.manifest`: all that belongs to a tier at one moment.

use std::collections::BTreeSet;

use bytes::BufMut;
use millrace_host::encryption::{Key, MasterKeys, UnsealError};
use millrace_model::{LeaderEpoch, ObjectName, Offset, Timestamp};

use crate::codec::{self, Fields, Malformed};
use crate::error::TierError;
use crate::names::{Object, ObjectKind};
use crate::seal::Seal;

const MARK: &[u8; 4] = b"MRTM";
const KEY_BYTES: usize = 32;

/// Begins the name of an entry among a manifest's settings that says how far a rewriting has come.
pub(crate) const PROGRESS: &str = "millrace.rewritten.";

/// The remote segments of a partition.
#[derive(Clone, Debug)]
pub struct Manifest {
    /// The manifest's own name. Its epoch is `NONE` for a tier that has no manifest yet.
    pub id: ObjectName,
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// How many partitions the topic had.
    pub partition_count: i32,
    /// The topic's own settings, and the progress of rewritings.
    pub settings: Vec<(String, String)>,
    /// The offset behind the last uploaded record.
    pub end: Offset,
    /// By rising offset. The first ones may lie before the pointer's `start`.
    pub segments: Vec<RemoteSegment>,
    /// The leader epochs of the records, each with its first offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The producers at `end`.
    pub snapshot: Option<SnapshotRef>,
    /// The id of the master key that seals the keys of the objects; `None` if no object is sealed.
    pub master_key: Option<String>,
}

/// Records that were uploaded together, and expire together.
#[derive(Clone, Debug)]
pub struct RemoteSegment {
    /// The first offset. The first batch may begin before it.
    pub base: Offset,
    /// The offset behind the last batch.
    pub end: Offset,
    /// The bytes of the batches.
    pub bytes: u64,
    /// The largest timestamp of the records.
    pub max_timestamp: Timestamp,
    /// Retention counts from here: the largest timestamp at the upload, or else the upload's time.
    pub expires_from: Timestamp,
    /// The name of the index, and of the attached object.
    pub index: ObjectName,
    /// The size of the index in the store.
    pub index_bytes: u32,
    /// The checksum with which the index ends. It may be 0 if the segment is sealed.
    pub index_checksum: u32,
    /// The content's size of the attached object; 0 if there is none.
    pub attached_bytes: u64,
    /// The objects with the batches.
    pub parts: Vec<ObjectName>,
    pub(crate) seal: Seal,
}

/// The object with the state of the producers.
#[derive(Clone, Debug)]
pub struct SnapshotRef {
    /// The object's name.
    pub name: ObjectName,
    /// Its size in the store.
    pub bytes: u32,
    /// The CRC-32C of its content. It may be 0 if the object is sealed.
    pub checksum: u32,
    pub(crate) seal: Seal,
}

impl RemoteSegment {
    /// Whether the segment's objects are encrypted.
    pub fn is_sealed(&self) -> bool {
        self.seal.is_sealed()
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.put_i64(self.base.get());
        out.put_i64(self.end.get());
        out.put_u64(self.bytes);
        out.put_i64(self.max_timestamp.get());
        out.put_i64(self.expires_from.get());
        codec::put_name(out, self.index);
        out.put_u32(self.index_bytes);
        out.put_u32(self.index_checksum);
        out.put_u64(self.attached_bytes);
        codec::put_count(out, self.parts.len());
        self.parts.iter().for_each(|part| codec::put_name(out, *part));
        out.put_u8(self.is_sealed().into());
    }

    fn read(fields: &mut Fields<'_>) -> Result<RemoteSegment, Malformed> {
        Ok(RemoteSegment {
            base: fields.offset()?,
            end: fields.offset()?,
            bytes: fields.u64()?,
            max_timestamp: fields.timestamp()?,
            expires_from: fields.timestamp()?,
            index: fields.name()?,
            index_bytes: fields.u32()?,
            index_checksum: fields.u32()?,
            attached_bytes: fields.u64()?,
            parts: fields.list(Fields::name)?,
            seal: read_seal(fields)?,
        })
    }
}

fn read_seal(fields: &mut Fields<'_>) -> Result<Seal, Malformed> {
    Ok(if fields.flag()? { Seal::Locked } else { Seal::Plain })
}

/// The sealed keys of a manifest, and the bytes before them, which their seal covers too.
struct SealedKeys<'a> {
    covered: &'a [u8],
    sealed: &'a [u8],
}

impl Manifest {
    /// Stands for the manifest of a pointer that names none.
    pub(crate) fn none() -> Manifest {
        Manifest {
            id: ObjectName { epoch: LeaderEpoch::NONE, number: 0 },
            topic: String::new(),
            partition: 0,
            partition_count: 0,
            settings: Vec::new(),
            end: Offset::ZERO,
            segments: Vec::new(),
            epochs: Vec::new(),
            snapshot: None,
            master_key: None,
        }
    }

    /// The topic's own settings.
    pub fn topic_settings(&self) -> impl Iterator<Item = &(String, String)> {
        self.settings.iter().filter(|(name, _)| !name.starts_with(PROGRESS))
    }

    /// The segments that end behind `offset`.
    pub fn segments_from(&self, offset: Offset) -> &[RemoteSegment] {
        &self.segments[self.segments.partition_point(|segment| segment.end <= offset)..]
    }

    /// All objects that the manifest names, and both copies of the manifest itself.
    pub fn objects(&self) -> BTreeSet<Object> {
        let mut objects = BTreeSet::new();
        for segment in &self.segments {
            objects.extend(segment.parts.iter().map(|part| (*part, ObjectKind::Part)));
            objects.insert((segment.index, ObjectKind::Index));
            let attached = (segment.index, ObjectKind::Attached);
            objects.extend((segment.attached_bytes > 0).then_some(attached));
        }
        objects.extend(self.snapshot.as_ref().map(|one| (one.name, ObjectKind::Snapshot)));
        if self.id.epoch != LeaderEpoch::NONE {
            objects.extend([(self.id, ObjectKind::Manifest), (self.id, ObjectKind::Spare)]);
        }
        objects
    }

    /// How many of the objects of its segments a listing lacks.
    pub fn missing_among(&self, listed: &BTreeSet<Object>) -> usize {
        let is_of_segment =
            |(_, kind): &&Object| !kind.is_manifest() && *kind != ObjectKind::Snapshot;
        self.objects().difference(listed).filter(is_of_segment).count()
    }

    /// Reads the object `key`, and unseals the keys of its segments.
    ///
    /// # Errors
    /// If it is damaged, or `keys` lack its master key.
    pub fn decode(
        content: &[u8],
        key: &str,
        keys: Option<&MasterKeys>,
    ) -> Result<Manifest, TierError> {
        let damaged = |why: &str| TierError::damaged(key, why);
        let (mut manifest, SealedKeys { covered, sealed }) =
            Manifest::read(content).map_err(damaged)?;
        let Some(id) = &manifest.master_key else { return Ok(manifest) };
        let no_key = |problem: &str| {
            TierError::NoKey(format!(
                "the object {key} is encrypted with the master key {id}, {problem}; give all \
                 brokers the same keys in millrace.encryption.key.file or \
                 millrace.encryption.key.command"
            ))
        };
        let plain = match keys.map(|keys| keys.unseal(covered, sealed)) {
            Some(Ok(plain)) => plain,
            // The checksum has held, so the bytes are as they were written.
            Some(Err(UnsealError::Damaged)) => return Err(no_key("which differs on this node")),
            _ => return Err(no_key("which this node lacks")),
        };
        let mut plain = plain.chunks(KEY_BYTES).map(Key::from_bytes);
        for seal in manifest.seals_mut().filter(|seal| seal.is_sealed()) {
            *seal = Seal::Sealed(plain.next().flatten().ok_or_else(|| damaged("it lacks a key"))?);
        }
        Ok(manifest)
    }

    /// Reads all of a manifest but the keys of its segments.
    ///
    /// # Errors
    /// If it is damaged.
    pub fn decode_without_keys(content: &[u8]) -> Result<Manifest, TierError> {
        let damaged = |why| TierError::Damaged(format!("the manifest is damaged ({why})"));
        Ok(Manifest::read(content).map_err(damaged)?.0)
    }

    fn read(content: &[u8]) -> Result<(Manifest, SealedKeys<'_>), Malformed> {
        let mut fields = Fields::open(content, MARK)?;
        let mut manifest = Manifest {
            id: fields.name()?,
            topic: fields.text()?,
            partition: fields.i32()?,
            partition_count: fields.i32()?,
            settings: fields.list(|fields| Ok((fields.text()?, fields.text()?)))?,
            end: fields.offset()?,
            segments: fields.list(RemoteSegment::read)?,
            epochs: fields.list(|fields| Ok((LeaderEpoch(fields.i32()?), fields.offset()?)))?,
            snapshot: None,
            master_key: None,
        };
        if fields.flag()? {
            manifest.snapshot = Some(SnapshotRef {
                name: fields.name()?,
                bytes: fields.u32()?,
                checksum: fields.u32()?,
                seal: read_seal(&mut fields)?,
            });
        }
        let covered = &content[..content.len() - size_of::<u32>() - fields.remaining()];
        let sealed = fields.bytes()?;
        fields.end()?;
        if manifest.seals_mut().any(|seal| seal.is_sealed()) {
            let id = MasterKeys::id_of(sealed).ok_or("it names no master key")?;
            manifest.master_key = Some(id.to_owned());
        }
        let is_within = |one: &RemoteSegment| one.base < one.end && one.end <= manifest.end;
        let is_ordered = manifest.segments.iter().all(is_within)
            && manifest.segments.is_sorted_by(|one, next| one.end <= next.base);
        if !is_ordered {
            return Err("it is out of order");
        }
        Ok((manifest, SealedKeys { covered, sealed }))
    }

    /// The content and its checksum. It seals the keys under the current master key, and notes that
    /// key's id.
    pub(crate) fn encode(&mut self, keys: Option<&MasterKeys>) -> (Vec<u8>, u32) {
        let mut out = codec::begin(MARK);
        codec::put_name(&mut out, self.id);
        codec::put_bytes(&mut out, self.topic.as_bytes());
        out.put_i32(self.partition);
        out.put_i32(self.partition_count);
        codec::put_count(&mut out, self.settings.len());
        for text in self.settings.iter().flat_map(|(name, value)| [name, value]) {
            codec::put_bytes(&mut out, text.as_bytes());
        }
        out.put_i64(self.end.get());
        codec::put_count(&mut out, self.segments.len());
        self.segments.iter().for_each(|segment| segment.write(&mut out));
        codec::put_count(&mut out, self.epochs.len());
        for (epoch, offset) in &self.epochs {
            out.put_i32(epoch.get());
            out.put_i64(offset.get());
        }
        out.put_u8(self.snapshot.is_some().into());
        if let Some(snapshot) = &self.snapshot {
            codec::put_name(&mut out, snapshot.name);
            out.put_u32(snapshot.bytes);
            out.put_u32(snapshot.checksum);
            out.put_u8(snapshot.seal.is_sealed().into());
        }
        let mut plain = Vec::new();
        for seal in self.seals_mut() {
            match seal {
                Seal::Plain => {}
                Seal::Sealed(key) => plain.extend_from_slice(key.bytes()),
                Seal::Locked => unreachable!("a change begins with an unsealed manifest"),
            }
        }
        let mut sealed = Vec::new();
        if !plain.is_empty() {
            sealed = keys.expect("only a node with master keys has keys").seal(&out, &plain);
        }
        self.master_key = MasterKeys::id_of(&sealed).map(str::to_owned);
        codec::put_bytes(&mut out, &sealed);
        let checksum = codec::finish(&mut out);
        (out, checksum)
    }

    /// Drops the checksums of sealed objects, by which a reader of the store could confirm a guessed record.
    pub(crate) fn hide_checksums(&mut self) {
        for segment in self.segments.iter_mut().filter(|segment| segment.is_sealed()) {
            segment.index_checksum = 0;
        }
        if let Some(snapshot) = self.snapshot.as_mut().filter(|one| one.seal.is_sealed()) {
            snapshot.checksum = 0;
        }
    }

    fn seals_mut(&mut self) -> impl Iterator<Item = &mut Seal> {
        let segments = self.segments.iter_mut().map(|segment| &mut segment.seal);
        segments.chain(self.snapshot.as_mut().map(|snapshot| &mut snapshot.seal))
    }

    /// About how much memory it takes.
    pub(crate) fn memory_bytes(&self) -> usize {
        /// An expanded AES key and its tables.
        const KEY_MEMORY_BYTES: usize = 768;
        let of_segment = |segment: &RemoteSegment| {
            let key = if segment.is_sealed() { KEY_MEMORY_BYTES } else { 0 };
            size_of::<RemoteSegment>() + size_of_val(&segment.parts[..]) + key
        };
        let settings = self.settings.iter().map(|(name, value)| name.len() + value.len());
        self.segments.iter().map(of_segment).chain(settings).sum::<usize>()
            + size_of_val(&self.epochs[..])
    }
}
