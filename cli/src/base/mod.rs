//! Errors, hints, notes, clocks and texts, which all other parts use.

pub(crate) mod clock;
pub(crate) mod command;
pub(crate) mod fail;
pub(crate) mod hint;
pub(crate) mod moment;
pub(crate) mod note;
pub(crate) mod text;
