package dev.tenure;

import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.ReentrantLock;

/** A hold of this process. It is renewed in the background until it is released or lost. Threads may share it. */
public final class Lease implements AutoCloseable {
    /** The time for which a release goes on after an interrupt. */
    static final long RELEASE_GRACE = 3 * Clock.SECOND;
    private static final long LOST_RELEASE_TIMEOUT = Clock.SECOND;
    /** The bound of the repeats of a release. It is long, because holds outlast an outage of the cluster. */
    private static final long MAX_ABANDONED_TIME = 3600 * Clock.SECOND;
    private static final long ABANDONED_RETRY_DELAY = 250 * Clock.MILLISECOND;

    /** The thread that has acquired the lease. */
    final Thread acquirer = Thread.currentThread();
    final Hold hold;
    /** True if the grant has shown failures in a row. */
    volatile boolean followsFailure;
    /** The work callback that runs or ran under this lease, or null. */
    volatile RunningWork work;
    /** The source of that work's interrupts, or null. */
    volatile Interrupter interrupter;
    volatile boolean isLossLogged;
    volatile String successorAtClose = "";
    private final Acquire request;
    private final AtomicInteger releasesPrepared = new AtomicInteger();
    private volatile boolean isReleaseConfirmed;
    /** True once the program has been told of the loss. */
    private volatile boolean isLossKnown;
    /** True if only the response to the release has shown a loss. */
    private volatile boolean hadEndedBeforeRelease;
    /** The time at which the first release was prepared. */
    private volatile long releaseBegun;
    private final Client client;
    private final String name;
    private final String holder;
    private final OptionalInt number;
    private final Instant dueTime;
    /** The shards of the group, or null if the lease is no shard. */
    private final ShardSet shards;
    private final boolean releaseOnError;
    /** True if failed work may have left threads running, so that closing must not release. */
    private volatile boolean mustExpire;
    private volatile boolean completed;
    private volatile HoldResult result;
    private volatile Instant nextDue;
    /** The lock that makes newer data wait for the answer to older data. */
    private final ReentrantLock publishing = new ReentrantLock(true);
    /** The number of the newest data, by which the cluster ignores late attempts. */
    private long dataSequence;
    /** The newest publication, which ends with the hold, or null. */
    private volatile Call publication;
    private volatile boolean isAbandoned;
    private final Notice<LeaseLostException> lossNotice;
    private final Notice<Void> yieldNotice;

    Lease(Acquire request, OptionalInt number, Hold hold, ShardSet shards) {
        this.request = request;
        client = request.client();
        name = request.name();
        holder = request.holder();
        dueTime = request.dueTime();
        releaseOnError = request.releaseOnError();
        this.shards = shards;
        this.number = number;
        this.hold = hold;
        lossNotice = new Notice<>(hold.ended, this::loss, this::remaining);
        yieldNotice = new Notice<>(hold.yielded, () -> null, () -> {});
        hold.ended.thenRun(() -> Optional.ofNullable(publication).ifPresent(Call::close));
        hold.ended.thenAccept(reason -> {
            if (Report.RECLAIMED.equals(reason)) {
                sendReport();
            }
        });
    }

    boolean isReclaimedBy(Acquire other) {
        return name.equals(other.name()) && holder.equals(other.holder())
                && request.namespace().equals(other.namespace());
    }

    /** Releases a token that the cluster has ended, only to deliver its report. */
    void sendReport() {
        var call = new Call(client.transport, () -> request.path() + "/release", Map.of("token", hold.token));
        call.report = hold.report.header(hold, result, client.isClosed());
        if (!call.report.isEmpty()) {
            client.tryInBackground(call);
        }
    }

    /**
     * Tells the cluster why the lease is left to expire. The application may be about to exit, so this waits for the
     * response, but only for a small part of the time that the lease has left.
     */
    private void reportWithoutRelease() {
        if (!hold.report.isDueWithoutRelease || releasesPrepared.get() > 0) {
            return;
        }
        hold.report.isDueWithoutRelease = false;
        try {
            long now = Clock.now();
            long left = hold.isLost() ? 0 : hold.deadline() - hold.terms.stopBefore() - now;
            String header = hold.report.header(hold, result, client.isClosed());
            // Nothing was released, so RELEASED would be wrong.
            if (!header.isEmpty() && !header.equals(Report.encode("RELEASED", null))) {
                var body = new HashMap<String, Object>(Map.of("token", hold.token, "report", Report.json(header)));
                var failure = result != null && result.failed() ? result : null;
                var sent = client.keepTrying(request.report("/report", body, failure));
                Waits.until(sent::isDone, now + Math.min(Report.MAX_WAIT, left / 4));
            }
        } catch (OutOfMemoryError full) {
            // The failure of the work matters more than its report.
        }
    }

