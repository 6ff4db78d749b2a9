package main

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const leavingEpoch = -1

// firstTasks joins a new streams group with the heartbeats of Kafka Streams, each after the interval that it was told.
func firstTasks(topic, group string) figures {
	coordinator := client.Broker(int(coordinatorOf(groupKey, group)))
	heartbeat := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	heartbeat.Group, heartbeat.MemberID, heartbeat.ProcessID = group, "member", kmsg.StringPtr("process")
	heartbeat.RebalanceTimeoutMillis = 300_000
	heartbeat.ActiveTasks, heartbeat.StandbyTasks, heartbeat.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
	heartbeat.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
		Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{SubtopologyID: "0", SourceTopics: []string{topic}}}}
	send := func() *kmsg.StreamsGroupHeartbeatResponse {
		answer := must(coordinator.Request(background, heartbeat)).(*kmsg.StreamsGroupHeartbeatResponse)
		check(kerr.ErrorForCode(answer.ErrorCode))
		heartbeat.MemberEpoch, heartbeat.Topology = answer.MemberEpoch, nil
		return answer
	}
	began := time.Now()
	for answer := send(); len(answer.ActiveTasks) == 0; answer = send() {
		time.Sleep(time.Duration(answer.HeartbeatIntervalMillis) * time.Millisecond)
	}
	took := time.Since(began)
	heartbeat.MemberEpoch = leavingEpoch
	send()
	return figures{"seconds": took.Seconds()}
}
