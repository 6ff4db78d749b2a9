package main

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// work is a worker of a share group; it does and prints what ../java/QueueWorker.java does.
func work(brokers, queue string) {
	var hasFailed atomic.Bool
	noteFailures := func(_ *kgo.Client, results kgo.ShareAckResults) {
		for _, result := range results {
			if result.Err != nil {
				hasFailed.Store(true)
			}
		}
	}
	client := must(kgo.NewClient(kgo.SeedBrokers(strings.Split(brokers, ",")...), kgo.ShareGroup(queue),
		kgo.ConsumeTopics(queue), kgo.ShareMaxRecords(20), kgo.ShareAckCallback(noteFailures)))
	for {
		var finished []*kgo.Record
		for _, record := range client.PollFetches(context.Background()).Records() {
			switch string(record.Value) {
			case "poison":
				record.Ack(kgo.AckRelease)
				continue
			case "invalid":
				record.Ack(kgo.AckReject)
			default:
				fmt.Printf("accepting %d/%d\n", record.Partition, record.Offset)
				record.Ack(kgo.AckAccept)
			}
			finished = append(finished, record)
		}
		check(client.FlushAcks(context.Background()))
		if hasFailed.Swap(false) {
			continue
		}
		for _, record := range finished {
			fmt.Printf("done %d/%d\n", record.Partition, record.Offset)
		}
	}
}
