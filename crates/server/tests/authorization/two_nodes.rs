//! A node that is the controller, and a broker that forwards to it.

use std::time::Instant;

use super::bench::{Bench, pause};

async fn start() -> (Bench, Bench) {
    let controller = Bench::start("").await;
    let port = controller.node.broker.port("CONTROLLER").unwrap();
    let properties = format!(
        "process.roles=broker\nnode.id=2\ncontroller.quorum.voters=1@127.0.0.1:{port}\n\
         listeners=PLAINTEXT://127.0.0.1:0,USERS://127.0.0.1:0"
    );
    (controller, Bench::start(&properties).await)
}

#[tokio::test]
async fn a_forwarded_request_has_the_rights_of_its_client_and_not_of_the_broker() {
    let (mut controller, broker) = start().await;
    let alice = &mut broker.login("alice").await;
    let create = call!(CreateTopics 4; timeout_ms: 10_000, topics[name = "t", num_partitions: 1,
        replication_factor: 1]);
    create.by(alice).await.fails(29);
    controller.audit_until("User:alice").await;
    controller.add(&["Allow alice Create Topic t"]).await;
    create.by(&mut broker.login("bob").await).await.fails(29);
    create.by(alice).await.succeeds();
}

#[tokio::test]
async fn an_unregistered_broker_stays_away_only_if_it_has_stopped() {
    let (mut controller, broker) = start().await;
    let unregister = call!(UnregisterBroker 0; broker_id: 2);
    unregister.by(&mut controller.admin).await.succeeds();
    controller.audit_until("unregistered broker 2").await;
    let began = Instant::now();
    while !call!(DescribeCluster 0;).by(&mut controller.admin).await.shows("broker_id: 2") {
        pause(began, "without broker 2").await;
    }
    broker.node.broker.stop().await;
    unregister.by(&mut controller.admin).await.succeeds();
    unregister.by(&mut controller.admin).await.fails(102);
}
