package main

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

func produceWithFranz() func(string) {
	settings := []kgo.Opt{kgo.SeedBrokers(brokers...)}
	if option == "create-topic" {
		settings = append(settings, kgo.AllowAutoTopicCreation())
	}
	client := must(kgo.NewClient(settings...))
	return func(number string) {
		record := &kgo.Record{Topic: topic, Key: []byte(number), Value: []byte(number)}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { answered(number, err) })
	}
}

func consumeWithFranz() {
	settings := []kgo.Opt{
		kgo.SeedBrokers(brokers...), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { say("joined") }),
	}
	if option == "read-committed" {
		settings = append(settings, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	client := must(kgo.NewClient(settings...))
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachRecord(func(record *kgo.Record) { received(int(record.Partition), record.Offset, record.Value) })
		fetches.EachError(func(_ string, _ int32, err error) { complain(err) })
	}
}
