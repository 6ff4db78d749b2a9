// The load of `tests/run figures groups`: raw requests, so that it costs little beside what it measures.
//
//	group_load HOST:PORT
//
// Each line of the input is a command, and its answer is a line of JSON with a count and latencies.
// Groups stay from one command to the next. Any unexpected answer of a broker ends the program.
//
//	gather SET classic|consumer GROUPS MEMBERS TOPIC PARTITIONS   makes groups, unless SET exists
//	commit SET SECONDS             each member commits one offset after the other
//	heartbeat SET SECONDS RATE     the members send so many heartbeats a second, in turn
//	rebalance SET SECONDS          all members of a classic group join again, over and over
//	newcomer SET                   one more member joins a group of the consumer protocol
//	fill TOPIC PARTITIONS REQUESTS GROUP...   the groups commit an offset of every partition, in turn
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Requests of one kind that are under way at once, each on a connection of its own.
const (
	gatheringMembers = 400
	heartbeatsAtOnce = 64
	fillsAtOnce      = 16
)

// A set is groups of one protocol and size that consume one topic.
type set struct {
	topic      string
	partitions int
	classic    []*classicMember
	consumers  []*consumerMember
}

func main() {
	bootstrap = os.Args[1]
	sets := map[string]*set{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
		number := func(at int) int { return must(strconv.Atoi(words[at])) }
		end := func() time.Time { return time.Now().Add(must(time.ParseDuration(words[2] + "s"))) }
		var times latencies
		switch name := words[1]; words[0] {
		case "gather":
			if sets[name] == nil {
				sets[name] = &set{topic: words[5], partitions: number(6)}
				sets[name].gather(name, words[2] == "classic", number(3), number(4))
			}
		case "commit":
			sets[name].commit(end(), &times)
		case "heartbeat":
			sets[name].heartbeat(end(), number(3), &times)
		case "rebalance":
			sets[name].rebalance(end(), &times)
		case "newcomer":
			sets[name].admitNewcomer(&times)
		case "fill":
			fill(words[1], number(2), number(3), words[4:])
		default:
			log.Fatalf("there is no command %q", words[0])
		}
		fmt.Println(string(must(json.Marshal(times.summary()))))
	}
}

func (s *set) gather(name string, isClassic bool, groups, size int) {
	for index := range groups * size {
		group := fmt.Sprintf("%s-%d", name, index/size)
		if isClassic {
			s.classic = append(s.classic, &classicMember{group: group, topic: s.topic})
		} else {
			s.consumers = append(s.consumers, &consumerMember{group: group, id: fmt.Sprint("member-", index), topic: s.topic})
		}
	}
	if isClassic {
		inParallel(groups, max(gatheringMembers/size, 1), func(group int) { joinAll(s.classic[group*size:][:size]) })
	} else {
		inParallel(groups, gatheringMembers, func(group int) { reconcile(s.consumers[group*size:][:size], s.partitions) })
	}
}

func (s *set) commit(end time.Time, times *latencies) {
	inParallel(len(s.classic), len(s.classic), func(index int) {
		member := s.classic[index]
		request := commitRequest(member.group, s.topic, 1)
		request.MemberID, request.Generation = member.id, member.generation
		for began := time.Now(); began.Before(end); began = time.Now() {
			mustCoordinate(member.group, request)
			times.add(began)
		}
	})
}

// heartbeat counts a latency from the moment at which the heartbeat was due.
func (s *set) heartbeat(end time.Time, perSecond int, times *latencies) {
	began := time.Now()
	inParallel(int(end.Sub(began).Seconds()*float64(perSecond)), heartbeatsAtOnce, func(number int) {
		due := began.Add(time.Duration(number) * time.Second / time.Duration(perSecond))
		if early := time.Until(due); early > 0 {
			// A timer that fires late is no fault of the broker.
			time.Sleep(early)
			due = time.Now()
		}
		if s.classic != nil {
			member := s.classic[number%len(s.classic)]
			mustCoordinate(member.group, member.heartbeatRequest())
		} else {
			member := s.consumers[number%len(s.consumers)]
			mustCoordinate(member.group, member.heartbeatRequest())
		}
		times.add(due)
	})
}

func (s *set) rebalance(end time.Time, times *latencies) {
	for began := time.Now(); began.Before(end); began = time.Now() {
		joinAll(s.classic)
		times.add(began)
	}
}

func fill(topic string, partitions, requests int, groups []string) {
	inParallel(requests, fillsAtOnce, func(number int) {
		group := groups[number%len(groups)]
		mustCoordinate(group, commitRequest(group, topic, partitions))
	})
}

// commitRequest commits an offset of each partition, for a group without members.
func commitRequest(group, topic string, partitions int) *kmsg.OffsetCommitRequest {
	offsets := make([]kmsg.OffsetCommitRequestTopicPartition, partitions)
	for index := range offsets {
		offsets[index] = kmsg.OffsetCommitRequestTopicPartition{Partition: int32(index), Offset: 7, LeaderEpoch: -1}
	}
	topics := []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: offsets}}
	return &kmsg.OffsetCommitRequest{Version: 9, Group: group, Generation: -1, Topics: topics}
}

// inParallel does the work for each number below count, in their order, on so many goroutines.
func inParallel(count, workers int, work func(number int)) {
	var taken atomic.Int64
	var all sync.WaitGroup
	for range min(count, workers) {
		all.Go(func() {
			for number := int(taken.Add(1)) - 1; number < count; number = int(taken.Add(1)) - 1 {
				work(number)
			}
		})
	}
	all.Wait()
}

type latencies struct {
	lock sync.Mutex
	ms   []float64
}

func (l *latencies) add(since time.Time) {
	ms := time.Since(since).Seconds() * 1000
	l.lock.Lock()
	defer l.lock.Unlock()
	l.ms = append(l.ms, ms)
}

func (l *latencies) summary() map[string]float64 {
	count := len(l.ms)
	if count == 0 {
		return map[string]float64{"count": 0}
	}
	slices.Sort(l.ms)
	return map[string]float64{"count": float64(count), "p50_ms": l.ms[count/2], "p99_ms": l.ms[count*99/100]}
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
