//! The `delete` command.

use std::time::Duration;

use tenure_client::{
    Client, Error, NODES_NAMESPACE,
    v1::{self, DeleteRequest, GetRequest, lease::State},
};
use tokio::time::sleep;

use crate::{
    base::{
        clock,
        fail::{Failed, Tally},
        note::note,
        text::{counted, duration, short},
    },
    commands::{
        read::held_subleases,
        revoke::{Revoked, how_to_skip_all_waits, how_to_skip_the_wait, revoke_subleases},
    },
    output::{
        groups::is_group,
        jobs::period,
        print::{Output, Printer},
        sharing::{QUARANTINE_HOLDER, awaited, sharers},
        view,
    },
};

/// The number of times that `delete --force` revokes the holders of a shared lease, whose places waiters take.
const MAX_REVOKE_ROUNDS: u32 = 100;
/// The time between two looks at the revoked holders of a shared lease.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time that those holders have beyond their deadlines, for a change of Raft leader.
const WAIT_MARGIN: Duration = Duration::from_secs(10);

#[derive(clap::Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Lease names, optionally preceded by the word `lease` as in kubectl
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// Delete the lease even if it has holders or waiters; its holders are revoked
    #[arg(long)]
    pub(crate) force: bool,
}

/// Returns the names of the runners of a job, if it has any.
fn runners(lease: &v1::Lease) -> Option<String> {
    let names: Vec<_> = lease.job.as_ref()?.runners.iter().map(|runner| runner.name.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

fn has_workers(lease: &v1::Lease) -> bool {
    is_group(lease) && lease.waiters > 0
}

/// Returns an error that names the holder of a lease that cannot be deleted.
async fn in_use(client: &Client, namespace: &str, name: &str, error: Error) -> Failed {
    let request = GetRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
    match client.raw().get(request).await.map(|answer| answer.lease) {
        Ok(Some(lease)) if has_workers(&lease) => {
            Failed::Refused(format!("{namespace}/{name} is held by {}", sharers(&lease)))
                .hint("stop the workers first, because they would get their shards again")
        }
        Ok(Some(lease)) if period(&lease).is_some_and(|period| period.paused) && runners(&lease).is_some() => {
            let runners = runners(&lease).unwrap_or_default();
            Failed::Refused(format!("{namespace}/{name} is a paused job that has runners: {runners}"))
                .hint("stop them first, because they would register the job again")
                .hint("a runner that was killed stays registered for three minutes; --force does not wait for that")
        }
        Ok(Some(lease)) if lease.subleases > 0 => {
            Failed::Refused(format!("{namespace}/{name} is held by {}", sharers(&lease)))
                .hint("--force revokes its holders, and deletes it when they have stopped")
        }
        Ok(Some(lease)) if lease.revoked => {
            Failed::Refused(format!("{namespace}/{name} has waiters: {}", awaited(&lease)))
                .hint("--force deletes it anyway, and denies the waiters")
        }
        Ok(Some(lease)) if lease.state() == State::Held => {
            let left = duration(lease.expires_in.as_ref())
                .map_or_else(String::new, |left| format!(" for another {} unless renewed", short(left)));
            let place = format!("{namespace}/{name}");
            Failed::Refused(format!("{place} is held by {}{left}", lease.holder))
                .hint("--force deletes it anyway, and revokes the holder")
        }
        _ => error.into(),
    }
}

/// Deletes a lease, and returns it as it was. With `force`, the subleases of a shared one are revoked first.
async fn delete_one(client: &Client, namespace: &str, name: &str, force: bool) -> Result<v1::Lease, Failed> {
    let request = DeleteRequest { namespace: namespace.into(), name: name.into(), force, ..Default::default() };
    let mut revoked = Revoked::new();
    let mut why = "new holders keep acquiring it".to_owned();
    for _ in 0..MAX_REVOKE_ROUNDS {
        match client.raw().delete(request.clone()).await {
            Ok(answer) => return Ok(answer.lease.unwrap_or_default()),
            Err(error) if force && error.reason() == Some("LEASE_IS_SHARED") => {
                let get = GetRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
                if revoked.is_empty() && client.raw().get(get).await.is_ok_and(|now| now.lease.iter().any(has_workers))
                {
                    return Err(in_use(client, namespace, name, error).await);
                }
                match revoke_and_wait(client, namespace, name, &mut revoked).await {
                    Ok(()) => {}
                    Err(failed) if revoked.is_empty() => return Err(failed),
                    Err(failed) => {
                        why = failed.lines().0;
                        break;
                    }
                }
            }
            Err(error) if !revoked.is_empty() => {
                why = error.failure().to_string();
                break;
            }
            Err(error) if matches!(error.reason(), Some("LEASE_IN_USE" | "LEASE_IS_SHARED")) => {
                return Err(in_use(client, namespace, name, error).await);
            }
            Err(error) => return Err(error.into()),
        }
    }
    let count = revoked.len();
    Err(Failed::Unknown(format!("{count} holders of {namespace}/{name} were revoked, but it may still exist: {why}")))
}

/// Revokes the subleases that are held, and waits until they have ended or another one is granted. The cluster does not
/// delete a lease while it is shared.
async fn revoke_and_wait(client: &Client, namespace: &str, name: &str, revoked: &mut Revoked) -> Result<(), Failed> {
    let held = held_subleases(client, namespace, name, false).await?;
    let Some(longest) = held.iter().filter_map(|lease| duration(lease.expires_in.as_ref())).max() else {
        return Ok(());
    };
    let (begun, count, is_first) = (clock::readings(), held.len(), revoked.is_empty());
    revoke_subleases(client, held, false, revoked).await?;
    let (holders, time) = (counted(count.try_into().unwrap_or(u32::MAX), "revoked holder"), short(longest));
    note(&format!("{namespace}/{name}: waiting for at most {time}, until it is released by {holders}"));
    if is_first {
        note(&how_to_skip_all_waits(namespace, name));
    }
    while clock::since(begun) < longest + WAIT_MARGIN {
        let held = held_subleases(client, namespace, name, false).await?;
        if held.is_empty() || held.iter().any(|lease| !revoked.contains_key(&lease.token)) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Failed::Unknown(format!("they have neither released it nor expired within {}", short(longest + WAIT_MARGIN))))
}

/// Says what the next holder of a lease that was deleted with its holder waits for.
fn explain_wait(lease: &v1::Lease) {
    // The cluster frees the lease of a node or a kube-apiserver at once.
    let is_identity = lease.namespace == "kube-node-lease"
        || (lease.namespace == NODES_NAMESPACE && lease.holder == lease.name)
        || (lease.namespace == "kube-system"
            && lease.name.contains("apiserver")
            && lease.labels.contains_key("apiserver.kubernetes.io/identity"));
    if lease.state() == State::Held && !is_identity {
        note(&format!("{}/{}: {}", lease.namespace, lease.name, awaited(lease)));
        if lease.holder != QUARANTINE_HOLDER {
            note(&how_to_skip_the_wait(&lease.namespace, &lease.name, lease.token));
        }
    }
}

pub(crate) async fn delete(client: &Client, printer: Printer, namespace: &str, args: DeleteArgs) -> Result<(), Failed> {
    if args.names.is_empty() {
        return Err(Failed::Usage("delete needs the name of a lease".into()).hint("specify NAME"));
    }
    let mut tally = Tally::default();
    for name in args.names {
        let deleted = delete_one(client, namespace, &name, args.force).await;
        if let Some(runners) = deleted.as_ref().ok().and_then(runners) {
            note(&format!(
                "warning: the runners of {namespace}/{name} register it anew and may start it, if they are still up: {runners}"
            ));
        }
        deleted.iter().for_each(explain_wait);
        tally.add(deleted.and_then(|lease| match printer.output {
            Some(Output::Json | Output::Yaml) => printer.one_of_many(&view::Lease::from(&lease)),
            Some(Output::Name) => printer.line(&format!("lease/{name}")),
            _ => printer.line(&format!("lease/{name} deleted")),
        }))?;
    }
    tally.end()
}
