package tenure

import (
	"net/netip"
	"strings"
	"testing"
)

func TestStandbyDecisionsAreThoseOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "standby.json", "direct") {
		var known []netip.Addr
		for _, address := range objects(c["addresses"]) {
			known = append(known, netip.MustParseAddr(address["ip"].(string)))
		}
		equal(t, isDirect(c["announced"].(string), known, int(c["port"].(float64))), c["direct"] == true)
	}
	for _, c := range cases(t, "standby.json", "next") {
		equal(t, nextStandby(strings.Fields(c["others"].(string)), c["failed"].(string)), c["next"].(string))
	}
	for _, c := range cases(t, "standby.json", "backoff") {
		equal(t, float64(standbyBackoff(int(c["rejections"].(float64)))), c["factor"].(float64))
	}
	for _, c := range cases(t, "standby.json", "caps") {
		equal(t, standbyCap(uint64(c["descriptors"].(float64))), int64(c["cap"].(float64)))
	}
}
