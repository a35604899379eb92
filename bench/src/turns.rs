//! Measures two sides in turns.

use anyhow::Context as _;
use tenure_text::errln;

use crate::{
    cluster::{Binaries, Cluster, Target},
    load::Plan,
    report::{Figure, Turns},
    scenario::Case,
};

/// A measurement on a new cluster of Tenure.
#[derive(Debug)]
pub(crate) struct Side {
    pub(crate) name: String,
    pub(crate) binaries: Binaries,
    pub(crate) case: Case,
}

/// Measures the sides 0 and 1 a number of times. Each goes first in every second pair, so that a machine that becomes
/// faster or slower favours neither.
pub(crate) async fn measure(
    what: String,
    names: [String; 2],
    count: u32,
    one: impl AsyncFn(usize) -> anyhow::Result<Figure>,
) -> anyhow::Result<Turns> {
    let mut pairs = Vec::new();
    for pair in 1..=count {
        let of = async |side: usize| {
            errln!("pair {pair} of {count}, {}: {what}", names[side]);
            one(side).await.with_context(|| format!("{}: {what}", names[side]))
        };
        let first = usize::from(pair.is_multiple_of(2));
        let mut figures = [of(first).await?, of(1 - first).await?];
        figures.rotate_left(first);
        pairs.push(figures);
    }
    Ok(Turns { what, names, pairs })
}

/// Measures two sides in turns, and shows each result when it is there.
pub(crate) async fn on_new_clusters(
    what: String,
    sides: &[Side; 2],
    count: u32,
    plan: Plan,
    show: impl Fn(&Figure),
) -> anyhow::Result<Turns> {
    let one = async |side: usize| {
        let Side { binaries, case, .. } = &sides[side];
        case.run(&mut Cluster::start(Target::Tenure, binaries).await?, plan).await.inspect(&show)
    };
    measure(what, sides.each_ref().map(|side| side.name.clone()), count, one).await
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn sides_take_turns_at_going_first_and_keep_their_places() {
        let order = RefCell::new(Vec::new());
        let one = async |side: usize| {
            order.borrow_mut().push(side);
            Ok(Figure::new(side.to_string(), Target::Tenure))
        };
        let turns = measure(String::new(), Default::default(), 3, one).await.expect("three pairs");
        assert_eq!(order.take(), [0, 1, 1, 0, 0, 1]);
        assert!(turns.pairs.iter().all(|[one, other]| one.what == "0" && other.what == "1"));
    }
}
