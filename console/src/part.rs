//! The pieces of which screens are made.

use maud::Html;

use crate::Right;

/// A piece of a screen that is replaced as a whole. A screen always has the same parts, some of which may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) html: String,
    /// The class of the element around it.
    pub(crate) class: &'static str,
    /// The right that it needs beyond those of its screen.
    pub(crate) right: Option<Right>,
}

impl Part {
    pub(crate) fn new(class: &'static str, html: Html) -> Self {
        Self { html: html.into_string(), class, right: None }
    }

    pub(crate) fn needing(self, right: Right) -> Self {
        Self { right: Some(right), ..self }
    }
}
