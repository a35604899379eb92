//! Deliberate mistakes, which prove that the tests would notice a real one. The simulation lists them, and
//! `tenure-sim --bugs` looks for each.
//!
//! They are compiled in with `--cfg tenure_bugs` only; in every other build `bug!` is `false`. The mistakes
//! of the server and of the lease table are in `tenure-lease`, on which this crate does not depend.

#[cfg(tenure_bugs)]
use std::sync::OnceLock;

/// Tells whether this process makes the mistake of this name.
macro_rules! bug {
    ($name:tt) => {
        cfg!(tenure_bugs) && $crate::base::bugs::is_chosen($name)
    };
}
pub(crate) use bug;

#[cfg(tenure_bugs)]
static CHOSEN: OnceLock<&'static str> = OnceLock::new();

/// Makes this process commit this mistake from now on, and no other. A second call has no effect.
#[cfg(tenure_bugs)]
pub fn choose(bug: &'static str) {
    let _ = CHOSEN.set(bug);
}

/// Tells whether [`choose`] named this mistake.
#[cfg(tenure_bugs)]
pub(crate) fn is_chosen(bug: &str) -> bool {
    CHOSEN.get().is_some_and(|chosen| *chosen == bug)
}

/// Returns false: this build has no mistakes.
#[cfg(not(tenure_bugs))]
pub(crate) const fn is_chosen(_: &str) -> bool {
    false
}
