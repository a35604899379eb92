//! The web console of Tenure: pages below `/ui` that the server renders, and a small script that keeps them current.
//!
//! The crate is internal to Tenure, and any release may change its API.
//!
//! A screen is rendered as a list of parts (`screens/`), once for all who look at it (`views.rs`). Each viewer gets the
//! parts that its rights allow: all of them as a page (`page.rs`), and then those that change as events (`live.rs`).
//!
//! **Invariant**: a part does not depend on its viewer, and reaches none whose rights were not checked for it.

mod actions;
mod job_actions;
mod live;
mod pace;
mod page;
mod part;
mod replica;
mod routes;
mod screen;
mod screens;
mod session;
mod text;
mod verb;
mod views;

use std::sync::Arc;

pub use replica::{ClusterReport, Ending, LeaseReport, Replica, Right, Settings, Viewer};

/// The state that all requests share.
struct Console {
    replica: Arc<dyn Replica>,
    settings: Settings,
    views: views::Views,
    /// The limit of requests and of bytes that are sent.
    traffic: pace::Pace,
}

/// Returns the routes of the console: `/ui` and everything below it.
pub fn router(replica: Arc<dyn Replica>, settings: Settings) -> axum::Router {
    let (views, traffic) = (views::Views::new(&replica), pace::Pace::new(&replica));
    let console = Arc::new(Console { replica, settings, views, traffic });
    let answer = axum::routing::any(move |request| routes::answer(Arc::clone(&console), request));
    axum::Router::new().route("/ui", answer.clone()).route("/ui/", answer.clone()).route("/ui/{*rest}", answer)
}
