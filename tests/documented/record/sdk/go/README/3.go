package main

import (
	"context"
	"testing"
	"time"

	tenure "tenure.dev/sdk/go"
	"tenure.dev/sdk/go/tenuretest"
)

func TestFailover(t *testing.T) {
	server := tenuretest.Start(t)
	start := func() (*tenure.Election, context.CancelFunc) {
		election := server.Client().Election("scheduler", tenure.LeaseOptions{})
		ctx, shutDown := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { result <- election.RunUntil(ctx, work) }()
		t.Cleanup(func() {
			if err := <-result; err != nil {
				t.Error(err)
			}
		})
		return election, shutDown
	}
	awaitLeader := func(election *tenure.Election) {
		for deadline := time.Now().Add(30 * time.Second); !election.IsLeader(); time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("the candidate does not lead: %+v", election.Status())
			}
		}
	}

	first, shutDownFirst := start()
	awaitLeader(first)
	second, _ := start()
	shutDownFirst()
	awaitLeader(second)
	if first.IsLeader() {
		t.Fatal("both candidates lead")
	}
}
