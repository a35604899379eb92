package tenure

import (
	"fmt"
	"runtime/debug"
)

// callResult tells how a function of the application has ended.
type callResult struct {
	err error
	// isFatal is set after a panic or runtime.Goexit. The error then has the value and the stack.
	isFatal bool
}

// goGuarded calls a function on a new goroutine, where its panic cannot end the process. The channel gets one result.
func goGuarded(function func() error) <-chan callResult {
	results := make(chan callResult, 1)
	go func() {
		result := callResult{isFatal: true}
		defer func() {
			if value := recover(); value != nil {
				result.err = fmt.Errorf("panic: %v\n\n%s", value, debug.Stack())
			} else if result.isFatal {
				result.err = fmt.Errorf("runtime.Goexit was called\n\n%s", debug.Stack())
			}
			results <- result
		}()
		result = callResult{err: function()}
	}()
	return results
}
