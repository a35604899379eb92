//! The lease table, under commands that are made of the input bytes. It must answer like the naive table of lease/tests
//! and keep its invariants, also if it is restored from snapshots between the commands.

#[path = "../../../../lease/tests/rules/fixture.rs"]
#[allow(dead_code, reason = "the tests of the table use the rest")]
mod fixture;
#[path = "../../../../lease/tests/rules/naive/mod.rs"]
mod naive;
#[path = "../../../../lease/tests/rules/random_commands.rs"]
#[allow(dead_code, reason = "the tests of the table use the rest")]
mod random_commands;

use tenure_lease::HoldChange;

use self::random_commands::{CAPACITIES, LEASES, NAMES, QUARANTINE, RUNS, RandomCommand, Round, TERMS, WORKERS};
use super::{Shape, Target};

pub(super) const TARGET: Target = Target {
    name: "leases",
    reads: "commands to the lease table, compared with a naive table",
    shape: Shape::Bytes,
    words: &[],
    mutations: 1_800,
    run,
};

/// The greatest number of rounds. After each of them the test compares the whole tables.
const MAX_ROUNDS: usize = 60;

/// The bytes that choose the commands of workers and runners. Smaller ones choose the other commands.
const JOIN: u8 = 200;
const RUN: u8 = JOIN + 1;
const COMPLETE: u8 = JOIN + 2;
const LEAVE: u8 = JOIN + 3;
const DRAIN: u8 = JOIN + 4;
const RENEW_ALL: u8 = JOIN + 5;

/// Returns an input in which two workers start, a third joins, one restarts and one leaves.
pub(super) fn shard_rounds() -> Vec<u8> {
    let join = |holder, id, reclaim| [0, JOIN, 1, holder, id, reclaim, 0];
    let calm = encoded_round(&[&[0, RENEW_ALL], &[0, DRAIN, 0]]).repeat(4);
    let rounds = [
        encoded_round(&[&[0, 17, 0, 0], &join(0, 2, 0), &join(1, 2, 0)]),
        encoded_round(&[&join(2, 2, 0)]),
        encoded_round(&[&join(0, 5, 3)]),
        encoded_round(&[&[0, LEAVE, 1]]),
    ];
    rounds.map(|round| [round, calm.clone()].concat()).concat()
}

/// Returns an input in which a run is completed before its standby and a later run.
pub(super) fn run_rounds() -> Vec<u8> {
    let run = |due, holder| [0, RUN, due, holder, 2, 0, 0];
    let complete = encoded_round(&[&[0, COMPLETE, 0], &[0, RENEW_ALL], &run(0, 3)]);
    [encoded_round(&[&run(0, 0), &run(0, 1), &run(13, 2)]), complete.repeat(9)].concat()
}

/// Encodes a round that comes a second after the last one, and also keeps the first session alive.
fn encoded_round(commands: &[&[u8]]) -> Vec<u8> {
    [&[7, commands.len() as u8 + 1, 0, 4, 0, 0][..], &commands.concat(), &[0]].concat()
}

fn run(input: &[u8]) -> bool {
    let mut bytes = Bytes(input);
    let mut rounds = Vec::new();
    while !bytes.0.is_empty() && rounds.len() < MAX_ROUNDS {
        rounds.push(bytes.round());
    }
    random_commands::compare_with_naive_table(&rounds, CAPACITIES[input.len() % 2]);
    rounds.len() > 1
}

/// A reader that returns zeros after the end of its bytes.
struct Bytes<'a>(&'a [u8]);

