//! A broker that stops closes its store under the jobs of its replicas.

use std::sync::Arc;

use millrace_model::BrokerEpoch;
use millrace_replication::{Acks, Role};

use crate::cluster::{Cluster, Setup, partition, until};
use crate::records::batch;

/// Whether a broker logs an offline replica when a job finds the store closed.
async fn reports_closed_store(is_stopping: bool) -> bool {
    // With only one subscriber, the first thread to reach a log line decides for all whether it is written.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let lines = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(lines.reopen().unwrap()).finish();
    let _listening = tracing::subscriber::set_default(subscriber);
    let cluster = Cluster::started(Setup::default(), 2).await;
    cluster.create(0, &[2, 1], &[2, 1], 1).await;
    cluster.produce(2, 0, batch(b"first"), Acks::All).await.unwrap();
    cluster.wait_to_agree(0, &[2, 1]).await;
    let broker = cluster.broker(1);
    broker.store.close(BrokerEpoch(1)).await.unwrap();
    // The job of the new leader runs on this thread, so not before the next await.
    cluster.controller.elect(partition(0), 1, &[1, 2]);
    if is_stopping {
        let replica = Arc::downgrade(&cluster.replica(1, 0));
        broker.replicas.stop();
        until("the end of the job", || replica.upgrade().is_none().then_some(())).await;
    } else {
        let is_offline = || (cluster.state(1, 0).role == Role::Offline).then_some(());
        until("the failure of the job", is_offline).await;
        let is_reported = || (cluster.controller.damage_reports() > 0).then_some(());
        until("the report of the failed leader", is_reported).await;
    }
    std::fs::read_to_string(lines.path()).unwrap().contains("the replica is offline")
}

#[tokio::test]
async fn a_stopping_broker_does_not_report_its_closed_store_as_damage() {
    assert!(reports_closed_store(false).await);
    assert!(!reports_closed_store(true).await);
}
