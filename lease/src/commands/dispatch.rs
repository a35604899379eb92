//! Routes each command to the function that applies it.

use super::{abandon, copies::apply_once, delete, holder_data, jobs, put, replace, result, semaphores, shards, yields};
use crate::{
    core::{
        acquire::{self, Admission},
        context::Context,
        release::{self, ReleaseOptions},
        renew, revoke, sessions,
    },
    index::{request::RequestOptions, tail::Tail},
    store::Store,
    types::{Acquire, COUNTER_END, Command, Limits, Outcome, Refusal, Terms},
};

/// Tells whether a command runs before the timers of its entry. These are the commands by which a client keeps or gives
/// up what it has, which must not be overtaken by the expiry that they prevent.
///
/// A `Detach` runs after the timers, so a waiter can be granted a lease in the entry that detaches it. The grant then
/// expires unclaimed, unless the client reconnects in time.
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) const fn runs_before_timers(command: &Command) -> bool {
    match command {
        Command::Renew(_)
        | Command::Release { .. }
        | Command::Abandon(_)
        | Command::Complete(_)
        | Command::KeepSession { .. } => true,
        Command::Replace(replace) => replace::runs_before_timers(&replace.hold),
        Command::Revoke(_)
        | Command::Yield(_)
        | Command::Acquire(_)
        | Command::AcquireRun(_)
        | Command::UpdateJob(_)
        | Command::Detach(_)
        | Command::Put(_)
        | Command::Delete(_)
        | Command::SetData(_)
        | Command::Report
        | Command::SetResult { .. }
        | Command::SetLimits { .. }
        | Command::Bootstrap { .. } => false,
    }
}

/// Applies one command of `cx.sender`.
pub(crate) fn run(cx: &mut Context<'_>, command: &Command) -> Result<Outcome, Refusal> {
    if let Command::Bootstrap { counter_start, limits } = command {
        bootstrap(cx.store, *counter_start, *limits);
        return Ok(Outcome::Done);
    }
    if !cx.store.bootstrapped {
        return Err(Refusal::NotBootstrapped);
    }
    if cx.principal().is_some() {
        cx.store.has_principals = true;
    }
    match command {
        // The core.
        Command::Acquire(request) => {
            let (request, terms) = &**request;
            run_acquire(cx, request, request_options(request, *terms))
        }
        Command::Renew(request) => Ok(renew::renew(cx, request)),
        Command::Release { release, successor, result } => {
            let options = ReleaseOptions { successor: successor.as_deref(), result: result.as_ref() };
            release::release(cx, release, options)
        }
        Command::Revoke(request) => apply_once(cx, command, &request.key, |cx| revoke::revoke(cx, request)),
        Command::KeepSession { session, close: false } => {
            sessions::keep_alive(cx, *session);
            Ok(Outcome::Done)
        }
        Command::KeepSession { session, close: true } => {
            sessions::close(cx, *session);
            Ok(Outcome::Done)
        }
        Command::Detach(request) => {
            sessions::detach(cx, request);
            Ok(Outcome::Done)
        }

        // The other commands on leases.
        Command::Yield(request) => apply_once(cx, command, &request.key, |cx| yields::ask_to_yield(cx, request)),
        Command::SetData(request) => holder_data::set(cx, request),
        Command::Abandon(requests) => Ok(abandon::abandon(cx, requests)),
        Command::Put(request) => apply_once(cx, command, &request.key, |cx| put::put(cx, request)),
        Command::Replace(request) => replace::replace(cx, request),
        Command::Delete(request) => apply_once(cx, command, &request.key, |cx| delete::delete(cx, request)),
        Command::Report => Ok(Outcome::Done),
        Command::SetResult { key, token, result } => Ok(result::set(cx, key, *token, result)),

        // Jobs.
        Command::AcquireRun(request) => {
            let (request, terms) = &**request;
            run_acquire(cx, request, jobs::run_options(cx.store, *terms))
        }
        Command::Complete(request) => jobs::complete(cx, request),
        Command::UpdateJob(request) => {
            let (key, action) = &**request;
            apply_once(cx, command, key, |cx| jobs::update(cx, key, action))
        }

        // The cluster.
        Command::SetLimits { leases_per_namespace, waiters_per_lease } => {
            let limits = &mut cx.store.limits;
            limits.leases_per_namespace = leases_per_namespace.unwrap_or(limits.leases_per_namespace);
            limits.waiters_per_lease = waiters_per_lease.unwrap_or(limits.waiters_per_lease);
            Ok(Outcome::Done)
        }
        Command::Bootstrap { .. } => unreachable!("the bootstrap is handled above"),
    }
}

fn request_options(request: &Acquire, terms: Terms) -> RequestOptions {
    let terms = terms.consistent();
    RequestOptions { terms, reclaims: request.reclaim && terms.shards != 0, ..RequestOptions::NONE }
}

/// Admits a request, and serves it according to what it asks for.
fn run_acquire(cx: &mut Context<'_>, request: &Acquire, options: RequestOptions) -> Result<Outcome, Refusal> {
    let request = match acquire::admit(cx, request, options)? {
        Admission::New(request) => request,
        Admission::Respond(outcome) => return Ok(outcome),
    };
    if options.terms.shards != 0 {
        return shards::join(cx, &request);
    }
    if let Some(share) = options.terms.share {
        return semaphores::acquire_share(cx, &request, share);
    }
    acquire::exclusive(cx, &request)
}

/// Starts the table. Only the first bootstrap has an effect.
fn bootstrap(store: &mut Store, counter_start: u64, limits: Limits) {
    if store.bootstrapped {
        return;
    }
    assert!(counter_start < COUNTER_END, "the counter starts below 2^53");
    store.bootstrapped = true;
    store.counter = counter_start;
    store.limits = limits;
    store.tail = Tail::starting_at(counter_start);
}
