//! A member as Kafka Streams behaves, and the other callers that tests need.

use millrace_model::ErrorCode;
use millrace_protocol::messages::streams_group_describe_response::DescribedGroup;
use millrace_protocol::messages::streams_group_heartbeat_request::{
    Endpoint, KeyValue, StreamsGroupHeartbeatRequest, Subtopology, TaskIds, TopicInfo, Topology,
};
use millrace_protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;

use super::super::StreamsHeartbeatAnswer;
use super::super::streams_group::{Indexes, StreamsGroup};
use super::super::tasks::{Role, Tasks};
use crate::consumer::tests::bench::{Bench, GROUP};
use crate::group::{CallVariant, DescribeStreamsGroups};
use crate::wire::OffsetCommitRequest;
use crate::wire::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};

pub fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

pub fn internal(name: &str, partitions: i32) -> TopicInfo {
    TopicInfo::new(name.to_owned(), partitions, 0, Vec::new())
}

/// Subtopology 0 reads `lines` and writes `words`; subtopology 1 counts these into `counts`.
pub fn word_count() -> Topology {
    let split = Subtopology {
        subtopology_id: "0".into(),
        source_topics: names(&["lines"]),
        repartition_sink_topics: names(&["words"]),
        ..Default::default()
    };
    let count = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: vec![internal("words", 0)],
        state_changelog_topics: vec![internal("counts", 0)],
        ..Default::default()
    };
    Topology::new(0, vec![split, count])
}

/// A bench without delays that has the topics of [`word_count`].
pub fn ready(partitions: i32) -> Bench {
    let mut bench = Bench::new();
    bench.settings.streams.defaults.initial_rebalance_delay_ms = 0;
    bench.settings.streams.defaults.assignment_interval_ms = 0;
    for topic in ["lines", "words", "counts"] {
        bench.topics.make(topic, partitions);
    }
    bench
}

/// The answer to a request; `None` if its records were not appended.
pub fn call<R: CallVariant>(bench: &mut Bench, version: i16, request: R) -> Option<R::Response> {
    let asked = bench.ask("client", version, request.into());
    if let Some(group) = bench.groups.state().streams(GROUP) {
        check_indexes(group);
    }
    R::from_response(bench.replies.remove(&asked)?)
}

fn check_indexes(group: &StreamsGroup) {
    let mut indexes = Indexes::default();
    group.members.iter().for_each(|(id, member)| indexes.add(id, member));
    assert_eq!(indexes, group.indexes);
}

pub fn group(bench: &Bench) -> &StreamsGroup {
    bench.groups.state().streams(GROUP).unwrap()
}

pub fn describe(bench: &mut Bench) -> DescribedGroup {
    let request = DescribeStreamsGroups { groups: names(&[GROUP]), with_descriptions: true };
    call(bench, 1, request).unwrap().remove(0)
}

