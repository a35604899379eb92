//! A waker for one part of a task, so that the task polls only the parts that were woken.
//!
//! A task that is woken while it runs goes to the back of the run queue, even if it does that work before it yields.
//! While the task runs, this waker therefore only sets a flag.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Wake, Waker},
};

use futures::task::AtomicWaker;

struct State {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for State {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

/// The waker of a part. It begins as woken.
pub(super) struct Wakeup {
    state: Arc<State>,
    waker: Waker,
}

impl Wakeup {
    pub(super) fn new() -> Self {
        let state = Arc::new(State { is_woken: AtomicBool::new(true), task: AtomicWaker::new() });
        Self { waker: Waker::from(Arc::clone(&state)), state }
    }

    pub(super) fn wake(&self) {
        self.waker.wake_by_ref();
    }

    pub(super) fn is_woken(&self) -> bool {
        self.state.is_woken.load(Ordering::SeqCst)
    }

    /// If the part was woken, clears the flag and returns the context with which it must now be polled.
    pub(super) fn take(&self) -> Option<Context<'_>> {
        self.state.is_woken.swap(false, Ordering::SeqCst).then(|| Context::from_waker(&self.waker))
    }

    /// Stops waking the task, which must call [`Self::register`] before it yields.
    pub(super) fn unregister(&self) {
        self.state.task.take();
    }

    /// Wakes the task when the part is woken, or at once if it is already.
    pub(super) fn register(&self, task: &Waker) {
        self.state.task.register(task);
        if self.is_woken() {
            task.wake_by_ref();
        }
    }
}
