// Electionapp is the application of the election matrix. sdk-tests/README.md describes its arguments and its log.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	tenure "tenure.dev/sdk/go"
)

var step = 10 * time.Millisecond

type app struct {
	fault      string
	options    tenure.LeaseOptions
	duration   time.Duration
	fillHeap   sync.Once
	background sync.WaitGroup
}

func isOpen(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return false
	default:
		return true
	}
}

func printWorking(token uint64) { fmt.Println("working", time.Now().UnixMicro(), token) }

// work leads for one term. isLeader calls all leadership checks other than those of ctx.
func (a *app) work(ctx context.Context, token uint64, isLeader func() bool) error {
	elected := time.Now()
	switch a.fault {
	case "close":
		a.workInLongSteps(ctx, token)
		return nil
	case "full-heap":
		a.workUntilNotified(ctx.Done(), token)
		return nil
	case "stuck":
		workForEver(token, isLeader)
	case "panic":
		a.background.Add(1)
		go func() {
			defer a.background.Done()
			for ; time.Since(elected) < a.duration/4; time.Sleep(step) {
				printWorking(token)
			}
		}()
		time.Sleep(100 * time.Millisecond)
		panic("the work has failed")
	}
	for {
		now := time.Now()
		// The lease is asked last, because its answer also updates the contexts.
		isWanted := ctx.Err() == nil || isOpen(ctx.Done()) || context.Cause(ctx) == nil
		if isWanted || isLeader() {
			fmt.Println("working", now.UnixMicro(), token)
		}
		if !isWanted {
			break
		}
		if a.fault == "block" && now.Sub(elected) > 300*time.Millisecond {
			for time.Since(now) < step {
			}
		} else {
			time.Sleep(step)
		}
	}
	if a.fault == "slow-stop" {
		fmt.Println("stopping")
		time.Sleep(a.duration / 4)
	}
	return nil
}

func observe(ctx context.Context, election *tenure.Election) error {
	fmt.Println("observing")
	for state, err := range election.ObserveStates(ctx) {
		if err != nil {
			return err
		} else if state.Current {
			fmt.Println("sees", time.Now().UnixMicro(), state.Token)
		} else {
			fmt.Println("unknown", time.Now().UnixMicro())
		}
	}
	return nil
}

// reportGuard prints each change of Guarded in the status.
func reportGuard(election *tenure.Election) {
	for shown := false; ; time.Sleep(10 * time.Millisecond) {
		if election.Status().Guarded != shown {
			shown = !shown
			fmt.Println(map[bool]string{true: "guarded", false: "unguarded"}[shown])
		}
	}
}

// lock works under a plain lock until ctx ends, and acquires it again after each loss.
func (a *app) lock(ctx context.Context, client *tenure.Client, name string) error {
	for ctx.Err() == nil {
		lease, err := client.Acquire(ctx, name, a.options)
		if err != nil && ctx.Err() == nil {
			return err
		} else if err != nil {
			break
		}
		for at := time.Now(); ctx.Err() == nil && lease.Err() == nil; at = time.Now() {
			fmt.Println("working", at.UnixMicro(), lease.Token())
			time.Sleep(step)
		}
		if err := lease.Release(ctx); err != nil {
			log.Print(err)
		}
	}
	return nil
}

func main() {
	if len(os.Args) != 6 {
		log.Fatal("usage: election-app URLS NAME HOLDER DURATION_MS FAULT")
	}
	// With one processor, blocking work competes with the SDK's own goroutines.
	runtime.GOMAXPROCS(1)
	duration, err := time.ParseDuration(os.Args[4] + "ms")
	if err != nil {
		log.Fatal(err)
	}
	if given := os.Getenv("ELECTION_STEP_MS"); given != "" {
		if step, err = time.ParseDuration(given + "ms"); err != nil {
			log.Fatal(err)
		}
	}
	client, err := tenure.New(tenure.Config{URLs: strings.Split(os.Args[1], ",")})
	if err != nil {
		log.Fatal(err)
	}
	a := &app{fault: os.Args[5], duration: duration}
	options := tenure.LeaseOptions{Holder: os.Args[3]}
	if duration != 15*time.Second {
		options.Duration = duration
	}
	a.options = options
	if err := a.run(client, client.Election(os.Args[2], options)); err != nil {
		log.Fatal(err)
	}
	fmt.Println("shut down")
}

func (a *app) run(client *tenure.Client, election *tenure.Election) error {
	defer a.background.Wait()
	defer client.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if a.fault == "observe" {
		if err := observe(ctx, election); ctx.Err() == nil {
			return err
		}
		return nil
	}
	if a.fault == "heartbeat" {
		return beatUntilShutdown(ctx, client, os.Args[2], a.duration)
	}
	if a.fault == "close" {
		a.background.Add(1)
		context.AfterFunc(ctx, func() {
			defer a.background.Done()
			if err := client.Close(); err != nil {
				log.Print(err)
			}
		})
		ctx = context.Background()
	}
	fmt.Println("campaigning")
	if a.fault == "lock" {
		return a.lock(ctx, client, os.Args[2])
	} else if os.Getenv("TENURE_GUARD") != "" {
		go reportGuard(election)
	}
	return leadUntilShutdown(ctx, a, election)
}
