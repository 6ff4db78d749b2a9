//! The bucket ends up with what the pointers name, and nothing else.

use bytes::Bytes;
use millrace_model::ObjectName;

use super::*;
use crate::records::delete;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failures_and_lost_answers_leave_no_orphans() {
    let bucket = SimBucket::default();
    bucket.set_faults(Faults { fail_percent: 5, lose_answer_percent: 10, ..Faults::default() });
    let mut tiered = Tiered::start_in(bucket, "", &[]).await;
    for round in 0..6 {
        tiered.produce(round * 6..round * 6 + 6).await;
        wait_for_local_start(&tiered.node, round * 6).await;
    }
    tiered.bucket.set_faults(Faults::default());
    tiered.wait_until_tidy().await;
    assert_eq!(tiered.read_from(0).await, every_third(0..36));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_orphan_above_the_manifest_of_an_idle_tier_goes_and_a_foreign_object_stays() {
    let tiered = Tiered::filled("millrace.remote.listing.interval.ms=50\n").await;
    tiered.wait_until_tidy().await;
    let (prefix, manifest) = tiered.manifest().unwrap();
    let late = ObjectName { number: manifest.id.number + 100, ..manifest.id };
    let orphan = object_key(&prefix, late, ObjectKind::Part);
    let foreign = format!("{prefix}notes.txt");
    for key in [&foreign, &orphan] {
        tiered.bucket.set_object(key, Some(Bytes::from_static(b"x")));
    }
    until(|| tiered.bucket.object(&orphan).is_none()).await;
    assert!(tiered.pointer().manifest > Some(late) && tiered.bucket.object(&foreign).is_some());
    tiered.bucket.set_object(&foreign, None);
    tiered.wait_until_tidy().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manifest_that_has_lost_a_copy_is_written_anew() {
    let mut tiered = Tiered::filled("millrace.remote.listing.interval.ms=50\n").await;
    for kind in [ObjectKind::Manifest, ObjectKind::Spare] {
        tiered.wait_until_tidy().await;
        let (prefix, manifest) = tiered.manifest().unwrap();
        tiered.bucket.set_object(&object_key(&prefix, manifest.id, kind), None);
        until(|| tiered.pointer().manifest > Some(manifest.id)).await;
    }
    tiered.wait_until_tidy().await;
    assert_eq!(tiered.read_from(0).await, every_third(0..27));
    assert_eq!(tiered.report().problems, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_retention_applies_with_an_empty_policy_and_behind_a_record_from_the_future() {
    let settings = [
        ("cleanup.policy", ""),
        ("local.retention.bytes", "-2"),
        ("local.retention.ms", "1"),
        ("message.timestamp.after.max.ms", "9000000000000"),
    ];
    let mut tiered = Tiered::start("", &settings).await;
    assert_eq!(produce(&mut tiered.wire, "t", tiered.began + 400 * 86_400_000).await, 0);
    wait_for_local_start(&tiered.node, 3).await;
    tiered.produce(3..27).await;
    wait_for_local_start(&tiered.node, 27).await;
    assert_eq!(tiered.read_from(0).await, every_third(0..27));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_identity_of_a_lost_proposal_goes_however_late_it_arrives() {
    let mut tiered = Tiered::filled("millrace.remote.listing.interval.ms=50\n").await;
    // A further tier gives the broker a home that it might have proposed.
    create_with(&mut tiered.wire, "other", &TIERED).await;
    tiered = tiered.restart().await;
    let node = tiered.node.broker.node();
    let image = node.image();
    let other = image.topic_named("other").and_then(|topic| image.tier_prefix(topic.id)).unwrap();
    let stray = format!("{}/identity", millrace_tier::home_for(&node.cluster_id, &other, node.id));
    for _ in 0..2 {
        tiered.bucket.set_object(&stray, Some(Bytes::from_static(b"x")));
        until(|| tiered.bucket.object(&stray).is_none()).await;
    }
    assert_eq!(tiered.read_from(0).await, every_third(0..27));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disabled_tier_is_emptied_and_a_new_one_begins_at_the_local_start() {
    let mut tiered = Tiered::filled("").await;
    let (former, _) = tiered.manifest().unwrap();
    let disable = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
    set(&tiered.node, &disable).await;
    assert_eq!(tiered.offsets([-2, -5]).await, [24, -1]);
    until(|| tiered.node.broker.node().image().removed_tiers().next().is_none()).await;
    assert_eq!(tiered.keys_but_claims().len(), 1, "only the identity is left");

    set(&tiered.node, &TIERED).await;
    tiered.produce(27..33).await;
    wait_for_local_start(&tiered.node, 30).await;
    tiered.wait_until_tidy().await;
    assert_ne!(tiered.manifest().unwrap().0, former);
    assert_eq!(tiered.read_from(24).await, every_third(24..33));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_reaches_the_manifest_of_an_idle_tier() {
    let first = "one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n";
    let second = "two=AQECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), first).unwrap();
    let properties = format!("millrace.encryption.key.file={}\n", file.path().display());
    let tiered = Tiered::filled(&properties).await;
    let has_value = |content: &Bytes| content.windows(100).any(|bytes| bytes == [2; 100]);
    assert!(!tiered.bucket.content().values().any(has_value));

    let both = format!("{second}{first}");
    std::fs::write(file.path(), &both).unwrap();
    tiered.node.broker.node().host.keys.as_ref().unwrap().replace(both.as_bytes()).unwrap();
    until(|| tiered.pointer().key == millrace_tier::key_tag("two")).await;
    let mut tiered = tiered.restart().await;
    assert_eq!(tiered.read_from(0).await, every_third(0..27));
    tiered.wait_until_tidy().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_master_key_uploads_no_checksum_of_plain_records() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n").unwrap();
    let properties = format!("millrace.encryption.key.file={}\n", file.path().display());
    let tiered = Tiered::filled(&properties).await;
    tiered.wait_until_tidy().await;
    let (_, manifest) = tiered.manifest().unwrap();
    let checksums = manifest.segments.iter().map(|segment| segment.index_checksum);
    assert_eq!(Vec::from_iter(checksums), [0; 4]);
    assert_eq!(manifest.snapshot.unwrap().checksum, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_that_cannot_be_deleted_holds_up_no_other_deletion() {
    let store = tempfile::TempDir::new().unwrap();
    let quick = QUICK.replace("/unused", &store.path().display().to_string());
    let one_at_a_time = "remote.log.manager.expiration.thread.pool.size=1\n";
    let node = TestNode::start(&format!("{quick}{one_at_a_time}")).await;
    let mut wire = node.connect().await;
    create_with(&mut wire, "t", &TIERED).await;
    let now = node.broker.node().host.clock.wall().get();
    for _ in 0..9 {
        produce(&mut wire, "t", now).await;
    }
    wait_for_local_start(&node, 24).await;
    let prefix = tier_of(&node.broker.node().image(), id_of(&node)).unwrap().prefix;
    let parts = || {
        let entries = std::fs::read_dir(store.path().join(&*prefix)).unwrap().flatten();
        let objects =
            entries.filter_map(|entry| millrace_tier::parse_key(entry.file_name().to_str()?));
        BTreeSet::from_iter(objects.filter(|(_, kind)| *kind == ObjectKind::Part))
    };

    // The store refuses to delete a folder that has the name of the first part.
    let (name, kind) = parts().pop_first().unwrap();
    let held = store.path().join(object_key(&prefix, name, kind));
    std::fs::remove_file(&held).unwrap();
    std::fs::create_dir_all(held.join("content")).unwrap();
    assert!(parts().len() >= 4);
    assert_eq!(delete(&mut wire, 2, "t", 24).await, (0, 24));
    until(|| parts().into_iter().eq([(name, kind)])).await;
}
