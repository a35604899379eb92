package main

// This file has the commands for shards and scheduled runs.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	tenure "tenure.dev/sdk/go"
)

type workFailed struct{}

func (workFailed) Error() string { return "the work fails, as the command asks" }

func (c command) work(_ context.Context, run *tenure.Lease) (err error) {
	if c.NextDue != 0 {
		err, _ = call(run, "SetNextDue", time.UnixMilli(c.NextDue))[0].(error)
	}
	switch {
	case c.Cancel:
		err = context.Canceled
	case c.Fail:
		err = fmt.Errorf("in the driver: %w", workFailed{})
	}
	return err
}

func (d *driver) leadOnce(ctx context.Context, c command) error {
	err := d.client.Election(c.Name, c.options()).Run(ctx, func(ctx context.Context, lease *tenure.Lease) error {
		if c.UntilStopped {
			<-ctx.Done()
		}
		return c.work(ctx, lease)
	})
	if errors.Is(err, workFailed{}) || errors.As(err, new(*tenure.LostError)) {
		return nil
	}
	return err
}

func (d *driver) results(ctx context.Context, name string, result answer) error {
	lease, err := d.client.Get(ctx, name)
	if err == nil {
		results := get(lease, "Results")
		last := get(results, "Last")
		result["failures"], result["failed"] = get(results, "Failures"), get(last, "Failed")
		result["code"], result["message"] = get(last, "Code"), get(last, "Message")
	}
	return err
}

func (d *driver) group(waiting context.Context, c command, result answer) (err error) {
	name := cmp.Or(c.As, c.Name)
	switch group := d.groups[name]; {
	case c.Do == "join":
		results := call(d.client, "ShardGroup", context.Background(), c.Name, c.Count, c.options())
		if err, _ = results[1].(error); err == nil {
			d.groups[name] = results[0]
		}
	case group == nil:
		err = fmt.Errorf("the driver has no group %q", name)
	case c.Do == "next_shard":
		err = d.nextShard(waiting, name, result)
	case c.Do == "leave":
		err, _ = call(group, "Leave")[0].(error)
	case c.Keep:
		err, _ = call(group, "CloseKeepingShards")[0].(error)
	default:
		err, _ = call(group, "Close")[0].(error)
	}
	return err
}

func (d *driver) nextShard(waiting context.Context, name string, result answer) error {
	result["number"], result["token"], result["ended"] = nil, nil, false
	for shard, err := range call(d.groups[name], "Shards", waiting)[0].(iter.Seq2[*tenure.Lease, error]) {
		if err == nil {
			d.leases[fmt.Sprintf("%s:%d", name, number(shard))] = shard
			result["number"], result["token"] = number(shard), shard.Token()
		} else if err == context.DeadlineExceeded {
			return nil
		}
		return err
	}
	result["ended"] = true
	return nil
}

func (d *driver) once(ctx context.Context, c command, result answer) error {
	due, options := time.UnixMilli(c.Due), fields{"LeaseOptions": c.options(), "AtMostOnce": c.AtMostOnce}
	if c.Do == "run_once" {
		results := call(d.client, "RunOnce", ctx, c.Name, due, options, c.work)
		result["ran"] = results[0]
		if err, _ := results[1].(error); !errors.Is(err, workFailed{}) && err != context.Canceled {
			return err
		}
		return nil
	}
	results := call(d.client, "Once", ctx, c.Name, due, options)
	result["token"] = nil
	if run := results[0].(*tenure.Lease); run != nil {
		d.leases[cmp.Or(c.As, c.Name)], result["token"] = run, run.Token()
	}
	err, _ := results[1].(error)
	return err
}
