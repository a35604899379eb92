//! The `top` command: shows leases, their changes, heartbeats and the replicas on one screen, live.
//!
//! `feed` brings the answers of the cluster into the `model`, and `draw` makes a screen of it. `detail` draws
//! the one lease that the user has opened.

mod detail;
mod draw;
mod feed;
mod model;
mod terminal;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, time::Duration};

use ratatui::crossterm::event::{Event, KeyCode, KeyModifiers};
use tenure_client::{Client, v1::ListRequest};
use tokio::sync::Notify;

use self::{
    draw::View,
    model::{Model, Source},
    terminal::Screen,
};
use crate::{
    base::{clock, fail::Failed},
    commands::read::Scope,
    process::signals::{ENDING, Signals},
};

/// The time between two screens, however many changes arrive.
const DRAW_INTERVAL: Duration = Duration::from_millis(250);
const DEFAULT_NAMESPACE: &str = "default";

#[derive(clap::Args, Debug)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    pub(crate) scope: Scope,
    /// Namespace whose leases are shown as heartbeats
    #[arg(long, default_value = tenure_client::NODES_NAMESPACE, value_name = "NAMESPACE")]
    pub(crate) nodes: String,
    #[arg(from_global)]
    namespace: Option<String>,
}

pub(crate) async fn top(client: &Client, namespace: &str, args: TopArgs) -> Result<(), Failed> {
    let is_chosen = args.namespace.is_some() || namespace != DEFAULT_NAMESPACE;
    let own = ListRequest {
        namespace: namespace.to_owned(),
        label_selector: args.scope.selector.unwrap_or_default(),
        ..Default::default()
    };
    let all = ListRequest { namespace: String::new(), all_namespaces: true, ..own.clone() };
    let scopes = match (args.scope.all_namespaces, is_chosen) {
        (true, _) => (all, None),
        (false, true) => (own, None),
        (false, false) => (all, Some(own)),
    };
    let model = RefCell::new(Model { scope: scopes.0.clone(), nodes_namespace: args.nodes, ..Model::default() });
    let mut signals = Signals::listen(ENDING)?;
    let mut screen = Screen::open()?;
    let opened = Notify::new();
    tokio::select! {
        shown = show(&mut screen, &model, &opened) => shown,
        _ = signals.next() => Ok(()),
        never = feed::poll_status(client, &model) => match never {},
        never = feed::poll_rows(client, &model) => match never {},
        never = feed::poll_trouble(client, &model) => match never {},
        never = feed::poll_detail(client, &model, &opened) => match never {},
        error = feed::follow_leases(client, &model, scopes.1) => Err(error.into()),
        error = feed::follow_nodes(client, &model) => Err(error.into()),
    }
}

/// Draws the model again and again, until the user quits.
async fn show(screen: &mut Screen, model: &RefCell<Model>, opened: &Notify) -> Result<(), Failed> {
    let mut input = terminal::input();
    let mut view = View::Overview;
    loop {
        screen.draw(|frame| draw::screen(frame, &model.borrow(), view, clock::now()))?;
        match tokio::time::timeout(DRAW_INTERVAL, input.recv()).await {
            Ok(None) => return Ok(()),
            Ok(Some(Event::Key(key))) => match key.code {
                KeyCode::Char('q') => return Ok(()),
                KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Ok(()),
                code => view = press(code, view, &mut model.borrow_mut(), opened),
            },
            Ok(Some(_)) | Err(_) => {}
        }
    }
}

/// Follows a key that does not quit, and returns the view after it.
fn press(key: KeyCode, view: View, model: &mut Model, opened: &Notify) -> View {
    let (is_open, has_rows) = (model.detail.is_some(), matches!(view, View::Overview | View::Leases));
    match key {
        KeyCode::Esc | KeyCode::Enter | KeyCode::Tab if is_open => model.detail = None,
        KeyCode::Tab => return view.next(),
        _ if is_open || !has_rows => {}
        KeyCode::Down | KeyCode::Char('j') => model.select(1),
        KeyCode::Up | KeyCode::Char('k') => model.select(-1),
        KeyCode::Enter => {
            model.select(0);
            model.detail = model.selected_row().map(|_| Source::default());
            opened.notify_one();
        }
        _ => {}
    }
    view
}
