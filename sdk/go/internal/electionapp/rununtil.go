package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	tenure "tenure.dev/sdk/go"
)

func beatUntilShutdown(ctx context.Context, client *tenure.Client, node string, duration time.Duration) error {
	heartbeat, err := client.Heartbeat(node, tenure.HeartbeatOptions{Duration: duration})
	if err != nil {
		return err
	}
	<-ctx.Done()
	return heartbeat.Stop()
}

func leadUntilShutdown(ctx context.Context, a *app, election *tenure.Election) error {
	var options []tenure.RunOption
	if a.fault == "sick" {
		options = append(options, tenure.HealthCheck(checkSickFile))
	} else if a.fault == "stuck" {
		go requireHealth(ctx, election)
	}
	err := election.RunUntil(ctx, func(ctx context.Context, term *tenure.Term) error {
		return a.work(ctx, term.Token(), func() bool {
			return term.IsLeader() || term.Remaining() > 0 || election.IsLeader()
		})
	}, options...)
	if a.fault != "stuck" || !errors.Is(err, tenure.ErrStillRunning) {
		return err
	}
	fmt.Println("still running")
	for election.CheckHealth(0) == nil {
		time.Sleep(step)
	}
	fmt.Println("unhealthy")
	select {}
}

func checkSickFile(context.Context) error {
	if _, err := os.Stat(os.Getenv("ELECTION_SICK_FILE")); err == nil {
		return errors.New("the sick file exists")
	}
	return nil
}

// requireHealth ends the process if the liveness check fails before the shutdown.
func requireHealth(ctx context.Context, election *tenure.Election) {
	for ; ctx.Err() == nil; time.Sleep(step) {
		if err := election.CheckHealth(0); err != nil && ctx.Err() == nil {
			log.Fatal(err)
		}
	}
}
