//! What the matrix does not show: withdrawn rights, hidden names, and work on a client's behalf.

use millrace_data_path::access::audit::{Audit, Requester};
use millrace_data_path::access::authorize::Authorizer;
use millrace_model::{Operation, Uuid};

use super::bench::{Bench, until};
use super::requests::{CONSUMERS, GROUP, TOPIC, batch, request};
use crate::topics::create;

#[tokio::test]
async fn a_withdrawn_right_holds_for_the_next_request_of_an_open_connection() {
    let mut bench = Bench::start("").await;
    let id = create(&mut bench.admin, TOPIC, 1).await;
    let alice = &mut bench.login("alice").await;
    let produce = request("Produce", "", 13, id);
    bench.add(&["Allow alice Write Topic topic-a", "Allow alice Read Topic topic-a"]).await;
    produce.by(alice).await.succeeds();
    let open = call!(Fetch 12; session_epoch: 0,
        topics[topic: TOPIC, partitions[fetch_offset: 1, partition_max_bytes: 1_000]]);
    let session = i32::try_from(open.by(alice).await.succeeds().numbers("session_id")[0]).unwrap();
    let go_on = |epoch| call!(Fetch 12; session_id: session, session_epoch: epoch);
    go_on(1).by(alice).await.succeeds();

    bench.remove(Some("alice")).await;
    produce.by(alice).await.fails(29);
    assert_eq!(produce.by(&mut bench.admin).await.numbers("base_offset"), [1]);
    let denied = go_on(2).by(alice).await.fails(29);
    assert!(!denied.shows("value") && denied.numbers("high_watermark") == [-1], "{denied:?}");

    bench.add(&["Allow alice Read Topic *"]).await;
    assert!(go_on(3).by(alice).await.succeeds().shows("value"));
    produce.by(alice).await.fails(29);
}

#[tokio::test]
async fn rights_on_a_topic_make_neither_a_follower_nor_a_transaction() {
    let mut bench = Bench::start("").await;
    let id = create(&mut bench.admin, TOPIC, 1).await;
    bench.add(&["Allow alice All Topic *", "Allow alice Write TransactionalId own"]).await;
    let alice = &mut bench.login("alice").await;
    request("Produce", "", 12, id).by(alice).await.succeeds();
    // CVE-2018-1288: a client fetched as a follower.
    assert!(!request("Fetch", "follower", 12, id).by(alice).await.fails(29).shows("value"));
    // CVE-2018-17196: the header of a request hid a transactional batch.
    let plain = batch(false);
    let transactional = batch(true);
    for header in [None, Some("foreign")] {
        let produce = call!(Produce 11; transactional_id: header, acks: -1, topic_data[name: TOPIC,
            partition_data[records: Some(&plain)],
            partition_data[index: 1, records: Some(&transactional)]]);
        produce.by(alice).await.fails(53);
    }
    assert_eq!(request("Produce", "", 12, id).by(alice).await.numbers("base_offset"), [1]);
}

#[tokio::test]
async fn only_an_administrator_changes_the_records_on_which_mirrors_and_coordinators_act() {
    let mut bench = Bench::start("").await;
    let rules = ["Allow * All Topic *", "Allow bob Alter Cluster kafka-cluster"];
    bench.add(&rules).await;
    bench
        .add(&["Allow carol Alter Cluster kafka-cluster", "Deny carol Write Topic _mirror-"])
        .await;
    let records = batch(false);
    let write = |topic: &'static str| {
        call!(Produce 12; acks: -1, timeout_ms: 10_000,
            topic_data[name: topic, partition_data[records: Some(&records)]])
    };
    let create_new = call!(CreateTopics 4; timeout_ms: 10_000,
        topics[name = "_mirror-new", num_partitions: 1, replication_factor: 1]);
    let delete = call!(DeleteTopics 5; timeout_ms: 10_000, topic_names = "_mirror-old");
    let alice = &mut bench.login("alice").await;
    let bob = &mut bench.login("bob").await;
    create(bob, "_mirror-old", 1).await;
    create(alice, "_mirrored", 1).await;
    create(&mut bench.admin, "__consumer_offsets", 1).await;

    write("_mirror-old").by(alice).await.fails(29);
    create_new.by(alice).await.fails(29);
    delete.by(alice).await.fails(29);
    call!(IncrementalAlterConfigs 1; resources[resource_type: 2, resource_name = "_mirror-old"])
        .by(alice)
        .await
        .fails(29);
    write("_mirror-old").by(&mut bench.login("carol").await).await.fails(29);
    bench.audit_until("this topic also needs Alter on the cluster").await;

    // Create and Delete on the cluster stand for the same rights on all topics, and for no more.
    bench
        .add(&["Allow * Create Cluster kafka-cluster", "Allow * Delete Cluster kafka-cluster"])
        .await;
    create_new.by(alice).await.fails(29);
    delete.by(alice).await.fails(29);
    create(alice, "ordinary", 1).await;
    create(bob, "_mirror-new", 1).await;

    until(&[], write("_mirrored"), alice).await;
    until(&[], write("_mirror-old"), bob).await;
    call!(Fetch 12; topics[topic: "_mirror-old", partitions[partition_max_bytes: 1_000]])
        .by(alice)
        .await
        .succeeds();

    // An administrator gets as far as the check of the client's id, which gives INVALID_TOPIC_EXCEPTION.
    write("__consumer_offsets").by(alice).await.fails(29);
    until(&[17], write("__consumer_offsets"), bob).await;
}

