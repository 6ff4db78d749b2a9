// The programs of ../programs.rs with franz-go. The first argument names the program.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	defer cancel()
	switch os.Args[1] {
	case "logins":
		for _, file := range os.Args[2:] {
			fmt.Println(outcome(load(file).writeAndRead(ctx)))
		}
	case "transactions":
		story{ctx, os.Args[2], os.Args[3]}.run()
	case "queue":
		work(os.Args[2], os.Args[3])
	default:
		log.Fatalf("there is no program %q", os.Args[1])
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
