package tenure

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"
)

const (
	escapedPrefix = "x--"
	maxNameBytes  = 253
)

var validName = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$`)

// SafeName returns a valid lease name for any text or bytes, such as a path. Different inputs get different names, and
// all SDKs make the same ones. A valid name stays as it is, unless it begins with "x--".
func SafeName(input string) string {
	if len(input) <= maxNameBytes && validName.MatchString(input) && !strings.HasPrefix(input, escapedPrefix) {
		return input
	}
	name := []byte(escapedPrefix)
	for _, b := range []byte(input[:min(len(input), maxNameBytes)]) {
		if 'a' <= b && b <= 'z' || '0' <= b && b <= '9' {
			name = append(name, b)
		} else {
			name = fmt.Appendf(name, "-%02x", b)
		}
	}
	if input == "" || len(name) > maxNameBytes {
		return fmt.Sprintf("%ssha256.%x", escapedPrefix, sha256.Sum256([]byte(input)))
	}
	return string(name)
}
