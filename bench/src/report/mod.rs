//! Formats results as text, JSON and plots.

mod figure;
mod numbers;
mod plot;
mod turns;

pub(crate) use self::{
    figure::Figure,
    numbers::{Goal, Spread, columns, with_unit},
    plot::{Axis, Line, Plot},
    turns::{Quantity, Turns},
};
