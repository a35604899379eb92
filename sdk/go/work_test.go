package tenure

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"
)

func TestTheErrorOfARunAfterItsLossIsThatLoss(t *testing.T) {
	t.Parallel()
	client, options := connect(t), OnceOptions{LeaseOptions: long}
	work := func(ctx context.Context, run *Lease) error {
		must(client.Revoke(ctx, "lost-run", run.Token()))
		equal(t, run.Publish(t.Context(), nil), run.Err())
		return os.ErrClosed
	}
	err := failure(client.RunOnce(t.Context(), "lost-run", time.Unix(1, 0), options, work))
	var lost *LostError
	equal(t, errors.As(err, &lost) && lost.Reason == "REVOKED" && errors.Is(err, os.ErrClosed), true)
}
