// Members of classic groups.

package main

import (
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The most that a broker allows by default. Members are silent between their workloads.
const sessionMs = 1_800_000

type classicMember struct {
	group, id, topic string
	generation       int32
	// Each join has another subscription, so that it begins a rebalance.
	joins byte
}

// joinAll returns when all members of a group have an assignment of the same generation.
func joinAll(members []*classicMember) {
	inParallel(len(members), len(members), func(index int) {
		members[index].joins++
		for !members[index].joinAndSync(len(members)) {
		}
	})
}

// joinAndSync returns false if the member must join again. The leader assigns only once the group has its full size.
func (m *classicMember) joinAndSync(size int) bool {
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{m.topic}, UserData: []byte{m.joins}}
	response, code := coordinate(m.group, &kmsg.JoinGroupRequest{
		Version: 9, Group: m.group, MemberID: m.id, ProtocolType: "consumer",
		SessionTimeoutMillis: sessionMs, RebalanceTimeoutMillis: sessionMs,
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
	})
	joined := response.(*kmsg.JoinGroupResponse)
	if code == 0 || code == memberIDRequired {
		m.id, m.generation = joined.MemberID, joined.Generation
	}
	if code == 0 && joined.LeaderID == m.id && len(joined.Members) < size {
		time.Sleep(retryPause)
		return false
	}
	if code == 0 {
		_, code = coordinate(m.group, m.syncRequest(joined))
	}
	if code != 0 && code != memberIDRequired && code != rebalanceInProgress {
		log.Fatalf("a member of group %s was answered with error %d", m.group, code)
	}
	return code == 0
}

// syncRequest gives each member one partition. Only the leader's answer to its join lists members.
func (m *classicMember) syncRequest(joined *kmsg.JoinGroupResponse) *kmsg.SyncGroupRequest {
	request := &kmsg.SyncGroupRequest{
		Version: 5, Group: m.group, MemberID: m.id, Generation: m.generation,
		ProtocolType: joined.ProtocolType, Protocol: joined.Protocol,
	}
	for index, member := range joined.Members {
		share := kmsg.ConsumerMemberAssignment{
			Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: m.topic, Partitions: []int32{int32(index)}}},
		}
		request.GroupAssignment = append(request.GroupAssignment,
			kmsg.SyncGroupRequestGroupAssignment{MemberID: member.MemberID, MemberAssignment: share.AppendTo(nil)})
	}
	return request
}

func (m *classicMember) heartbeatRequest() *kmsg.HeartbeatRequest {
	return &kmsg.HeartbeatRequest{Version: 4, Group: m.group, MemberID: m.id, Generation: m.generation}
}
