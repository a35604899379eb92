//go:build !unix

package descriptors

// Limit returns 0, because the limit of this process is unknown.
func Limit() uint64 { return 0 }
