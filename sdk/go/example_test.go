package tenure_test

import (
	"context"
	"fmt"
	"log"
	"os/signal"
	"syscall"
	"time"

	tenure "tenure.dev/sdk/go"
	"tenure.dev/sdk/go/tenuretest"
)

func ExampleElection_RunUntil() {
	// An application connects with tenure.New(tenure.Config{}).
	server, err := tenuretest.New()
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	client := server.Client()

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	election := client.Election("scheduler", tenure.LeaseOptions{})
	err = election.RunUntil(ctx, func(ctx context.Context, term *tenure.Term) error {
		// Pass term.Token() to the systems that a step writes to.
		for step := 1; step <= 3 && ctx.Err() == nil; step++ {
			fmt.Println("step", step)
			time.Sleep(10 * time.Millisecond)
		}
		return nil
	}, tenure.OnStopped(func() { fmt.Println("no longer the leader") }))
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// step 1
	// step 2
	// step 3
	// no longer the leader
}

func ExampleClient_Heartbeat() {
	// An application connects with tenure.New(tenure.Config{}).
	server, err := tenuretest.New()
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	ctx, client := context.Background(), server.Client()

	heartbeat, err := client.Heartbeat("node-1", tenure.HeartbeatOptions{Data: []byte("10.0.0.1:8080")})
	if err != nil {
		log.Fatal(err)
	}
	defer heartbeat.Stop()
	for status := range heartbeat.Statuses(ctx) {
		if status.State == tenure.HeartbeatBeating {
			break
		}
	}

	view, err := client.Nodes(ctx, tenure.NodesOptions{})
	if err != nil {
		log.Fatal(err)
	}
	for _, node := range view.Nodes {
		fmt.Println(node.Name, node.Condition, string(node.Lease.HolderData))
	}
	// Output: node-1 Ready 10.0.0.1:8080
}
