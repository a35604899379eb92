//! The rules of leases, each as a test, and a naive table with which the real one must agree.

mod entries;
mod first_rules;
mod fixture;
mod holds;
mod naive;
mod notices;
mod numbered;
mod principals;
mod proptests;
mod put_delete;
mod queues;
mod random_commands;
mod refound;
mod releases;
mod replace;
mod requests;
mod revoke_and_data;
mod sessions;
mod snapshots;
mod sublease_limits;
mod subleases;
mod terms;
mod yields;
