//! The indexes of all jobs, and the handle through which the record of one job is changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    deleted_pauses::{DeletedPause, DeletedPauses},
    runs::is_run_over,
};
use crate::{
    index::{
        request::RequestOptions,
        slots::{Cold, Hot, Slot},
    },
    store::Store,
    types::{Account, HoldResult, Job, Refusal, UnixMillis, WaiterId},
};

/// The waiters for the runs of one lease, by whether they follow the job's record, and then by their due times.
type RunWaiters = BTreeSet<(bool, Option<UnixMillis>, WaiterId)>;

#[derive(Debug, Default)]
pub(crate) struct Jobs {
    /// The leases that have a job record.
    registered: BTreeSet<Slot>,
    waiters: BTreeMap<Slot, RunWaiters>,
    pub(super) deleted_pauses: DeletedPauses,
}

impl Jobs {
    pub(crate) const fn edit<'a>(&'a mut self, store: &'a mut Store, slot: Slot, wall: UnixMillis) -> JobEditor<'a> {
        JobEditor { jobs: self, store, slot, wall }
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.registered.iter().copied()
    }

    /// Indexes a waiter, if it waits for a run.
    pub(crate) fn add_waiter(&mut self, slot: Slot, id: WaiterId, options: &RequestOptions) {
        if options.is_run() {
            self.waiters.entry(slot).or_default().insert((options.follows_job, options.terms.due_time, id));
        }
    }

    pub(crate) fn remove_waiter(&mut self, slot: Slot, id: WaiterId, options: &RequestOptions) {
        let Some(waiters) = self.waiters.get_mut(&slot) else { return };
        waiters.remove(&(options.follows_job, options.terms.due_time, id));
        if waiters.is_empty() {
            self.waiters.remove(&slot);
        }
    }

    /// Returns a waiter whose run will not be granted.
    pub(crate) fn waiter_of_finished_run(&self, store: &Store, slot: Slot) -> Option<WaiterId> {
        let waiters = self.waiters.get(&slot)?;
        // A standby runs a short job again (lukas-krecan/ShedLock#6).
        if bug!("bug_done_run_granted") {
            return None;
        }
        // The record has one next run, so if any of its followers asks for another, the first or the last does.
        let follower = |from| waiters.range((true, from, WaiterId(0))..).next();
        let edges = [waiters.first(), follower(None), follower(Some(UnixMillis(0))), waiters.last()];
        let mut edges = edges.into_iter().flatten();
        let (.., id) = edges.find(|(follows_job, due_time, _)| is_run_over(store, slot, *due_time, *follows_job))?;
        Some(*id)
    }

    /// Prepares the deletion of an idle lease. Rejects it if a runner could then start a job that is paused now.
    pub(crate) fn preserve_pause(&mut self, store: &Store, slot: Slot, wall: UnixMillis) -> Result<(), Refusal> {
        let Some(job) = store.cold(slot).work().job.as_deref() else { return Ok(()) };
        if !store.rules.protects_paused_jobs || !job.is_paused() {
            return Ok(());
        }
        let runners: Vec<_> = job.runners(wall).map(|runner| runner.name.clone()).collect();
        if runners.is_empty() {
            return Ok(());
        }
        if !store.rules.remembers_deleted_pauses {
            return Err(Refusal::InUse { until: None });
        }
        let is_remembered = self.deleted_pauses.remember(store.key_of(slot), runners, wall);
        if is_remembered { Ok(()) } else { Err(Refusal::InUse { until: None }) }
    }

    pub(crate) fn forget_lease(&mut self, slot: Slot) {
        self.registered.remove(&slot);
    }

    /// Returns the state that a snapshot must store besides the leases.
    pub(crate) fn freeze(&self) -> Vec<DeletedPause> {
        self.deleted_pauses.0.clone()
    }

    /// Takes back what [`Self::freeze`] has returned.
    pub(crate) fn restore(&mut self, deleted_pauses: Vec<DeletedPause>) {
        self.deleted_pauses = DeletedPauses(deleted_pauses);
    }

    pub(crate) fn restore_lease(&mut self, store: &Store, slot: Slot) {
        if store.cold(slot).work().job.is_some() {
            self.registered.insert(slot);
        }
    }

    pub(crate) fn check_invariants(&self, store: &Store) {
        let mut expected = Self::default();
        for (slot, ..) in store.slots.iter() {
            expected.restore_lease(store, slot);
            for (id, waiter) in store.waiters(slot) {
                expected.add_waiter(slot, id, &waiter.options);
            }
        }
        assert_eq!(self.registered, expected.registered, "all jobs are found");
        assert_eq!(self.waiters, expected.waiters, "the index of waiters follows from the queues");
    }
}

/// One lease, while its job record is changed.
pub(crate) struct JobEditor<'a> {
    pub(super) jobs: &'a mut Jobs,
    pub(super) store: &'a mut Store,
    pub(super) slot: Slot,
    pub(super) wall: UnixMillis,
}

impl JobEditor<'_> {
    pub(super) fn hot(&self) -> &Hot {
        self.store.hot(self.slot)
    }

    pub(super) fn cold(&self) -> &Cold {
        self.store.cold(self.slot)
    }

    pub(super) fn options(&self) -> &RequestOptions {
        self.store.options(self.slot)
    }

    pub(super) fn job(&self) -> Option<&Job> {
        self.cold().work().job.as_deref()
    }

    /// Returns the manual run for which the lease is held, or 0.
    pub(super) fn held_request(&self) -> u64 {
        self.store.note(self.slot).map_or(0, |note| note.request)
    }

    /// Changes the record of the job, and creates it if there is none. The results of earlier holds were not those of
    /// runs.
    pub(super) fn change_job<T>(&mut self, change: impl FnOnce(&mut Job) -> T) -> T {
        let settled_until = self.cold().extra().done_until().unwrap_or_default();
        let has_account = self.store.rules.job_accounts;
        self.jobs.registered.insert(self.slot);
        self.store.change_work(self.slot, |work| {
            let job = Arc::make_mut(work.job.get_or_insert_with(|| {
                work.results = None;
                Arc::new(Job { settled_until, ..Job::default() })
            }));
            if has_account {
                job.account.get_or_insert_default();
            }
            change(job)
        })
    }

    pub(super) fn change_existing_job(&mut self, change: impl FnOnce(&mut Job)) {
        if self.job().is_some() {
            self.change_job(change);
        }
    }

    /// Changes the account of the job, if it has a record and the cluster keeps accounts.
    pub(super) fn change_account(&mut self, change: impl FnOnce(&mut Account)) {
        if self.store.rules.job_accounts {
            self.change_existing_job(|job| change(job.account.get_or_insert_default()));
        }
    }

    /// Counts the result of a run. `request` is the manual run to which it belongs, or 0.
    pub(super) fn count_result(&mut self, result: Arc<HoldResult>, request: u64) {
        self.store.counts.run_failures += u64::from(result.failed && self.job().is_some());
        self.change_account(|account| {
            account.is_acknowledged = false;
            account.has_missed &= result.failed;
        });
        self.store.count_result(self.slot, result, request, self.wall);
    }
}
