package tenure

import (
	"cmp"
	"context"
	"math/rand/v2"
)

// offer is the grant of a shard that is not claimed yet.
type offer struct {
	number int
	token  uint64
}

// place is the request with which a worker stays in its group. One goroutine uses it.
type place struct {
	client   *Client
	name, id string
	count    int
	options  LeaseOptions
	// joined is closed when the cluster has confirmed the place for the first time.
	joined              chan struct{}
	hasJoined, mayExist bool
	// known has the newest token that was offered for each number, because offers are repeated.
	known map[int]uint64
	// registration is set before the place is followed. Any goroutine may drop it.
	registration *registration
}

// follow sends each new offer to the channel, and repeats the request until ctx ends or the place is gone for good.
func (p *place) follow(ctx context.Context, offers chan<- offer) error {
	for {
		last, err := p.listen(ctx, offers)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case p.hasJoined && details(err).temporary():
			p.client.transport.warnings.warn("a worker cannot reach its group; retrying", err)
		case err != nil:
			return err
		default:
			if err := p.checkEnd(last); err != nil {
				return err
			}
			clear(p.known)
		}
		sleep(ctx, streamSpread/2+rand.N(streamSpread/2))
	}
}

// listen follows the request to its last message.
func (p *place) listen(ctx context.Context, offers chan<- offer) (last *message, err error) {
	stream := &call{path: p.client.path(p.name) + "/acquire", body: p.options.body(p.id), maxSilence: maxQueueSilence}
	stream.prepare = func() {
		if p.options.Reclaim && !p.hasJoined {
			p.client.keeper.noteReclaim(p.client.path(p.name), p.options.Holder)
		}
		stream.body["shards"], stream.body["reclaim"] = p.count, p.options.Reclaim && !p.hasJoined
	}
	stream.read = func(m *message) (bool, *Error) {
		p.mayExist = true
		if cmp.Or(m.Denied, m.Ended) != nil {
			last = m
			return true, nil
		} else if m.Queued == nil && m.Offered == nil {
			return false, errorf(OutcomeUnknown, "the response is neither a queue position nor an offer")
		}
		if !p.hasJoined {
			p.hasJoined = true
			close(p.joined)
		}
		if m.Offered != nil {
			p.pass(m.Offered.Shards, offers)
		}
		return false, nil
	}
	err = p.client.transport.run(ctx, stream)
	p.mayExist = p.mayExist || stream.inDoubt
	return last, err
}

func (p *place) pass(shards []wireLease, offers chan<- offer) {
	for _, shard := range shards {
		if shard.Number != nil && shard.Token > p.known[*shard.Number] {
			p.known[*shard.Number] = shard.Token
			offers <- offer{*shard.Number, shard.Token}
		}
	}
}

// checkEnd fails unless the request may be sent again after this last message.
func (p *place) checkEnd(last *message) error {
	if last.Denied != nil || last.Ended.Reason == "DETACHED" || last.Ended.Reason == "UNCLAIMED" {
		return nil
	}
	why := "the cluster removed it"
	if last.Ended.Reason == "RECLAIMED" {
		why = "another process has joined with this holder name"
	}
	failure := errorf(Refused, "%q is no longer in the group %s: %s", p.options.Holder, p.name, why)
	failure.Reason = last.Ended.Reason
	return failure
}

// giveUp ends the place, and none of its shards.
func (p *place) giveUp() error {
	if !p.mayExist {
		p.registration.drop()
		return nil
	}
	body := object{"holder": p.options.Holder, "requestId": p.id}
	_, err := p.client.withdraw(p.client.path(p.name), body, p.registration)
	return err
}
