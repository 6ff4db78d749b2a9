package main

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"
)

func produceWithFranz() func(string) {
	settings := []kgo.Opt{kgo.SeedBrokers(brokers...)}
	if option == "create-topic" {
		settings = append(settings, kgo.AllowAutoTopicCreation())
	}
	if option == "transactional" {
		settings = append(settings, kgo.TransactionalID(group))
	}
	client := must(kgo.NewClient(settings...))
	return func(number string) {
		record := &kgo.Record{Topic: topic, Key: []byte(number), Value: []byte(number)}
		if option == "transactional" {
			answered(number, produceInTransaction(client, record))
			return
		}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { answered(number, err) })
	}
}

func produceInTransaction(client *kgo.Client, record *kgo.Record) error {
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	err := client.ProduceSync(context.Background(), record).FirstErr()
	return errors.Join(err, client.EndTransaction(context.Background(), kgo.TransactionEndTry(err == nil)))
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
