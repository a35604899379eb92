//! The work of an operator, done with the real programs: backups, recoveries, upgrades, monitoring and reloads.

mod authorities;
mod autopilot;
mod backups;
mod issuers;
mod monitoring;
mod openssl;
mod operator;
mod recovery;
mod reload;
mod rolling;
mod shards;
mod sharing;
mod stored_data;
mod stores;
mod traces;
mod upgrade;
