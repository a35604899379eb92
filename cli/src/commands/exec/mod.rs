//! The `exec` command: runs a command while its lease is held.
//!
//! **Invariant**: as far as the clocks of this process can tell, the command does not run when somebody else can hold
//! the lease. Whatever wakes the loop in `attend.rs`, it checks the lease first. A process that is paused cannot check
//! anything; only TENURE_TOKEN protects then.
//!
//! **Invariant**: no code here blocks. A reader of stderr that does not read must not stop the renewals.

pub(crate) mod args;
mod attend;
mod guard;
mod survivors;

use std::time::Duration;

use rustix::process::Signal;
use tenure_client::{
    Client, Error, Lease, LeaseAttempt, Step,
    v1::{self, RenewItem, renew_result::Result as Renewal},
};
use tokio::time::{sleep, timeout};

use self::{
    args::ExecArgs,
    attend::{Attendant, Ended},
    guard::Guarded,
};
use crate::{
    base::{
        clock,
        fail::{Failed, exec_code, signalled},
        note::{note, note_with},
        text::{short, wire},
    },
    commands::hold::{Asked, denied},
    output::rows,
    process::{
        child::{Child, exit_code, find},
        leave,
        signals::{ENDING, Inherited, Signals, suspend_ourselves},
    },
};

/// The signals that are passed on to the command. TSTP stops the command and this process, CONT continues both.
const HANDLED: &[Signal] = &[
    Signal::INT,
    Signal::TERM,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::TSTP,
    Signal::CONT,
    Signal::CHILD,
];

/// The longest timer. Timers stand still while the machine sleeps, so a long one would fire too late.
const MAX_SLEEP: Duration = Duration::from_millis(100);
/// The time between a failed request and the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A token that no lease has, because a cluster begins to count far above it.
const UNUSED_TOKEN: u64 = 1;
/// The longest time that a lease can be held without a renewal.
const MAX_HOLD: Duration = Duration::from_secs(24 * 3600);

pub(crate) async fn exec(client: &Client, namespace: &str, args: ExecArgs, inherited: Inherited) -> Result<(), Failed> {
    let place = format!("{namespace}/{}", args.name);
    if let Some(guarded) = Guarded::from_environment() {
        return guarded.run(client, &place, args.duration).await;
    }
    let not_run = |failed: Failed| match failed {
        reported @ Failed::Reported(_) => reported,
        failed => failed.with_code(exec_code::NOT_RUN),
    };
    check(&args).map_err(not_run)?;
    find(&args.command[0])?;
    let mut signals = Signals::listen(HANDLED)?;
    let lease = acquire(client, namespace, &place, &args, &mut signals).await.map_err(not_run)?;
    // The grant came a little earlier, so the lease is held for slightly longer than `--min-hold`.
    let begun = clock::readings();
    let environment = [
        ("TENURE_TOKEN", lease.token().to_string()),
        ("TENURE_LEASE", place.clone()),
        ("TENURE_HOLDER", lease.holder().to_owned()),
    ];
    if let Some(hold) = args.min_hold.filter(|hold| *hold > args.duration)
        && let Err(failed) = may_hold(client, hold).await
    {
        give_back(&lease, &place).await;
        return Err(not_run(failed));
    }
    if !lease.is_held() {
        return Err(not_run(Failed::NotDone(format!("{place} was lost before the command was started"))));
    }
    let child = match Child::spawn(&args.command, &environment, inherited) {
        Ok(child) => child,
        Err(error) => {
            give_back(&lease, &place).await;
            return Err(not_run(Failed::Usage(format!("cannot start a process: {error}"))));
        }
    };
    let status = match Attendant::new(&lease, &place, &args, child).run(client, &mut signals).await {
        Ended::Held(status) => status,
        Ended::Lost { reason, how } => {
            return Err(
                Failed::Refused(format!("{place} is lost ({reason}); the command {how}")).with_code(exec_code::LOST)
            );
        }
    };
    let left =
        || args.min_hold.map_or(Duration::ZERO, |hold| hold.saturating_sub(clock::readings().elapsed_max(begun)));
    let hold = left();
    if let Err(failed) = let_go(client, lease, left, &mut signals).await {
        let ((why, hints), wanted) = (failed.lines(), if hold.is_zero() { "released" } else { "held on" });
        note_with(&format!("the command has ended, but {place} could not be {wanted}: {why}"), &hints);
    }
    match exit_code(status) {
        0 => Ok(()),
        code => Err(Failed::Reported(code)),
    }
}