    private LeaseLostException loss() {
        var loss = new LeaseLostException(hold.ended.join(), hold.failure);
        loss.hold = hold;
        return loss;
    }

    /** Ends the hold if its time is up, and interrupts the work if that is due. It works on a full heap. */
    void interruptIfDue(long at) {
        hold.remaining(at);
        if (interrupter != null) {
            interrupter.deliver();
        }
    }

    /** Sends the signals that a failed allocation may have prevented. Returns true once the end is signalled. */
    boolean signal() {
        boolean hasEnded = hold.ended.isDone();
        yieldNotice.tell();
        if (hasEnded) {
            lossNotice.tell();
            queueLossWarning();
        }
        return hasEnded && (interrupter == null || interrupter.deliver());
    }

    private void queueLossWarning() {
        if (hold.isLost()) {
            client.transport.losses.add(this, hold.ended.join());
        }
    }

    /** Registers a work callback, so that closing the client waits for it. The caller must then close this lease. */
    RunningWork beginWork(Thread thread) {
        var running = new RunningWork(this, request.duration(), thread);
        client.works.add(running);
        work = running;
        return running;
    }

    /** Stops the renewals, and prevents any automatic release. */
    void expire() {
        mustExpire = true;
        hold.remaining(Clock.now());
        hold.ended.complete(Hold.WORK_FAILED);
        client.works.remove(work);
    }

    /** Returns the name that was asked for, which for a sublease is that of its lease. */
    public String name() {
        return name;
    }

    /** Returns the name under which this process holds the lease. */
    public String holder() {
        return holder;
    }

    /** Returns the fencing token, which is larger than those of all earlier grants. */
    public long token() {
        return hold.token;
    }

    /** Returns the number of a sublease or a shard, which no other holder has. It is below the limit or the count. */
    public OptionalInt number() {
        return number;
    }

    /** Returns the due time of a lease from {@link LeaseBuilder#once(Instant)}, or nothing for any other. */
    public Optional<Instant> dueTime() {
        return Optional.ofNullable(dueTime);
    }

    /** Reads the clock, and returns the time for which this process may rely on the lease. Zero is final. */
    public Duration remaining() {
        long left = hold.remaining(Clock.now());
        if (left == 0 && hold.isLost()) {
            isLossKnown = true;
        }
        return Duration.ofNanos(left);
    }

    /** Reads the clock, and throws a {@link LeaseLostException} if the hold is over. */
    public void check() {
        if (remaining().isZero()) {
            throw loss();
        }
    }

    /** Throws a {@link LeaseLostException} if the hold is over, or if its holder is asked to yield. */
    void checkWanted() {
        check();
        if (hold.yielded.isDone()) {
            throw new LeaseLostException("YIELDED", null);
        }
    }

    /**
     * Returns a new future that is complete if the hold has ended, also by a release, and else completes on a thread of
     * its own when it does. Its actions may be late after a pause, but {@code isDone}, {@code getNow} and a timed
     * {@code get} read the clock. After 256 calls, callers share futures that they cannot complete or cancel, so that
     * a loop that polls keeps no memory.
     */
    public CompletableFuture<LeaseLostException> lost() {
        remaining();
        return lossNotice.future();
    }

    /**
     * Returns a new future that is complete if a renewal has told that this holder shall finish its work and release
     * the lease, and else completes on a thread of its own when one does. The lease stays held for {@link #yieldIn},
     * which a tight loop should ask, and is then lost with the reason PREEMPTED. A loss does not complete this future,
     * so wait for {@link #lost} too.
     */
    public CompletableFuture<Void> yieldRequested() {
        return yieldNotice.future();
    }

    /** Returns the time for which the lease can still be renewed, or nothing if nobody has asked it to yield. */
    public Optional<Duration> yieldIn() {
        return hold.yieldIn(Clock.now());
    }

