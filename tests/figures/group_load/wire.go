// Requests to the coordinator of a group. Their versions are those that clients of Kafka 4 send.

package main

import (
	"bufio"
	"encoding/binary"
	"io"
	"log"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	loadInProgress      = 14
	notAvailable        = 15
	notCoordinator      = 16
	rebalanceInProgress = 27
	memberIDRequired    = 79

	retryPause = 10 * time.Millisecond
)

var (
	bootstrap string
	formatter = kmsg.NewRequestFormatter(kmsg.FormatterClientID("group-figures"))
	// The address of each group's coordinator.
	coordinators sync.Map
	// Connections without a request under way, by address.
	idle     = map[string][]*connection{}
	idleLock sync.Mutex
)

type connection struct {
	socket net.Conn
	reader *bufio.Reader
}

// mustCoordinate is coordinate for a request that may not be refused.
func mustCoordinate(group string, request kmsg.Request) kmsg.Response {
	response, code := coordinate(group, request)
	if code != 0 {
		log.Fatalf("%s of group %s was answered with error %d", kmsg.NameForKey(request.Key()), group, code)
	}
	return response
}

// coordinate asks the group's coordinator, and follows it if it moves. It returns the answer and its error code.
func coordinate(group string, request kmsg.Request) (kmsg.Response, int16) {
	for {
		response := exchange(coordinatorOf(group), request)
		code := errorCode(response)
		if code != loadInProgress && code != notAvailable && code != notCoordinator {
			return response, code
		}
		coordinators.Delete(group)
		time.Sleep(retryPause)
	}
}

func coordinatorOf(group string) string {
	for {
		if address, isKnown := coordinators.Load(group); isKnown {
			return address.(string)
		}
		request := &kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: []string{group}}
		found := exchange(bootstrap, request).(*kmsg.FindCoordinatorResponse).Coordinators[0]
		if found.ErrorCode == 0 {
			coordinators.Store(group, net.JoinHostPort(found.Host, strconv.Itoa(int(found.Port))))
		} else {
			// The first question makes the topic of offsets, which takes a while.
			time.Sleep(20 * retryPause)
		}
	}
}

func errorCode(response kmsg.Response) int16 {
	switch response := response.(type) {
	case *kmsg.JoinGroupResponse:
		return response.ErrorCode
	case *kmsg.SyncGroupResponse:
		return response.ErrorCode
	case *kmsg.HeartbeatResponse:
		return response.ErrorCode
	case *kmsg.ConsumerGroupHeartbeatResponse:
		return response.ErrorCode
	}
	for _, partition := range response.(*kmsg.OffsetCommitResponse).Topics[0].Partitions {
		if partition.ErrorCode != 0 {
			return partition.ErrorCode
		}
	}
	return 0
}

func exchange(address string, request kmsg.Request) kmsg.Response {
	line := borrow(address)
	must(line.socket.Write(formatter.AppendRequest(nil, request, 0)))
	var length [4]byte
	must(io.ReadFull(line.reader, length[:]))
	frame := make([]byte, binary.BigEndian.Uint32(length[:]))
	must(io.ReadFull(line.reader, frame))
	idleLock.Lock()
	idle[address] = append(idle[address], line)
	idleLock.Unlock()
	response := request.ResponseKind()
	// The header is a correlation id and an empty list of tags.
	check(response.ReadFrom(frame[5:]))
	return response
}

// borrow opens connections one at a time, since many at once would overflow a broker's backlog.
func borrow(address string) *connection {
	idleLock.Lock()
	defer idleLock.Unlock()
	if lines := idle[address]; len(lines) > 0 {
		idle[address] = lines[:len(lines)-1]
		return lines[len(lines)-1]
	}
	socket := must(net.Dial("tcp", address))
	return &connection{socket, bufio.NewReader(socket)}
}
