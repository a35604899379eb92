package tenure

import (
	"encoding/hex"
	"encoding/json"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

func cases(t *testing.T, file, list string) []object {
	var all object
	check(json.Unmarshal(must(os.ReadFile("../../sdk-tests/"+file)), &all))
	equal(t, len(objects(all[list])) > 0, true)
	return objects(all[list])
}

func objects(list any) (all []object) {
	for _, each := range list.([]any) {
		all = append(all, each.(object))
	}
	return all
}

func micros(number any) time.Duration { return time.Duration(number.(float64)) * time.Microsecond }
func millis(number any) time.Duration { return 1000 * micros(number) }

func TestSafeNamesAreThoseOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "safe-names.json", "cases") {
		equal(t, SafeName(string(must(hex.DecodeString(c["hex"].(string))))), c["name"].(string))
	}
}

func TestDeadlinesAreThoseOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "deadlines.json", "terms") {
		terms := newTerms(millis(c["duration_ms"]), 0)
		equal(t, safeDuration(millis(c["duration_ms"])), micros(c["safe_us"]))
		equal(t, terms.stopBefore.Truncate(time.Microsecond), micros(c["stop_before_us"]))
		equal(t, terms.renewEvery.Truncate(time.Microsecond), micros(c["renew_every_us"]))
	}
	for _, c := range cases(t, "deadlines.json", "holds") {
		t.Run(c["name"].(string), func(t *testing.T) {
			h := newHold(terms{stopBefore: micros(c["stop_before_us"])}, 0, millis(c["duration_ms"]))
			for _, step := range objects(c["steps"]) {
				if renewed, ok := step["renewed"].(object); ok {
					h.renewed(micros(step["at_us"]), micros(renewed["sent_us"]), millis(renewed["duration_ms"]))
				}
				if step["lost"] == true {
					h.end("REVOKED")
				}
				equal(t, h.remaining(micros(step["at_us"])), micros(step["remaining_us"]))
			}
		})
	}
}

func TestGrantsThatNeedNoClaimFirstAreThoseOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "claims.json", "cases") {
		terms := terms{stopBefore: micros(c["stop_before_us"])}
		h := unclaimedHold(terms, millis(c["duration_ms"]), millis(c["valid_for_ms"]), 0, micros(c["elapsed_us"]))
		equal(t, []any{c["name"], h != nil}, []any{c["name"], c["acts"]})
	}
}

func TestRequestIdsCountUpAndEndAtRandom(t *testing.T) {
	one, next := strings.Split(numberedID(), "/"), strings.Split(numberedID(), "/")
	equal(t, []any{len(one), one[0], one[1], one[3] == next[3]}, []any{4, "tenure.dev", next[1], false})
	equal(t, must(strconv.Atoi(next[2])) > must(strconv.Atoi(one[2])), true)
}

func TestKindsOfErrorsAreThoseOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "retries.json", "cases") {
		var details []object
		if c["reason"] != nil {
			details = append(details, object{"domain": "tenure.dev", "reason": c["reason"]})
		}
		if c["retry_after_ms"] != nil {
			details = append(details, object{"retryDelay": seconds(millis(c["retry_after_ms"])).String()})
		}
		body := must(json.Marshal(object{"status": c["status"], "details": details}))
		if kind := parseError(int(c["http"].(float64)), body, false).Kind; string(kind) != c["class"] {
			t.Errorf("got %s for %v", kind, c)
		}
	}
}

func TestBatchesAreThoseOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "batching.json", "cases") {
		var holds []*hold
		for _, group := range objects(c["holds"]) {
			for range int(group["count"].(float64)) {
				h := newHold(terms{renewEvery: millis(group["renew_every_ms"])}, 0, 0)
				if h.deadline, h.due = millis(group["remaining_ms"]), unanswered; group["due_in_ms"] != nil {
					h.due = millis(group["due_in_ms"])
				}
				holds = append(holds, h)
			}
		}
		sizes := []any{}
		for _, batch := range batches(holds, 0) {
			sizes = append(sizes, float64(len(batch)))
		}
		equal(t, sizes, c["messages"].([]any))
	}
}
