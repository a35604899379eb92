//! The work of an operator, done with the real programs: backups, recoveries, upgrades, monitoring and reloads.

mod autopilot;
mod backups;
mod monitoring;
mod operator;
mod recovery;
mod reload;
mod traces;
mod upgrade;
