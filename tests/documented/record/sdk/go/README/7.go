package main

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	tenure "tenure.dev/sdk/go"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func report(ctx context.Context, run *tenure.Lease) error {
	fmt.Println("report for", run.DueTime(), "with token", run.Token())
	return nil
}

func consume(shard *tenure.Lease, number int) {
	defer shard.Release(context.Background())
	fmt.Println("shard", number, "with token", shard.Token())
	select {
	case <-shard.YieldRequested():
		fmt.Println("shard", number, "has drained")
	case <-shard.Lost():
		fmt.Println("shard", number, "stops now:", shard.Err())
	}
}

func main() {
	ctx := context.Background()
	client := must(tenure.New(tenure.Config{}))
	defer client.Close()

	due := time.Now().Truncate(time.Hour)
	options := tenure.OnceOptions{LeaseOptions: tenure.LeaseOptions{ExpireOnPanic: true}}
	if !must(client.RunOnce(ctx, "hourly-report", due, options, report)) {
		fmt.Println("the report is done already")
	}

	group := must(client.ShardGroup(ctx, "mail", 4, tenure.LeaseOptions{}))
	var consumers sync.WaitGroup
	for shard, err := range group.Shards(ctx) {
		number, _ := must(shard, err).Number()
		consumers.Add(1)
		go func() {
			defer consumers.Done()
			consume(shard, number)
		}()
		// A real worker leaves when it is told to stop. This one does when it has the last shard.
		if number == 3 {
			group.Leave()
		}
	}
	consumers.Wait()
}
