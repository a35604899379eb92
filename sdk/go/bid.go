package tenure

import (
	"math"
	"time"
)

// AtOnce is a PreemptAfter or a Drain of no time at all, because 0 leaves these options unset.
const AtOnce time.Duration = math.MinInt64

// maxDelay is the longest PreemptAfter or Drain.
const maxDelay = 24 * time.Hour

func (o LeaseOptions) hasShare() bool { return o.Limit != 0 || o.Shared }

func (o LeaseOptions) checkShare() error {
	switch {
	case o.Limit < 0 || int64(o.Limit) > math.MaxUint32:
		return errorf(Misuse, "Limit is %d, but must be from 1 to %d", o.Limit, uint32(math.MaxUint32))
	case o.Limit != 0 && o.Shared:
		return errorf(Misuse, "Shared and Limit exclude each other, because readers have no limit: leave one out")
	case o.Weight != 0 && o.Limit == 0:
		return errorf(Misuse, "Weight requires Limit: set Limit, or leave Weight out")
	case o.Weight < 0 || o.Weight > o.Limit:
		return errorf(Misuse, "Weight is %d, but must be from 1 to Limit, which is %d", o.Weight, o.Limit)
	case o.hasShare() && o.Reclaim:
		return errorf(Misuse, "Reclaim excludes Limit and Shared, because a name may hold several subleases")
	}
	return nil
}

func checkDelay(option string, delay time.Duration) error {
	if delay != 0 && delay != AtOnce && (delay < time.Millisecond || delay > maxDelay) {
		return errorf(Misuse, "%s is %v, but must be from 1ms to 24h, or AtOnce", option, delay)
	}
	return nil
}

func setDelay(body object, field string, delay time.Duration) {
	if delay != 0 {
		body[field] = seconds(max(delay, 0)).String()
	}
}

// bid returns the fields with which a request shares a lease and competes for it.
func (o LeaseOptions) bid() object {
	fields := object{}
	if o.hasShare() {
		fields["share"] = object{"limit": o.Limit, "weight": max(o.Weight, 1)}
	}
	if o.Priority != 0 {
		fields["priority"] = o.Priority
	}
	setDelay(fields, "preemptAfter", o.PreemptAfter)
	setDelay(fields, "drain", o.Drain)
	return fields
}
