package tenure

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func inMillis(d time.Duration) float64 { return float64(d.Round(time.Millisecond).Milliseconds()) }

// tracedClient is one client of a trace, and its present renewal.
type tracedClient struct {
	load      load
	endpoints []string
	race      race[string]
	schedule  schedule
	end       time.Duration
	// open has the numbers of the open attempts.
	open     []float64
	attempts float64
}

// play applies the event of a step, and returns the decisions that follow it.
func (c *tracedClient) play(step object) object {
	at := millis(step["at_ms"])
	if order, ok := step["endpoints"].(string); ok {
		c.endpoints = strings.Fields(order)
	}
	attempt := slices.IndexFunc(c.open, func(number float64) bool { return step["attempt"] == number })
	switch step["event"] {
	case "begin":
		c.schedule = newSchedule(at, millis(step["left_ms"]), millis(step["interval_ms"]), c.load)
		c.race, c.end, c.open, c.attempts = race[string]{}, millis(step["end_ms"]), nil, 0
	case "timer":
	case "failure":
		retryAfter := millis(step["retry_after_ms"])
		c.race.failed(at, c.schedule, attempt, step["connected"] == true, retryAfter, step["random"].(float64))
		c.open = slices.Delete(c.open, attempt, attempt+1)
	case "response":
		c.load = loadOfResponse(at, c.race.sent[attempt], c.schedule, step["overloaded"] == true)
		return object{"light": c.load.isLight()}
	default:
		panic(step["event"])
	}
	for sends := []string(nil); ; {
		next := c.race.step(at, c.schedule, c.end, c.endpoints)
		if next.send == nil && next.waitUntil == 0 {
			return object{"give_up": true}
		} else if next.send == nil {
			return object{"send": strings.Join(sends, " "), "wake_ms": inMillis(next.waitUntil)}
		}
		c.attempts++
		c.open, sends = append(c.open, c.attempts), append(sends, *next.send)
	}
}

func TestRenewalDecisionsAreThoseOfTheTraces(t *testing.T) {
	for _, c := range cases(t, "renewals.json", "traces") {
		t.Run(c["name"].(string), func(t *testing.T) {
			var client tracedClient
			for _, step := range objects(c["steps"]) {
				equal(t, []any{step["at_ms"], client.play(step)}, []any{step["at_ms"], step["then"]})
			}
		})
	}
}

func TestRenewalDelaysAreThoseOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "renewals.json", "renewal_delays") {
		jitter, random := c["jitter"].(float64), c["random"].(float64)
		delay := renewalDelay(millis(c["interval_ms"]), millis(c["granted_ms"]), jitter, random)
		equal(t, inMillis(delay), c["delay_ms"].(float64))
	}
	for _, c := range cases(t, "renewals.json", "postponements") {
		equal(t, postponed(millis(c["due_ms"]), millis(c["sent_ms"]), millis(c["end_ms"])), millis(c["then_ms"]))
	}
	for _, c := range cases(t, "renewals.json", "rejoin_delays") {
		delay := rejoinDelay(millis(c["duration_ms"]), int(c["failures"].(float64)), c["random"].(float64))
		equal(t, inMillis(delay), c["delay_ms"].(float64))
	}
}
