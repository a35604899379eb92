//! Runs the traces that all SDKs share.

use serde_json::{Value, json};

use super::*;
use crate::vectors::{cases, millis};

fn in_millis(time: Duration) -> u128 {
    (time.as_micros() + 500) / 1_000
}

/// One client of a trace, and its present renewal.
struct Client {
    load: Load,
    endpoints: Vec<String>,
    race: Race<String>,
    schedule: Schedule,
    end: Duration,
    /// The numbers of the open attempts, with the times of their sending.
    open: Vec<(u64, Duration)>,
    attempts: u64,
}

impl Client {
    /// Applies the event of a step, and returns the decisions that follow it.
    fn play(&mut self, step: &Value) -> Value {
        let now = millis(&step["at_ms"]);
        if let Some(order) = step["endpoints"].as_str() {
            self.endpoints = order.split(' ').map(str::to_owned).collect();
        }
        let attempt = self.open.iter().position(|(number, _)| step["attempt"] == *number);
        match step["event"].as_str().unwrap() {
            "begin" => {
                self.schedule = Schedule::new(now, millis(&step["left_ms"]), millis(&step["interval_ms"]), self.load);
                (self.race, self.end, self.open, self.attempts) = (Race::new(), millis(&step["end_ms"]), Vec::new(), 0);
            }
            "timer" => {}
            "failure" => {
                let how =
                    Failed { has_connected: step["connected"] == true, retry_after: millis(&step["retry_after_ms"]) };
                self.race.failed(now, &self.schedule, attempt.unwrap(), how, step["random"].as_f64().unwrap());
                self.open.remove(attempt.unwrap());
            }
            "response" => {
                let sent = self.open[attempt.unwrap()].1;
                self.load = Load::of_response(now, sent, &self.schedule, step["overloaded"] == true);
                return json!({ "light": self.load.is_light() });
            }
            other => panic!("unknown event {other}"),
        }
        let mut sends = Vec::new();
        loop {
            match self.race.step(now, &self.schedule, self.end, || self.endpoints.clone()) {
                Step::Send(endpoint) => {
                    self.attempts += 1;
                    self.open.push((self.attempts, now));
                    sends.push(endpoint);
                }
                Step::Wait(until) => return json!({ "send": sends.join(" "), "wake_ms": in_millis(until) }),
                Step::GiveUp => return json!({ "give_up": true }),
            }
        }
    }
}

#[test]
fn decisions_are_those_of_the_traces() {
    for case in cases("renewals.json", "traces") {
        let (load, zero) = (Load::default(), Duration::ZERO);
        let schedule = Schedule::new(zero, zero, zero, load);
        let mut client = Client {
            load,
            endpoints: Vec::new(),
            race: Race::new(),
            schedule,
            end: zero,
            open: Vec::new(),
            attempts: 0,
        };
        for step in case["steps"].as_array().unwrap() {
            assert_eq!(client.play(step), step["then"], "{}: {step}", case["name"]);
        }
    }
}

#[test]
fn delays_are_those_of_the_vectors() {
    for case in cases("renewals.json", "renewal_delays") {
        let [interval, granted, expected] = ["interval_ms", "granted_ms", "delay_ms"].map(|key| millis(&case[key]));
        let [jitter, random] = ["jitter", "random"].map(|key| case[key].as_f64().unwrap());
        assert_eq!(in_millis(renewal_delay(interval, granted, jitter, random)), expected.as_millis(), "{case}");
    }
    for case in cases("renewals.json", "postponements") {
        let [due, sent, end, expected] = ["due_ms", "sent_ms", "end_ms", "then_ms"].map(|key| millis(&case[key]));
        assert_eq!(postponed(due, sent, end), expected, "{case}");
    }
    for case in cases("renewals.json", "rejoin_delays") {
        let failures = case["failures"].as_u64().unwrap().try_into().unwrap();
        let delay = rejoin_delay(millis(&case["duration_ms"]), failures, case["random"].as_f64().unwrap());
        assert_eq!(in_millis(delay), millis(&case["delay_ms"]).as_millis(), "{case}");
    }
}

#[test]
fn stream_that_has_won_is_hedged_like_a_new_attempt() {
    let second = Duration::from_secs(1);
    let step = |race: &mut Race<char>, now, begun| {
        let schedule = Schedule::new(second * begun, second * 8, second * 2, Load::default());
        race.step(second * now, &schedule, second * (begun + 8), || vec!['a', 'b'])
    };
    let mut race = Race::new();
    assert_eq!([0, 4].map(|now| step(&mut race, now, 0)), [Step::Send('a'), Step::Send('b')]);
    race.won(1);
    assert_eq!([6, 10].map(|now| step(&mut race, now, 6)), [Step::Wait(second * 10), Step::Send('a')]);
}
