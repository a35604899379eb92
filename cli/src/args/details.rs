//! The rules of single commands. `--help` and the reference on the site show them, and `-h` leaves them out.

const GET: &[&str] = &[
    "In a terminal, `tenure get NAME` also shows the first 100 waiters with their waiting time, share, priority and \
     scheduled time. A DETACHED waiter has lost its connection. A SUCCESSOR was chosen by a yield or release. Scripts \
     can read the same data from `status.queue` with `-o json`.",
    "For a shared lease, group or job, `get NAME` prints a summary of its holders, workers or runs to stderr. The API \
     calls a single permit, read lock or shard a sublease. `get`, `watch`, `history`, `revoke` and `yield` accept a \
     sublease as `NAME:NUMBER`.",
    "With `-o json` or `-o yaml`, the following `status` fields appear only where they apply:",
    "`revoked`: True if the lease is revoked or quarantined. Its `state` is then HELD, but its holder cannot renew.",
    "`subleases`: The number of held subleases.",
    "`subleaseTotal`: The total `weight` and the smallest `limit` of the held subleases. Present only when you get a \
     single lease.",
    "`number`, `share`: The sublease number, and its holder's `limit` and `weight`. A reader has no `limit`.",
    "`priority`: The priority of the holder's request.",
    "`yieldIn`: How long the holder can still renew after a yield request.",
    "`shards`: The group's shard count. Present on the group and on each held shard.",
    "`group`: Counts of all `shards`, of shards `withoutHolder`, of `failing` shards, and of excluded workers \
     (`leftOut`). When you get a single group, it also lists the `workers`, each with `holder`, `shards` and \
     `yielding`.",
    "`dueTime`, `doneUntil`: The scheduled times of the current run and the latest completed run. History entries \
     have `dueTime` and `done`, and waiters have `dueTime`.",
    "`results`: The number of consecutive `failures`, the `last` result (`failed`, `code` and `message`), `lastTime` \
     and `lastSuccessTime`. History entries and watch events have a `result`.",
    "`job`: The main `state`, all applicable `states`, `nextDue`, the `attempts` at that run, whether a manual run is \
     `requested`, the `runners`, and the `periods` with their `schedules`.",
    "`runs`: Whether the job is `overdue`, and the `schedule`, `timeZone` and `nextDue` from `tenure cron`. Present \
     only when you get a single job.",
];
const LIST: &[&str] = &[
    "STATE is HELD, FREE (never held, or released) or EXPIRED (not renewed in time, and not acquired since). A \
     REVOKED lease waits for its holder's release or deadline. A QUARANTINED lease waits for a holder from before a \
     deletion, restore or recovery.",
    "If `--watch` cannot resume, for example because the cluster was restored, the current state is printed again.",
    "EXPIRES-IN is the remaining time on the cluster's lease clock when the replica responded. In rows from a watch, \
     it is an upper bound, such as `<=15s`.",
    "TOKEN is the fencing token of the latest grant.",
    "In a narrow terminal, a long HOLDER is shortened in the middle. Piped output and `-o wide` show it in full.",
    "`-o wide` adds LAST-HOLDER, DURATION, TRANSITIONS, WAITERS, LABELS, SUBLEASES, SHARE, PRIORITY, YIELD-IN, \
     SHARDS, DUE and DONE-UNTIL. SHARE is `WEIGHT/LIMIT`, or `shared` for a reader.",
];
const WATCH: &[&str] = &[
    "The header is printed once the watch is established. The watch resumes after a replica fails. If the cluster no \
     longer has the missed changes, or another cluster responds, the command reports this and exits with 1.",
    "When ownership ends, HOLDER shows the previous holder. An UPDATED row has the REASON REVOKED for a revocation, \
     YIELDING for a yield request, and COMPLETED for a completed run.",
    "TIME is the time of the change on the Raft leader's clock. For edits, most deletions and the initial state, it \
     is the time at which this machine received the event.",
];
const HISTORY: &[&str] = &[
    "Each row is one period of ownership, newest first. The command shows up to 100 rows by default, and up to 1,000 \
     with `--limit`. If the cluster authenticates clients, PRINCIPAL shows who acquired the lease. REASON is HELD for \
     the current holder, and PREEMPTED if the lease expired after a yield request. CAUSE appears if more is known, \
     such as a pause. A question mark means that it is only inferred. `tenure why` explains it.",
    "With `--since` and no name, each row is a period that ended in the namespace, or in the cluster with `-A`. GAP is \
     the time without a holder that followed. Leases that ended together are summarised on stderr.",
    "For a job, DUE is the scheduled time, COMPLETED is `yes`, `no` or `running`, and ATTEMPT numbers the attempts at \
     one run. Recent schedule changes are printed to stderr.",
    "RESULT is `ok`, or a failure such as `exit 42`. `exec`, `cron` and `shards` record the exit code or signal, but \
     never the command's output. There is no result if `--min-hold` left the lease to expire.",
    "For a group or semaphore, a second table shows the history of its shards or permits. This table goes to stderr \
     unless stdout is a terminal. In JSON and YAML, it is in `subleaseHolds`, and schedule changes are in `periods`.",
];
const WHY: &[&str] = &[
    "The explanation says what happened, how long there was no holder, and what to change. Anything that is only \
     inferred follows a semicolon in the first sentence. Times are in UTC. Scripts should read `.hold.ending` from \
     `-o json`, because the wording may change.",
    "A holder that was paused or cut off reports that when it is back, so the explanation can improve later. If the \
     default namespace has no lease with this name, the command looks for a node. It requires the history permission.",
];
const ACQUIRE: &[&str] = &[
    "Without `-o`, `acquire` prints only the token to stdout, and messages to stderr. If stdout is closed or \
     `/dev/null`, the message includes the token. `--holder` defaults to the host name, so later commands on this \
     machine use the same holder name.",
    "`--wait 30s` waits in the queue if another client holds the lease. The command prints its queue position, and \
     claims the lease once it is granted. If the lease is deleted, the command requests it again for the remaining \
     time. On Ctrl-C or SIGTERM, it leaves the queue and releases the lease if it was already granted.",
    "`--reclaim` takes the lease from a holder with the same name, and issues a new token. The old token becomes \
     invalid. If the old deadline is later than the new one, the old deadline is kept.",
    "`--request-id ID` makes retries safe: the request is granted at most once, and a retry returns the current \
     state. With exit code 4, `acquire` prints a `tenure release NAME --holder H --request-id ID` command. Run it to \
     release the lease, or to cancel the request if it arrives late. The printed command is shell-quoted and includes \
     your connection options.",
    "`--label` and `--retention` apply only if the command creates the lease. If the lease exists with different \
     values, any command with these flags prints a warning, unless you use `-q` or lack permission to read the lease. \
     Use `tenure apply` to change the values.",
    "If the token cannot be printed, the command releases the lease and exits with 3.",
];
const RENEW: &[&str] =
    &["`--data TEXT` replaces the published data without changing the token. If the cluster renews the lease but \
     rejects the data, for example because of a quota, the command reports this and exits with 2, 3 or 4. It does not \
     use exit code 1, which indicates a lost lease."];
