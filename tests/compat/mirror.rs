//! MirrorMaker 2 between two clusters.

use std::time::Duration;

use millrace_testkit::{Cluster, Options, Properties, wait};
use millrace_tests::counts::CountReader;
use millrace_tests::load::client;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::exactly_once::{start_jvm, steps};

pub const CASES: &[Case] = &[("mirror::records_settings_and_group_offsets_are_copied", mirrored)];

const TOPIC: &str = "mirrored";
const COPY: &str = "east.mirrored";
const GROUP: &str = "mirrored-readers";

/// How long one request may take before it is repeated.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

fn mirrored(bench: &mut Bench) {
    let west = Cluster::start(&Options::three());
    bench.make_topic(TOPIC, vec![bench.cluster.ids()], vec![("retention.ms", "3600000")]);
    let [east_group, west_group] = [&bench.cluster, &west].map(Group::at);
    // The aborted record and the markers take offsets in the east only.
    steps(bench, TOPIC, "begin 0, abort, begin 1, send 2, commit");
    east_group.commit(TOPIC, 4);

    let file = bench.cluster.folder().join("mm2.properties");
    properties(&bench.cluster, &west).write(&file);
    let command = ["org.apache.kafka.connect.mirror.MirrorMaker", &file.display().to_string()];
    let _mirror_maker = start_jvm(bench, "mirror-maker", &command);
    wait_for_retention(&west, "3600000");
    west_group.wait_committed(COPY, 2);

    steps(bench, TOPIC, "begin 3, commit, crash");
    east_group.commit(TOPIC, 6);
    let changed = bench.cluster.admin().set_topic_config(TOPIC, "retention.ms", "7200000");
    changed.expect("a live cluster changes settings");
    wait_for_retention(&west, "7200000");
    west_group.wait_committed(COPY, 3);

    let mut reader = CountReader::start(&west.bootstrap(), COPY, 1);
    reader.wait_until("the committed records", |counts| counts.get(TOPIC) == Some(&3));
    wait::until("a checkpoint for each commit", MINUTE, || {
        match west_group.0.fetch_watermarks("east.checkpoints.internal", 0, REQUEST_TIMEOUT) {
            Ok((_, 2..)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

fn properties(east: &Cluster, west: &Cluster) -> Properties {
    Properties::new()
        .with("clusters", "east,west")
        .with("east.bootstrap.servers", east.bootstrap())
        .with("west.bootstrap.servers", west.bootstrap())
        .with("east->west.enabled", true)
        .with("topics", TOPIC)
        .with("groups", GROUP)
        .with("east.consumer.isolation.level", "read_committed")
        .with("sync.group.offsets.enabled", true)
        .with("offset.lag.max", 0)
        // MirrorMaker syncs only the settings of copies that it has listed, and its first list may
        // come from a broker that does not know the new copy yet.
        .with("refresh.topics.interval.seconds", 1)
        // The remaining properties only save time.
        .with("emit.heartbeats.enabled", false)
        .with("emit.checkpoints.interval.seconds", 1)
        .with("refresh.groups.interval.seconds", 1)
        .with("sync.group.offsets.interval.seconds", 1)
        .with("sync.topic.configs.interval.seconds", 1)
        .with("plugin.discovery", "service_load")
        .with("west.plugin.discovery", "service_load")
        .with("offset.storage.partitions", 1)
        .with("status.storage.partitions", 1)
        .with("west.fetch.max.wait.ms", 50)
}

fn wait_for_retention(cluster: &Cluster, wanted_ms: &str) {
    wait::until("the copy to have the topic's retention", MINUTE * 2, || {
        let found = cluster.admin().topic_config(COPY, "retention.ms")?;
        if found == wanted_ms { Ok(()) } else { Err(found) }
    });
}

/// The offsets of [`GROUP`] in one cluster. The group has no members.
struct Group(BaseConsumer);

impl Group {
    fn at(cluster: &Cluster) -> Group {
        let mut settings = client(&cluster.bootstrap());
        settings.set("group.id", GROUP).set("enable.auto.commit", "false");
        Group(settings.create().expect("the settings are right"))
    }

    fn commit(&self, topic: &str, offset: i64) {
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(topic, 0, Offset::Offset(offset)).expect("a valid offset");
        wait::until("the commit", MINUTE, || {
            self.0.commit(&offsets, CommitMode::Sync).map_err(|error| error.to_string())
        });
    }

    fn wait_committed(&self, topic: &str, offset: i64) {
        wait::until(&format!("the translated offset {offset}"), MINUTE * 2, || {
            let mut asked = TopicPartitionList::new();
            asked.add_partition(topic, 0);
            match self.0.committed_offsets(asked, REQUEST_TIMEOUT) {
                Ok(found) if found.elements()[0].offset() == Offset::Offset(offset) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
}
