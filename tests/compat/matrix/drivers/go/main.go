// franz-go, sarama and kafka-go in the matrix. ../../application.py describes the arguments and the lines.
package main

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"time"
)

var (
	brokers = strings.Split(os.Args[2], ",")
	topic   = os.Args[3]
	group   = os.Args[4]
	option  = os.Args[5]
)

// A library starts a producer and returns the function that sends a record, and it runs a consumer.
type library struct {
	produce func() func(number string)
	consume func()
}

func main() {
	if os.Args[1] == "crowd" {
		runCrowd()
	}
	chosen := map[string]library{
		"franz-go": {produceWithFranz, consumeWithFranz},
		"sarama":   {produceWithSarama, consumeWithSarama},
		"kafka-go": {produceWithKafkaGo, consumeWithKafkaGo},
	}[os.Args[1]]
	send := chosen.produce()
	say("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if lines.Text() == "consume" {
			go chosen.consume()
		} else {
			send(lines.Text())
		}
	}
}

func say(format string, values ...any) {
	fmt.Println(strings.ReplaceAll(fmt.Sprintf(format, values...), "\n", " "))
}

func answered(number string, err error) {
	if err == nil {
		say("acknowledged %s", number)
	} else {
		say("failed %s %v", number, err)
	}
}

func received(partition int, offset int64, value []byte) {
	say("received %d %d %x", partition, offset, value[:min(8, len(value))])
}

// Reports an error of the consumer, and pauses as an application does before it tries again.
func complain(err error) {
	say("error %v", err)
	time.Sleep(100 * time.Millisecond)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
