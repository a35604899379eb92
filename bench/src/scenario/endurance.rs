//! Acquires and releases at the full rate for a long time, to find a ceiling: refusals, or memory that keeps growing.

use std::{cell::RefCell, rc::Rc, time::Duration};

use hdrhistogram::Histogram;
use tenure_text::errln;
use tonic::Code;

use crate::{
    clock,
    cluster::Cluster,
    load::{Op, Running, histogram, nanos},
    report::Figure,
    tenure::pair::Pair,
};

/// The number of parts of the run, for each of which the rate and the memory are noted. It is even.
const LAPS: u32 = 20;
/// The pause of a client that was refused.
const RETRY_DELAY: Duration = Duration::from_millis(10);
const MIB: f64 = (1 << 20) as f64;

/// What all clients have seen so far.
struct Tally {
    /// The latencies of the operations that succeeded.
    latency: Histogram<u64>,
    refusals: u64,
}

/// A client that counts refusals and goes on. A wrong answer still ends the run.
struct Patient<O>(O, Rc<RefCell<Tally>>);

impl<O: Op> Op for Patient<O> {
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        let sent = clock::now();
        match self.0.once().await {
            Ok(_) => self.1.borrow_mut().latency.record(nanos(sent.passed())?)?,
            Err(error) if is_refusal(&error) => {
                if self.1.borrow().refusals == 0 {
                    errln!("  the first rejection: {error}");
                }
                self.1.borrow_mut().refusals += 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(error) => return Err(error),
        }
        Ok(None)
    }
}

fn is_refusal(error: &anyhow::Error) -> bool {
    let code = error.downcast_ref().map(tonic::Status::code);
    matches!(code, Some(Code::ResourceExhausted | Code::Unavailable))
}

pub(super) async fn run(what: String, cluster: &Cluster, clients: Vec<Pair>, time: Duration) -> anyhow::Result<Figure> {
    let tally = Rc::new(RefCell::new(Tally { latency: histogram()?, refusals: 0 }));
    let mut running = Running::start(clients.into_iter().map(|pair| Patient(pair, Rc::clone(&tally))).collect(), None)?;
    let (begun, mut rates, mut memory) = (clock::now(), Vec::new(), Vec::new());
    for lap in 1..=LAPS {
        let (since, before) = (clock::now(), tally.borrow().latency.len());
        running.on_for((time * lap / LAPS).saturating_sub(begun.passed())).await?;
        let Tally { latency, refusals } = &*tally.borrow();
        let rate = (latency.len() - before) as f64 / since.passed().as_secs_f64();
        let rss: Vec<f64> = cluster.rss()?.into_iter().map(|bytes| bytes as f64 / MIB).collect();
        errln!("  after {:.0?}: {rate:.0} a second, {refusals} rejections so far, {rss:.0?} MiB", begun.passed());
        rates.push(rate);
        memory.push(rss);
    }
    let (latency, refusals) = (tally.borrow().latency.clone(), tally.borrow().refusals);
    let (seconds, growth) = (begun.passed().as_secs_f64(), growth_in_second_half(&memory));
    running.end().await?;
    let largest = |values: &[f64]| values.iter().copied().reduce(f64::max).unwrap_or(0.0);
    let rate = latency.len() as f64 / seconds;
    let mut figure = Figure::of_times(what, cluster.target, latency);
    figure.values.extend([
        ("per_second", rate),
        ("seconds", seconds),
        ("refusals", refusals as f64),
        ("rss_mib", largest(&memory.concat())),
        ("rss_growth_mib", largest(&growth)),
    ]);
    errln!("  growth of each replica in the second half: {growth:.1?} MiB");
    figure.lists.extend([
        ("member_rss_growth_mib", growth),
        ("lap_per_second", rates),
        ("lap_rss_mib", memory.iter().map(|members| largest(members)).collect()),
    ]);
    Ok(figure)
}

/// Returns for each member its memory at the end of the last lap, less that in the middle of the run.
fn growth_in_second_half(laps: &[Vec<f64>]) -> Vec<f64> {
    let (middle, end) = (&laps[laps.len() / 2 - 1], &laps[laps.len() - 1]);
    end.iter().zip(middle).map(|(end, middle)| end - middle).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_counts_from_the_middle_of_the_run() {
        let laps = [[10.0, 10.0], [50.0, 60.0], [70.0, 90.0], [80.0, 55.0]].map(Vec::from);
        assert_eq!(growth_in_second_half(&laps), [30.0, -5.0]);
    }

    #[tokio::test]
    async fn refusals_are_counted_and_wrong_answers_end_the_run() {
        struct Answers(Vec<anyhow::Result<Option<Duration>>>);
        impl Op for Answers {
            async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
                self.0.remove(0)
            }
        }
        let refusal = tonic::Status::resource_exhausted("too many");
        let answers = Answers(vec![Ok(None), Err(refusal.into()), Err(anyhow::anyhow!("not granted"))]);
        let tally = Rc::new(RefCell::new(Tally { latency: histogram().expect("a histogram"), refusals: 0 }));
        let mut client = Patient(answers, Rc::clone(&tally));
        assert!(client.once().await.is_ok() && client.once().await.is_ok() && client.once().await.is_err());
        assert_eq!((tally.borrow().latency.len(), tally.borrow().refusals), (1, 1));
    }
}
