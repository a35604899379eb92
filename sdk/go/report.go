package tenure

import (
	"cmp"
	"context"
	"net/url"
	"strconv"
	"time"
)

const (
	// maxLateness is the time after which a holder that notices its loss late counts as paused.
	maxLateness = time.Second
	// maxOpenReports limits the concurrent report-only releases of a client, because each takes a connection.
	maxOpenReports = 32
	// maxReportWait is the longest time that work which has panicked waits for its report.
	maxReportWait = 500 * time.Millisecond
	// reportRetryDelay is the pause between attempts to send a report without a release.
	reportRetryDelay = 500 * time.Millisecond
)

// holderReport tells the cluster with a release why the holder stopped. Its zero value is no report.
type holderReport struct {
	cause, message string
	// duration and stopTime are set only after a missed deadline.
	duration time.Duration
	stopTime time.Time
}

// header returns the value of the Tenure-Report header, or an empty string.
func (r holderReport) header() string {
	if r.cause == "" {
		return ""
	}
	fields := url.Values{"cause": {r.cause}}
	if r.message != "" {
		fields.Set("message", truncated(r.message))
	}
	if !r.stopTime.IsZero() {
		fields.Set("duration_ms", strconv.FormatInt(r.duration.Milliseconds(), 10))
		fields.Set("stop_time_ms", strconv.FormatInt(r.stopTime.UnixMilli(), 10))
	}
	return fields.Encode()
}

// json returns the report as a message of the API.
func (r holderReport) json() object {
	fields := object{"cause": r.cause}
	if r.message != "" {
		fields["message"] = truncated(r.message)
	}
	if !r.stopTime.IsZero() {
		fields["duration"] = strconv.FormatFloat(r.duration.Seconds(), 'f', 3, 64) + "s"
		fields["stopTime"] = r.stopTime.UTC().Format(time.RFC3339Nano)
	}
	return fields
}

// missedDeadline tells why no renewal succeeded in time, for how long, and when the holder stopped. sent is noTime if
// no renewal has begun. All SDKs implement this rule, and sdk-tests/reports.json has its cases.
func missedDeadline(due, sent, giveUp, at time.Duration) (cause string, duration, stopped time.Duration) {
	switch window := max(giveUp-due, 0); {
	case sent == noTime:
		return "PAUSED", max(at-due, 0), due
	case sent-due > window/2:
		return "PAUSED", sent - due, due
	case at-giveUp > min(maxLateness, window/4):
		return "PAUSED", at - giveUp, giveUp
	default:
		return "NO_RESPONSE", max(giveUp-sent, 0), giveUp
	}
}

// reportFacts has what the report of a hold is chosen from. The mutex of the hold guards it.
type reportFacts struct {
	// due and sent are the times at which the first unconfirmed renewal was due and began. sent may be noTime.
	due, sent time.Duration
	// lastReason is that of the last error that a replica has returned since the last renewal.
	lastReason string
	// missed is set when the hold is given up for lack of a renewal.
	missed holderReport
	// stopCause says why the term policy stopped the work. It outranks outcome, which says how the work ended.
	stopCause string
	outcome   holderReport
	// isUnreceived is set while the application has not received the grant.
	isUnreceived bool
	// isSelfReclaimed is set if this client has sent a request that reclaims the hold.
	isSelfReclaimed bool
	// isLeaving is set if the request to yield came from leaving a group, and not from the cluster.
	isLeaving bool
	// decided is nil until the report is decided.
	decided *holderReport
}

// stopCauses has the cause for each reason of the term policy that implies one.
var stopCauses = map[stopReason]string{stopYield: "YIELDED", stopUnhealthy: "UNHEALTHY", stopShutdown: "SHUTDOWN"}

// noteMissed notes that the hold is found at this time to have passed its give-up time.
func (f *reportFacts) noteMissed(giveUp, at time.Duration) {
	cause, duration, stopped := missedDeadline(f.due, f.sent, giveUp, at)
	f.missed = holderReport{cause: cause, duration: duration, stopTime: time.Now().Add(stopped - at)}
	if cause == "NO_RESPONSE" {
		f.missed.message = f.lastReason
	}
}

// note changes the facts of the report.
func (h *hold) note(change func(*reportFacts)) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	change(&h.facts)
}

// noteOutcome notes how the work ended. The first outcome stays.
func (h *hold) noteOutcome(cause, message string) {
	h.note(func(f *reportFacts) { f.outcome = cmp.Or(f.outcome, holderReport{cause: cause, message: message}) })
}

