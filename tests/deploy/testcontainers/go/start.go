// Starts the image with Testcontainers for Go.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
)

func main() {
	ctx := context.Background()
	container, err := kafka.Run(ctx, os.Getenv("IMAGE")+":latest", kafka.WithClusterID("test-cluster"))
	if err != nil {
		log.Fatal(err)
	}
	brokers, err := container.Brokers(ctx)
	if err != nil {
		log.Fatal(err)
	}
	carry := exec.Command("../carry-record", brokers[0])
	carry.Stdout, carry.Stderr = os.Stdout, os.Stderr
	if err := errors.Join(carry.Run(), container.Terminate(ctx)); err != nil {
		log.Fatal(err)
	}
}
