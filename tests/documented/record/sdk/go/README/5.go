package main

import (
	"context"
	"fmt"
	"log"
	"time"

	tenure "tenure.dev/sdk/go"
)

func main() {
	ctx := context.Background()
	client, err := tenure.New(tenure.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lease, err := client.Acquire(ctx, "report", tenure.LeaseOptions{
		Duration: 15 * time.Second,
		OnQueued: func(position int) { fmt.Println("waiting at position", position) },
	})
	if err != nil {
		log.Fatal(err)
	}
	defer lease.Release(ctx)

	// The lease is renewed in the background. Give lease.Context() to calls that must stop when it is lost.
	for step := 1; step <= 3 && lease.Err() == nil; step++ {
		fmt.Println("step", step, "with token", lease.Token())
	}
}
