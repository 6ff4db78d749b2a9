//! A store that fails harms only its cold readers, and its fault has a name.

use millrace_config::Config;
use millrace_objects::ObjectError;
use millrace_server::{Broker, Host, Tasks};
use tokio::runtime::Handle;

use super::*;
use crate::records::delete;

const IMPATIENT: &str = "millrace.remote.read.patience.ms=100\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producers_and_local_readers_go_on_beside_a_store_that_hangs() {
    let mut tiered = Tiered::filled("").await;
    create_with(&mut tiered.wire, "u", &[]).await;
    tiered.delay(600_000);
    let mut cold = tiered.node.connect().await;
    let mut both = FetchRequest { max_wait_ms: 600_000, ..fetch_from(0) };
    both.topics.push(both.topics[0].clone());
    both.topics[1].topic = "u";
    let sent = cold.send(12, &both).await;

    tiered.produce(27..45).await;
    assert_eq!(tiered.read_from(24).await, every_third(24..45));
    until(|| tiered.report().lagging_partitions == 1).await;
    let recent = tiered.began + 30;
    assert_eq!(tiered.offsets([-2, -4, recent]).await, [0, 24, 30]);
    assert_eq!(tiered.list(0, 50).await.0, ErrorCode::RequestTimedOut);

    produce(&mut tiered.wire, "u", 1).await;
    let answer: FetchResponse = cold.receive(12, sent).await;
    let partitions = answer.responses.iter().map(|topic| &topic.partitions[0]);
    let found = Vec::from_iter(partitions.map(|data| (data.error_code, bases(data))));
    assert_eq!(found, [(0, vec![]), (0, vec![0])]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_rights_and_a_wrong_bucket_are_named_and_reset_no_consumer() {
    let mut tiered = Tiered::filled(IMPATIENT).await;
    let refusal = Some(ObjectError::Denied("403".to_owned()));
    tiered.bucket.set_faults(Faults { refusal, ..Faults::default() });
    assert_eq!(code(tiered.fetch(0).await.error_code), ErrorCode::KafkaStorageError);
    assert!(tiered.has_problem(TierProblem::Denied, "403"));

    let content = tiered.bucket.content();
    content.keys().for_each(|key| tiered.bucket.set_object(key, None));
    tiered.bucket.set_faults(Faults::default());
    tiered.produce(27..39).await;
    until(|| tiered.has_problem(TierProblem::WrongBucket, "millrace.remote.url")).await;
    assert_eq!(code(tiered.fetch(6).await.error_code), ErrorCode::KafkaStorageError);
    assert_eq!((tiered.bucket.content().len(), tiered.offsets([-4]).await), (0, [24]));

    // The identity comes back last, as with a folder that is mounted at once.
    let (identity, others): (Vec<_>, Vec<_>) =
        content.into_iter().partition(|(key, _)| key.ends_with("identity"));
    others
        .into_iter()
        .chain(identity)
        .for_each(|(key, bytes)| tiered.bucket.set_object(&key, Some(bytes)));
    wait_for_local_start(&tiered.node, 36).await;
    for from in [0, 6] {
        while tiered.fetch(from).await.error_code != 0 {}
    }
    assert_eq!(tiered.read_from(0).await, every_third(0..39));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_and_uploads_go_on_while_old_claims_are_deleted() {
    let mut tiered = Tiered::filled("").await;
    let image = || tiered.node.broker.node().image();
    let generation = || image().store_owner().unwrap().claim.generation;
    let home = image().tier_home().unwrap().to_owned();
    let old_claims = |bucket: &SimBucket| {
        bucket.content().keys().filter(|key| key.contains("/owner/0-")).count()
    };
    tiered.delay(20);
    for token in 0..900 {
        tiered.bucket.set_object(&format!("{home}/owner/0-{token:016x}"), Some("".into()));
    }
    let before = generation();
    until(|| generation() >= before + 4).await;
    tiered.produce(27..39).await;
    wait_for_local_start(&tiered.node, 36).await;
    assert!((1..900).contains(&old_claims(&tiered.bucket)));
    tiered.delay(0);
    until(|| old_claims(&tiered.bucket) == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_or_damaged_object_costs_only_its_offsets() {
    let mut tiered = Tiered::filled("millrace.remote.listing.interval.ms=50\n").await;
    tiered.wait_until_tidy().await;
    let (prefix, manifest) = tiered.manifest().unwrap();
    let part = |at: usize| object_key(&prefix, manifest.segments[at].parts[0], ObjectKind::Part);
    tiered.bucket.set_object(&part(0), None);
    until(|| tiered.has_problem(TierProblem::MissingObject, &part(0))).await;
    let mut damaged = tiered.bucket.object(&part(1)).unwrap().to_vec();
    damaged[100] ^= 1;
    tiered.bucket.set_object(&part(1), Some(damaged.into()));

    for from in [0, 6] {
        assert_eq!(code(tiered.fetch(from).await.error_code), ErrorCode::CorruptMessage);
    }
    assert!(tiered.has_problem(TierProblem::DamagedObject, &part(1)));
    assert_eq!(tiered.list(0, 0).await.0, ErrorCode::CorruptMessage);
    assert_eq!(tiered.read_from(9).await, every_third(9..27));
    assert_eq!(delete(&mut tiered.wire, 2, "t", 12).await, (0, 12));
    until(|| tiered.report().problems.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_in_the_only_replica_stops_neither_earlier_uploads_nor_retention() {
    let mut tiered = Tiered::start("", &[]).await;
    tiered.bucket.set_faults(Faults { fail_percent: 100, ..Faults::default() });
    tiered.produce(0..27).await;
    let second = tiered.node.path().join("t-0/00000000000000000006.log");
    let damage = async {
        let mut content = std::fs::read(&second).unwrap();
        content[100] ^= 1;
        std::fs::write(&second, content).unwrap();
    };
    let node = tiered.node.restart_after(damage).await;
    let tiered = Tiered { wire: node.connect().await, node, ..tiered };
    tiered.bucket.set_faults(Faults::default());
    wait_for_local_start(&tiered.node, 6).await;
    assert_eq!((tiered.pointer().start.get(), tiered.pointer().end.get()), (0, 6));

    set(&tiered.node, &[("retention.ms", "1000")]).await;
    until(|| tiered.pointer().start.get() == 27).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_cannot_work_stops_the_start_and_its_options_are_static() {
    let tasks = Tasks::on(Handle::current());
    let host = Host::real(tasks.clone(), tasks);
    let base = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
        controller.quorum.voters=1@127.0.0.1:1\nlisteners=PLAINTEXT://127.0.0.1:0,C://127.0.0.1:1\n\
        remote.log.storage.system.enable=true\n";
    for (lines, words) in [
        ("", "needs a store"),
        ("remote.log.storage.manager.class.name=a.B\nmillrace.remote.url=file:///a", "class.name"),
        ("millrace.remote.url=ftp://a", "s3://"),
        ("millrace.remote.url=s3://a\nmillrace.remote.option.endpoint=http://127.0.0.1:1", "key"),
        ("millrace.remote.url=file:///a\nmillrace.remote.option.secret=hush", "no option"),
    ] {
        let checked = match Config::parse(&format!("{base}{lines}")) {
            Ok(config) => Broker::check(config, host.clone()).await,
            Err(refusal) => Err(refusal),
        };
        let why = checked.unwrap_err().0;
        assert!(why.contains(words) && !why.contains("hush"), "{lines}: {why}");
    }
    let mut tiered = Tiered::start("", &[]).await;
    let option = [("millrace.remote.option.secret_access_key", 0, Some("hush"))];
    let answer = alter(&mut tiered.wire, false, &[(4, "", &option)]).await;
    assert!(answer[0].contains("Cannot update these configs dynamically"), "{answer:?}");
}
