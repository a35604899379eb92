//! The `heartbeat` command: sends heartbeats for a node until the process is stopped, and prints each change.
//!
//! **Invariant**: output that is blocked does not delay a heartbeat.

use std::time::Duration;

use rustix::process::Signal;
use serde::Serialize;
use tenure_client::{Client, HeartbeatBuilder, HeartbeatStatus, LostReason};

use crate::{
    base::{
        clock,
        fail::{Failed, split_loss},
        note::note,
        text::{parse_duration, parse_pair, parse_retention, short, to_the_second},
    },
    commands::{hold::host_name, terms::set},
    output::{
        print::{Lines, Output, Printer},
        rows,
        table::{Cell, Paint, Table},
    },
    process::signals::Signals,
};

const HEADERS: &[&str] = &["TIME", "STATE", "TOKEN", "MESSAGE"];

#[derive(clap::Args, Debug)]
pub(crate) struct HeartbeatArgs {
    /// Node name [default: this machine's host name]
    pub(crate) name: Option<String>,
    /// Holder name for the node's lease [default: NAME]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Lease duration (TTL): the node is considered gone after this long without a heartbeat
    #[arg(long, value_parser = parse_duration, default_value = "40s")]
    pub(crate) duration: Duration,
    /// Heartbeat interval, with 4% jitter [default: a quarter of --duration]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) every: Option<Duration>,
    /// Data to publish while the node is alive, such as an address (up to 4 KiB)
    #[arg(long, value_name = "TEXT")]
    pub(crate) data: Option<String>,
    /// Do not release the lease on exit; the node stays Ready for --duration, which allows a restart
    #[arg(long)]
    pub(crate) no_release: bool,
    /// Label to set if this command creates the lease (repeatable)
    #[arg(long = "label", value_parser = parse_pair, value_name = "KEY=VALUE")]
    pub(crate) labels: Vec<(String, String)>,
    /// How long to keep listing a node after it is gone [default: 1h]
    #[arg(long, value_parser = parse_retention, value_name = "DURATION")]
    pub(crate) retention: Option<Duration>,
}

/// A change of the state of the heartbeats, as a document.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Change {
    /// The time of the change, by the clock of this machine.
    time: String,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
}

pub(crate) async fn heartbeat(
    client: &Client,
    printer: Printer,
    namespace: &str,
    args: HeartbeatArgs,
) -> Result<(), Failed> {
    let name = match args.name {
        Some(name) => name,
        None => node_name(&host_name())?,
    };
    let place = format!("{namespace}/{name}");
    if args.every.is_some_and(|every| every.is_zero() || every > args.duration / 3) {
        return Err(Failed::Usage(
            "--every must be greater than 0 and at most a third of --duration, so that one lost heartbeat does no harm"
                .into(),
        ));
    }
    let mut builder = client.heartbeat(&name).namespace(namespace).duration(args.duration).labels(args.labels);
    builder = set(builder, args.every, HeartbeatBuilder::renew_every);
    builder = set(builder, args.holder, HeartbeatBuilder::holder);
    builder = set(builder, args.data, HeartbeatBuilder::data);
    builder = set(builder, args.retention, HeartbeatBuilder::retention);
    let mut signals = Signals::listen(&[Signal::INT, Signal::TERM, Signal::HUP])?;
    let mut heartbeat = builder.start()?;
    let mut shown = Shown { printer, table: printer.table(HEADERS).streaming(), lines: Lines::start(printer) };
    let mut was_ready = false;
    let mut stopped = loop {
        tokio::select! {
            biased;
            _ = signals.next() => break Ok(()),
            failed = shown.lines.failed() => break Err(failed),
            pulse = heartbeat.changed() => {
                shown.change(&pulse);
                was_ready |= matches!(pulse, HeartbeatStatus::Beating { .. });
                if let HeartbeatStatus::Stopped(error) = pulse {
                    break Err(error.map_or_else(|| Failed::Refused("the heartbeat has stopped".into()), Failed::from));
                }
            }
        }
    };
    let beating = matches!(heartbeat.status(), HeartbeatStatus::Beating { .. });
    let until_then = format!("others see it as Ready for {} at most, then as gone", short(args.duration));
    if matches!(heartbeat.status(), HeartbeatStatus::Stopped(_)) || args.no_release {
        drop(heartbeat);
        if beating {
            note(&format!("{place} is not released: {until_then}"));
        }
    } else {
        match heartbeat.stop().await {
            Ok(()) if beating => note(&format!("{place} is released: others see immediately that it has left")),
            Ok(()) => {}
            Err(error) => {
                if was_ready {
                    note(&format!("{place} could not be released: {until_then}"));
                }
                stopped = stopped.and(Err(error.into()));
            }
        }
    }
    // Waits until the last change is written.
    shown.lines.end().await;
    stopped
}

/// Returns the host name in lower case as the default name of the node. Kubelets do the same.
fn node_name(host: &str) -> Result<String, Failed> {
    let name = host.to_ascii_lowercase();
    let label = |label: &str| {
        let ends = |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
        ends(label.chars().next())
            && ends(label.chars().last())
            && label.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
    };
    if name.len() <= 253 && name.split('.').all(label) {
        Ok(name)
    } else {
        Err(Failed::Usage(format!("this machine's host name {host:?} cannot be a node name, which is a DNS subdomain"))
            .hint("specify NAME"))
    }
}

/// The output of the command: a row or document for each change.
struct Shown {
    printer: Printer,
    table: Table,
    lines: Lines,
}

impl Shown {
    fn change(&mut self, pulse: &HeartbeatStatus) {
        let time = to_the_second(clock::now());
        let (state, paint, token, message) = match pulse {
            HeartbeatStatus::Waiting { error: Some(error), .. } => ("WAITING", Paint::Plain, None, error.to_string()),
            HeartbeatStatus::Waiting { holder, .. } if !holder.is_empty() => {
                ("WAITING", Paint::Plain, None, format!("held by {holder}, another process"))
            }
            HeartbeatStatus::Waiting { .. } => ("WAITING", Paint::Plain, None, String::new()),
            HeartbeatStatus::Beating { token } => ("READY", Paint::Green, Some(*token), String::new()),
            HeartbeatStatus::Lost(reason) => ("LOST", Paint::Red, None, lost(reason)),
            HeartbeatStatus::Stopped(error) => {
                ("STOPPED", Paint::Red, None, error.as_ref().map_or_else(String::new, ToString::to_string))
            }
        };
        self.lines.text(match self.printer.output {
            Some(Output::Json | Output::Yaml) => self.printer.one(&Change { time, state, token, message }),
            Some(Output::Name) => format!("{state}\n"),
            None | Some(Output::Table | Output::Wide) => {
                let token = token.map_or_else(rows::dash, |token| token.to_string());
                self.table.print(&[vec![
                    time.into(),
                    Cell(state.into(), paint),
                    token.into(),
                    rows::or_dash(&message).into(),
                ]])
            }
        });
    }
}

fn lost(reason: &LostReason) -> String {
    let (why, last_error) = split_loss(reason);
    format!("{why}; trying to acquire the lease again{last_error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_the_name_of_its_host_in_lower_case() {
        assert_eq!(node_name("SRV-West-01.Example").ok().as_deref(), Some("srv-west-01.example"));
        for odd in ["rack_7", "", "-a", "a..b", "a.", &"a".repeat(254)] {
            assert_eq!(node_name(odd).expect_err(odd).code(), 2, "{odd}");
        }
    }
}
