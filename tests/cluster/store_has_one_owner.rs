//! Snapshots of a cluster with a tiered topic run as a clone beside it, or are put back. Also brokers with the wrong
//! store, and a cluster that changes to another one.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::load::client;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tempfile::TempDir;

use crate::majority_lost_for_good::produce;
use crate::one_wrong_node::damage::copy;

const MINUTE: Duration = Duration::from_secs(60);

/// A cluster whose topic `orders` leaves the disks at once, and a folder for its store and its snapshots.
struct Site {
    cluster: Cluster,
    place: TempDir,
}

pub fn url(folder: &Path) -> String {
    format!("file://{}", folder.display())
}

pub fn options(nodes: usize, store: &Path) -> Options {
    Options::three()
        .nodes(nodes)
        .with("remote.log.storage.system.enable", "true")
        .with("millrace.remote.url", &url(store))
        .with("remote.log.manager.task.interval.ms", "100")
        .with("millrace.remote.delete.delay.ms", "100")
        .with("millrace.remote.listing.interval.ms", "200")
        .with("log.initial.task.delay.ms", "0")
        .with("log.retention.check.interval.ms", "100")
}

pub fn create(cluster: &Cluster, replicas: &str) {
    let settings = "--config remote.storage.enable=true --config local.retention.ms=1";
    let create = format!("topics create orders --replica-assignment {replicas} {settings}");
    cluster.tool_output(&create).expect("the topic is new");
    cluster.wait_in_sync("orders", MINUTE);
}

/// Waits until a command prints these words, whatever its status.
pub fn wait_said(cluster: &Cluster, line: &str, words: &str) {
    wait::until(words, MINUTE, || {
        let (Ok(text) | Err(text)) = cluster.tool_output(line);
        if text.contains(words) { Ok(()) } else { Err(text) }
    });
}

/// Writes records, and waits until the leader's log begins at `end`.
pub fn upload(cluster: &Cluster, numbers: Range<u32>, end: u32) {
    produce(cluster, numbers);
    let line = "get-offsets --topic orders --time earliest-local";
    wait_said(cluster, line, &format!("orders:0:{end}\n"));
}

pub fn expect_numbers(cluster: &Cluster, numbers: impl Iterator<Item = u32>) {
    let expected = Vec::from_iter(numbers.map(|number| number.to_string()));
    let count = expected.len();
    let line = format!("consume orders --partition 0 --offset 0 --max-messages {count}");
    let read = cluster.tool_output(&line).expect("the topic is readable");
    assert_eq!(Vec::from_iter(read.lines()), expected);
}

/// The content of the files below a folder, but for the claims.
pub fn objects(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if !path.is_dir() {
            found.extend(fs::read(&path).ok().map(|content| (path, content)));
        } else if !path.ends_with("owner") {
            found.extend(objects(&path));
        }
    }
    found
}

impl Site {
    /// The cluster has the records 0 to 19 in its tier. Its snapshots are from when it had 0 to 9.
    fn start(nodes: usize, replicas: &str) -> Site {
        let place = tempfile::tempdir().expect("a temporary folder can be made");
        let cluster = Cluster::start(&options(nodes, &place.path().join("store")));
        let mut site = Site { cluster, place };
        create(&site.cluster, replicas);
        upload(&site.cluster, 0..10, 10);
        site.stop();
        for id in site.cluster.ids() {
            copy(site.cluster.node(id).data(), &site.snapshot(id));
        }
        site.cluster.start_all();
        site.cluster.wait_in_sync("orders", MINUTE);
        upload(&site.cluster, 10..20, 20);
        wait::until("the replaced manifests to go", MINUTE, || {
            let mut names = Vec::from_iter(objects(&site.store()).into_keys());
            names.retain(|name| {
                name.extension().is_some_and(|kind| kind != "log" && kind != "index")
            });
            if names.len() == 3 { Ok(()) } else { Err(format!("{names:?}")) }
        });
        site
    }

    fn store(&self) -> PathBuf {
        self.place.path().join("store")
    }

    fn snapshot(&self, id: i32) -> PathBuf {
        self.place.path().join(format!("snapshot-{id}"))
    }

    fn stop(&mut self) {
        self.cluster.wait_voters_caught_up(MINUTE);
        self.cluster.ids().into_iter().rev().for_each(|id| self.cluster.stop(id));
    }