const REVOKE: &[&str] = &[
    "The command prints how long the next holder may have to wait, and exits without waiting. Until the handover, the \
     lease shows as REVOKED, and has no leader. A node's lease is freed at once.",
    "The holder learns of the revocation at its next renewal. `tenure exec`, `cron` and `shards` then send SIGTERM, \
     and release the lease when their command has exited. They send SIGKILL shortly before the deadline. `tenure \
     elect` and `heartbeat` release it at once, and request it again.",
    "`--holder-is-dead` skips the wait. It also works after `tenure delete --force`, and lifts the lease's quarantine \
     after a restore or recovery. Add `--token`, so that it cannot affect a holder that has taken over meanwhile. If \
     the holder is alive, only the fencing token protects your resources.",
    "With `--token`, the command exits with 1 if that token does not hold the lease and was not revoked.",
    "For a shared lease, the command revokes the current holders one by one, and `-o json` lists their tokens in \
     `revokedTokens`. Waiters that acquire the lease in the meantime are not revoked.",
];
const DELETE: &[&str] = &[
    "Deleting a lease that has holders or waiters requires `--force`. The lease disappears at once, but as after \
     `tenure revoke`, nobody else gets a lease with this name until the holder has released it or its deadline has \
     passed. A node's lease is freed at once.",
    "For a shared lease, `--force` revokes the holders and waits until they have released it or expired. It does the \
     same for any waiters that replaced them. After 100 rounds, it gives up with exit code 4. You cannot delete a \
     group while it has workers.",
];
const YIELD: &[&str] = &[
    "The command waits for the handover and prints the new holder. The time limit is `--wait`, or by default the \
     drain time plus the lease duration plus 10 s. On timeout, it exits with 4 and the request stays in effect. It \
     exits with 1 if the successor left the queue before getting the lease. With `--no-wait`, it exits as soon as the \
     request is recorded.",
    "The holder learns of the request at its next renewal, within a third of the lease duration. Each command reacts \
     differently:",
    "`tenure exec`: Sends SIGTERM and keeps renewing until its command exits. It then releases the lease, regardless \
     of `--min-hold`, and exits with 122. A command that exceeds the drain time receives SIGKILL shortly before the \
     lease expires. If `exec` learns of the request only after the drain time, it sends SIGTERM at that point.",
    "`tenure shards`, `tenure cron`: Stop the command and release the lease like `exec`, but keep running. Specify a \
     shard as `NAME:NUMBER`. Shards do not support `--to`.",
    "`tenure elect`: Prints LOST, resigns immediately and campaigns again.",
    "`tenure renew`: Reports how long renewals will still succeed, on stderr and in `yieldIn` with `-o json`. After \
     that time, it exits with 1.",
    "`tenure heartbeat`: Continues until a renewal is rejected, and then requests the lease again.",
];
const EXEC: &[&str] = &[
    "Lease loss: If renewals fail, the command's process group receives SIGTERM when `--stop-before` remains until \
     the lease deadline. SIGKILL follows when a fifth of that time remains (at most 500 ms). `--stop-before` can be \
     up to 90% of the duration.",
    "Signal forwarding: SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 are forwarded to the command's process \
     group. Signals that were ignored at startup stay ignored (`nohup tenure exec ...`). Blocked signals stay blocked \
     for the command, except SIGTERM and SIGCHLD. The command always starts with the default actions for SIGPIPE and \
     SIGCHLD. In a systemd unit, set `KillMode=mixed`, or the command receives SIGTERM twice.",
    "Shutdown: SIGINT, SIGTERM, SIGHUP and SIGQUIT ask the command to exit. Once it has exited, its descendants in \
     other process groups (`setsid`, `timeout`, a nested `tenure exec`) receive SIGTERM. Remaining processes have 10 \
     s to clean up while the lease is still held, and are then killed. The same cleanup happens if a signal from \
     another process terminates the command. A command that ignores the signal keeps running under the lease, unless \
     you set `--kill-after`.",
    "Signals while waiting: If one of these signals arrives before the lease is acquired, `tenure exec` leaves the \
     queue and exits with 128 plus the signal number. If the cluster does not respond, it prints a message, and a \
     second signal makes it exit immediately.",
    "Child processes: The command runs in its own process group, and `tenure exec` adopts its orphaned descendants. A \
     script is therefore stopped together with everything it started, in any process group or session.",
    "Nesting: You can nest `tenure exec`. Sending SIGTERM to the outer process stops everything and releases both \
     leases. If the outer lease is lost, all nested processes are stopped.",
    "Containers: As PID 1, `tenure exec` reaps orphans and exits when its command does. All other `tenure` commands \
     also exit on SIGTERM as PID 1.",
    "Crashes: If `tenure exec` dies, for example from `kill -9`, a watchdog process (`tenure-watchdog` in `ps`) \
     kills the command and its descendants. The watchdog reports any survivors and renews the lease until they \
     exit. The lease then expires within its duration. If the watchdog is killed at the same time, the kernel kills \
     only the command itself (unless it is setuid), and only the fencing token protects your resources. As PID 1 of a \
     container, `tenure exec` registers with `tenure guard` if TENURE_GUARD is set.",
    "Pauses: If SIGSTOP or a debugger suspends `tenure exec`, the watchdog kills the command and prints a message when \
     a tenth of `--stop-before` (at most 250 ms) remains until the deadline. When resumed, `tenure exec` exits with \
     122. There is no watchdog when `tenure exec` is PID 1.",
    "Background processes: When the command exits, its background processes are reported and receive SIGTERM after \
     1 s, and SIGKILL 10 s later. The lease is released once they have exited. To let them finish, use \
     `--wait-for-all` or end your script with `wait`. A script that starts a daemon needs `--keep-daemons`. Even then, \
     `tenure exec` waits for processes that it lacks permission to signal, unless they have their own session, as \
     daemons do.",
    "Unkillable processes: An unprivileged user cannot signal processes under `sudo`, and a process stuck in the \
     kernel survives SIGKILL. `tenure exec` reports these processes after one second and waits for them, renewing the \
     lease for as long as the cluster allows. Once the lease is lost, SIGINT or SIGTERM makes it stop waiting, report \
     that the work is still running, and exit with 122.",
    "Terminals: The command gets control of the terminal when it first needs it, and `tenure exec` takes it back when \
     the command exits. Ctrl-C works throughout. Ctrl-Z suspends both the command and the renewals. If the lease \
     expires in the meantime, the command is killed instead of resumed. If any process cannot be suspended, Ctrl-Z \
     reports it and suspends nothing. None of this applies without a terminal (cron, systemd).",
    "Multiple leases: The leases must be in one namespace, and are acquired in sorted order to prevent deadlocks. \
     `--wait` limits the total wait, and all other flags apply to each lease. If one lease is lost or asked to yield \
     while `exec` waits for another, it releases all of them and starts over. If this happens while the command is \
     running, it stops the command and then releases the remaining leases.",
];
const SHARDS: &[&str] = &[
    "Commands are stopped in the same way as with `tenure exec`. Their stdin is /dev/null.",
    "A command that exits with 0 is restarted after 250 ms, once its background processes have been stopped. The \
     delay doubles up to 30 s, and resets after the command has run for 30 s.",
    "On SIGINT, SIGTERM, SIGHUP or SIGQUIT, the worker leaves the group. Each command receives SIGTERM, followed by \
     SIGKILL after `--drain` or on a second SIGINT. SIGUSR1 and SIGUSR2 are forwarded to all commands.",
    "An orphaned process is matched to a shard by its process group or `TENURE_TOKEN`. If neither matches, it is \
     treated as part of every shard, and is stopped the next time any command exits.",
];
const CRON: &[&str] = &[
    "A runner needs the `get` and `acquire` permissions. Without `watch`, it polls for changes every 5 s.",
    "`--run-timeout 2h`: Sends SIGTERM to a command that runs longer. SIGKILL follows after `--kill-after`, which \
     here defaults to `--drain` or 30 s. The run fails with exit code 124. `--timeout` limits only the wait for a \
     replica.",
    "`--retries 3`: Retries a failed or timed-out run up to three times across all machines. The delay doubles from 2 \
     s up to 45 s.",
    "SIGINT, SIGTERM, SIGHUP and SIGQUIT are forwarded to the running command, and stop the runner. The run is then \
     not completed, even if the command exits with 0, so another runner repeats it.",
    "`--drain 10m`: Delays forwarding SIGTERM by up to 10 minutes, so that the run can finish. `--kill-after` is \
     measured from the end of that delay.",
    "A runner keeps running through cluster outages and failed commands, but exits if it cannot parse the job's \
     stored schedule. Each run publishes the schedule, time zone and next scheduled time as JSON in its holder data.",
];
const JOBS: &[&str] =
    &["`tenure jobs run`, `pause`, `resume` and `cancel` need the `revoke` permission. `run` also needs `get`, and \
     waits through all retries. It exits with 4 if `--wait` expires or the last runner leaves, and the request stays \
     pending. With `--no-wait`, it only submits the request."];
