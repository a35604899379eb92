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

type app struct {
	fault      string
	duration   time.Duration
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

func (a *app) work(ctx context.Context, lease *tenure.Lease) error {
	elected := time.Now()
	if a.fault == "panic" {
		a.background.Add(1)
		go func() {
			defer a.background.Done()
			for ; time.Since(elected) < a.duration/4; time.Sleep(step) {
				fmt.Println("working", time.Now().UnixMicro(), lease.Token())
			}
		}()
		time.Sleep(100 * time.Millisecond)
		panic("the work has failed")
	}
	for held := lease.Context(); ; {
		now := time.Now()
		// The lease is asked last, because its answer also updates the contexts.
		isWanted := ctx.Err() == nil || isOpen(ctx.Done()) || context.Cause(ctx) == nil
		if isWanted || held.Err() == nil || isOpen(lease.Lost()) || lease.Err() == nil || lease.Remaining() > 0 {
			fmt.Println("working", now.UnixMicro(), lease.Token())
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
		time.Sleep(a.duration / 2)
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

func main() {
	if len(os.Args) < 6 {
		log.Fatal("usage: election-app URLS NAME HOLDER DURATION_MS FAULT [released]")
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
	options := tenure.LeaseOptions{Holder: os.Args[3], Duration: duration}
	defer a.background.Wait()
	defer client.Close()
	if option := reflect.ValueOf(&options).Elem().FieldByName("ExpireOnPanic"); option.IsValid() {
		option.SetBool(len(os.Args) == 6)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if a.fault != "observe" {
		fmt.Println("campaigning")
	} else if err := observe(ctx, client.Election(os.Args[2], options), len(os.Args) > 6); ctx.Err() == nil {
		log.Fatal(err)
	}
	for election := client.Election(os.Args[2], options); ctx.Err() == nil; {
		if err := election.Run(ctx, a.work); ctx.Err() == nil && !errors.As(err, new(*tenure.LostError)) {
			log.Fatal(err)
		}
	}
	fmt.Println("shut down")
}