/// CVE-2024-27309: after the removal of one rule, Kafka took a DENY of the resource for an ALLOW.
#[tokio::test]
async fn a_deny_outlasts_removals_snapshots_and_a_restart() {
    let settings =
        "allow.everyone.if.no.acl.found=true\nmillrace.metadata.entries.between.snapshots=10";
    let mut bench = Bench::start(settings).await;
    let describe = request("Metadata", "", 12, create(&mut bench.admin, TOPIC, 1).await);
    describe.by(&mut bench.login("alice").await).await.succeeds();
    bench.add(&["Allow * Read Topic topic-a", "Deny alice All Topic topic-a"]).await;
    for _ in 0..10 {
        bench.add(&["Deny bob All Topic topic-a"]).await;
        bench.remove(Some("bob")).await;
    }
    bench.node = bench.node.restart().await;
    describe.by(&mut bench.login("alice").await).await.fails(29);
    describe.by(&mut bench.login("bob").await).await.succeeds();
}

#[tokio::test]
async fn a_denial_tells_neither_that_a_topic_exists_nor_its_name_or_id() {
    let mut bench = Bench::start("").await;
    let alice = &mut bench.login("alice").await;
    bench.add(&["Allow alice All Group *", "Allow alice All TransactionalId *"]).await;
    let by_name = [
        ("Metadata", "", 12),
        ("Produce", "", 12),
        ("Fetch", "", 12),
        ("ListOffsets", "", 9),
        ("OffsetCommit", "", 9),
        ("OffsetFetch", "", 9),
        ("OffsetDelete", "", 0),
        ("DeleteTopics", TOPIC, 6),
        ("DeleteRecords", "", 2),
        ("CreatePartitions", "", 3),
        ("DescribeConfigs", "", 4),
        ("AlterConfigs", "", 2),
        ("DescribeProducers", "", 0),
        ("DescribeTopicPartitions", "", 0),
        ("OffsetForLeaderEpoch", "", 4),
        ("AddPartitionsToTxn", "", 3),
        ("TxnOffsetCommit", "", 4),
    ];
    let mut while_missing = Vec::new();
    for (api, variant, version) in by_name {
        let call = request(api, variant, version, Uuid::ZERO);
        while_missing.push((call.by(alice).await.fails(29), call));
    }
    let id = create(&mut bench.admin, TOPIC, 1).await;
    for (expected, call) in while_missing {
        assert_eq!(call.by(alice).await.0, expected.0);
    }
    let delete = call!(DeleteTopics 6; timeout_ms: 10_000, topics[name: None, topic_id: id]);
    for by_id in [&delete, &request("Metadata", "by-id", 12, id), &request("Produce", "", 13, id)] {
        assert!(!by_id.by(alice).await.fails(29).shows(TOPIC));
    }
    bench.add(&["Allow alice Describe Topic topic-a"]).await;
    assert!(delete.by(alice).await.fails(29).shows(TOPIC));
    let described = request("Metadata", "by-id", 12, id).by(alice).await.succeeds();
    assert_eq!(described.numbers("partition_index"), [0]);
}

