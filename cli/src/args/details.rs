//! The rules of single commands. `--help` and the reference on the site show them, and `-h` leaves them out.

const GET: &[&str] = &[
    "At a terminal, `tenure get NAME` also shows who waits for the lease, for how long, and with which share, \
     priority and due time, up to the first 100. A DETACHED waiter has lost its connection, and a SUCCESSOR was named \
     by a yield or a release. Scripts find the same in `status.queue` of `-o json`.",
    "For a shared lease, a group or a job, `get NAME` sums up its holders, workers or runs on stderr. `get`, `watch`, \
     `history`, `revoke` and `yield` take one sublease as `NAME:NUMBER`.",
    "With `-o json` or `-o yaml`, these fields of `status` are there only if they apply:",
    "`subleases`: The number of subleases that are held.",
    "`subleaseTotal`: The sum of their weights in `weight`, and the smallest of their limits in `limit`. Only `get` \
     with one name has it.",
    "`number`, `share`: The number of a sublease, and the `limit` and `weight` of its holder. A reader has no \
     `limit`.",
    "`priority`: The priority with which the holder has asked.",
    "`yieldIn`: The time for which a holder that is asked to yield can still renew.",
    "`shards`: The number of shards in the group, on the group and on each shard that is held.",
    "`group`: The number of `shards`, of those `withoutHolder` or `failing`, and of the workers `leftOut`. `get` with \
     one name adds the `workers`, each with its `holder`, `shards` and `yielding`.",
    "`dueTime`, `doneUntil`: The due time of the present hold, and the newest one that is completed. Holds have \
     `dueTime` and `done`, and waiters `dueTime`.",
    "`results`: The `failures` in a row, the `last` result with `failed`, `code` and `message`, its `lastTime`, and \
     the `lastSuccessTime`. Holds and changes have a `result`.",
    "`job`: Its `state`, all `states` that apply, `nextDue`, the `attempts` at that run, whether one is `requested`, \
     its `runners`, and its `periods` with their `schedules`.",
    "`runs`: Whether the job is `overdue`, and the `schedule`, `timeZone` and `nextDue` of `tenure cron`. Only `get` \
     with one name has it.",
];
const LIST: &[&str] = &[
    "STATE is HELD, FREE (never held, or released) or EXPIRED (the last hold ran out, and nobody has taken the lease \
     since).",
    "EXPIRES-IN is the time that was left on the lease clock of the cluster when the replica answered. In rows that \
     come from a watch it is an upper bound, such as `<=15s`.",
    "TOKEN is the token of the newest grant.",
    "At a terminal that is too narrow, a long HOLDER is shortened in the middle. Pipes and `-o wide` get all of it.",
    "`-o wide` adds LAST-HOLDER, DURATION, TRANSITIONS, WAITERS, LABELS, SUBLEASES, SHARE, PRIORITY, YIELD-IN, \
     SHARDS, DUE and DONE-UNTIL. SHARE is `WEIGHT/LIMIT`, or `shared` for a reader.",
];
const WATCH: &[&str] = &[
    "The header is printed once the watch has begun. A watch continues after failures of replicas. If the cluster no \
     longer has the changes in between, the command says so and exits with 1.",
    "When a hold has ended, HOLDER is the previous holder. A request to yield is an UPDATED row with the REASON \
     YIELDING, and a completed run is one with COMPLETED. TIME is the time of the change by the clock of the raft \
     leader. For edits, for most deletions and for the state at the start, TIME is when this command received it, by \
     the clock of this machine.",
];
const HISTORY: &[&str] = &[
    "`tenure history NAME` shows the newest hold first, and up to 100 of them, or as many as `--limit` says (1,000 at \
     most). If the cluster authenticates its clients, a column PRINCIPAL shows who acquired the lease. For a job, DUE \
     has the due time of each hold, and COMPLETED is `yes`, `no` or `running`. The REASON of a hold that still lasts \
     is HELD, and that of one which ran out after a request to yield is PREEMPTED.",
    "ATTEMPT counts the holds of one run. RESULT is `ok`, or a failure such as `exit 42`. `exec`, `cron` and `shards` \
     report the exit code or the signal, and never any output; a hold that `--min-hold` leaves to run out has no \
     result. The last changes of a job's schedule follow on stderr. The holds of a group's or a semaphore's subleases \
     follow in a second table, which goes to stderr unless stdout is a terminal. Documents have them in `periods` and \
     `subleaseHolds`.",
];
const ACQUIRE: &[&str] = &[
    "Without `-o`, `acquire` prints only the token to stdout, and its messages to stderr. If stdout is closed or \
     `/dev/null`, the message has the token, too. `--holder` defaults to the host name, so that a later command on \
     this machine has the same.",
    "`--wait 30s` waits in the queue if somebody else holds the lease. The command prints its position, and claims \
     the lease when it is granted. If the lease is deleted meanwhile, the command asks for it anew for the rest of \
     the wait. If you interrupt it (Ctrl-C, SIGTERM), it gives up its place, and the lease if it was granted already.",
    "`--reclaim` takes the lease over from a holder *of the same name*, with a new token. The token of the old \
     process becomes invalid, and its deadline stays if that is later.",
    "`--request-id ID` names the request. If you send it again with the same id, it is granted at most once, and the \
     answer is the present state. After exit code 4, the command prints a `tenure release NAME --holder H \
     --request-id ID`, which ends the hold, or refuses the request if it arrives later. It is quoted for a shell, and \
     has the options that lead to the same cluster.",
    "`--label` and `--retention` only matter if the command creates the lease. If it exists with other values, every \
     command that has these flags warns of that, unless it has `-q` or may not read the lease. `tenure apply` changes \
     them.",
    "If the token cannot be printed, the command releases the lease, and exits with 3.",
];
const RENEW: &[&str] =
    &["`tenure renew --data TEXT` replaces the data that others can read, and keeps the token. If the cluster renews \
     the lease but does not take the data, for example because of a quota, the message says so. The exit code is then \
     2, 3 or 4, and never the 1 of a lost lease."];
