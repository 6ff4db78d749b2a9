// The load of `tests/run figures queues`: workers of share groups, by franz-go.
//
//	queue_load HOST:PORT,...
//
// Each line of the input is a command, and its answer is a line of JSON. Workers stay from one command to the next.
// A group begins at the start of its topic. An error that the client does not retry ends the program.
//
//	join TOPIC PARTITIONS WORKERS GROUP...   workers join each group, until its assignment is settled. They fetch nothing
//	drain GROUP RECORDS            its workers accept records, until each of the topic's records has come
//	leave GROUP                    they wait until all is confirmed, and leave
//	visit TOPIC RECORDS GROUP...   one worker of each group accepts the topic's records, and leaves
//	send TOPIC RECORDS             sends one record after the other to partition 0, with acks=all
//	scatter TOPIC PARTITIONS       sends a record to each partition
//	commit TOPIC GROUP RECORDS     a worker takes one record after the other, and waits until its accept is confirmed
//	first TOPIC GROUP              a new worker takes a record
//	take TOPIC GROUP FIRST END     a worker takes records until it has seen these offsets. It keeps the locks of its last poll
//	wait TOPIC GROUP FIRST END     the same by a worker that always has a fetch waiting
//	release GROUP                  that worker releases the records of its last poll, and waits for the answer
//	tasks TOPIC GROUP              a member joins a new streams group, until it has tasks
//	locate TOPIC GROUP             the brokers of the group's coordinator, and of its state for partition 0
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	recordBytes = 1024
	// The garbage collector runs only at this size, since the brokers share their cores with this program.
	heapBytes = 128 << 20
)

var (
	bootstrap []string
	// Sends records, and asks questions.
	client     *kgo.Client
	background = context.Background()
	teams      = map[string]*team{}
)

type figures map[string]float64

func main() {
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(heapBytes)
	bootstrap = strings.Split(os.Args[1], ",")
	client = newClient(kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		fmt.Println(string(must(json.Marshal(obey(strings.Fields(input.Text()))))))
	}
}

func obey(words []string) figures {
	number := func(at int) int { return must(strconv.Atoi(words[at])) }
	switch words[0] {
	case "join":
		join(words[1], number(2), number(3), words[4:])
	case "drain":
		teams[words[1]].drain(number(2))
	case "leave":
		teams[words[1]].leave()
		delete(teams, words[1])
	case "visit":
		visit(words[1], number(2), words[3:])
	case "send":
		return send(words[1], number(2))
	case "scatter":
		scatter(words[1], number(2))
	case "commit":
		return commit(words[1], words[2], number(3))
	case "first":
		return first(words[1], words[2])
	case "take":
		take(loneWorker(words[1], words[2], kgo.ShareMaxRecordsStrict()), number(3), number(4))
	case "wait":
		take(loneWorker(words[1], words[2]), number(3), number(4))
	case "release":
		return teams[words[1]].release()
	case "tasks":
		return firstTasks(words[1], words[2])
	case "locate":
		return locate(words[1], words[2])
	default:
		log.Fatalf("there is no command %q", words[0])
	}
	return figures{}
}

// newClient has the times of Java's client. With its own, franz-go would look for a new leader only every five seconds.
func newClient(options ...kgo.Opt) *kgo.Client {
	const pause = 100 * time.Millisecond
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(bootstrap...), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.MetadataMinAge(pause), kgo.RetryBackoffFn(func(int) time.Duration { return pause }))...))
}

func newRecord(topic string, partition int) *kgo.Record {
	return &kgo.Record{Topic: topic, Partition: int32(partition), Value: make([]byte, recordBytes)}
}

func send(topic string, records int) figures {
	return timeEach(records, func(int) time.Duration {
		record, began := newRecord(topic, 0), time.Now()
		check(client.ProduceSync(background, record).FirstErr())
		return time.Since(began)
	})
}

func scatter(topic string, partitions int) {
	var records []*kgo.Record
	for partition := range partitions {
		records = append(records, newRecord(topic, partition))
	}
	check(client.ProduceSync(background, records...).FirstErr())
}

// timeEach gives the quantiles of the times that so many steps return.
func timeEach(steps int, step func(number int) time.Duration) figures {
	var millis []float64
	for number := range steps {
		millis = append(millis, step(number).Seconds()*1000)
	}
	slices.Sort(millis)
	return figures{"p50_ms": millis[steps/2], "p99_ms": millis[steps*99/100]}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