    fn put_back(&mut self) {
        self.stop();
        for id in self.cluster.ids() {
            fs::remove_dir_all(self.cluster.node(id).data()).expect("the node has data");
            copy(&self.snapshot(id), self.cluster.node(id).data());
        }
        self.cluster.start_all();
        self.cluster.wait_in_sync("orders", MINUTE);
        wait_said(&self.cluster, "doctor", "this cluster does not own its object store");
    }
}

#[test]
fn a_clone_changes_no_object_and_cannot_take_a_store_that_is_in_use() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let site = Site::start(1, "1");
    let before = objects(&site.store());
    let mut clone = Cluster::around_data(&options(1, &site.store()), site.cluster.cluster_id());
    copy(&site.snapshot(1), clone.node(1).data());
    clone.start_all();
    clone.wait_in_sync("orders", MINUTE);
    produce(&clone, 100..110);
    wait_said(&clone, "doctor", "this cluster does not own its object store");
    clone.tool_output("topics delete orders").expect("the topic exists");
    let refusal = clone.tool_output("tier adopt --yes").expect_err("the original runs");
    assert!(refusal.contains("another copy of this cluster is running"), "{refusal}");
    assert!(objects(&site.store()) == before);
    upload(&site.cluster, 20..30, 30);
    expect_numbers(&site.cluster, 0..30);
}

#[test]
fn a_cluster_that_is_put_back_adopts_the_newest_objects() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut site = Site::start(3, "1:2:3");
    site.put_back();
    let said = site.cluster.tool_output("tier adopt --yes").expect("the other copy has stopped");
    assert!(said.contains("has newer records") && said.contains("adopted: 1"), "{said}");
    site.cluster.wait_in_sync("orders", MINUTE);
    upload(&site.cluster, 20..30, 30);
    wait::until("doctor's finding to go", MINUTE, || {
        let (Ok(said) | Err(said)) = site.cluster.tool_output("doctor");
        if said.contains("Result") && !said.contains("[store-not-owned]") {
            Ok(())
        } else {
            Err(said)
        }
    });
    let said = site.cluster.tool_output("tier adopt").expect("there is nothing to ask");
    assert!(said.contains("nothing to adopt"), "{said}");
    site.cluster.kill(site.cluster.leader_of("orders", 0));
    expect_numbers(&site.cluster, 0..30);
}

#[test]
fn records_that_were_written_after_the_disks_went_back_are_never_replaced() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut site = Site::start(1, "1");
    site.put_back();
    produce(&site.cluster, 100..105);
    let before = objects(&site.store());
    let refusal = site.cluster.tool_output("tier adopt --yes").expect_err("the histories differ");
    assert!(refusal.contains("has diverged") && refusal.contains("--drop-diverged"), "{refusal}");
    assert!(objects(&site.store()) == before);
    site.cluster.tool_output("tier adopt --yes --drop-diverged").expect("the operator has chosen");
    site.cluster.wait_in_sync("orders", MINUTE);
    upload(&site.cluster, 105..110, 20);
    expect_numbers(&site.cluster, (0..10).chain(100..110));
}

#[test]
fn brokers_that_cannot_find_the_store_keep_their_records() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let place = tempfile::tempdir().expect("a temporary folder can be made");
    let mut cluster = Cluster::format(&options(3, &place.path().join("shared")));
    cluster.node_mut(1).set_property("millrace.remote.url", &url(&place.path().join("own")));
    cluster.start_all();
    create(&cluster, "1:2:3");
    produce(&cluster, 0..20);
    // The store of broker 1 has the identity, but no other broker confirms it.
    wait_said(&cluster, "doctor", "the object store of brokers 1, 2, 3");
    cluster.kill(1);
    expect_numbers(&cluster, 0..20);
}

