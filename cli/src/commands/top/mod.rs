//! The `top` command: shows leases, their changes, heartbeats and the replicas on one screen, live.
//!
//! `feed` brings the answers of the cluster into the `model`, and `draw` makes a screen of it.

mod draw;
mod feed;
mod model;
mod terminal;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, time::Duration};

use ratatui::crossterm::event::{Event, KeyCode, KeyModifiers};
use tenure_client::{Client, v1::ListRequest};

use self::{draw::View, model::Model, terminal::Screen};
use crate::{
    base::{clock, fail::Failed},
    commands::read::Scope,
    process::signals::{ENDING, Signals},
};

/// The time between two screens, however many changes arrive.
const DRAW_INTERVAL: Duration = Duration::from_millis(250);

#[derive(clap::Args, Debug)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    pub(crate) scope: Scope,
    /// Namespace whose leases are shown as heartbeats
    #[arg(long, default_value = tenure_client::NODES_NAMESPACE, value_name = "NAMESPACE")]
    pub(crate) nodes: String,
}

pub(crate) async fn top(client: &Client, namespace: &str, args: TopArgs) -> Result<(), Failed> {
    let leases = ListRequest {
        namespace: if args.scope.all_namespaces { String::new() } else { namespace.to_owned() },
        all_namespaces: args.scope.all_namespaces,
        label_selector: args.scope.selector.unwrap_or_default(),
        ..Default::default()
    };
    let nodes = ListRequest { namespace: args.nodes, ..Default::default() };
    let model = RefCell::new(Model { scope: leases.clone(), ..Model::default() });
    let mut signals = Signals::listen(ENDING)?;
    let mut screen = Screen::open()?;
    tokio::select! {
        shown = show(&mut screen, &model) => shown,
        _ = signals.next() => Ok(()),
        never = feed::poll_status(client, &model) => match never {},
        error = feed::follow(client, leases, &model, |model| &mut model.leases) => Err(error.into()),
        error = feed::follow(client, nodes, &model, |model| &mut model.nodes) => Err(error.into()),
    }
}

/// Draws the model again and again, until the user quits.
async fn show(screen: &mut Screen, model: &RefCell<Model>) -> Result<(), Failed> {
    let mut input = terminal::input();
    let mut view = View::Overview;
    loop {
        screen.draw(|frame| draw::screen(frame, &model.borrow(), view, clock::now()))?;
        match tokio::time::timeout(DRAW_INTERVAL, input.recv()).await {
            Ok(None) => return Ok(()),
            Ok(Some(Event::Key(key))) => match key.code {
                KeyCode::Char('q') => return Ok(()),
                KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Ok(()),
                KeyCode::Tab => view = view.next(),
                _ => {}
            },
            Ok(Some(_)) | Err(_) => {}
        }
    }
}
