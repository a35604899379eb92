package main

import (
	"context"
	"fmt"
	"log"
	"os/signal"
	"syscall"
	"time"

	tenure "tenure.dev/sdk/go"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	client, err := tenure.New(tenure.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if err := client.Election("scheduler", tenure.LeaseOptions{}).RunUntil(ctx, work); err != nil {
		log.Fatal(err)
	}
}

func work(ctx context.Context, term *tenure.Term) error {
	for ctx.Err() == nil {
		fmt.Println("working with token", term.Token())
		time.Sleep(500 * time.Millisecond)
	}
	return nil
}
