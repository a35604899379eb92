//! Results as tables and documents.

pub(crate) mod endings;
pub(crate) mod groups;
pub(crate) mod jobs;
pub(crate) mod left_out;
pub(crate) mod print;
pub(crate) mod results;
pub(crate) mod rows;
pub(crate) mod runs;
pub(crate) mod sharing;
pub(crate) mod table;
pub(crate) mod view;
