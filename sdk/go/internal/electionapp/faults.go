package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"syscall"
	"time"
)

// heapLimit is the limit of all writable private memory of the process.
const heapLimit = 200 << 20

// workInLongSteps checks its context only before each step.
func (a *app) workInLongSteps(ctx context.Context, token uint64) {
	for ctx.Err() == nil {
		for begun := time.Now(); time.Since(begun) < a.duration/5; time.Sleep(step) {
			printWorking(token)
		}
	}
}

// workUntilNotified never reads the clock checks.
func (a *app) workUntilNotified(cancelled <-chan struct{}, token uint64) {
	a.fillHeap.Do(func() { time.AfterFunc(time.Second, exhaustMemory) })
	for ; isOpen(cancelled); time.Sleep(step) {
		printWorking(token)
	}
}

// exhaustMemory allocates until the runtime ends the process.
func exhaustMemory() {
	for resource, limit := range map[int]uint64{syscall.RLIMIT_CORE: 0, syscall.RLIMIT_DATA: heapLimit} {
		if err := syscall.Setrlimit(resource, &syscall.Rlimit{Cur: limit, Max: limit}); err != nil {
			log.Fatal(err)
		}
	}
	const blockSize = 1 << 20
	var blocks [][]byte
	for range heapLimit / blockSize {
		blocks = append(blocks, make([]byte, blockSize))
	}
	fmt.Fprintln(os.Stderr, "the kernel does not enforce the memory limit:", len(blocks), "blocks are allocated")
	os.Exit(1)
}

func workForEver(token uint64, isLeader func() bool) {
	for ; ; time.Sleep(step) {
		if now := time.Now(); isLeader() {
			fmt.Println("working", now.UnixMicro(), token)
		}
	}
}
