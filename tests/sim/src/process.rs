//! Runs the process of a replica on a runtime of its own, so that it can be paused and starved.
//!
//! turmoil runs every host until it is idle in every tick, and tokio cannot nest runtimes. So the simulator steps the
//! process between turmoil's ticks, and the host is only its [kernel](crate::kernel).

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use futures::future::LocalBoxFuture;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::Notify,
    task::{JoinHandle, LocalSet},
    time::{advance, sleep},
};

use crate::{clock, costs::Costs};

/// The simulated time of one step.
pub(crate) const TICK: Duration = Duration::from_millis(1);
/// The greatest number of time slices in a tick for a thread whose work has costs.
const CLIENT_SLICES: usize = 2;

/// The CPU time that a machine gives its process. Its clocks and its kernel always run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Cpu {
    /// The process runs until it is idle in every tick.
    #[default]
    Unlimited,
    /// The process gets this number of task polls per tick, and spends them in whole time slices.
    Starved(u32),
    /// The thread that serves clients gets this percentage of the time to pay its [`Costs`].
    Throttled(u32),
    /// No task is polled.
    Paused,
}

/// Runs the processes of one machine, one after the other.
pub(crate) struct Scheduler {
    pub(crate) cpu: Cell<Cpu>,
    /// The most task polls in one time slice. The runtime fires due timers after each slice.
    slice: u32,
    /// The main function of a process that has not run yet.
    starting: Cell<Option<LocalBoxFuture<'static, ()>>>,
    running: RefCell<Option<Process>>,
    exited: Notify,
    costs: Costs,
    /// The runtime for the clients of a process that has just started, if their requests have costs.
    pub(crate) clients: Cell<Option<Handle>>,
}

impl Scheduler {
    pub(crate) fn new(slice: u32, costs: Costs) -> Self {
        Self {
            cpu: Cell::default(),
            slice,
            starting: Cell::default(),
            running: RefCell::default(),
            exited: Notify::new(),
            costs,
            clients: Cell::default(),
        }
    }

    /// Starts a process and waits for its exit. A crash of the host drops this future, which kills the process.
    pub(crate) async fn run(&self, main: impl Future<Output = ()> + 'static) {
        self.starting.set(Some(Box::pin(main)));
        let _kill = KillOnDrop(self);
        self.exited.notified().await;
        // The kernel sends the last writes, and closes the sockets.
        sleep(TICK).await;
    }

    /// Runs the process for the tick that begins at the true time `now`. Must be called outside of any runtime.
    pub(crate) fn step(&self, now: Duration) {
        let mut running = self.running.borrow_mut();
        if let Some(main) = self.starting.take() {
            let mut process = Process::new(main, self.slice, now);
            if self.costs.apply() {
                let clients = Process::new(Box::pin(std::future::pending()), 4, now);
                self.clients.set(Some(clients.runtime.handle().clone()));
                process.clients = Some(Box::new(clients));
            }
            *running = Some(process);
        }
        let Some(process) = running.as_mut() else { return };
        clock::at(now, || match self.cpu.get() {
            Cpu::Unlimited => process.run_with_clients(now, &self.costs, TICK),
            Cpu::Throttled(percent) => process.run_with_clients(now, &self.costs, TICK * percent / 100),
            Cpu::Starved(polls) => {
                process.saved_polls += polls;
                while process.saved_polls >= self.slice {
                    process.saved_polls -= self.slice;
                    process.run_slice(now);
                }
            }
            Cpu::Paused => {}
        });
        if process.main.is_finished() {
            clock::at(now, || *running = None);
            self.exited.notify_waiters();
        }
    }
}

struct KillOnDrop<'a>(&'a Scheduler);

impl Drop for KillOnDrop<'_> {
    fn drop(&mut self) {
        self.0.starting.take();
        self.0.running.take();
    }
}

struct Process {
    runtime: Runtime,
    local: LocalSet,
    main: JoinHandle<()>,
    /// The true time that the clock of the runtime has reached. It falls behind while the process does not run.
    clock: Duration,
    saved_polls: u32,
    /// The thread that serves clients, if that is a separate one.
    clients: Option<Box<Self>>,
}

impl Process {
    fn new(main: LocalBoxFuture<'static, ()>, slice: u32, now: Duration) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).event_interval(slice).build();
        let local = LocalSet::new();
        let main = local.spawn_local(main);
        Self {
            runtime: runtime.expect("a runtime without I/O"),
            local,
            main,
            clock: now,
            saved_polls: 0,
            clients: None,
        }
    }

    /// Brings the clock up to date, polls the main function if it is ready, and runs one time slice.
    fn run_slice(&mut self, now: Duration) {
        // `advance` sets the clock and yields once. Before the runtime returns to a future that has yielded, it polls
        // up to `event_interval` tasks and fires all due timers.
        self.local.block_on(&self.runtime, advance(now.saturating_sub(self.clock)));
        self.clock = now;
    }

    fn run_with_clients(&mut self, now: Duration, costs: &Costs, time: Duration) {
        if let Some(clients) = &mut self.clients {
            costs.pay(time);
            if costs.are_paid() {
                clients.runtime.block_on(async { costs.wake_readable() });
            }
            (0..CLIENT_SLICES).take_while(|_| costs.are_paid()).for_each(|_| clients.run_slice(now));
        }
        self.run_until_idle(now);
    }

    fn run_until_idle(&mut self, now: Duration) {
        if self.clock < now {
            self.run_slice(now);
        }
        // A paused tokio clock moves to the next timer only when no task is ready.
        self.local.block_on(&self.runtime, async { sleep(TICK).await });
        self.clock += TICK;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use tokio::time::Instant;

    use super::*;

    /// Returns the milliseconds at which six tasks wake from a sleep of 5 ms, with this CPU from 2 ms to 20 ms.
    #[expect(clippy::disallowed_methods, reason = "compares the clock of the runtime with the true time")]
    fn wake_times(cpu: Cpu, slice: u32) -> Vec<u128> {
        let times = Arc::new(Mutex::new(Vec::new()));
        let tasks = [(); 6].map(|()| Arc::clone(&times)).map(async |times| {
            let start = Instant::now();
            sleep(5 * TICK).await;
            assert_eq!(clock::nanoseconds(start.elapsed()), clock::now());
            times.lock().push(start.elapsed().as_millis());
        });
        let scheduler = Scheduler::new(slice, Costs::new(Duration::ZERO));
        scheduler.starting.set(Some(Box::pin(async {
            futures::future::join_all(tasks.map(tokio::spawn)).await;
        })));
        for tick in 0..30 {
            scheduler.cpu.set(if (2..20).contains(&tick) { cpu } else { Cpu::Unlimited });
            scheduler.step(tick * TICK);
        }
        times.lock().clone()
    }

    #[test]
    fn timers_that_expire_during_a_pause_fire_at_its_end() {
        for slice in [1, 61] {
            assert_eq!(wake_times(Cpu::Unlimited, slice), [5; 6]);
            assert_eq!(wake_times(Cpu::Paused, slice), [20; 6]);
        }
    }

    #[test]
    fn starved_process_gets_only_its_polls() {
        assert_eq!(wake_times(Cpu::Starved(2), 1), [5, 6, 6, 7, 7, 8]);
        assert_eq!(wake_times(Cpu::Starved(1), 4), [9, 9, 9, 9, 13, 13]);
    }
}