const GUARD: &[&str] = &[
    "An SDK, `tenure elect` or `tenure heartbeat` registers its requests with the guard if TENURE_GUARD is set. When \
     Linux reports that the process and its children have exited, the guard ends those requests in the cluster. A \
     successor then starts within milliseconds. In every other case, the lease expires as usual.",
    "The guard does not cover a frozen process or a dead host. It does not wait for work on other hosts, or for writes \
     in flight. Use fencing tokens, or set `--delay`.",
    "Each further crash of a holder of the same lease within a minute delays the handover, from 250 ms up to 15 s.",
    "The guard keeps no files, and needs only the `acquire` permission. It keeps running while the cluster is \
     unreachable, and retries each handover for a minute. After a restart, processes register again within a second.",
];
const TOP: &[&str] = &[
    "`tenure top` needs a terminal; 80 by 24 characters is enough. Tab maximises each panel in turn. Select a lease \
     with `j`, `k` or the arrow keys. Enter shows its queue and holders, its shards by worker, or its recent runs. \
     Esc goes back, and `q` or Ctrl-C quits.",
    "The lease panel covers all namespaces except the heartbeat namespace (`--nodes`). If you lack permission to list \
     all namespaces, it shows `default`. Use `-n`, a context's namespace or `-l` to filter it.",
    "NEXT is the first waiter, or a job's next scheduled time. BEHIND is the replication lag in log entries. FOR and \
     AGO compare the Raft leader's clock with this machine's clock. Tokens appear if the terminal has at least 110 \
     columns.",
    "HEALTHY, DEGRADED: The cluster has a quorum. DEGRADED means that some members are unhealthy.",
    "NO MAJORITY: The responding replica cannot reach a Raft leader with a quorum. The screen shows that replica's \
     last known state.",
    "HEALTH UNKNOWN: No replica responds, or you lack the `status` permission.",
    "Not known, Not live: The panel has no data, or stale data. The line gives the reason, such as a missing `list` \
     or `watch` permission.",
    "shared by 3: The lease has three holders.",
    "13/16 shards: Three shards are unassigned. For a group, WAITERS is the number of workers.",
    "FAILING, OVERDUE, NO RUNNER, PAUSED: Job states. A group is FAILING if any of its shards is failing.",
    "NO WORKER: The group has no workers left.",
    "FAILED: A holder reported a failure. Successful runs are omitted from the list of changes.",
    "QUARANTINED: The lease is temporarily unavailable after a restore.",
    "YIELD 12s, PREEMPTED: The holder was asked to yield. It can renew for the time shown, or can no longer renew.",
    "GAP: The watch was interrupted, so changes may be missing here.",
    "The command opens two watches, which exclude renewals. It starts with 200 of the first leases by name, and then \
     keeps the 200 most recently changed. Every second, it fetches the cluster status, the open lease, and 40 other \
     leases in rotation. These reads need the `get` permission, and provide waiters, holder counts and the last 8 \
     history entries. It tracks up to 10,000 nodes, and lists gone nodes first. Panel titles indicate when a list is \
     truncated.",
];
const APPLY: &[&str] = &[
    "`-f` accepts a YAML or JSON file with any number of documents, a directory of manifests, or `-` for stdin. You \
     can repeat it. All documents are validated before any is applied. Errors identify the document, line and field. \
     Unknown fields are rejected.",
    "Labels, annotations and retention are each replaced as a whole, and only if the manifest includes them. A new \
     lease is retained indefinitely unless you set `retention`. So is a lock with the default retention of 1 h, if \
     the manifest has labels or annotations for it.",
    "If the manifest specifies a holder, a free lease is granted to it. `apply` never replaces or renews a grant: if \
     that holder already has the lease, it applies the other fields, and says that the grant is unchanged. If another \
     client holds the lease, or it is revoked or quarantined, the command fails and leaves that lease unchanged.",
    "A namespace in the manifest overrides `-n`. If they differ, a warning shows which is used.",
    "Like kubectl, `apply` prints `created`, `configured` or `unchanged` for each lease. `-o wide` adds the token and \
     any ignored fields.",
];

/// Appends the details to the long help of each command that has some.
pub(super) fn add(program: clap::Command) -> clap::Command {
    let all = [
        ("get", GET),
        ("list", LIST),
        ("watch", WATCH),
        ("history", HISTORY),
        ("why", WHY),
        ("acquire", ACQUIRE),
        ("renew", RENEW),
        ("revoke", REVOKE),
        ("delete", DELETE),
        ("yield", YIELD),
        ("exec", EXEC),
        ("shards", SHARDS),
        ("cron", CRON),
        ("jobs", JOBS),
        ("guard", GUARD),
        ("top", TOP),
        ("apply", APPLY),
    ];
    all.into_iter().fold(program, |program, (name, paragraphs)| {
        program.mut_subcommand(name, |command| {
            let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            command.after_long_help(format!("{examples}\n\nDetails:\n{}", paragraphs.join("\n\n")))
        })
    })
}
