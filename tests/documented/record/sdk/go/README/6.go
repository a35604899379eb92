package main

import (
	"context"
	"fmt"
	"log"
	"time"

	tenure "tenure.dev/sdk/go"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	client := must(tenure.New(tenure.Config{}))
	defer client.Close()

	gpu := must(client.Acquire(ctx, "gpus", tenure.LeaseOptions{Limit: 8, Weight: 2}))
	defer gpu.Release(ctx)
	number, _ := gpu.Number()
	fmt.Println("holder number", number, "with token", gpu.Token())

	for _, lease := range must(client.AcquireAll(ctx,
		tenure.LeaseRequest{Name: "table"},
		tenure.LeaseRequest{Name: "schema", Options: tenure.LeaseOptions{Shared: true}},
	)) {
		defer lease.Release(ctx)
	}

	db := must(client.Acquire(ctx, "db", tenure.LeaseOptions{Duration: 6 * time.Second, Drain: 20 * time.Second}))
	defer db.Release(ctx)
	// Usually an operator asks for this, or a waiter with a higher Priority and PreemptAfter.
	must(client.Yield(ctx, "db", tenure.YieldOptions{}))
	select {
	case <-db.YieldRequested():
		left, _ := db.YieldIn()
		fmt.Println("stepping down within", left)
	case <-db.Lost():
		fmt.Println("stopping now:", db.Err())
	}
}