#[tokio::test]
async fn a_consumer_gets_its_coordinator_and_only_the_topics_that_it_may_describe() {
    let mut bench = Bench::start("").await;
    let id = create(&mut bench.admin, TOPIC, 1).await;
    create(&mut bench.admin, "topic-secret", 1).await;
    bench.add(&["Allow alice Read Group group-", "Allow alice Read Topic topic-a"]).await;
    let alice = &mut bench.login("alice").await;
    let own = call!(CreateTopics 7; topics[name = "__consumer_offsets", num_partitions: 1]);
    own.by(alice).await.fails(29);
    until(&[], request("FindCoordinator", "", 4, id), alice).await;
    let join = call!(ConsumerGroupHeartbeat 1; group_id = CONSUMERS, member_id = "m",
        rebalance_timeout_ms: 1, subscribed_topic_regex = ".*", topic_partitions: Some(Vec::new()));
    let joined = until(&[], join, alice).await;
    assert!(joined.shows(&format!("{id:?}")) && joined.0.matches("topic_id").count() == 1);

    request("OffsetCommit", "", 9, id).by(alice).await.succeeds();
    let bits = i64::from(Operation::Read.bit() | Operation::Describe.bit());
    for call in [
        call!(Metadata 12; topics: None, include_topic_authorized_operations: true),
        call!(DescribeTopicPartitions 0;),
        call!(DescribeGroups 5; groups = GROUP, include_authorized_operations: true),
        call!(ConsumerGroupDescribe 1; group_ids = CONSUMERS, include_authorized_operations: true),
    ] {
        let response = call.by(alice).await.succeeds();
        assert_eq!(response.numbers("authorized_operations")[0], bits, "{response:?}");
        assert!(!response.shows("secret"));
    }
}

#[tokio::test]
async fn an_authorizer_fails_closed_at_its_start() {
    let bench = Bench::start("allow.everyone.if.no.acl.found=true").await;
    let node = bench.node.broker.node();
    let start = async |name: &str, value: &str| {
        let changed = [(name.to_owned(), value.to_owned())].into();
        let settings = node.config().settings.with_dynamic(&changed, &Default::default());
        Authorizer::new(&settings, &node.host, Audit::start(&settings, &node.host).await?).await
    };
    for (name, value, words) in [
        ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer", "no Java classes"),
        ("authorizer.class.name", "org.openpolicyagent.kafka.OpaAuthorizer", "opa.authorizer.url"),
        ("super.users", "admin", "Write User:admin"),
        ("millrace.audit.file", bench.node.path().to_str().unwrap(), "Cannot open"),
    ] {
        let error = start(name, value).await.err().unwrap().to_string();
        assert!(error.contains(words), "{error}");
    }
    let authorizer = start("super.users", "User:admin").await.unwrap();
    let admits = async |user| {
        let requester = Requester {
            has_route_grant: false,
            principal: millrace_model::Principal::user(user),
            address: ([127, 0, 0, 1], 1).into(),
            listener: "CONTROLLER".into(),
            protocol: "SSL",
            client_id: None,
            api: None,
        };
        authorizer.admits_node(&node.image(), &requester).await
    };
    assert!(admits("admin").await && !admits("alice").await);
    authorizer.acls_loaded();
    assert!(admits("alice").await);
}

#[tokio::test]
async fn long_lists_of_all_topics_pass_over_the_hidden_ones() {
    use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
    use millrace_protocol::messages::create_topics_response::CreateTopicsResponse;
    use millrace_protocol::messages::describe_topic_partitions_request as paged;
    use millrace_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponse;
    use millrace_protocol::messages::metadata_request::MetadataRequest;
    use millrace_protocol::messages::metadata_response::MetadataResponse;

    let mut bench = Bench::start("").await;
    let topic = |number| CreatableTopic {
        name: format!("t{number:03}"),
        num_partitions: 7,
        replication_factor: 1,
        ..Default::default()
    };
    let topics = (0..300).map(topic).collect();
    let creation = CreateTopicsRequest { topics, timeout_ms: 60_000, ..Default::default() };
    let _: CreateTopicsResponse = bench.admin.ask(7, &creation).await;
    let visible = ["t001", "t150", "t299"];
    bench.add(&visible.map(|name| format!("Allow alice Describe Topic {name}"))).await;
    let alice = &mut bench.login("alice").await;

    let all = MetadataRequest {
        topics: None,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let listed: MetadataResponse = alice.ask(12, &all).await;
    let listed = listed.topics.iter();
    let listed = listed.map(|topic| (topic.name.as_deref(), topic.topic_authorized_operations));
    assert_eq!(Vec::from_iter(listed), visible.map(|name| (Some(name), Operation::Describe.bit())));

    let mut request =
        paged::DescribeTopicPartitionsRequest { response_partition_limit: 7, ..Default::default() };
    for (place, name) in visible.into_iter().enumerate() {
        let page: DescribeTopicPartitionsResponse = alice.ask(0, &request).await;
        let shown = page.topics.iter().map(|topic| (topic.name.as_deref(), topic.partitions.len()));
        assert_eq!(Vec::from_iter(shown), [(Some(name), 7)]);
        let next = page.next_cursor.map(|next| next.topic_name);
        assert_eq!(next.as_deref(), visible.get(place + 1).copied());
        request.cursor = next.map(|name| paged::Cursor::new(name, 0));
    }
}
