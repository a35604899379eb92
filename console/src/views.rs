//! Renders each screen once for all who look at it, on another thread, and with a bounded share of one core.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use maud::{Html, html};
use parking_lot::Mutex;
use tonic::Status;

use crate::{
    Console, Replica, Right, Viewer,
    pace::Pace,
    part::Part,
    screen::Screen,
    screens::{
        cluster, elections, groups, heartbeats, holds::Holds, lease, leases, overview, schedules, timeline, why,
    },
};

/// The time for which a view is used. A change is visible within a second.
const INTERVAL: Duration = Duration::from_millis(750);
/// The same for the cluster, whose view connects to every member.
const CLUSTER_INTERVAL: Duration = Duration::from_secs(2);
/// The longest time for which an overview is used. It lasts the longer, the longer it took to make.
const MAX_OVERVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// The factor by which the time of rendering counts. All consoles together render for a twentieth of the time.
const RENDERING_WEIGHT: u32 = 20;

/// A screen at one moment.
pub(crate) struct View {
    pub(crate) parts: Vec<Part>,
    /// The moment from which on a newer view is made.
    pub(crate) expires_at: Duration,
}

impl Console {
    /// Returns what a viewer may see of a part.
    pub(crate) fn visible<'a>(&self, part: &'a Part, screen: &Screen, viewer: &dyn Viewer) -> &'a str {
        match part.right {
            Some(Right::Acquire | Right::Revoke | Right::Delete) if !self.settings.is_writable => "",
            Some(right) if !screen.allows(viewer, right) => "",
            _ => &part.html,
        }
    }
}

type Newest = Arc<tokio::sync::Mutex<Option<Arc<View>>>>;
type Render = Box<dyn FnOnce(&dyn Replica) -> Vec<Part> + Send>;

/// The newest views of the screens that somebody looks at.
pub(crate) struct Views {
    replica: Arc<dyn Replica>,
    newest: Mutex<HashMap<Screen, Newest>>,
    /// The namespaces, and the moment from which on they are looked for again.
    namespaces: tokio::sync::Mutex<(Arc<[String]>, Duration)>,
    rendering: Pace,
}

impl Views {
    pub(crate) fn new(replica: &Arc<dyn Replica>) -> Self {
        Self {
            replica: Arc::clone(replica),
            newest: Mutex::default(),
            namespaces: tokio::sync::Mutex::default(),
            rendering: Pace::new(replica),
        }
    }

    /// Returns a recent view of a screen.
    pub(crate) async fn of(&self, screen: &Screen) -> Result<Arc<View>, Status> {
        let mut newest = self.place_of(screen).lock_owned().await;
        if let Some(view) = newest.as_ref().filter(|view| self.replica.elapsed() < view.expires_at) {
            return Ok(Arc::clone(view));
        }
        Ok(Arc::clone(newest.insert(Arc::new(self.render(screen.clone()).await?))))
    }

    /// Returns the first namespaces that have leases, whoever may see them.
    pub(crate) async fn namespaces(&self) -> Result<Arc<[String]>, Status> {
        let mut known = self.namespaces.lock().await;
        if known.1 <= self.replica.elapsed() {
            let (names, cost) = self.paced(|replica| overview::namespaces(&replica.leases())).await?;
            *known = (names, self.replica.elapsed() + cost.clamp(INTERVAL, MAX_OVERVIEW_INTERVAL));
        }
        Ok(Arc::clone(&known.0))
    }

    /// Makes the next view of a screen show what was changed just now.
    pub(crate) fn forget(&self, screen: &Screen) {
        self.newest.lock().remove(screen);
    }

    /// Returns the place of a screen's view. Views that are old and unused go when another comes, so there are never more
    /// than connections, and than can be rendered in one interval.
    fn place_of(&self, screen: &Screen) -> Newest {
        let (mut all, now) = (self.newest.lock(), self.replica.elapsed());
        if !all.contains_key(screen) {
            let is_recent = |view: &Option<Arc<View>>| view.as_ref().is_some_and(|view| now < view.expires_at);
            all.retain(|_, place| Arc::strong_count(place) > 1 || place.try_lock().is_ok_and(|view| is_recent(&view)));
        }
        Arc::clone(all.entry(screen.clone()).or_default())
    }

    /// Returns the view of the cluster, for the view of another screen.
    fn cluster(&self) -> BoxFuture<'_, Result<Arc<View>, Status>> {
        Box::pin(async { self.of(&Screen::Cluster).await })
    }

    async fn render(&self, screen: Screen) -> Result<View, Status> {
        let is_current = self.replica.is_current().await;
        let (shortest, longest) = match screen {
            Screen::Cluster => (CLUSTER_INTERVAL, CLUSTER_INTERVAL),
            Screen::Overview(_) => (INTERVAL, MAX_OVERVIEW_INTERVAL),
            _ => (INTERVAL, INTERVAL),
        };
        let finish = |mut parts: Vec<Part>, cost: Duration| {
            parts.push(Part::new("doubt", doubt(is_current)));
            View { parts, expires_at: self.replica.elapsed() + cost.clamp(shortest, longest) }
        };
        let render: Render = match screen {
            Screen::Overview(filter) => {
                let health = self.cluster().await?.parts[0].clone();
                let (overview, cost) = self.paced(move |replica| overview::render(replica, &filter, health)).await?;
                let mut explanations = Vec::new();
                for key in &overview.changed {
                    // The newest holds may be the current one, and grants that were never used.
                    let latest = self.replica.explanations(key, 8).await.into_iter().next();
                    explanations.extend(latest.map(|explanation| (key.clone(), explanation)));
                }
                return Ok(finish(overview.with_explanations(why::panel(&explanations)), cost));
            }
            Screen::Leases(filter) => Box::new(move |replica| leases::render(replica, &filter)),
            Screen::Elections(filter) => Box::new(move |replica| elections::render(replica, &filter)),
            Screen::Heartbeats(filter) => Box::new(move |replica| heartbeats::render(replica, &filter)),
            Screen::Shards(filter) => Box::new(move |replica| groups::render(replica, &filter)),
            Screen::Schedules(filter) => Box::new(move |replica| schedules::render(replica, &filter)),
            Screen::Lease(key) => {
                let (list, facts, notes) = self.replica.history(&key, timeline::MAX_HOLDS).await;
                let explanations = self.replica.explanations(&key, timeline::MAX_HOLDS).await;
                Box::new(move |replica| lease::render(replica, &key, &Holds { list, facts, notes, explanations }))
            }
            Screen::Cluster => {
                let report = self.replica.cluster().await;
                Box::new(move |replica| cluster::render(&report, replica.wall_time()))
            }
        };
        let (parts, cost) = self.paced(render).await?;
        Ok(finish(parts, cost))
    }

    /// Does work on another thread when its turn has come. Returns its result, and the time that it counts for.
    async fn paced<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Replica) -> T + Send + 'static,
    ) -> Result<(T, Duration), Status> {
        let (replica, turn) = (Arc::clone(&self.replica), self.rendering.turn().await);
        let working = tokio::task::spawn_blocking(move || {
            let begun = replica.elapsed();
            let result = work(&*replica);
            let cost = replica.elapsed().saturating_sub(begun) * RENDERING_WEIGHT;
            turn.charge(cost);
            (result, cost)
        });
        working.await.map_err(|_| Status::unavailable("this replica could not render the page"))
    }
}

fn doubt(is_current: bool) -> Html {
    html! {
        @if !is_current {
            p.banner role="alert" {
                strong { "This replica cannot reach a quorum." }
                " The page shows the last known state. Lease holders may have changed."
            }
        }
    }
}
