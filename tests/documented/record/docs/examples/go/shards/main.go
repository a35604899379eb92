// Works on its share of four shards, until Ctrl-C. Start it twice.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync"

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

	group, err := client.ShardGroup(ctx, "inbox", 4, tenure.LeaseOptions{})
	if err != nil {
		log.Fatal(err)
	}
	var consumers sync.WaitGroup
	defer consumers.Wait()
	defer group.Leave() // This asks all shards to yield.
	for shard, err := range group.Shards(ctx) {
		if err != nil {
			log.Print(err)
			return
		}
		consumers.Add(1)
		go func() {
			defer consumers.Done()
			defer shard.Release(ctx)
			number, _ := shard.Number()
			fmt.Println("working on shard", number, "with token", shard.Token())
			select {
			case <-shard.YieldRequested():
			case <-shard.Lost():
			}
		}()
	}
}