fn stop_before(args: &ExecArgs) -> Duration {
    args.stop_before.unwrap_or(args.duration / 3)
}

fn check(args: &ExecArgs) -> Result<(), Failed> {
    if stop_before(args) > args.duration * 9 / 10 {
        return Err(Failed::Usage(
            "--stop-before leaves no time of --duration for the command: make it shorter, or --duration longer".into(),
        ));
    }
    if args.min_hold.is_some_and(|hold| hold > MAX_HOLD) {
        return Err(Failed::Usage("--min-hold must be 24h or less".into()));
    }
    Ok(())
}

/// Waits for the lease, for as long as the flags say. A signal that ends this process gives up the place in the queue.
async fn acquire(
    client: &Client,
    namespace: &str,
    place: &str,
    args: &ExecArgs,
    signals: &mut Signals,
) -> Result<Lease, Failed> {
    let mut builder = client
        .lease(&args.name)
        .namespace(namespace)
        .duration(args.duration)
        .stop_before(stop_before(args))
        .reclaim(args.reclaim);
    let say = |text: &str| {
        if !args.quiet {
            note(text)
        }
    };
    if let Some(holder) = &args.holder {
        builder = builder.holder(holder);
    }
    if let Some(data) = &args.data {
        builder = builder.data(data.as_bytes());
    }
    if let Some(retention) = args.retention {
        builder = builder.retention(retention);
    }
    for (key, value) in &args.labels {
        builder = builder.label(key, value);
    }
    let for_ever = !args.no_wait && args.wait.is_none();
    let wait = args.wait.unwrap_or_default();
    builder = if for_ever { builder.wait_forever() } else { builder.wait_for(wait) };
    let mut asking = builder.begin()?;
    let holder = asking.holder().to_owned();
    let asked = Asked { place, holder: &holder, wait: args.wait };
    let begun = clock::readings();
    let mut last_position = 0;
    loop {
        let step = tokio::select! {
            biased;
            signal = signals.next() => match signal {
                Signal::CONT | Signal::CHILD => continue,
                // The place in the queue is kept while this process is stopped, until the connection breaks.
                Signal::TSTP => {
                    suspend_ourselves();
                    continue;
                }
                signal => return Err(leave(place, args, asking, signal, signals).await),
            },
            step = asking.next() => step,
        };
        match step {
            Ok(Step::Held(lease)) => return Ok(lease),
            Ok(Step::Queued { position, lease }) => {
                if position != last_position {
                    last_position = position;
                    say(&format!("waiting for {place}: position {position}, held by {}", rows::or_dash(&lease.holder)));
                }
            }
            Ok(Step::Denied(lease)) => {
                return Err(conflict(args, denied(client, &asked, (*lease).into()).await));
            }
            Err(error) => {
                let left = wait.saturating_sub(clock::readings().elapsed_max(begun));
                if !may_pass(&error) || (!for_ever && left.is_zero()) {
                    return Err(error.into());
                }
                say(&format!("still trying: {error}"));
                tokio::select! {
                    () = sleep(if for_ever { RETRY_DELAY } else { RETRY_DELAY.min(left) }) => {}
                    signal = signals.next() => if !matches!(signal, Signal::CONT | Signal::CHILD | Signal::TSTP) { return Err(leave(place, args, asking, signal, signals).await) },
                }
            }
        }
    }
}

