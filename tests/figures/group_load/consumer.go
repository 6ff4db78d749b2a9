// Members of groups of the consumer protocol (KIP-848).

package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// While groups are gathered, members send heartbeats this often, whatever they are told.
const gatheringPause = 200 * time.Millisecond

type consumerMember struct {
	group, id, topic string
	epoch            int32
	interval         time.Duration
	owned            int
	// What the member owns, if its coordinator has not been told yet.
	unreported []kmsg.ConsumerGroupHeartbeatRequestTopic
}

func (m *consumerMember) heartbeatRequest() *kmsg.ConsumerGroupHeartbeatRequest {
	request := &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: m.group, MemberID: m.id, MemberEpoch: m.epoch, RebalanceTimeoutMillis: -1, Topics: m.unreported,
	}
	if m.epoch == 0 {
		request.RebalanceTimeoutMillis, request.SubscribedTopicNames = sessionMs, []string{m.topic}
		request.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}
	return request
}

// beat sends a heartbeat, and reports a new assignment at once. It returns whether the member learned anything.
func (m *consumerMember) beat() bool {
	answer := mustCoordinate(m.group, m.heartbeatRequest()).(*kmsg.ConsumerGroupHeartbeatResponse)
	hasNewEpoch := answer.MemberEpoch != m.epoch
	m.epoch, m.unreported = answer.MemberEpoch, nil
	m.interval = time.Duration(answer.HeartbeatIntervalMillis) * time.Millisecond
	if answer.Assignment == nil {
		return hasNewEpoch
	}
	m.owned, m.unreported = 0, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for _, topic := range answer.Assignment.Topics {
		m.owned += len(topic.Partitions)
		m.unreported = append(m.unreported,
			kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: topic.TopicID, Partitions: topic.Partitions})
	}
	m.beat()
	return true
}

// reconcile returns when each member of a group has its share, and no heartbeat brings news.
func reconcile(members []*consumerMember, partitions int) {
	for {
		isSettled := true
		for _, member := range members {
			if member.beat() || member.owned < partitions/len(members) {
				isSettled = false
			}
		}
		if isSettled {
			return
		}
		time.Sleep(gatheringPause)
	}
}

// admitNewcomer times how long one more member waits for its share, while all send heartbeats as they are told.
func (s *set) admitNewcomer(times *latencies) {
	began, first := time.Now(), *s.consumers[0]
	newcomer := &consumerMember{group: first.group, id: "newcomer", topic: s.topic}
	members := append([]*consumerMember{newcomer}, s.consumers...)
	waiting, admitted := context.WithCancel(context.Background())
	defer admitted()
	inParallel(len(members), len(members), func(index int) {
		member := members[index]
		// The other members are anywhere between two heartbeats.
		for pause := first.interval * time.Duration(index) / time.Duration(len(members)); ; pause = member.interval {
			select {
			case <-waiting.Done():
				return
			case <-time.After(pause):
			}
			member.beat()
			if member == newcomer && member.owned >= s.partitions/len(members) {
				times.add(began)
				admitted()
			}
		}
	})
}
