// Works in one of two places, until `tenure yield gpus:0` asks it to leave.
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
	defer client.Close()

	gpu, err := client.Acquire(ctx, "gpus", tenure.LeaseOptions{Limit: 2})
	if err != nil {
		log.Fatal(err)
	}
	defer gpu.Release(ctx)
	number, _ := gpu.Number()
	fmt.Println("working on GPU", number, "with token", gpu.Token())
	select {
	case <-gpu.YieldRequested():
		fmt.Println("asked to yield")
	case <-gpu.Lost():
	case <-ctx.Done():
	}
}