/// Commits offset 7 of a partition; `None` if the record was not appended.
pub fn commit(bench: &mut Bench, member: &str, epoch: i32, topic: &str, index: i32) -> Option<i16> {
    let partition = OffsetCommitRequestPartition {
        partition_index: index,
        committed_offset: 7,
        ..Default::default()
    };
    let partitions = vec![partition];
    let request = OffsetCommitRequest {
        group_id: GROUP.into(),
        member_id: member.into(),
        generation_id_or_member_epoch: epoch,
        topics: vec![OffsetCommitRequestTopic {
            name: topic.into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    Some(call(bench, 9, request)?.topics[0].partitions[0].error_code)
}

/// Tasks as `0_1 1_1 (1_0)`, with standbys in parentheses.
pub fn shown(tasks: &Tasks) -> String {
    let shown = tasks.0.iter().map(|(task, role)| match role {
        Role::Active => format!("{}_{}", task.subtopology, task.partition),
        Role::Standby => format!("({}_{})", task.subtopology, task.partition),
    });
    Vec::from_iter(shown).join(" ")
}

pub fn statuses(response: &StreamsGroupHeartbeatResponse) -> Vec<(i8, &str)> {
    let all = response.status.as_ref().expect("the list of statuses is always sent");
    all.iter().map(|status| (status.status_code, status.status_detail.as_str())).collect()
}

/// One stream thread.
#[derive(Clone, Debug, Default)]
pub struct Client {
    pub id: String,
    pub process: String,
    pub instance: Option<String>,
    pub topology: Topology,
    pub port: Option<u16>,
    pub zone: Option<String>,
    pub epoch: i32,
    pub endpoints_epoch: i32,
    pub running: Tasks,
    /// An assignment for which the member must first stop tasks.
    pub revoking_to: Option<Tasks>,
    /// The tasks that the coordinator is known to have been told.
    reported: Option<Tasks>,
}

impl Client {
    pub fn new(id: &str, process: &str) -> Client {
        Client {
            id: id.into(),
            process: process.into(),
            topology: word_count(),
            ..Client::default()
        }
    }

    pub fn request(&self) -> StreamsGroupHeartbeatRequest {
        let mut request = StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance.clone(),
            endpoint_information_epoch: self.endpoints_epoch,
            ..Default::default()
        };
        if self.epoch == 0 {
            let zone = |zone: &String| KeyValue {
                key: "zone".into(),
                value: zone.clone(),
                ..Default::default()
            };
            request.rebalance_timeout_ms = 60_000;
            request.topology = Some(self.topology.clone());
            request.process_id = Some(self.process.clone());
            request.user_endpoint = self.port.map(|port| Endpoint::new("host".into(), port));
            request.client_tags = Some(self.zone.iter().map(zone).collect());
        }
        if self.epoch == 0 || self.reported.as_ref() != Some(&self.running) {
            request.active_tasks = Some(self.running.lists(Role::Active, TaskIds::new));
            request.standby_tasks = Some(self.running.lists(Role::Standby, TaskIds::new));
            request.warmup_tasks = Some(Vec::new());
        }
        request
    }

    /// Takes the answer to [`Self::request`]; `None` if it was lost.
    pub fn receive(&mut self, response: Option<&StreamsGroupHeartbeatResponse>) {
        self.reported = None;
        let Some(response) = response else { return };
        let rejoin =
            [ErrorCode::FencedMemberEpoch, ErrorCode::UnknownMemberId].map(ErrorCode::code);
        if rejoin.contains(&response.error_code) {
            self.stop();
        }
        if response.error_code != 0 {
            return;
        }
        self.reported = Some(self.running.clone());
        self.epoch = response.member_epoch;
        self.endpoints_epoch = response.endpoint_information_epoch;
        let Some(active) = &response.active_tasks else { return };
        let mut assigned = Tasks::default();
        let standby = response.standby_tasks.as_ref().unwrap();
        for (role, list) in [(Role::Active, active), (Role::Standby, standby)] {
            list.iter().for_each(|ids| assigned.add(role, &ids.subtopology_id, &ids.partitions));
        }
        let keeps_all = self.running.0.iter().all(|(task, role)| assigned.covers(task, *role));
        self.revoking_to = Some(assigned);
        if keeps_all {
            self.finish_revoking();
        }
    }

    pub fn finish_revoking(&mut self) {
        if let Some(assigned) = self.revoking_to.take() {
            self.running = assigned;
        }
    }

    /// Drops all tasks; the next heartbeat joins.
    pub fn stop(&mut self) {
        self.epoch = 0;
        self.running = Tasks::default();
        self.revoking_to = None;
    }

    pub fn beat(&mut self, bench: &mut Bench) -> StreamsHeartbeatAnswer {
        let answer = call(bench, 1, self.request()).unwrap();
        self.receive(Some(&answer.response));
        answer
    }

    /// Leaves with this epoch, -1 or -2.
    pub fn leave(&mut self, bench: &mut Bench, epoch: i32) {
        self.stop();
        self.epoch = epoch;
        call(bench, 1, self.request());
        self.epoch = 0;
    }
}

/// Lets the members revoke and send heartbeats until the group is stable.
pub fn settle(bench: &mut Bench, clients: &mut [&mut Client]) {
    for _ in 0..4 {
        for client in clients.iter_mut() {
            assert_eq!(client.beat(bench).response.error_message, None);
            client.finish_revoking();
        }
    }
    assert_eq!(group(bench).state_name(), "Stable");
}
