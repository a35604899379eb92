//! Runs the vectors that all SDKs share. Those for batches are run in `keepalive`, whose task they need.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use serde_json::Value;
use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::{
    Client, EndReason,
    base::{
        clock::{Clock, HolderClock, Readings},
        convert,
        error::{Conclusion, Failure},
    },
    held::hold::{Hold, HoldKey, LostReason, Terms, may_act_before_claim, safe_duration},
    safe_name,
};

/// A clock that only a test moves.
#[derive(Debug, Default)]
pub(crate) struct ManualClock(Mutex<Readings>);

impl ManualClock {
    pub(crate) fn advance(&self, by: Duration) {
        let mut now = self.0.lock().unwrap();
        *now = now.plus(by);
    }

    /// Begins a hold whose request is sent now.
    pub(crate) fn hold(self: &Arc<Self>, token: u64, terms: Terms, duration: Duration) -> Hold {
        let key = HoldKey { namespace: "default".into(), name: "a".into(), holder: "me".into(), token };
        Hold::new(key, terms, HolderClock::shared(Arc::clone(self) as _), self.readings(), duration)
    }
}

impl Clock for ManualClock {
    fn readings(&self) -> Readings {
        *self.0.lock().unwrap()
    }
}

/// Returns one list of cases of a file.
pub(crate) fn cases(file: &str, list: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(format!("{}/../sdk-tests/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let cases: Vec<Value> = serde_json::from_value(text.parse::<Value>().unwrap()[list].take()).unwrap();
    assert!(!cases.is_empty());
    cases
}

pub(crate) fn millis(number: &Value) -> Duration {
    Duration::from_millis(number.as_u64().unwrap())
}

fn micros(number: &Value) -> Duration {
    Duration::from_micros(number.as_u64().unwrap())
}

#[test]
fn safe_names_are_those_of_the_vectors() {
    for case in cases("safe-names.json", "cases") {
        let hex = case["hex"].as_str().unwrap();
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        assert_eq!(case["name"], safe_name(bytes.collect::<Vec<_>>()));
    }
}

#[test]
fn default_terms_are_those_of_the_vectors() {
    let client = Client::builder().endpoints(["a:1"]).build().unwrap();
    for case in cases("deadlines.json", "terms") {
        let duration = millis(&case["duration_ms"]);
        let terms = client.lease("a").duration(duration).terms().unwrap();
        assert_eq!(
            [safe_duration(duration), terms.stop_before, terms.renew_every].map(|time| time.as_micros()),
            ["safe_us", "stop_before_us", "renew_every_us"].map(|field| micros(&case[field]).as_micros()),
        );
    }
}

#[test]
fn deadlines_are_those_of_the_vectors() {
    let at = |time: &Value| Readings::default().plus(micros(time));
    for case in cases("deadlines.json", "holds") {
        let clock = Arc::new(ManualClock::default());
        let terms = Terms {
            stop_before: micros(&case["stop_before_us"]),
            renew_every: Duration::MAX,
            jitter: 0.0,
            claim_first: false,
            release_on_panic: false,
        };
        let hold = clock.hold(7, terms, millis(&case["duration_ms"]));
        for step in case["steps"].as_array().unwrap() {
            clock.advance(clock.readings().until(at(&step["at_us"])));
            if let Some(renewed) = step.get("renewed") {
                hold.renewed(at(&renewed["sent_us"]), millis(&renewed["duration_ms"]));
            }
            if step["lost"] == true {
                hold.lose(LostReason::Ended { reason: EndReason::Revoked });
            }
            assert_eq!(hold.until_give_up(), micros(&step["remaining_us"]), "{}: {step}", case["name"]);
        }
    }
}

#[test]
fn grants_that_need_no_claim_first_are_those_of_the_vectors() {
    for case in cases("claims.json", "cases") {
        let [valid_for, duration] = ["valid_for_ms", "duration_ms"].map(|field| millis(&case[field]));
        let acts =
            may_act_before_claim(valid_for, micros(&case["elapsed_us"]), duration, micros(&case["stop_before_us"]));
        assert_eq!(case["acts"], acts, "{}", case["name"]);
    }
}

#[test]
fn time_of_a_client_is_that_of_the_vectors() {
    const DURATION: Duration = Duration::from_secs(15);
    for case in cases("clocks.json", "cases") {
        let origin = Readings { boottime_ns: 1 << 50, monotonic_raw_ns: 1 << 40 };
        let source = Arc::new(ManualClock(Mutex::new(origin)));
        let client = Client::builder().endpoints(["a:1"]).clock(Arc::clone(&source) as _).build().unwrap();
        let clock = Arc::clone(&client.transport().clock);
        let pass = |steps: &Value| {
            for step in steps.as_array().unwrap() {
                let moved = |ns: u64, field: &str| ns.saturating_add_signed(step[field].as_i64().unwrap() * 1_000_000);
                let now = source.readings();
                *source.0.lock().unwrap() = Readings {
                    boottime_ns: moved(now.boottime_ns, "counting_ms"),
                    monotonic_raw_ns: moved(now.monotonic_raw_ns, "awake_ms"),
                };
                clock.readings();
            }
        };
        let begun = clock.readings();
        pass(&case["before"]);
        let (sent, shown) = (clock.readings(), source.readings());
        let key = HoldKey { namespace: "default".into(), name: "a".into(), holder: "me".into(), token: 7 };
        let terms = Terms {
            stop_before: Duration::ZERO,
            renew_every: Duration::MAX,
            jitter: 0.0,
            claim_first: false,
            release_on_panic: false,
        };
        let hold = Hold::new(key, terms, Arc::clone(&clock), sent, DURATION);
        pass(&case["after"]);
        let (name, elapsed) = (&case["name"], millis(&case["elapsed_ms"]));
        assert_eq!(hold.until_deadline() + elapsed, safe_duration(DURATION), "{name}");
        // The timers of renewals count from the client's beginning.
        assert_eq!(clock.readings().elapsed_max(begun), sent.elapsed_max(begun) + elapsed, "{name}");
        assert_eq!(hold.deadline(), shown.plus(safe_duration(DURATION)), "{name}");
    }
}

#[test]
fn classes_of_errors_are_those_of_the_vectors() {
    for case in cases("retries.json", "cases") {
        let name = case["status"].as_str().unwrap();
        let code = (1..=16).map(tonic::Code::from_i32).find(|code| convert::code(*code).to_string() == name).unwrap();
        let mut details = ErrorDetails::with_retry_info(case["retry_after_ms"].as_u64().map(Duration::from_millis));
        if let Some(reason) = case["reason"].as_str() {
            details.set_error_info(reason, "tenure.dev", HashMap::new());
        }
        let status = Status::with_error_details(code, "no", details);
        let class = match Failure::from_status("get".into(), "a:1".into(), &status).conclusion() {
            Conclusion::Refused => "refused",
            Conclusion::NotApplied => "not_applied",
            Conclusion::Unknown => "outcome_unknown",
            Conclusion::Misuse => "misuse",
        };
        assert_eq!(case["class"], class, "{case}");
    }
}
