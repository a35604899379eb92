//! Deliberate mistakes, which prove that the tests would notice a real one. The simulation lists them, and
//! `tenure-sim --bugs` looks for each.
//!
//! They are compiled in with `--cfg tenure_bugs` only; in every other build `bug!` is `false`.

#[cfg(tenure_bugs)]
use std::sync::OnceLock;

/// Tells whether this process makes the deliberate mistake with this name.
#[macro_export]
macro_rules! bug {
    ($name:tt) => {
        cfg!(tenure_bugs) && $crate::bugs::is_chosen($name)
    };
}

#[cfg(tenure_bugs)]
static CHOSEN: OnceLock<&'static str> = OnceLock::new();

/// Makes this process commit this one mistake from now on. A second call has no effect.
#[cfg(tenure_bugs)]
pub fn choose(bug: &'static str) {
    let _ = CHOSEN.set(bug);
}

/// Tells whether [`choose`] named this mistake.
#[cfg(tenure_bugs)]
#[must_use]
pub fn is_chosen(bug: &str) -> bool {
    CHOSEN.get().is_some_and(|chosen| *chosen == bug)
}

/// Returns false: this build has no deliberate mistakes.
#[cfg(not(tenure_bugs))]
#[must_use]
pub const fn is_chosen(_: &str) -> bool {
    false
}