#[test]
fn a_cluster_without_tiers_changes_to_another_store() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let place = tempfile::tempdir().expect("a temporary folder can be made");
    let mut cluster = Cluster::start(&options(1, &place.path().join("trial")));
    create(&cluster, "1");
    upload(&cluster, 0..10, 10);
    let refusal = cluster.tool_output("tier forget --yes").expect_err("a topic has a tier");
    assert!(refusal.contains("The topic orders has a tier"), "{refusal}");
    cluster.tool_output("topics delete orders").expect("the topic exists");
    cluster.stop(1);
    cluster.node_mut(1).set_property("millrace.remote.url", &url(&place.path().join("real")));
    cluster.start_all();
    cluster.tool_output("tier forget --yes").expect("no topic has a tier");
    create(&cluster, "1");
    upload(&cluster, 10..20, 10);
    expect_numbers(&cluster, 10..20);
}

#[test]
fn a_transaction_that_times_out_after_the_disks_went_back_is_no_other_history() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let place = tempfile::tempdir().expect("a temporary folder can be made");
    let options =
        options(1, &place.path().join("store")).with("transaction.state.log.num.partitions", "1");
    let mut site = Site { cluster: Cluster::start(&options), place };
    create(&site.cluster, "1");
    upload(&site.cluster, 0..10, 10);
    let mut settings = client(&site.cluster.bootstrap());
    let producer: BaseProducer =
        settings.set("transactional.id", "open").create().expect("it is valid");
    producer.init_transactions(MINUTE).expect("the coordinator answers");
    producer.begin_transaction().expect("none is open");
    producer.send(BaseRecord::<str, str>::to("orders").payload("10")).expect("there is room");
    producer.flush(MINUTE).expect("the leader answers");
    site.stop();
    copy(site.cluster.node(1).data(), &site.snapshot(1));
    site.cluster.start_all();
    producer.commit_transaction(MINUTE).expect("the transaction is still open");
    upload(&site.cluster, 11..20, 21);

    site.put_back();
    // A new producer with this id has the coordinator abort the transaction, as a timeout does.
    let successor: BaseProducer = settings.create().expect("it is valid");
    successor.init_transactions(MINUTE).expect("the coordinator answers");
    wait_said(&site.cluster, "get-offsets --topic orders", "orders:0:12\n");
    site.cluster.tool_output("tier adopt --yes").expect("no producer has written");
    expect_numbers(&site.cluster, 0..20);
}

#[test]
fn a_leader_that_lacks_a_segment_gives_way_to_one_that_can_upload_it() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let place = tempfile::tempdir().expect("a temporary folder can be made");
    let cluster = Cluster::start(&options(3, place.path()));
    let settings = "--config internal.segment.bytes=1024 --config index.interval.bytes=100";
    let create = format!("topics create orders --replica-assignment 1:2:3 {settings}");
    cluster.tool_output(&create).expect("the topic is new");
    cluster.wait_in_sync("orders", MINUTE);
    (0..8).for_each(|round| produce(&cluster, round * 20..round * 20 + 20));
    let folder = cluster.node(1).partition("orders-0");
    for kind in ["log", "index", "timeindex"] {
        fs::remove_file(folder.join(format!("{:020}.{kind}", 0))).expect("the segment is closed");
    }
    let enable = "--add-config remote.storage.enable=true,local.retention.ms=1";
    cluster.tool_output(&format!("configs --alter --topic orders {enable}")).expect("it is valid");
    upload(&cluster, 160..170, 170);
    expect_numbers(&cluster, 0..170);
}

#[test]
fn a_new_cluster_attaches_the_topics_of_one_that_is_gone() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut site = Site::start(1, "1");
    let mut new = Cluster::start(&options(3, &site.store()));
    let attach = "tier attach --replication-factor 3 --yes";
    let refusal = new.tool_output(attach).expect_err("the old cluster runs");
    assert!(refusal.contains("the cluster that wrote these objects is running"), "{refusal}");
    site.stop();
    new.tool_output("topics create orders").expect("the topic is new");
    let refusal = new.tool_output(attach).expect_err("the name is taken");
    assert!(refusal.contains("different topics with the names orders"), "{refusal}");
    new.tool_output("topics delete orders").expect("the topic exists");
    wait_said(&new, attach, "Attached orders");
    new.wait_in_sync("orders", MINUTE);
    upload(&new, 20..30, 30);
    wait_said(&new, attach, "has no topic that is missing from this cluster");

    site.cluster.start_all();
    wait_said(&site.cluster, "doctor", "this cluster does not own its object store");
    new.kill(new.leader_of("orders", 0));
    expect_numbers(&new, 0..30);
}

