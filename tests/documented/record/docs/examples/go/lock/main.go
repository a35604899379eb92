// Waits for a lease, works while it holds the lease, and hands it over.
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
	client, err := tenure.New(tenure.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lease, err := client.Acquire(ctx, "nightly-report", tenure.LeaseOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer lease.Release(ctx)
	fmt.Println("holding it with token", lease.Token())
	select {
	case <-time.After(2 * time.Second):
		fmt.Println("the work is done")
	case <-lease.Lost(): // This comes before anybody else can be granted the lease.
		fmt.Println("stop:", lease.Err())
	}
}
