package main

// This file has the commands for elections.

import (
	"cmp"
	"context"
	"fmt"

	tenure "tenure.dev/sdk/go"
)

// keptTerm is a term whose work ignores its cancellation, and returns at the shutdown.
type keptTerm struct {
	*tenure.Term
	cancelled <-chan struct{}
	shutDown  context.CancelFunc
	// ended gets the result of RunUntil.
	ended <-chan error
}

func (d *driver) campaign(c command, result answer) error {
	shutdown, shutDown := context.WithCancel(context.Background())
	election, elected, ended := d.client.Election(c.Name, c.options()), make(chan *keptTerm, 1), make(chan error, 1)
	go func() {
		defer shutDown()
		ended <- election.RunUntil(shutdown, func(ctx context.Context, term *tenure.Term) error {
			elected <- &keptTerm{term, ctx.Done(), shutDown, ended}
			<-shutdown.Done()
			return nil
		})
	}()
	select {
	case term := <-elected:
		d.terms[cmp.Or(c.As, c.Name)], result["token"] = term, term.Token()
		return nil
	case err := <-ended:
		return cmp.Or(err, tenure.ErrClosed)
	}
}

func (term *keptTerm) use(waiting context.Context, c command, result answer) error {
	switch c.Do {
	case "held":
		result["held"] = term.IsLeader()
	case "yielding":
		result["requested"] = isClosed(waiting, term.cancelled)
	case "release":
		term.shutDown()
		return <-term.ended
	default:
		return fmt.Errorf("the driver cannot do %q with a term", c.Do)
	}
	return nil
}

func (d *driver) lead(ctx context.Context, c command) error {
	terms := 0
	return d.client.Election(c.Name, c.options()).RunUntil(ctx, func(ctx context.Context, _ *tenure.Term) error {
		if terms++; terms > 1 {
			return nil
		} else if <-ctx.Done(); c.Fail {
			return workFailed{}
		}
		return nil
	})
}

func (d *driver) leadOnce(ctx context.Context, c command) error {
	ctx, shutDown := context.WithCancel(ctx)
	defer shutDown()
	return d.client.Election(c.Name, c.options()).RunUntil(ctx, func(ctx context.Context, _ *tenure.Term) error {
		if c.UntilStopped {
			<-ctx.Done()
		}
		shutDown()
		return nil
	})
}
