package main

import (
	"context"

	"github.com/IBM/sarama"
)

func produceWithSarama() func(string) {
	settings := sarama.NewConfig()
	settings.Producer.Return.Successes = true
	if option == "acks-all" {
		settings.Producer.RequiredAcks = sarama.WaitForAll
	}
	producer := must(sarama.NewAsyncProducer(brokers, settings))
	go func() {
		for {
			select {
			case record := <-producer.Successes():
				answered(record.Metadata.(string), nil)
			case failure := <-producer.Errors():
				answered(failure.Msg.Metadata.(string), failure.Err)
			}
		}
	}()
	return func(number string) {
		text := sarama.StringEncoder(number)
		producer.Input() <- &sarama.ProducerMessage{Topic: topic, Key: text, Value: text, Metadata: number}
	}
}

func consumeWithSarama() {
	settings := sarama.NewConfig()
	settings.Consumer.Offsets.Initial = sarama.OffsetOldest
	if option == "read-committed" {
		settings.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	member := must(sarama.NewConsumerGroup(brokers, group, settings))
	for {
		if err := member.Consume(context.Background(), []string{topic}, handler{}); err != nil {
			complain(err)
		}
	}
}

type handler struct{}

func (handler) Setup(sarama.ConsumerGroupSession) error {
	say("joined")
	return nil
}

func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		received(int(record.Partition), record.Offset, record.Value)
		session.MarkMessage(record, "")
	}
	return nil
}
