// SERVER TOPIC COUNT [PURGE]: writes numbers in small batches, and fails unless all are acknowledged.
// After PURGE records the client forgets the topic, and so begins its sequences again.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	count, err := strconv.Atoi(os.Args[3])
	check(err)
	client, err := kgo.NewClient(
		kgo.SeedBrokers(os.Args[1]),
		kgo.DefaultProduceTopic(os.Args[2]),
		kgo.ProducerBatchMaxBytes(1024),
		kgo.ProducerLinger(200*time.Millisecond),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	)
	check(err)
	defer client.Close()
	records := make([]*kgo.Record, count)
	for number := range records {
		records[number] = kgo.StringRecord(fmt.Sprintf("%080d", number))
	}
	if len(os.Args) > 4 {
		before, err := strconv.Atoi(os.Args[4])
		check(err)
		check(client.ProduceSync(context.Background(), records[:before]...).FirstErr())
		client.PurgeTopicsFromProducing(os.Args[2])
		records = records[before:]
	}
	check(client.ProduceSync(context.Background(), records...).FirstErr())
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
