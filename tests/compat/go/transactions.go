// Commits, aborts and is fenced, and prints what consumers see; ../client_transactions.rs has the story.

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const partitions = 3

// story has one name for the topic, the group and the transactional id.
type story struct {
	ctx           context.Context
	brokers, name string
}

// franz-go commits only offsets that it has consumed, and only when a transaction commits.
func (s story) run() {
	first := s.session()
	s.begin(first, "committed", 1)
	s.end(first, kgo.TryCommit)
	s.begin(first, "aborted", 2)
	s.end(first, kgo.TryAbort)
	s.begin(first, "fenced", 3)
	first.Client().LeaveGroup()
	second := s.session()
	if err := first.Client().EndTransaction(s.ctx, kgo.TryCommit); errors.Is(err, kerr.ProducerFenced) {
		fmt.Println("the first producer is fenced")
	}
	s.printOffset(second.Client())
	s.begin(second, "last", 4)
	s.end(second, kgo.TryCommit)
	second.Close()
	s.read("read_committed", kgo.ReadCommitted())
	s.read("read_uncommitted", kgo.ReadUncommitted())
}

func (s story) options(more ...kgo.Opt) []kgo.Opt {
	return append(more, kgo.SeedBrokers(strings.Split(s.brokers, ",")...), kgo.FetchMaxWait(50*time.Millisecond),
		kgo.MetadataMinAge(50*time.Millisecond))
}

func (s story) session() *kgo.GroupTransactSession {
	session := must(kgo.NewGroupTransactSession(s.options(kgo.TransactionalID(s.name), kgo.ConsumerGroup(s.name),
		kgo.ConsumeTopics(s.name+"-input"), kgo.RecordPartitioner(kgo.ManualPartitioner()))...))
	_, _, err := session.Client().ProducerID(s.ctx)
	check(err)
	return session
}

// begin consumes the input up to the offset, and writes the value to every partition.
func (s story) begin(session *kgo.GroupTransactSession, value string, offset int64) {
	check(session.Begin())
	for next := int64(0); next < offset; {
		fetches := session.PollRecords(s.ctx, 1)
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { next = record.Offset + 1 })
	}
	for partition := range int32(partitions) {
		check(session.ProduceSync(s.ctx, &kgo.Record{Topic: s.name, Partition: partition, Value: []byte(value)}).FirstErr())
	}
}

func (s story) end(session *kgo.GroupTransactSession, how kgo.TransactionEndTry) {
	if must(session.End(s.ctx, how)) != bool(how) {
		panic("the transaction did not end as asked")
	}
	s.printOffset(session.Client())
}

func (s story) printOffset(client *kgo.Client) {
	request := kmsg.NewPtrOffsetFetchRequest()
	request.Group, request.RequireStable = s.name, true
	request.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: s.name + "-input", Partitions: []int32{0}}}
	for {
		partition := must(request.RequestWith(s.ctx, client)).Topics[0].Partitions[0]
		if partition.ErrorCode != kerr.UnstableOffsetCommit.Code {
			check(kerr.ErrorForCode(partition.ErrorCode))
			fmt.Println("offset", partition.Offset)
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (s story) read(label string, isolation kgo.IsolationLevel) {
	client := must(kgo.NewClient(s.options(kgo.ConsumeTopics(s.name), kgo.FetchIsolationLevel(isolation))...))
	defer client.Close()
	var seen []string
	for strings.Count(strings.Join(seen, " "), "last") < partitions {
		fetches := client.PollFetches(s.ctx)
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			seen = append(seen, fmt.Sprintf("%d@%d=%s", record.Partition, record.Offset, record.Value))
		})
	}
	slices.Sort(seen)
	fmt.Println(label, strings.Join(seen, " "))
}