/// Reports the other holder and ends with the exit code for a conflict. With exit code 0 the message is no error.
fn conflict(args: &ExecArgs, denied: Failed) -> Failed {
    match args.conflict_exit_code {
        code if args.quiet => Failed::Reported(code),
        0 => {
            note(&format!("not run: {denied}"));
            Failed::Reported(0)
        }
        code => denied.with_code(code),
    }
}

async fn leave(place: &str, args: &ExecArgs, asking: LeaseAttempt, signal: Signal, signals: &mut Signals) -> Failed {
    let left = format!("whatever it got runs out within {}", short(args.duration));
    leave::give_up(place, &left, asking.give_up(), signals).await;
    Failed::Reported(signalled(signal))
}

/// Tells whether the same request may succeed later.
fn may_pass(error: &Error) -> bool {
    matches!(error, Error::NotApplied(_) | Error::OutcomeUnknown(_))
}

/// Releases a lease whose command was not started.
async fn give_back(lease: &Lease, place: &str) {
    if let Err(error) = lease.release().await {
        note(&format!("{place} could not be released, and runs out by itself: {error}"));
    }
}

/// Checks that the cluster accepts `--min-hold` as a duration. Without this check the error would come only after the
/// command has ended. The request renews a token that nobody has, so it changes nothing.
async fn may_hold(client: &Client, hold: Duration) -> Result<(), Failed> {
    let item = RenewItem { token: UNUSED_TOKEN, duration: Some(wire(hold)), ..RenewItem::default() };
    match timeout(RETRY_DELAY, client.raw().renew(vec![item])).await {
        Ok(Err(Error::Misuse(failure))) if failure.violations.iter().any(|(field, _)| field.contains("duration")) => {
            let why: Vec<_> = failure
                .violations
                .iter()
                .map(|(_, why)| why.rsplit_once("; it ").map_or(why.as_str(), |(_, rule)| rule))
                .collect();
            Err(Failed::Usage(format!(
                "the cluster cannot hold a lease for {}: a duration {}",
                short(hold),
                why.join("; ")
            ))
            .hint("make --min-hold shorter"))
        }
        // Any other failure may be over when the command has ended.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Releases the lease, or holds it for what is `left` of `--min-hold`.
///
/// One last renewal of that length holds the lease without a process. If the lease lasts longer already, or the cluster
/// refuses that renewal, this process stays and releases the lease when the time is over.
async fn let_go(
    client: &Client,
    lease: Lease,
    left: impl Fn() -> Duration,
    signals: &mut Signals,
) -> Result<(), Failed> {
    let hold = left();
    if hold > lease.remaining() {
        let item = RenewItem { token: lease.token(), duration: Some(wire(hold)), ..RenewItem::default() };
        match client
            .raw()
            .renew(vec![item])
            .await
            .map(|answer| answer.results.into_iter().next().and_then(|result| result.result))
        {
            Ok(Some(Renewal::Renewed(_))) => return Ok(()),
            Ok(Some(Renewal::Lost(v1::Lost { holder, .. }))) if !holder.is_empty() => {
                return Err(Failed::Refused(format!("{holder} holds it now")));
            }
            Ok(_) => return Err(Failed::Refused("it had ended".into())),
            Err(error) => note(&format!(
                "this process stays and renews for another {}, as one long renewal failed: {error}",
                short(hold)
            )),
        }
    }
    loop {
        let hold = left();
        if hold.is_zero() {
            return Ok(lease.release().await?);
        }
        tokio::select! {
            biased;
            reason = lease.lost() => return Err(Failed::Refused(reason.to_string())),
            // The lease is not released, so that `--min-hold` is kept as far as possible. It expires by itself.
            signal = signals.next() => if ENDING.contains(&signal) { return Ok(()) },
            () = sleep(hold.min(MAX_SLEEP)) => {}
        }
    }
}
