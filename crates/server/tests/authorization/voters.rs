//! The refusals of the APIs that change voters, in Kafka's order (KIP-853).

use millrace_model::Uuid;
use millrace_protocol::messages::update_raft_voter_request::KRaftVersionFeature;

use super::bench::Bench;
use super::requests::request;

#[tokio::test]
async fn requests_about_voters_are_checked_as_in_kafka() {
    let mut bench = Bench::start("").await;
    let controller = &mut bench.node.connect_to("CONTROLLER").await;
    let admin = &mut bench.admin;
    let id = Uuid([7; 16]);
    let add = |directory, listener| {
        call!(AddRaftVoter 1; cluster_id: None, voter_id: 1, voter_directory_id: directory,
            listeners[name = listener])
    };
    let remove = call!(RemoveRaftVoter 0; cluster_id: None, voter_id: 1, voter_directory_id: id);
    call!(AddRaftVoter 0; cluster_id = "other").by(admin).await.fails(104);
    call!(RemoveRaftVoter 0; cluster_id = "other").by(admin).await.fails(104);
    call!(UpdateRaftVoter 0; cluster_id = "other").by(controller).await.fails(104);
    add(Uuid::ZERO, "CONTROLLER").by(admin).await.fails(42);
    add(id, "TOOLS").by(admin).await.fails(42);
    add(id, "CONTROLLER").by(admin).await.fails(35);
    remove.by(admin).await.fails(35);

    let upgrade =
        call!(UpdateFeatures 2; feature_updates[feature = "kraft.version", max_version_level: 1]);
    upgrade.by(admin).await.succeeds();
    add(id, "CONTROLLER").by(controller).await.fails(126);
    remove.by(controller).await.fails(127);

    let described = request("DescribeQuorum", "", 2, id).by(admin).await;
    let epoch = i32::try_from(described.numbers("leader_epoch")[0]).unwrap();
    let update = |epoch, max_supported_version| {
        let versions = KRaftVersionFeature { max_supported_version, ..Default::default() };
        call!(UpdateRaftVoter 0; cluster_id: None, current_leader_epoch: epoch, voter_id: 1,
            voter_directory_id: id, kraft_version_feature: versions, listeners[name = "CONTROLLER"])
    };
    for (epoch, level, code) in
        [(epoch - 1, 1, 74), (epoch + 1, 1, 75), (epoch, 0, 42), (epoch, 1, 127)]
    {
        let response = update(epoch, level).by(controller).await.fails(code);
        assert_eq!(response.numbers("leader_id"), [1]);
    }
    assert!(update(epoch, 1).try_by(admin).await.is_none(), "brokers do not serve it");
}