    /**
     * Replaces the holder data (at most 4 KiB), and keeps the token.
     *
     * @throws LeaseLostException if the hold is over
     * @throws TenureException if the data is not known to be published, which does not end the hold
     */
    public void publish(byte[] data) throws InterruptedException {
        publishing.lockInterruptibly();
        try {
            long sent = Clock.now();
            var items = List.of(Map.of("token", hold.token, "holderData", data, "dataSequence", ++dataSequence));
            publication = Call.renew(client.transport, items, this::check);
            hold.apply(publication.only().list("results").get(0), sent);
            check();
        } catch (TenureException failure) {
            check();
            throw failure;
        } finally {
            publishing.unlock();
        }
    }

    /** Says how the work went. The completion or the release sends it, and the cluster keeps the first it gets. */
    public void setResult(HoldResult result) {
        if (result == null) {
            throw TenureException.misuse("result is null, but must be HoldResult.success() or a failure");
        }
        this.result = result;
    }

    /**
     * Makes a success the result of work that has returned under the lease. Without failures to end, it would only cost
     * the cluster memory.
     */
    void noteSuccess() {
        if (followsFailure && result == null && !remaining().isZero()) {
            result = HoldResult.success();
        }
    }

    /**
     * Throws if closing the client has ended this run before its completion: its work may have returned for that. A run
     * that is completed already has no completion that could show whether the cluster still counts a lost hold.
     */
    void checkNotCutShort() {
        if (completed ? hold.isLost() : "RELEASED".equals(hold.ended.getNow(null))) {
            check();
        }
    }

