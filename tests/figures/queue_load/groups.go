package main

import (
	"encoding/base64"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The key types of FindCoordinator.
const (
	groupKey = 0
	shareKey = 2
)

// A setting of a group.
type setting struct{ name, value string }

var (
	fromStart = setting{"share.auto.offset.reset", "earliest"}
	// Shortens the wait for an assignment, where that wait is not measured.
	quickHeartbeats = setting{"share.heartbeat.interval.ms", "1000"}
)

// configure returns when every broker knows the settings.
func configure(groups []string, settings ...setting) {
	change := kmsg.NewPtrIncrementalAlterConfigsRequest()
	for _, group := range groups {
		resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}
		for _, wanted := range settings {
			resource.Configs = append(resource.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: wanted.name, Value: &wanted.value})
		}
		change.Resources = append(change.Resources, resource)
	}
	for _, resource := range must(change.RequestWith(background, client)).Resources {
		check(kerr.ErrorForCode(resource.ErrorCode))
	}
	question := kmsg.NewPtrDescribeConfigsRequest()
	for _, group := range groups {
		question.Resources = append(question.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group, ConfigNames: []string{fromStart.name}})
	}
	isUnset := func(group kmsg.DescribeConfigsResponseResource) bool {
		return len(group.Configs) == 0 || *group.Configs[0].Value != fromStart.value
	}
	for _, broker := range must(kmsg.NewPtrMetadataRequest().RequestWith(background, client)).Brokers {
		until(func() bool {
			answer := must(client.Broker(int(broker.NodeID)).RetriableRequest(background, question))
			return !slices.ContainsFunc(answer.(*kmsg.DescribeConfigsResponse).Resources, isUnset)
		})
	}
}

// isSettled says whether all members have heard of their last assignment, which covers all partitions.
func isSettled(group string, members, partitions int) bool {
	question := kmsg.NewPtrShareGroupDescribeRequest()
	question.GroupIDs = []string{group}
	answer, err := question.RequestWith(background, client)
	if err != nil || len(answer.Groups[0].Members) != members {
		return false
	}
	assigned := map[int32]bool{}
	for _, member := range answer.Groups[0].Members {
		if member.MemberEpoch != answer.Groups[0].GroupEpoch || len(member.Assignment.TopicPartitions) == 0 {
			return false
		}
		for _, partition := range member.Assignment.TopicPartitions[0].Partitions {
			assigned[partition] = true
		}
	}
	return len(assigned) == partitions
}

func locate(topic, group string) figures {
	question := kmsg.NewPtrMetadataRequest()
	question.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	id := must(question.RequestWith(background, client)).Topics[0].TopicID
	partition := group + ":" + base64.RawURLEncoding.EncodeToString(id[:]) + ":0"
	return figures{"coordinator": coordinatorOf(groupKey, group), "state": coordinatorOf(shareKey, partition)}
}

func coordinatorOf(keyType int8, key string) float64 {
	question := kmsg.NewPtrFindCoordinatorRequest()
	question.CoordinatorType, question.CoordinatorKeys = keyType, []string{key}
	var found kmsg.FindCoordinatorResponseCoordinator
	until(func() bool {
		found = must(question.RequestWith(background, client)).Coordinators[0]
		return !kerr.IsRetriable(kerr.ErrorForCode(found.ErrorCode))
	})
	check(kerr.ErrorForCode(found.ErrorCode))
	return float64(found.NodeID)
}

// until waits for a state. The script that has started this program limits the time.
func until(holds func() bool) {
	for !holds() {
		time.Sleep(50 * time.Millisecond)
	}
}
