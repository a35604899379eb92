//! The work of an operator, done with the real programs: backups, recoveries, upgrades, monitoring and reloads.

mod addresses;
mod authorities;
mod autopilot;
mod backups;
mod copies;
mod crowd;
mod distance;
mod endings;
mod health;
mod issuers;
mod monitoring;
mod openssl;
mod operator;
mod recovery;
mod rejected_files;
mod reload;
mod results;
mod rolling;
mod shards;
mod sharing;
mod stalls;
mod stored_data;
mod stores;
mod supervision;
mod traces;
mod upgrade;
