// Campaigns, and leads until Ctrl-C. Start it twice.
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

	election := client.Election("example", tenure.LeaseOptions{Data: []byte("10.0.0.1:8080"), ExpireOnPanic: true})
	err = election.Run(ctx, func(ctx context.Context, lease *tenure.Lease) error {
		fmt.Println("leading with token", lease.Token())
		<-ctx.Done() // This comes before anybody else can lead.
		return nil
	})
	if err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
	fmt.Println("stopped")
}
