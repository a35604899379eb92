//! The `exec` command: runs a command while its leases are held.
//!
//! **Invariant**: as far as the clocks of this process can tell, the command does not run when somebody else can hold
//! the lease. Whatever wakes the loop in `supervise/attend.rs`, it checks the lease first. If this process is stopped,
//! its watchdog keeps the deadline. If both are, only TENURE_TOKEN protects.
//!
//! **Invariant**: no code here blocks. A reader of stderr that does not read must not stop the renewals.

pub(crate) mod args;

use std::time::Duration;

use rustix::process::Signal;
use tenure_client::{
    Client, Error, LeaseBuilder, LeaseSetAttempt, SetStep,
    v1::{self, RenewItem, renew_result::Result as Renewal},
};
use tokio::time::{sleep, timeout};

use self::args::ExecArgs;
use crate::{
    base::{
        clock,
        fail::{Failed, RETRY_DELAY, exec_code, may_pass, note_retry, signalled},
        note::{note, note_with},
        text::{short, wire},
    },
    commands::{
        hold::{Asked, denied},
        terms::set,
    },
    output::sharing::holders,
    process::{
        child::{Child, exit_code},
        leave,
        program::find,
        signals::{ENDING, Inherited, Signals, suspend_ourselves},
    },
    supervise::{
        attend::{Attendant, Ended},
        leases::{Leases, described, is_loss, place_of},
        results,
        waiting::{HANDLED, LATE_RELEASE_TIMEOUT, MAX_SLEEP},
        watchdog::Watched,
    },
};

/// A token that no lease has, because a cluster begins to count far above it.
const UNUSED_TOKEN: u64 = 1;
/// The longest time that a lease can be held without a renewal.
const MAX_HOLD: Duration = Duration::from_secs(24 * 3600);

pub(crate) async fn exec(client: &Client, namespace: &str, args: ExecArgs, inherited: Inherited) -> Result<(), Failed> {
    let places: Vec<_> = args.names.iter().map(|name| format!("{namespace}/{name}")).collect();
    if let Some(watched) = Watched::from_environment() {
        return watched.run(client, "exec", &places, args.rules()).await;
    }
    let place = described(&places);
    let not_run = |failed: Failed| match failed {
        reported @ Failed::Reported(_) => reported,
        failed => failed.with_code(exec_code::NOT_RUN),
    };
    check(&args).map_err(not_run)?;
    find(&args.command[0])?;
    let mut signals = Signals::listen(HANDLED)?;
    let leases = acquire(client, namespace, &place, &args, &mut signals).await.map_err(not_run)?;
    // The grant came a little earlier, so the lease is held for slightly longer than `--min-hold`.
    let begun = clock::readings();
    if let Some(hold) = args.min_hold.filter(|hold| *hold > args.duration)
        && let Err(failed) = may_hold(client, hold).await
    {
        give_back(&leases, &place).await;
        return Err(not_run(failed));
    }
    if let Some((lease, _)) = leases.loss() {
        release_rest(&leases).await;
        return Err(not_run(Failed::NotDone(format!("{} was lost before the command was started", place_of(lease)))));
    }
    let child = match Child::spawn(&args.command, &leases.environment(), inherited) {
        Ok(child) => child,
        Err(error) => {
            leases.set_result(&results::not_started(exec_code::NOT_RUN, &error));
            leases.set_stop_cause(&results::failed_with(exec_code::NOT_RUN));
            give_back(&leases, &place).await;
            return Err(not_run(Failed::Usage(format!("cannot start a process: {error}"))));
        }
    };
    let mut attendant = Attendant::new(&leases, &place, args.rules(), child);
    let ended = attendant.run(client, &mut signals).await;
    // Many programs exit with 0 when a signal stops them halfway.
    let result = attendant.result().filter(|result| result.failed || !attendant.is_interrupted());
    result.iter().for_each(|result| leases.set_result(result));
    drop(attendant);
    let status = match ended {
        Ended::Held(status) => status,
        Ended::Stopped { why, is_gone } => {
            if is_gone {
                release_rest(&leases).await;
            }
            return Err(Failed::Refused(why).with_code(exec_code::LOST));
        }
    };
    let left =
        || args.min_hold.map_or(Duration::ZERO, |hold| hold.saturating_sub(clock::readings().elapsed_max(begun)));
    let hold = left();
    let code = exit_code(status);
    match let_go(client, leases, left, &mut signals).await {
        Ok(()) => {}
        Err(Failed::Client(error)) if is_loss(&error) => {
            let why = format!(
                "the command has exited with code {code}, but {place} is lost, so another holder may have run at the \
                 same time: {error}"
            );
            return Err(Failed::Refused(why).with_code(exec_code::LOST));
        }
        Err(failed) => {
            let ((why, hints), wanted) = (failed.lines(), if hold.is_zero() { "released" } else { "held on" });
            note_with(&format!("the command has exited, but {place} could not be {wanted}: {why}"), &hints);
        }
    }
    match code {
        0 => Ok(()),
        code => Err(Failed::Reported(code)),
    }
}