#[test]
fn one_missing_object_costs_an_adoption_no_other() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut site = Site::start(1, "1");
    let earlier = objects(&site.store());
    upload(&site.cluster, 20..30, 30);
    let is_new_part = |path: &PathBuf| {
        path.extension().is_some_and(|kind| kind == "log") && !earlier.contains_key(path)
    };
    let lost = objects(&site.store()).into_keys().find(is_new_part).expect("it was uploaded");
    upload(&site.cluster, 30..40, 40);
    site.put_back();
    fs::remove_file(lost).expect("the store has it");
    // A store keeps replaced manifests for some minutes.
    for (path, content) in earlier {
        fs::write(path, content).expect("the folder is ours");
    }
    let said = site.cluster.tool_output("tier adopt --yes").expect_err("an object is missing");
    assert!(said.contains("is missing 1 object(s) of orders-0"), "{said}");
    wait_said(&site.cluster, "get-offsets --topic orders", "orders:0:40\n");
    wait_said(&site.cluster, "consume orders --partition 0 --offset 39 --max-messages 1", "39\n");
}

#[test]
fn records_whose_offsets_have_expired_in_the_store_go_only_with_consent() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut site = Site::start(1, "1");
    let retention = "configs --alter --topic orders --add-config retention.ms=1";
    site.cluster.tool_output(retention).expect("it is valid");
    wait::until("all records to expire", MINUTE, || {
        let mut names = objects(&site.store()).into_keys();
        let part = names.find(|name| name.extension().is_some_and(|kind| kind == "log"));
        part.map_or(Ok(()), |part| Err(format!("{part:?}")))
    });
    site.put_back();
    produce(&site.cluster, 100..105);
    let refusal =
        site.cluster.tool_output("tier adopt --yes").expect_err("nothing proves them old");
    assert!(
        refusal.contains("cannot be compared") && refusal.contains("--drop-uncompared"),
        "{refusal}"
    );
    site.cluster
        .tool_output("tier adopt --yes --drop-uncompared")
        .expect("the operator has chosen");
    wait_said(&site.cluster, "get-offsets --topic orders --time earliest", "orders:0:20\n");
}

#[test]
fn segments_whose_manifest_is_lost_with_its_spare_go_only_with_consent() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut site = Site::start(1, "1");
    let earlier = objects(&site.store());
    upload(&site.cluster, 20..30, 30);
    site.put_back();
    for path in objects(&site.store()).into_keys() {
        if path.extension().is_some_and(|kind| kind == "manifest" || kind == "spare") {
            fs::remove_file(path).expect("the store has it");
        }
    }
    for (path, content) in earlier {
        fs::write(path, content).expect("the folder is ours");
    }
    let refusal = site.cluster.tool_output("tier adopt --yes").expect_err("records would go");
    assert!(refusal.contains("segments of orders-0 that no manifest lists"), "{refusal}");
    site.stop();
    let new = Cluster::start(&options(1, &site.store()));
    wait_said(&new, "tier attach --yes", "give --drop-unlisted");
    new.tool_output("tier attach --yes --drop-unlisted").expect("the operator has chosen");
    expect_numbers(&new, 0..20);
}

#[test]
fn a_cluster_with_a_master_key_attaches_a_plain_tier_only_with_consent() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut site = Site::start(1, "1");
    site.stop();
    let keys = site.place.path().join("keys");
    fs::write(&keys, "one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n").expect("it is ours");
    let keys = keys.display().to_string();
    let new =
        Cluster::start(&options(1, &site.store()).with("millrace.encryption.key.file", &keys));
    wait_said(&new, "tier attach --yes", "give --allow-plain");
    new.tool_output("tier attach --yes --allow-plain").expect("the operator has chosen");
    expect_numbers(&new, 0..20);
}

#[test]
fn a_segment_is_uploaded_whose_replica_fell_asleep_while_the_cluster_waited_for_its_store() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let place = tempfile::tempdir().expect("a temporary folder can be made");
    let mut cluster =
        Cluster::start(&options(1, place.path()).with("millrace.replica.idle.ms", "300"));
    create(&cluster, "1");
    upload(&cluster, 0..10, 10);
    cluster.stop(1);
    cluster.start_all();
    upload(&cluster, 10..20, 20);
}
