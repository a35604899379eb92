//! The stream that keeps an open page current. Each event is a JSON object with the parts that have changed, by their
//! numbers.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, stream};
use serde_json::{Map, Value};

use crate::{Console, Viewer, screen::Screen, views::View};

/// The longest silence. The script takes a few of them in a row for the end of the replica.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

struct Follower {
    console: Arc<Console>,
    viewer: Arc<dyn Viewer>,
    screen: Screen,
    /// The view that was sent last, and which of its parts the viewer saw as empty.
    sent: Option<(Arc<View>, Vec<bool>)>,
}

/// Returns the stream of a screen. It ends when the viewer may no longer see it.
pub(crate) fn response(console: Arc<Console>, viewer: Arc<dyn Viewer>, screen: Screen) -> Response {
    let follower = Follower { console, viewer: Arc::clone(&viewer), screen, sent: None };
    let changes = stream::unfold(follower, |mut follower| async { Some((follower.next().await?, follower)) });
    let events = stream::unfold(changes.boxed(), |mut changes| async {
        let next = tokio::time::timeout(KEEPALIVE_INTERVAL, changes.next()).await;
        let changed = Value::Object(next.unwrap_or_else(|_| Some(Map::new()))?);
        Some((Ok::<_, Infallible>(format!("retry: 500\ndata: {changed}\n\n")), changes))
    });
    let body = Body::from_stream(events.take_until(async move { viewer.ended().await }));
    ([("content-type", "text/event-stream"), ("x-accel-buffering", "no")], body).into_response()
}

impl Follower {
    /// Waits for the next view, and returns the parts that differ.
    async fn next(&mut self) -> Option<Map<String, Value>> {
        let Self { console, viewer, screen, sent } = self;
        if let Some((view, _)) = sent {
            tokio::time::sleep(view.expires_at.saturating_sub(console.replica.elapsed())).await;
        }
        let view = console.views.of(screen).await.ok()?;
        if !screen.rights().iter().all(|right| screen.allows(&**viewer, *right)) {
            return None;
        }
        let visible: Vec<&str> = view.parts.iter().map(|part| console.visible(part, screen, &**viewer)).collect();
        let before = |at: usize| sent.as_ref().map(|(view, empty)| if empty[at] { "" } else { &*view.parts[at].html });
        let changed: Vec<usize> = (0..visible.len()).filter(|at| before(*at) != Some(visible[*at])).collect();
        console.traffic.send(changed.iter().map(|at| visible[*at].len()).sum()).await;
        *sent = Some((Arc::clone(&view), visible.iter().map(|html| html.is_empty()).collect()));
        Some(changed.into_iter().map(|at| (at.to_string(), visible[at].into())).collect())
    }
}