    /** Sends the next due time of a run that was completed before its work, as far as the cluster answers. */
    void sendNextDue() {
        boolean interrupted = Thread.interrupted();
        try {
            if (!completed && !remaining().isZero()) {
                complete(null);
            }
        } catch (TenureException | LeaseLostException unsent) {
            // The failure of the work is what the program must hear of.
        } catch (InterruptedException stop) {
            interrupted = true;
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /** Runs work under this lease, and notes whether it has thrown. */
    <E extends Exception> void perform(Election.Work<E> work) throws E, InterruptedException {
        try {
            work.run(this);
        } catch (Exception | Error failure) {
            if (!releaseOnError) {
                mustExpire = true;
                hold.report.isDueWithoutRelease = !(failure instanceof OutOfMemoryError);
            }
            throw failure;
        }
    }

    /** Makes an exception the failure of the hold, unless the work was asked to stop. Its text may have secrets. */
    void noteException(Throwable thrown) {
        boolean isCancelled = thrown instanceof CancellationException
                || thrown.getCause() instanceof InterruptedException || Thread.currentThread().isInterrupted();
        if (!isCancelled && !hold.yielded.isDone() && !remaining().isZero() && (result == null || !result.failed())) {
            result = HoldResult.failure(0, thrown.getClass().getName());
            hold.report.failure = thrown.getClass();
        }
    }

    /** Sets the due time of the run that follows. The completion sends it, so that the job can be overdue. */
    public void setNextDue(Instant due) {
        Instant next = Once.dueTime(due);
        if (dueTime == null || !next.isAfter(dueTime)) {
            throw TenureException.misuse("the next due time " + next + " must be after that of a run from once");
        }
        nextDue = next;
        // A run that is completed already needs another completion to send it.
        completed = false;
    }

    /**
     * Marks the run as done, so that nobody is granted its due time or an earlier one again. The hold goes on, and a
     * repeat is harmless. It reports a success, unless {@link #setResult} has said otherwise.
     *
     * @throws LeaseLostException if the hold has ended at the cluster, so that another process may run it again
     * @throws TenureException if the run is not known to be completed, or if the lease has no due time
     */
    public void complete() throws InterruptedException {
        complete(Objects.requireNonNullElse(result, HoldResult.success()));
    }

    /** Completes the run with a result, which is null before the work. */
    void complete(HoldResult outcome) throws InterruptedException {
        if (dueTime == null) {
            throw TenureException.misuse("the lease " + name + " has no due time to complete: acquire it with once");
        } else if (completed) {
            result = outcome;
            return;
        }
        var body = new HashMap<String, Object>(Map.of("token", hold.token));
        if (nextDue != null) {
            body.put("next", Map.of("dueTime", nextDue.toString()));
        }
        try {
            // A hold that counts as lost here may still last at the cluster, and then saves a second run.
            request.report("/complete", body, outcome).only();
            completed = true;
            if (result == null) {
                // The cluster ignores the result of a second completion, so the release must bring it.
                result = outcome;
            }
        } catch (TenureException failure) {
            if (!failure.reason().equals("HOLD_ENDED")) {
                throw failure;
            }
            hold.rejected(failure.endReason);
            check();
        }
    }

    /**
     * Ends the hold here, and then tells the cluster, which grants the lease to the next waiter. A repeat is harmless.
     *
     * <p>An interrupt does not prevent the release. On a thread that is interrupted already, this takes up to 3 s and
     * keeps the interrupt. After an interrupt during the call, the release goes on for that time in the background, and
     * {@link Client#close} waits for it.
     *
     * @throws LeaseLostException if the lease was lost, and no check or future has shown that yet. The last step of the
     *     work may then have run beside another holder.
     * @throws TenureException if no replica confirmed it, so that the lease runs out by itself. The release of a
     *     shard is repeated in the background. The release of a lost lease takes at most 1 s, and only logs a failure.
     */
    public void release() throws InterruptedException {
        releaseUnchecked();
        checkRelease();
    }

    /** Throws the loss of a released lease, unless the program has been told of it. */
    private void checkRelease() {
        if (!isLossKnown && (hold.isLost() || hadEndedBeforeRelease)) {
            isLossKnown = true;
            throw hadEndedBeforeRelease ? revealedLoss() : loss();
        }
    }

    /** Returns the loss that only the response to the release has shown, or null. */
    LeaseLostException revealedLoss() {
        return hadEndedBeforeRelease ? new LeaseLostException("ENDED_BEFORE_RELEASE", null) : null;
    }

    void releaseUnchecked() throws InterruptedException {
        if (hold.isLost()) {
            releaseQuietly(LOST_RELEASE_TIMEOUT);
        } else {
            tellRelease("");
        }
    }

    /**
     * Does what {@link #release} does, but the waiter with this holder name is next, whatever its place. If none of
     * that name waits, the first waiter is next.
     *
     * @throws TenureException also if the cluster refuses the successor. The lease is then released without one.
     */
    public void releaseTo(String successor) throws InterruptedException {
        checkedSuccessor(successor);
        if (hold.isLost()) {
            releaseQuietly(LOST_RELEASE_TIMEOUT, successor);
            checkRelease();
            return;
        }
        try {
            tellRelease(successor);
            checkRelease();
        } catch (TenureException failure) {
            if (!successor.isEmpty() && failure.rejection != null) {
                release();
            }
            if (successor.isEmpty() || failure.isTemporary() || failure.status().isEmpty()) {
                throw failure;
            }
            // The hold has ended here, so others must not wait for its deadline.
            release();
            throw failure.reworded("the lease is released, but without a successor: " + failure.getMessage());
        }
    }

    static String checkedSuccessor(String successor) {
        if (successor == null) {
            throw TenureException.misuse("successor is null, but must be the holder name of a waiter");
        }
        return successor;
    }

    private void tellRelease(String successor) throws InterruptedException {
        hold.release();
        if (Thread.currentThread().isInterrupted()) {
            try {
                releaseDespiteInterrupts(RELEASE_GRACE, successor);
            } catch (TenureException failure) {
                if (!successor.isEmpty() && !failure.isTemporary()) {
                    throw failure;
                }
                Thread.interrupted();
                throw new InterruptedException("no replica has confirmed the release");
            }
            return;
        }
        try {
            send(releaseCall(client.transport.timeout, successor));
        } catch (InterruptedException interrupted) {
            // The release of a shard has a thread of its group, where it goes on.
            if (shards == null) {
                client.finishInBackground(releaseCall(RELEASE_GRACE, successor));
            }
            throw interrupted;
        }
    }

    private void send(Call release) throws InterruptedException {
        if (shards == null) {
            release.only();
        } else {
            Futures.await(shards.release(this, release));
        }
    }

    /** Releases a shard in the background. */
    CompletableFuture<Void> releaseInTurn() {
        hold.release();
        return shards.release(this, releaseCall(client.transport.timeout, ""));
    }

    CompletableFuture<Void> releaseInBackground() {
        hold.release();
        return client.finishInBackground(releaseCall(client.transport.timeout, ""));
    }

    /**
     * Releases the lease, also on an interrupted thread. If no replica confirms that, it is repeated in the background
     * until one does or the client is closed.
     *
     * @throws LeaseLostException as {@link #release} does
     */
    @Override
    public void close() {
        closeUnchecked();
        checkRelease();
    }

    void closeUnchecked() {
        try {
            if (mustExpire) {
                expire();
                reportWithoutRelease();
                flushLossWarning();
            } else {
                // A lost lease gets little time, because the program waits to be told of the loss.
                boolean lasts = work != null && hold.awaitsRelease() || hold.remaining(Clock.now()) > 0;
                releaseQuietly(lasts ? client.transport.timeout : LOST_RELEASE_TIMEOUT, successorAtClose);
            }
        } finally {
            if (work != null && work.hasEnded()) {
                client.works.remove(work);
            }
        }
    }

    /** Releases the lease despite interrupts, and tells whether the cluster has confirmed it. */
    boolean releaseQuietly(long timeout) {
        return releaseQuietly(timeout, "");
    }

    private boolean releaseQuietly(long timeout, String successor) {
        hold.release();
        try {
            releaseDespiteInterrupts(timeout, successor);
            return true;
        } catch (TenureException failure) {
            // A successor that the cluster rejects must not prevent the release.
            if (failure.isTemporary() || !successor.isEmpty()) {
                abandon();
            }
            if (!isReleaseConfirmed) {
                client.transport.warnings.warn("release", "cannot release the lease " + Json.write(name)
                        + " with token " + hold.token + ": " + failure.getMessage());
            }
            return false;
        } finally {
            flushLossWarning();
        }
    }

    private void flushLossWarning() {
        if (hold.isLost()) {
            queueLossWarning();
            client.transport.losses.flush();
        }
    }

    /** Notes a loss that only the response to a release reveals. */
    private void noteReleaseResponse(Json response) {
        hold.registration.drop();
        String outcome = response.text("outcome");
        // A release since the first attempt was a retry or a proxy's copy. The slack covers rounding and a slewed clock.
        long limit = (Clock.now() - releaseBegun) / 10 * 11 + 5 * Clock.MILLISECOND;
        boolean isOwn = outcome.equals("RELEASED")
                || response.has("releasedAgo") && response.duration("releasedAgo").toNanos() <= limit;
        if (!isOwn && !isReleaseConfirmed && !hold.isLost()) {
            hadEndedBeforeRelease = true;
            client.transport.losses.add(this, "it was revoked or had expired before its release (" + outcome + ")");
            client.transport.losses.flush();
        }
        isReleaseConfirmed = true;
    }

    /** Repeats the release in the background, so that nobody waits for the hold to run out. Nothing waits for it. */
    void abandon() {
        long until = Clock.now() + MAX_ABANDONED_TIME;
        try {
            if (!isAbandoned) {
                client.abandoned.execute(() -> Waits.retryOnFullHeap(() -> releaseAgain(until)));
                isAbandoned = true;
            }
        } catch (OutOfMemoryError noThread) {
            // The release waits for the thread of the next one, or else the lease runs out by itself.
        }
    }

    /** Repeats the release until a replica has answered it or the client is closed. */
    private void releaseAgain(long until) {
        while (Clock.now() < until) {
            Call release = releaseCall(client.transport.timeout, "");
            try {
                client.begin(release);
                release.only();
                return;
            } catch (TenureException | InterruptedException failure) {
                if (!(failure instanceof TenureException answer && answer.isTemporary())) {
                    return;
                }
            } finally {
                client.end(release);
            }
            Waits.pause(ABANDONED_RETRY_DELAY);
        }
    }

    private void releaseDespiteInterrupts(long timeout, String successor) {
        boolean interrupted = Thread.interrupted();
        long deadline = Clock.now() + timeout;
        try {
            for (long left = timeout; left > 0; left = deadline - Clock.now()) {
                try {
                    send(releaseCall(left, successor));
                    return;
                } catch (InterruptedException postponed) {
                    interrupted = true;
                    deadline = Math.min(deadline, Clock.now() + RELEASE_GRACE);
                }
            }
            throw TenureException.unknown("no replica has confirmed the release");
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private Call releaseCall(long timeout, String successor) {
        var body = new HashMap<String, Object>(Map.of("token", hold.token));
        if (!successor.isEmpty()) {
            body.put("successor", successor);
        }
        Call call = request.report("/release", body, result);
        call.isRelease = true;
        call.report = hold.report.header(hold, result, client.isClosed());
        if (releasesPrepared.incrementAndGet() == 1) {
            releaseBegun = Clock.now();
        }
        call.onResponse = this::noteReleaseResponse;
        call.timeout = Math.min(timeout, call.timeout);
        call.attemptTimeout = Math.min(call.attemptTimeout, Math.max(timeout / 3, Clock.SECOND));
        return call;
    }
}