const REVOKE: &[&str] = &[
    "With `--token`, the command ends that hold and no later one, so it is safe to run it again. It exits with 1 if \
     there is no such hold. For a shared lease, it revokes the subleases that are held at its start, one by one, and \
     `-o json` has their tokens in `revokedTokens`. Waiters may take their places, and are left alone.",
];
const DELETE: &[&str] = &[
    "`tenure delete NAME` refuses to delete a lease that somebody holds or waits for, unless you set `--force`. Then \
     the token of the holder becomes invalid, and the holder hears of this with its next renewal. The subleases of a \
     shared lease are revoked first, and then those of the waiters that took their places. After 100 such rounds, the \
     command gives up with exit code 4. A group is not deleted while it has workers.",
];
const YIELD: &[&str] = &[
    "The command watches until the hold has ended, and prints the new holder. It waits for the drain time, the \
     duration and another 10 s, or for `--wait`. After that it exits with 4, and the request stands. It exits with 1 \
     if the successor has left meanwhile and did not get the lease. With `--no-wait` it ends as soon as the holder is \
     asked.",
    "A holder hears of the request at its next renewal, so after a third of its duration at most:",
    "`tenure exec`: It sends TERM, goes on renewing, releases when the command has ended, and exits with 122, \
     whatever `--min-hold` says. A command that outlasts the drain time gets KILL shortly before the deadline of the \
     last renewal. If the drain time is over before `exec` hears of it, TERM comes then.",
    "`tenure shards`, `tenure cron`: They stop the command and release as `exec` does, but go on. A shard is asked as \
     `NAME:NUMBER`, and takes no `--to`.",
    "`tenure elect`: It has no work to stop, so it prints LOST, resigns at once, and campaigns again.",
    "`tenure renew`: It says on stderr, and in `yieldIn` of `-o json`, how long renewals succeed. After that it exits \
     with 1.",
    "`tenure heartbeat`: It goes on until its renewal is refused, and then asks for the lease again.",
];
const EXEC: &[&str] = &[
    "If no renewal succeeds, the process group of the command gets TERM `--stop-before` ahead of the deadline, and \
     KILL a fifth of that time (at most half a second) ahead of it. `--stop-before` can be up to 90 % of the \
     duration.",
    "INT, TERM, HUP, QUIT, USR1 and USR2 are passed on to the whole process group of the command. Signals that were \
     ignored when `tenure exec` started stay ignored (`nohup tenure exec ...`). Signals that were blocked stay \
     blocked for the command, except TERM and SIGCHLD. SIGPIPE and SIGCHLD always have their default actions there. A \
     unit of systemd needs `KillMode=mixed`, or the command gets TERM twice.",
    "INT, TERM, HUP and QUIT ask the command to end. When the command itself has ended, TERM goes to the processes \
     that it started in other process groups (`setsid`, `timeout`, another `tenure exec`). Everything that is left \
     may clean up for 10 s with the lease still held, and is killed after that. A command that ignores the signal \
     continues, and keeps the lease, unless you set `--kill-after`. If a signal from somebody else ends the command, \
     the processes that it started are stopped in the same way.",
    "While `tenure exec` waits for the lease, any of these signals gives up the place in the queue and ends it with \
     128 + the number of the signal. If the cluster does not answer then, `tenure exec` says so, and a second signal \
     ends it at once.",
    "The command has its own process group, and `tenure exec` becomes the parent of every orphan below it. So a \
     script and everything that it started are stopped together, in any process group or session.",
    "`tenure exec` can be nested. TERM to the outer one stops everything and releases both leases. When the outer one \
     loses its lease, nothing below it continues.",
    "As the first process of a container, `tenure exec` reaps orphans and ends with its command. Every other `tenure` \
     command ends on TERM there, too.",
    "If `tenure exec` dies, for example by `kill -9`, a second process named `tenure-guard` kills the command and \
     what it has started. The guard names the processes that do not end, and renews the lease until they have. The \
     lease then runs out within its duration. If both are killed at once, the kernel kills only the command itself \
     (except set-user-id programs), and only the token protects.",
    "If `tenure exec` is stopped by SIGSTOP or a debugger, the guard kills the command a tenth of `--stop-before` (at \
     most 250 ms) ahead of the deadline, and says so. `tenure exec` exits with 122 when it is continued. The first \
     process of a container has no guard.",
    "Processes that the command leaves in the background when it ends by itself are named (except with `-q`), and go \
     on without the lease. If they matter, give `--wait-for-all`, or end the script with `wait`. Processes that \
     `tenure exec` may not signal are always waited for, unless they have a session of their own, as daemons do.",
    "An ordinary user may not signal what runs below `sudo`, and a process that hangs in the kernel outlasts KILL. \
     `tenure exec` names such processes after a second, and stays until they have ended. It renews the lease \
     meanwhile, for as long as the cluster allows that. Once the cluster has ended the hold, INT or TERM makes \
     `tenure exec` leave before them, with 122 and a message that the work still runs.",
    "A process group in the background may not read from the terminal, so the command gets the terminal when it first \
     needs it, and `tenure exec` takes it back at the end. Ctrl-C works before and after. Ctrl-Z stops both, and so \
     also the renewals; a command whose lease runs out meanwhile is killed and not continued. If a process of the \
     command cannot be stopped, Ctrl-Z names it and stops nothing. Without a terminal (cron, systemd), none of this \
     happens.",
    "With several names, `exec` acquires the leases in sorted order, so two commands cannot deadlock. `--wait` is one \
     limit for all of them, and every other flag counts for each. If one lease is lost or asked to yield while it \
     waits for another, it releases all and begins again. If that happens while the command runs, the command is \
     stopped, and the others are released after its end.",
];
const SHARDS: &[&str] = &[
    "Commands are stopped as by `tenure exec`, and their stdin is /dev/null.",
    "A command that exits with 0 is started again after 250 ms. The pause doubles up to 30 s, and begins anew after a \
     run of 30 s. What the command has left in the background is stopped first.",
    "INT, TERM, HUP and QUIT make the worker leave. Each command gets TERM, and KILL after `--drain` or at a second \
     INT. USR1 and USR2 are passed on to all commands.",
    "An orphan belongs to the shard whose process group or `TENURE_TOKEN` it has. One with neither counts for every \
     shard, and is stopped with the next command that ends.",
];
const CRON: &[&str] = &[
    "A runner needs the rights `get` and `acquire`. Without `watch`, it looks for changes every 5 s.",
    "`--run-timeout 2h`: Stop a command that runs for longer: TERM, and KILL after `--kill-after`, or else `--drain` \
     or 30 s. The run fails with 124. `--timeout` after the word `cron` means the same from 5m on; a shorter one \
     limits only the wait for a replica.",
    "`--retries 3`: Repeat a run that fails or times out, up to so many times over all machines. The pauses double \
     from 2 s to 45 s.",
    "INT, TERM, HUP and QUIT are passed on to a command that runs, and end `tenure cron`. The run is then completed \
     only if the command exits with 0. No outage of the cluster and no exit code of the command ends a runner, but a \
     schedule in the record that it cannot read does. The holder data of each run has the schedule, the time zone and \
     the next due time, as JSON.",
];
const JOBS: &[&str] =
    &["`tenure jobs run`, `pause`, `resume` and `cancel` need the right `revoke`. `run` also needs `get`, and waits \
     through all retries. It exits with 4 if `--wait` is over or the last runner has gone; the request then stays. \
     `--no-wait` only leaves the request."];
