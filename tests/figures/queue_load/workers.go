package main

import (
	"context"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// More would leave the memory of their peak with the brokers' allocator.
const visitorsAtOnce = 10

// A team is this program's workers in one group.
type team struct {
	topic   string
	workers []*kgo.Client
	// The last error that an acknowledgement got.
	refusal atomic.Pointer[error]
}

func newTeam(topic, group string, size int, options ...kgo.Opt) *team {
	created := &team{topic: topic}
	noteRefusal := func(_ *kgo.Client, results kgo.ShareAckResults) {
		if err := results.Error(); err != nil {
			created.refusal.Store(&err)
		}
	}
	options = append(options, kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.ShareAckCallback(noteRefusal))
	for range size {
		created.workers = append(created.workers, newClient(options...))
	}
	return created
}

func join(topic string, partitions, size int, groups []string) {
	configure(groups, fromStart, quickHeartbeats)
	for _, group := range groups {
		teams[group] = newTeam(topic, group, size)
		for _, worker := range teams[group].workers {
			worker.PauseFetchTopics(topic)
		}
	}
	for _, group := range groups {
		until(func() bool { return isSettled(group, size, partitions) })
	}
}

// drain returns when `records` different records have come. None may come twice.
func (t *team) drain(records int) {
	polling, stop := context.WithCancel(background)
	defer stop()
	var lock sync.Mutex
	var workers sync.WaitGroup
	// By partition and offset.
	seen := map[int32][]bool{}
	missing := records
	note := func(fetched kgo.FetchTopicPartition) {
		lock.Lock()
		defer lock.Unlock()
		if seen[fetched.Partition] == nil {
			seen[fetched.Partition] = make([]bool, records)
		}
		offsets := seen[fetched.Partition]
		for _, record := range fetched.Records {
			if offsets[record.Offset] || len(record.Value) != recordBytes {
				log.Fatalf("offset %d of partition %d came twice, or with another size", record.Offset, record.Partition)
			}
			offsets[record.Offset] = true
		}
		if missing -= len(fetched.Records); missing == 0 {
			stop()
		}
	}
	for _, worker := range t.workers {
		workers.Go(func() {
			worker.ResumeFetchTopics(t.topic)
			// A poll accepts the records of the one before it.
			for polling.Err() == nil {
				poll(polling, worker).EachPartition(note)
			}
			worker.MarkAcks(kgo.AckAccept)
			// Its empty fetches would cost the brokers time while the next group is measured.
			worker.PauseFetchTopics(t.topic)
		})
	}
	workers.Wait()
}

// leave fails if an acknowledgement was refused.
func (t *team) leave() {
	var workers sync.WaitGroup
	for _, worker := range t.workers {
		workers.Go(func() {
			check(worker.FlushAcks(background))
			worker.Close()
		})
	}
	workers.Wait()
	if refusal := t.refusal.Load(); refusal != nil {
		log.Fatalf("an acknowledgement was refused: %v", *refusal)
	}
}

func (t *team) release() figures {
	t.workers[0].MarkAcks(kgo.AckRelease)
	check(t.workers[0].FlushAcks(background))
	if t.refusal.Swap(nil) != nil {
		return figures{"refused": 1}
	}
	return figures{"refused": 0}
}

func visit(topic string, records int, groups []string) {
	configure(groups, fromStart)
	var visitors sync.WaitGroup
	for together := range slices.Chunk(groups, visitorsAtOnce) {
		for _, group := range together {
			visitors.Go(func() {
				visitor := newTeam(topic, group, 1)
				visitor.drain(records)
				visitor.leave()
			})
		}
		visitors.Wait()
	}
}

// commit does what commitSync does in Java. Its worker fetches only during a poll, so no fetch is in the way.
func commit(topic, group string, records int) figures {
	configure([]string{group}, fromStart, quickHeartbeats)
	lone := newTeam(topic, group, 1, kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict())
	defer lone.leave()
	worker := lone.workers[0]
	return timeEach(records, func(offset int) time.Duration {
		taken := poll(background, worker).Records()
		if len(taken) != 1 || taken[0].Offset != int64(offset) {
			log.Fatalf("a poll brought %d records, and not offset %d alone", len(taken), offset)
		}
		began := time.Now()
		taken[0].Ack(kgo.AckAccept)
		check(worker.FlushAcks(background))
		return time.Since(began)
	})
}

func first(topic, group string) figures {
	configure([]string{group}, fromStart)
	began := time.Now()
	lone := newTeam(topic, group, 1)
	take(lone.workers[0], 0, 1)
	took := time.Since(began)
	lone.leave()
	return figures{"seconds": took.Seconds()}
}

// loneWorker returns the worker of a group, which joins if it is new.
func loneWorker(topic, group string, options ...kgo.Opt) *kgo.Client {
	if teams[group] == nil {
		configure([]string{group}, fromStart)
		teams[group] = newTeam(topic, group, 1, options...)
	}
	return teams[group].workers[0]
}

func take(worker *kgo.Client, first, end int) {
	for seen := map[int64]bool{}; len(seen) < end-first; {
		for _, record := range poll(background, worker).Records() {
			if int64(first) <= record.Offset && record.Offset < int64(end) {
				seen[record.Offset] = true
			}
		}
	}
}

// poll brings no records if `polling` ends first.
func poll(polling context.Context, worker *kgo.Client) kgo.Fetches {
	fetches := worker.PollFetches(polling)
	if err := fetches.Err(); err != nil && err == polling.Err() {
		return nil
	}
	check(fetches.Err())
	return fetches
}