func (h *hold) setReceived(isReceived bool) {
	h.note(func(f *reportFacts) { f.isUnreceived = !isReceived })
}

func (l *Lease) reportHeader() string { return l.decideReport().header() }

// decideReport returns the report of a lease that has ended. The first call decides it.
func (l *Lease) decideReport() holderReport {
	lost := l.hold.loss()
	l.hold.mutex.Lock()
	defer l.hold.mutex.Unlock()
	if l.hold.facts.decided == nil {
		chosen := l.chooseReport(lost)
		l.hold.facts.decided = &chosen
	}
	return *l.hold.facts.decided
}

// chooseReport returns the first report that applies. The caller has the mutex of the hold.
func (l *Lease) chooseReport(lost *LostError) holderReport {
	switch f, result := &l.hold.facts, l.result.Load(); {
	case f.isUnreceived:
		return holderReport{}
	case lost != nil && lost.Reason == "PREEMPTED":
		return holderReport{cause: "YIELDED"}
	case lost != nil && lost.Reason == "RECLAIMED" && !f.isSelfReclaimed:
		return holderReport{cause: "REPLACED"}
	case lost != nil:
		return f.missed
	case f.stopCause != "":
		return holderReport{cause: f.stopCause}
	case f.outcome.cause == "FAILED":
		return f.outcome
	case result != nil && result.Failed:
		// The application's own message may contain secrets.
		return holderReport{cause: "FAILED", message: "error"}
	case f.outcome.cause == "SHUTDOWN" || l.client.open.Err() != nil:
		return holderReport{cause: "SHUTDOWN"}
	case l.hold.yieldAt != nil && !f.isLeaving:
		return holderReport{cause: "YIELDED"}
	default:
		return cmp.Or(f.outcome, holderReport{cause: "RELEASED"})
	}
}

// noteReclaim keeps the leases that this client is about to reclaim from reporting that another process replaced them.
func (k *keeper) noteReclaim(path, holder string) {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	for h, lease := range k.holds {
		if lease.path == path && lease.holder == holder {
			h.note(func(f *reportFacts) { f.isSelfReclaimed = true })
		}
	}
}

// apply takes the result of a renewal, and reports a replacement by another process.
func (l *Lease) apply(result renewResult, sent time.Duration) {
	// The application may close the client as soon as it hears of the loss, so the task is counted first.
	isReclaimed := result.Lost != nil && result.Lost.Reason == "RECLAIMED"
	isReplaced := isReclaimed && l.hold.remaining(now()) > 0 && l.client.beginTask()
	l.hold.apply(result, sent)
	if isReplaced {
		go l.sendReport()
	}
}

// sendReport releases a token that the cluster has ended, only to deliver its report. It makes one silent attempt,
// and ends the task that its caller has begun.
func (l *Lease) sendReport() {
	defer l.client.tasks.Done()
	release := &call{path: l.path + "/release", body: object{"token": l.token}, report: l.reportHeader()}
	if release.report != "" {
		l.client.attemptReport(context.Background(), l.client.transport.current(), release)
	}
}

// attemptReport makes one silent attempt, and tells whether a replica has accepted or rejected it.
func (c *Client) attemptReport(ctx context.Context, e *endpoint, report *call) bool {
	timeout := min(releaseGrace, c.transport.timeout)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case c.openReports <- struct{}{}:
		failure := c.transport.probe(ctx, e, report, timeout)
		<-c.openReports
		return failure == nil || !failure.temporary()
	case <-ctx.Done():
		return false
	}
}

// expireWithReport lets the lease of work that has panicked expire, and tells the cluster why. The application may be
// about to exit, so this waits for the response, but only for a small part of the time that the lease has left.
func (l *Lease) expireWithReport() {
	wait := min(maxReportWait, l.hold.remaining(now())/4)
	l.expire()
	chosen := l.decideReport()
	if chosen.cause == "" || l.releases.Load() > 0 || !l.client.beginTask() {
		return
	}
	ctx, cancel := context.WithTimeout(l.client.open, l.client.transport.timeout)
	go func() {
		defer l.client.tasks.Done()
		defer cancel()
		body := object{"token": l.token, "report": chosen.json()}
		if result := l.result.Load(); result != nil && result.Failed {
			body["result"] = result
		}
		report := &call{path: l.path + "/report", body: body}
		for failures := 0; ctx.Err() == nil; failures++ {
			endpoints := l.client.transport.list()
			if l.client.attemptReport(ctx, endpoints[failures%len(endpoints)], report) {
				return
			}
			sleep(ctx, reportRetryDelay)
		}
	}()
	sleep(ctx, wait)
}