const TOP: &[&str] = &[
    "`tenure top` needs a terminal, and 80 by 24 characters are enough. Tab gives the whole screen to one part after \
     the other. `j`, `k` and the arrows choose a lease, and Enter opens it with its queue and its subleases, its \
     shards by worker, or its last runs. Esc goes back, and `q` or Ctrl-C quits.",
    "It shows the leases of all namespaces but that of the heartbeats, which `--nodes` names. If you may not list \
     all, it shows `default`. `-n`, the namespace of a context, and `-l` narrow the choice. NEXT is the first waiter, \
     or the next due time of a schedule. Tokens need 110 columns. BEHIND counts log entries. FOR and AGO compare the \
     clock of the raft leader with that of this machine.",
    "HEALTHY, DEGRADED: The cluster has a majority. All members are healthy, or not all.",
    "NO MAJORITY: The answering replica has no raft leader with a majority. The screen shows what that replica knew \
     last.",
    "HEALTH UNKNOWN: No replica answers, or you lack the right `status`.",
    "Not known, Not live: This part has no data, or old data. The line says why, for example that you lack the right \
     `list` or `watch`.",
    "shared by 3: The lease has three subleases.",
    "13/16 shards: Three shards of the group have no holder. WAITERS counts its workers.",
    "FAILING, OVERDUE, NO RUNNER, PAUSED: The state of a job. A group is FAILING if one of its shards is.",
    "NO WORKER: The workers of the group are gone.",
    "FAILED: A hold has ended with a failure. Runs that go well are left out of the changes.",
    "QUARANTINED: The lease waits out a restore.",
    "YIELD 12s, PREEMPTED: The holder is asked to yield, and can renew for that long, or not any more.",
    "GAP: The watch broke, and changes may be missing here.",
    "The command has two watches without renewals. It begins with 200 of the first leases by name, and then keeps the \
     200 that changed last. Once a second it asks for the status, for the lease that is open, and for 40 of the \
     others in turn. That brings their waiters, their numbers of holders and their last 8 holds, and needs the right \
     `get`. It follows up to 10,000 nodes, and shows those that are gone first. The titles say when there are more.",
];
const APPLY: &[&str] = &[
    "`tenure apply -f FILE` reads YAML or JSON with any number of documents. `-` is standard input, a folder means \
     the manifests in it, and `-f` can be repeated. All documents are checked before the first one is applied. An \
     error names the document, the line and the field, and an unknown field is an error.",
    "Labels, annotations and retention are changed only if the manifest mentions them, each as a whole. A new lease \
     is kept for ever unless `retention` says otherwise.",
    "With a holder, the lease is acquired with `reclaim`, so applying the manifest again restarts the duration with a \
     new token, but never shortens the hold. If somebody else holds the lease, that is an error, and nothing of the \
     lease is changed.",
    "The namespace of a manifest comes before `-n`. If the two differ, a warning names the one that is used.",
    "For each lease, `apply` prints `created`, `configured` or `unchanged`, as kubectl does. `-o wide` adds the token \
     and the fields that were ignored.",
];

/// Appends the details to the long help of each command that has some.
pub(super) fn add(program: clap::Command) -> clap::Command {
    let all = [
        ("get", GET),
        ("list", LIST),
        ("watch", WATCH),
        ("history", HISTORY),
        ("acquire", ACQUIRE),
        ("renew", RENEW),
        ("revoke", REVOKE),
        ("delete", DELETE),
        ("yield", YIELD),
        ("exec", EXEC),
        ("shards", SHARDS),
        ("cron", CRON),
        ("jobs", JOBS),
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