fn check(args: &ExecArgs) -> Result<(), Failed> {
    args.rules().check()?;
    if args.min_hold.is_some_and(|hold| hold > MAX_HOLD) {
        return Err(Failed::Usage("--min-hold must be 24h or less".into()));
    }
    args.share.check()
}

/// Returns the request for one of the leases.
fn request(client: &Client, namespace: &str, name: &str, holder: &str, args: &ExecArgs) -> LeaseBuilder {
    let lease = client
        .lease(name)
        .namespace(namespace)
        .holder(holder)
        .duration(args.duration)
        .stop_before(args.rules().stop_before)
        .reclaim(args.reclaim)
        .labels(args.labels.iter().cloned());
    let lease = set(lease, args.data.as_deref(), LeaseBuilder::data);
    let lease = set(lease, args.retention, LeaseBuilder::retention);
    let lease = set(lease, args.wait.or(args.no_wait.then_some(Duration::ZERO)), LeaseBuilder::wait_for);
    args.rank.lease(args.share.lease(lease))
}

/// Waits for the leases, for as long as the flags say. A signal that ends this process gives up the place in the queue.
async fn acquire(
    client: &Client,
    namespace: &str,
    place: &str,
    args: &ExecArgs,
    signals: &mut Signals,
) -> Result<Leases, Failed> {
    let say = |text: &str| {
        if !args.quiet {
            note(text)
        }
    };
    let for_ever = !args.no_wait && args.wait.is_none();
    let wait = args.wait.unwrap_or_default();
    let holder = args.holder.clone().unwrap_or_else(|| client.unique_holder());
    let mut asking = Client::begin_all(args.names.iter().map(|name| request(client, namespace, name, &holder, args)))?;
    let begun = clock::readings();
    let mut last_place = (String::new(), 0);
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
            Ok(SetStep::Held(leases)) => return Ok(Leases::new(leases)),
            Ok(SetStep::Queued { position, lease }) => {
                if (&last_place.0, last_place.1) != (&lease.name, position) {
                    let (name, holders) = (&lease.name, holders(&lease.holder, lease.subleases));
                    say(&format!("waiting for {namespace}/{name}: position {position}, held by {holders}"));
                    last_place = (lease.name, position);
                }
            }
            Ok(SetStep::Denied(lease)) => return Err(conflict(client, place, &holder, args, (*lease).into()).await),
            Err(error) => {
                let left = wait.saturating_sub(clock::readings().elapsed_max(begun));
                if !may_pass(&error) || (!for_ever && left.is_zero()) {
                    return Err(error.into());
                }
                if !args.quiet {
                    note_retry(&error);
                }
                tokio::select! {
                    () = sleep(if for_ever { RETRY_DELAY } else { RETRY_DELAY.min(left) }) => {}
                    signal = signals.next() => if !matches!(signal, Signal::CONT | Signal::CHILD | Signal::TSTP) { return Err(leave(place, args, asking, signal, signals).await) },
                }
            }
        }
    }
}