impl Bytes<'_> {
    fn next(&mut self) -> u8 {
        let (first, rest) = self.0.split_first().map_or((0, &[][..]), |(first, rest)| (*first, rest));
        self.0 = rest;
        first
    }

    fn below(&mut self, end: usize) -> usize {
        usize::from(self.next()) % end
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == n - 1
    }

    fn of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    fn session(&mut self) -> u64 {
        self.below(3) as u64 + 1
    }

    fn round(&mut self) -> Round {
        let elapsed_ms =
            self.of(&[0, 0, 1, 2, 150, 500, 899, 1_000, 1_000, 1_001, 2_000, 2_001, 6_001, 10_001, 299_900, 301_000]);
        let commands = (0..self.below(5)).map(|_| self.command()).collect();
        let what = self.below(16);
        let principal = if what < 8 { 3 } else { what % 3 };
        Round { elapsed_ms, commands, principal, restore: what == 15 || what == 14, inert: what == 13 }
    }

    fn command(&mut self) -> RandomCommand {
        let (name, kind) = (self.below(LEASES), self.next());
        match kind.checked_sub(JOIN) {
            Some(kind) => self.command_of_worker_or_runner(name, JOIN + kind % 6),
            None => self.other_command(name, kind % 20),
        }
    }

    fn command_of_worker_or_runner(&mut self, name: usize, kind: u8) -> RandomCommand {
        match kind {
            JOIN | RUN => {
                let terms = if kind == JOIN { WORKERS } else { RUNS };
                let (terms, holder) = (terms.start + self.below(terms.len()), self.of(&[0, 1, 2, 3, QUARANTINE]));
                let (id, reclaim, session) = (self.below(60), self.one_in(4), self.session());
                RandomCommand::Acquire { name, holder, id, odd: false, wait: 60_000, reclaim, session, terms }
            }
            COMPLETE => RandomCommand::Complete { name, token: self.next().into() },
            LEAVE => RandomCommand::Leave { request: self.next().into() },
            DRAIN => RandomCommand::ReleaseYielding { token: self.next().into() },
            _ => RandomCommand::RenewAll,
        }
    }

    fn other_command(&mut self, name: usize, kind: u8) -> RandomCommand {
        match kind {
            0 | 1 => {
                let named = self.one_in(5).then_some(name);
                RandomCommand::Renew {
                    token: self.next().into(),
                    duration: self.of(&[None, Some(300), Some(4_000)]),
                    name: named,
                }
            }
            2 => RandomCommand::ReleaseToken { name, token: self.next().into(), undelivered: self.one_in(4) },
            3 => RandomCommand::ReleaseRequest { name, holder: self.below(3), id: self.below(4) },
            4 => RandomCommand::Keep { session: self.session(), close: self.one_in(8) },
            5 => RandomCommand::Detach { waiter: self.next().into(), session: self.session() },
            6 => {
                let retention = self.of(&[None, Some(None), Some(Some(800)), Some(Some(100_000))]);
                RandomCommand::Put { name, retention, must_not_exist: self.one_in(5), stale: self.one_in(5) }
            }
            7 => RandomCommand::Delete { name, force: self.one_in(2), stale: self.one_in(5) },
            8 | 9 => {
                let duration_ms = self.of(&[300, 1_500, 4_000]);
                let hold = match self.below(5) {
                    0 => HoldChange::Keep,
                    1 => HoldChange::Release,
                    2 => HoldChange::Renew { duration_ms },
                    _ => HoldChange::Grant { holder: format!("h{}", self.below(3)).into(), duration_ms },
                };
                let attachment = self.of(&[None, Some(0), Some(1), Some(2)]);
                RandomCommand::Replace { name, attachment, hold, stale: self.one_in(8) }
            }
            10 if self.one_in(2) => RandomCommand::Revoke { name, token: self.next().into() },
            10 => RandomCommand::SetData {
                name,
                token: self.next().into(),
                bytes: self.below(3),
                sequence: self.below(4) as u64,
            },
            14 => RandomCommand::Yield {
                name: self.below(NAMES.len()),
                token: self.next().into(),
                drain: self.of(&[None, Some(0), Some(500)]),
                successor: self.of(&[None, None, Some(0), Some(1), Some(2)]),
            },
            15 => RandomCommand::ReleaseTo {
                name: self.below(NAMES.len()),
                token: self.next().into(),
                successor: self.below(4),
            },
            16 => RandomCommand::Repeat {
                request: self.next().into(),
                wait: self.of(&[20_000, 0]),
                session: self.session(),
            },
            17 => RandomCommand::SetLimits {
                leases: self.of(&[Some(9), Some(4), None]),
                waiters: self.of(&[Some(6), None]),
            },
            kind => RandomCommand::Acquire {
                name,
                holder: self.below(3),
                id: self.below(6),
                odd: self.one_in(16),
                wait: self.of(&[20_000, 0, 20_000, 900]),
                reclaim: self.one_in(6),
                session: self.session(),
                terms: if kind < 18 { 0 } else { self.below(TERMS) },
            },
        }
    }
}
