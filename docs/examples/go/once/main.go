// Makes the report of today, unless another machine has made it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"time"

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

	// All machines name the same due time, which usually comes from your scheduler.
	due := time.Now().Truncate(24 * time.Hour)
	report := func(ctx context.Context, run *tenure.Lease) error {
		// The job is overdue if nobody makes that run.
		if err := run.SetNextDue(due.Add(24 * time.Hour)); err != nil {
			return err
		}
		fmt.Println("reporting with token", run.Token())
		rows := 42
		run.SetResult(tenure.HoldResult{Failed: rows == 0, Message: fmt.Sprint(rows, " rows")})
		return nil // This completes the run.
	}
	ran, err := client.RunOnce(ctx, "daily-report", due, tenure.OnceOptions{}, report)
	if err != nil {
		log.Fatal(err)
	}
	if !ran {
		fmt.Println("the report is done already")
	}
}
