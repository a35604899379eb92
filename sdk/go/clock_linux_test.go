package tenure

import (
	"syscall"
	"testing"
	"time"
)

// kernel has the readings of clocks by their numbers in linux/time.h.
type kernel map[uintptr]time.Duration

func (k kernel) gettime(id uintptr) (time.Duration, syscall.Errno) {
	if reading, ok := k[id]; ok {
		return reading, 0
	}
	return 0, syscall.EINVAL
}

func TestTimeIsThatOfTheVectors(t *testing.T) {
	for _, c := range cases(t, "clocks.json", "cases") {
		t.Run(c["name"].(string), func(t *testing.T) {
			clocks := kernel{4: 1 << 40, 7: 1 << 50}
			clock := linuxClock(clocks.gettime)
			pass := func(steps any) time.Duration {
				for _, step := range objects(steps) {
					clocks[4] += millis(step["awake_ms"])
					clocks[7] += millis(step["counting_ms"])
					clock.read()
				}
				return clock.read()
			}
			sent := pass(c["before"])
			equal(t, pass(c["after"])-sent, millis(c["elapsed_ms"]))
		})
	}
}

func TestPausesBetweenTheTwoClocksCountOnce(t *testing.T) {
	var truth time.Duration
	readings := 0
	clock := linuxClock(func(uintptr) (time.Duration, syscall.Errno) {
		if readings++; readings%5 == 0 {
			truth += time.Millisecond
		}
		return truth, 0
	})
	for range 1000 {
		reading := clock.read()
		equal(t, reading, truth)
	}
}

func TestTimePassesWithoutAnUnslewedClock(t *testing.T) {
	clocks := kernel{7: time.Hour}
	clock := linuxClock(clocks.gettime)
	begun := clock.read()
	clocks[7] += time.Second
	equal(t, clock.read()-begun, time.Second)
}
