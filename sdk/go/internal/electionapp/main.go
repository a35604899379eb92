// Electionapp is the application of the election matrix. sdk-tests/README.md describes its arguments and its log.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	tenure "tenure.dev/sdk/go"
)

var step = 10 * time.Millisecond

// runUntil runs the election with the new call. It is nil in a build with an SDK that lacks that call.
var runUntil func(ctx context.Context, a *app, election *tenure.Election) error

// sendHeartbeats runs a heartbeat until ctx ends. It is nil in the same builds as runUntil.
var sendHeartbeats func(ctx context.Context, client *tenure.Client, node string, duration time.Duration) error

type app struct {
	fault    string
	options  tenure.LeaseOptions
	duration time.Duration
	// slowStop is the time that the work takes to return in the fault slow-stop.
	slowStop   time.Duration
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

func (a *app) olderWork(ctx context.Context, lease *tenure.Lease) error {
	held := lease.Context()
	return a.work(ctx, lease.Token(), func() bool {
		return held.Err() == nil || isOpen(lease.Lost()) || lease.Err() == nil || lease.Remaining() > 0
	})
}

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
		time.Sleep(a.slowStop)
	}
	return nil
}

// observe uses reflection for the method that the SDK of an earlier release lacks.
func observe(ctx context.Context, election *tenure.Election, isReleased bool) error {
	fmt.Println("observing")
	method := reflect.ValueOf(election).MethodByName("ObserveStates")
	if isReleased || !method.IsValid() {
		for leader, err := range election.Observe(ctx) {
			if err != nil {
				return err
			}
			fmt.Println("sees", time.Now().UnixMicro(), leader.Token)
		}
		return nil
	}
	for state, err := range method.Call([]reflect.Value{reflect.ValueOf(ctx)})[0].Seq2() {
		if !err.IsNil() {
			return err.Interface().(error)
		} else if state.FieldByName("Current").Bool() {
			fmt.Println("sees", time.Now().UnixMicro(), state.FieldByName("Token").Uint())
		} else {
			fmt.Println("unknown", time.Now().UnixMicro())
		}
	}
	return nil
}

// reportGuard prints each change of Guarded in the status. It uses reflection, because earlier releases lack both.
func reportGuard(election *tenure.Election) {
	status := reflect.ValueOf(election).MethodByName("Status")
	for shown := false; status.IsValid(); time.Sleep(10 * time.Millisecond) {
		if guarded := status.Call(nil)[0].FieldByName("Guarded"); guarded.IsValid() && guarded.Bool() != shown {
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
	calls := strings.Join(os.Args[min(6, len(os.Args)):], " ")
	if len(os.Args) < 6 || calls != "" && calls != "older" && calls != "released" {
		log.Fatal("usage: election-app URLS NAME HOLDER DURATION_MS FAULT [older|released]")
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
	a := &app{fault: os.Args[5], duration: duration, slowStop: duration / 2}
	options := tenure.LeaseOptions{Holder: os.Args[3]}
	if duration != 15*time.Second {
		options.Duration = duration
	}
	if option := reflect.ValueOf(&options).Elem().FieldByName("ExpireOnPanic"); option.IsValid() {
		option.SetBool(calls == "older")
	}
	a.options = options
	if err := a.run(client, client.Election(os.Args[2], options), calls); err != nil {
		log.Fatal(err)
	}
	fmt.Println("shut down")
}

func (a *app) run(client *tenure.Client, election *tenure.Election, calls string) error {
	defer a.background.Wait()
	defer client.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if a.fault == "observe" {
		if err := observe(ctx, election, calls == "released"); ctx.Err() == nil {
			return err
		}
		return nil
	}
	if a.fault == "heartbeat" && sendHeartbeats == nil {
		return errors.New("this SDK has no heartbeats")
	} else if a.fault == "heartbeat" {
		return sendHeartbeats(ctx, client, os.Args[2], a.duration)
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
	if calls == "" && runUntil == nil {
		return errors.New("this SDK has no RunUntil: add the argument older or released")
	} else if calls == "" {
		return runUntil(ctx, a, election)
	}
	for ctx.Err() == nil {
		err := election.Run(ctx, a.olderWork)
		if errors.Is(err, tenure.ErrClosed) {
			break
		} else if ctx.Err() == nil && !errors.As(err, new(*tenure.LostError)) {
			return fmt.Errorf("the election has ended: %v", err)
		}
	}
	return nil
}
