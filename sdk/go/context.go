package tenure

import "context"

// checkedContext brings a context up to date before each query. The timer that would end it is late after a pause.
type checkedContext struct {
	context.Context
	check func()
}

func (c *checkedContext) Done() <-chan struct{} {
	c.check()
	return c.Context.Done()
}

func (c *checkedContext) Err() error {
	c.check()
	return c.Context.Err()
}

// Value checks too, because context.Cause calls nothing else in Go 1.24.
func (c *checkedContext) Value(key any) any {
	c.check()
	return c.Context.Value(key)
}

// workContext returns a context that ends with ctx, with the hold, and when the holder is asked to yield.
func (l *Lease) workContext(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	check := func() {
		if cause := l.stepDown(); cause != nil {
			cancel(cause)
		}
	}
	stop := context.AfterFunc(l.hold.wanted, check)
	return &checkedContext{ctx, check}, func() { stop(); cancel(nil) }
}
