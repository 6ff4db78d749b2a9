package main

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
)

// How many records may wait for the next call that writes or commits.
const backlog = 100_000

func produceWithKafkaGo() func(string) {
	// By default it asks for no acknowledgement.
	writer := &kafka.Writer{Addr: kafka.TCP(brokers...), Topic: topic, RequiredAcks: kafka.RequireAll}
	writer.Transport = &kafka.Transport{Dial: dialWatched}
	writer.AllowAutoTopicCreation = option == "create-topic"
	waiting := make(chan kafka.Message, backlog)
	go func() {
		for {
			records := gather(waiting)
			err := writer.WriteMessages(context.Background(), records...)
			var each kafka.WriteErrors
			isForEach := errors.As(err, &each)
			for index, record := range records {
				if isForEach {
					err = each[index]
				}
				answered(string(record.Value), err)
			}
		}
	}()
	return func(number string) { waiting <- kafka.Message{Key: []byte(number), Value: []byte(number)} }
}

func consumeWithKafkaGo() {
	settings := kafka.ReaderConfig{Brokers: brokers, GroupID: group, Topic: topic}
	// Only its log tells of a new generation.
	settings.Logger = kafka.LoggerFunc(func(format string, _ ...any) {
		if strings.HasPrefix(format, "subscribed to topics and partitions") {
			say("joined")
		}
	})
	if option == "read-committed" {
		settings.IsolationLevel = kafka.ReadCommitted
	}
	reader := kafka.NewReader(settings)
	handled := make(chan kafka.Message, backlog)
	go func() {
		for {
			if err := reader.CommitMessages(context.Background(), gather(handled)...); err != nil {
				complain(err)
			}
		}
	}()
	for {
		record, err := reader.FetchMessage(context.Background())
		if err != nil {
			complain(err)
			continue
		}
		received(record.Partition, record.Offset, record.Value)
		handled <- record
	}
}

// Waits for one record, and takes all that are there.
func gather(waiting chan kafka.Message) []kafka.Message {
	records := []kafka.Message{<-waiting}
	for len(waiting) > 0 {
		records = append(records, <-waiting)
	}
	return records
}

// A connection that reports each answer to a Metadata request.
type watched struct {
	net.Conn
	awaitsMetadata atomic.Bool
}

// Dials as the library's default transport does.
func dialWatched(ctx context.Context, network, address string) (net.Conn, error) {
	connection, err := (&net.Dialer{Timeout: 3 * time.Second}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &watched{Conn: connection}, nil
}

func (connection *watched) Write(request []byte) (int, error) {
	const metadata = 3
	connection.awaitsMetadata.Store(len(request) >= 6 && binary.BigEndian.Uint16(request[4:]) == metadata)
	return connection.Conn.Write(request)
}

func (connection *watched) Read(answer []byte) (int, error) {
	count, err := connection.Conn.Read(answer)
	if count > 0 && connection.awaitsMetadata.Swap(false) {
		say("metadata")
	}
	return count, err
}
