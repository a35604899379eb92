package main

// This file has the commands for shards and scheduled runs.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	tenure "tenure.dev/sdk/go"
)

type workFailed struct{}

func (workFailed) Error() string { return "the work fails, as the command asks" }

func (c command) work(_ context.Context, run *tenure.Lease) (err error) {
	if c.NextDue != 0 {
		err = run.SetNextDue(time.UnixMilli(c.NextDue))
	}
	switch {
	case c.Cancel:
		err = context.Canceled
	case c.Fail:
		err = fmt.Errorf("in the driver: %w", workFailed{})
	}
	return err
}

func (d *driver) results(ctx context.Context, name string, result answer) error {
	lease, err := d.client.Get(ctx, name)
	if err == nil {
		last := lease.Results.Last
		result["failures"], result["failed"] = lease.Results.Failures, last.Failed
		result["code"], result["message"] = last.Code, last.Message
	}
	return err
}

func (d *driver) group(waiting context.Context, c command, result answer) (err error) {
	name := cmp.Or(c.As, c.Name)
	switch group := d.groups[name]; {
	case c.Do == "join":
		if group, err = d.client.ShardGroup(context.Background(), c.Name, c.Count, c.options()); err == nil {
			d.groups[name] = group
		}
	case group == nil:
		err = fmt.Errorf("the driver has no group %q", name)
	case c.Do == "next_shard":
		err = d.nextShard(waiting, name, result)
	case c.Do == "leave":
		err = group.Leave()
	case c.Keep:
		err = group.CloseKeepingShards()
	default:
		err = group.Close()
	}
	return err
}

func (d *driver) nextShard(waiting context.Context, name string, result answer) error {
	result["number"], result["token"], result["ended"] = nil, nil, false
	for shard, err := range d.groups[name].Shards(waiting) {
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
	due, options := time.UnixMilli(c.Due), tenure.OnceOptions{LeaseOptions: c.options(), AtMostOnce: c.AtMostOnce}
	if c.Do == "run_once" {
		ran, err := d.client.RunOnce(ctx, c.Name, due, options, c.work)
		if result["ran"] = ran; !errors.Is(err, workFailed{}) && err != context.Canceled {
			return err
		}
		return nil
	}
	run, err := d.client.Once(ctx, c.Name, due, options)
	if result["token"] = nil; run != nil {
		d.leases[cmp.Or(c.As, c.Name)], result["token"] = run, run.Token()
	}
	return err
}
