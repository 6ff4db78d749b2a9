package main

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
)

// Runs as many writers of kafka-go as the option says. Each has its own connections and metadata, as a
// process of its own would. It prints "ready" when all have written, and "failed" for each later call that fails.
func runCrowd() {
	var first sync.WaitGroup
	for range must(strconv.Atoi(option)) {
		writer := &kafka.Writer{
			Addr: kafka.TCP(brokers...), Topic: topic, RequiredAcks: kafka.RequireAll, Transport: &kafka.Transport{},
		}
		write := func() error {
			// One record for each partition.
			return writer.WriteMessages(context.Background(), make([]kafka.Message, 3)...)
		}
		first.Add(1)
		go func() {
			for write() != nil {
				time.Sleep(time.Second)
			}
			first.Done()
			for {
				if err := write(); err != nil {
					say("failed %v", err)
					time.Sleep(time.Second)
				}
			}
		}()
	}
	first.Wait()
	say("ready")
	select {}
}
