// Shows that a node is alive, until Ctrl-C.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"

	tenure "tenure.dev/sdk/go"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	client, err := tenure.New(tenure.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close() // This releases the lease, so that others see at once that the node has left.

	heartbeat, err := client.Heartbeat("node-1", tenure.HeartbeatOptions{})
	if err != nil {
		log.Fatal(err)
	}
	for status := range heartbeat.Statuses(ctx) {
		fmt.Println(status.State)
	}
}
