//! The instruments with which the parts of a replica measure themselves: histograms of durations, and the spans of
//! traces. The module `metrics` shows the numbers. No decision depends on anything here.

mod calls;
mod traces;

use std::{ops::Range, sync::Arc, time::Duration};

use parking_lot::Mutex;
use prometheus_client::metrics::{counter::Counter, histogram::Histogram};

pub(crate) use self::{
    calls::{CallMetrics, MeasureLayer},
    traces::{Span, Tracer},
};
use crate::base::clock::Moment;

/// The upper bounds of the buckets, in seconds. Every threshold of an alert is among them.
const BUCKETS: [f64; 15] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.02, 0.05, 0.15, 0.25, 0.5, 1.0, 2.5, 10.0];

/// The durations of one kind of work. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Durations {
    pub(crate) histogram: Histogram,
    /// The number of durations, which the histogram does not tell.
    pub(crate) count: Counter,
    last: Arc<Mutex<Range<Moment>>>,
}

impl Default for Durations {
    fn default() -> Self {
        Self { histogram: Histogram::new(BUCKETS), count: Counter::default(), last: Arc::default() }
    }
}

impl Durations {
    pub(crate) fn observe(&self, duration: Duration) {
        self.count.inc();
        self.histogram.observe(duration.as_secs_f64());
    }

    /// Records work that ends now.
    pub(crate) fn ended(&self, begun: Moment) {
        let now = Moment::now();
        self.observe(now.since(begun));
        *self.last.lock() = begun..now;
    }

    /// Returns the beginning and the end of the work that ended last, unless it began before `earliest`.
    pub(crate) fn last_since(&self, earliest: Moment) -> Option<Range<Moment>> {
        Some(self.last.lock().clone()).filter(|last| last.start >= earliest)
    }
}