/// Reports the other holder and ends with the exit code for a conflict. With exit code 0 the message is no error.
async fn conflict(client: &Client, place: &str, holder: &str, args: &ExecArgs, lease: v1::Lease) -> Failed {
    // The denial of a lease that was deleted may have no name.
    let place = if lease.name.is_empty() { place.to_owned() } else { format!("{}/{}", lease.namespace, lease.name) };
    let denied = denied(client, &Asked { place: &place, holder, wait: args.wait }, lease).await;
    match args.conflict_exit_code {
        code if args.quiet => Failed::Reported(code),
        0 => {
            note(&format!("not run: {denied}"));
            Failed::Reported(0)
        }
        code => denied.with_code(code),
    }
}

async fn leave(place: &str, args: &ExecArgs, asking: LeaseSetAttempt, signal: Signal, signals: &mut Signals) -> Failed {
    let left = format!("any lease that it was granted expires within {}", short(args.duration));
    leave::give_up(place, &left, asking.give_up(), signals).await;
    Failed::Reported(signalled(signal))
}

/// Releases leases whose command was not started.
async fn give_back(leases: &Leases, place: &str) {
    if let Err(error) = leases.release().await {
        note(&format!("{place} could not be released, and will expire: {error}"));
    }
}

/// Hands over what is still held after a loss or a yield, once nothing of the command is left.
async fn release_rest(leases: &Leases) {
    let is_released = match leases.loss() {
        Some(_) => matches!(timeout(LATE_RELEASE_TIMEOUT, leases.release_rest()).await, Ok(Ok(()))),
        // After a yield, a successor is waiting, so the release gets the whole request timeout.
        None => leases.release_rest().await.is_ok(),
    };
    if !is_released {
        note("no replica confirmed the release; any lease that is still held will expire");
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

/// Releases the leases, or holds them for what is `left` of `--min-hold`. A request to yield or a revocation ends
/// that time.
///
/// One last renewal of that length holds the leases without a process. If they last longer already, or the cluster
/// refuses that renewal, this process stays and releases them when the time is over.
async fn let_go(
    client: &Client,
    leases: Leases,
    left: impl Fn() -> Duration,
    signals: &mut Signals,
) -> Result<(), Failed> {
    let left = || if leases.yielding().is_some() { Duration::ZERO } else { left() };
    let hold = left();
    if !hold.is_zero() {
        // This renewal also shows whether the leases have lasted for as long as the command.
        let is_last = hold > leases.remaining();
        let item = |token| RenewItem { token, duration: is_last.then(|| wire(hold)), ..RenewItem::default() };
        match client.raw().renew(leases.tokens().into_iter().map(item).collect()).await {
            // The release tells whether a lease was lost.
            Ok(answer) if !answer.results.iter().all(goes_on) => return Ok(leases.release().await?),
            Ok(_) if is_last => return Ok(()),
            Err(error) if is_last => note(&format!(
                "this process keeps renewing for another {}, because a single long renewal failed: {error}",
                short(hold)
            )),
            Ok(_) | Err(_) => {}
        }
    }
    loop {
        let hold = left();
        if hold.is_zero() {
            return Ok(leases.release().await?);
        }
        match leases.loss() {
            Some((_, reason)) if reason.awaits_release() => return Ok(leases.release().await?),
            Some((_, reason)) => return Err(Failed::Refused(reason.to_string())),
            None => {}
        }
        tokio::select! {
            biased;
            // The lease is not released, so that `--min-hold` is kept as far as possible. It expires by itself.
            signal = signals.next() => if ENDING.contains(&signal) { return Ok(()) },
            () = sleep(hold.min(MAX_SLEEP)) => {}
        }
    }
}

/// Tells whether a lease may be kept for `--min-hold`. No process might be left to follow a request to yield.
fn goes_on(result: &v1::RenewResult) -> bool {
    matches!(&result.result, Some(Renewal::Renewed(it)) if it.yield_in.is_none())
}
