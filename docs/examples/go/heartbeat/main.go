// Shows that a node is alive, until Ctrl-C.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"time"

	tenure "tenure.dev/sdk/go"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	client, err := tenure.New(tenure.Config{Namespace: "nodes"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	options := tenure.LeaseOptions{Holder: "node-1", Duration: 40 * time.Second, Reclaim: true}
	for ctx.Err() == nil {
		lease, err := client.Acquire(ctx, "node-1", options)
		if err != nil {
			log.Print(err)
			time.Sleep(time.Second)
			continue
		}
		fmt.Println("beating")
		select {
		case <-lease.Lost():
			options.Reclaim = false // A newer process may have taken the name over.
		case <-ctx.Done():
		}
		lease.Release(ctx)
	}
}
