//! Formats results as text, JSON and plots.

mod figure;
mod numbers;
mod plot;
mod rows;
mod turns;

pub(crate) use self::{
    figure::Figure,
    numbers::{Goal, Spread, columns, with_unit},
    plot::{Axis, Line, Plot},
    rows::{Row, ms, print_rows, quantile_ms},
    turns::{Quantity, Turns},
};
