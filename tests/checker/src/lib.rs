//! Judges recorded histories of a lease service: compares what the service promised with what happened, in true time.
//!
//! The crate is pure. It reads no clock, opens no connection, draws no random numbers, and uses nothing of the code
//! under test: [`spec`] states the rules of leases a second time. [`history`] defines the format that recorders write.
//! [`judge`] looks for contradictions to the properties, each of which has a file of its own. A property that found
//! nothing to check says so, because a history without evidence proves nothing.

pub mod findings;
pub mod history;
#[cfg(test)]
mod history_builder;
mod holders;
pub mod joined_history;
mod lapsed_requests;
pub mod model;
mod properties;
mod report;
pub mod save;
pub mod search;
pub mod spec;
mod sublease_names;
mod text;
mod timeline;
mod watch_streams;

pub use findings::{Findings, Property, Violation};
pub use history::{History, Record, Recorder};
pub use joined_history::JoinedHistory;
pub use properties::{ALL, p21_jobs::JobJudge, p22_healing::GroupJudge};
pub use report::{Report, ReportLine, judge};
pub use timeline::html;
