//! The frame around every screen: navigation, filters, and the commands that show the same.

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use http::{StatusCode, header::AUTHORIZATION, request::Parts};
use maud::{DOCTYPE, Html, html};
use tenure_lease::{LeaseKey, split_sublease};
use tonic::{Code, Status};

use crate::{
    Console, Right, Viewer,
    screen::{Filter, KINDS, Screen},
    screens::elections,
    session, text,
    views::View,
};

/// The entries of the navigation, each with its key.
const SECTIONS: [(u8, &str); 7] =
    [(0, "Overview"), (1, "Leases"), (2, "Elections"), (3, "Heartbeats"), (5, "Shards"), (6, "Jobs"), (4, "Cluster")];
/// The number of namespaces that the overview has links to. Others can be typed.
const MAX_NAMESPACE_LINKS: usize = 12;

/// A request that is answered with a page.
pub(crate) struct Page<'a> {
    pub(crate) console: &'a Arc<Console>,
    pub(crate) head: &'a Parts,
    /// `None` until the request is authenticated.
    pub(crate) viewer: Option<Arc<dyn Viewer>>,
    /// The consoles of the cluster. Only viewers learn of them.
    pub(crate) origins: Vec<String>,
    /// The namespaces that the viewer may list, if the page offers them.
    pub(crate) namespaces: Vec<String>,
}

impl Page<'_> {
    /// Returns a screen, which the script then keeps current.
    pub(crate) fn screen(&self, screen: &Screen, view: &View, viewer: &dyn Viewer) -> Response {
        let content = html! {
            div #parts data-origins=(self.origins.join(" ")) {
                @for part in &view.parts {
                    @let escaped = self.console.visible(part, screen, viewer).to_owned();
                    div class=(part.class) { (Html::from_already_escaped(escaped)) }
                }
            }
            p #silence .banner role="alert" hidden {
                strong { "This replica is not responding." } " The page is out of date. Trying other replicas."
            }
        };
        self.frame(StatusCode::OK, &title(screen), Some(screen), &content)
    }

    /// Returns the refusal of a screen with its filter, which the viewer can then correct.
    pub(crate) fn refused_screen(&self, screen: &Screen, refusal: &Status) -> Response {
        let content = html! {
            (problem(refusal))
            @if refusal.code() == Code::PermissionDenied && screen.filter().is_some() {
                p { "Enter a namespace that you have permission to read." }
            }
        };
        self.frame(code(refusal), &title(screen), Some(screen), &content)
    }

    pub(crate) fn refusal(&self, refusal: &Status) -> Response {
        self.plain(code(refusal), code(refusal).canonical_reason().unwrap_or_default(), &problem(refusal))
    }

    pub(crate) fn plain(&self, code: StatusCode, title: &str, content: &Html) -> Response {
        self.frame(code, title, None, content)
    }

    fn frame(&self, code: StatusCode, title: &str, screen: Option<&Screen>, content: &Html) -> Response {
        let commands = screen.filter(|_| code.is_success()).map(|screen| self.commands(screen)).unwrap_or_default();
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (title) " · Tenure" }
                    link rel="icon" href="/ui/icon.svg";
                    link rel="stylesheet" href="/ui/console.css";
                    script src="/ui/console.js" defer {}
                }
                body {
                    (self.navigation(screen))
                    main #main {
                        div.heading {
                            h1 { (title) }
                            div.copy {
                                @for (tool, command) in &commands {
                                    button data-copy=(command) title=(command) { "Copy as " (tool) }
                                }
                            }
                        }
                        @if let Some(Screen::Overview(filter)) = screen { (self.namespace_choice(&filter.namespace)) }
                        @else if let Some((screen, filter)) = screen.zip(screen.and_then(Screen::filter)) {
                            (filter_form(filter, screen))
                        }
                        (content)
                        p #toast role="status" {}
                    }
                }
            }
        };
        (code, axum::response::Html(page.into_string())).into_response()
    }

    fn navigation(&self, screen: Option<&Screen>) -> Html {
        html! {
            header {
                a.skip href="#main" { "Skip to content" }
                a.brand href="/ui" { img src="/ui/icon.svg" alt="" width="22" height="22"; "Tenure" }
                nav {
                    @for (key, section) in SECTIONS {
                        a href={ "/ui/" (section.to_lowercase()) } aria-keyshortcuts=(key) title={ "Shortcut: " (key) }
                            aria-current=[screen.filter(|screen| screen.section() == section).map(|_| "page")] {
                            (section)
                        }
                    }
                }
                @if let Some(viewer) = &self.viewer {
                    span.muted {
                        "Replica " (self.console.settings.node_id)
                        @if let Some(name) = viewer.name() { " · " (text::shown(name)) }
                    }
                }
                @if session::token(self.head).is_some() {
                    form method="post" action="/ui/sign-out" { button { "Sign out" } }
                }
            }
        }
    }

    fn namespace_choice(&self, chosen: &str) -> Html {
        let may_see_all = self.viewer.as_ref().is_some_and(|viewer| viewer.may(Right::List, None, None));
        let current = |name: &str| (name == chosen).then_some("true");
        html! {
            form.choices action="/ui/overview" {
                @if may_see_all { a href="/ui" aria-current=[current("")] { "all namespaces" } }
                @for name in self.namespaces.iter().take(MAX_NAMESPACE_LINKS) {
                    a href={ "/ui/overview?namespace=" (name) } aria-current=[current(name)] { (name) }
                }
                input name="namespace" value=(chosen) list="namespaces" aria-label="Namespace" aria-keyshortcuts="/"
                    placeholder="other" autocomplete="off";
                datalist #namespaces { @for name in &self.namespaces { option value=(name) {} } }
            }
        }
    }

    /// Returns the commands that show a screen's leases, each with the name of its tool. They filter by namespace, by
    /// labels, and for jobs and groups only.
    fn commands(&self, screen: &Screen) -> Vec<(&'static str, String)> {
        let (cli, path, kubectl) = match screen {
            Screen::Cluster => ("cluster health".to_owned(), "cluster?includeHealth=true".to_owned(), None),
            Screen::Lease(LeaseKey { namespace, name }) => {
                let get = format!("get lease {name} -n {namespace}");
                // The Kubernetes API has no subleases.
                let kubectl = split_sublease(name).is_none().then(|| get.clone());
                (get, format!("namespaces/{namespace}/leases/{name}?includeQueue=true"), kubectl)
            }
            Screen::Overview(filter)
            | Screen::Leases(filter)
            | Screen::Elections(filter)
            | Screen::Heartbeats(filter)
            | Screen::Shards(filter)
            | Screen::Schedules(filter) => {
                let (mut flags, mut path) = match &*filter.namespace {
                    "" => ("-A".to_owned(), "leases?allNamespaces=true".to_owned()),
                    namespace => (format!("-n {namespace}"), format!("leases?namespace={namespace}")),
                };
                let own = matches!(screen, Screen::Elections(_)).then_some(elections::SELECTOR);
                let given = Some(&*filter.labels).filter(|labels| !labels.is_empty());
                let selector = own.into_iter().chain(given).collect::<Vec<_>>().join(",");
                if !selector.is_empty() {
                    // The selector was checked, so it has no quote.
                    flags.push_str(&format!(" -l '{selector}'"));
                    path.push_str("&labelSelector=");
                    path.extend(form_urlencoded::byte_serialize(selector.as_bytes()));
                }
                let (verb, kind) = match (screen, &*filter.kind) {
                    (Screen::Overview(_), _) => ("top", ""),
                    (Screen::Heartbeats(_), _) => ("nodes", ""),
                    (Screen::Schedules(_), _) | (Screen::Leases(_), "job") => ("jobs", "&kind=JOB"),
                    (Screen::Shards(_), _) | (Screen::Leases(_), "group") => ("groups", "&kind=GROUP"),
                    _ => ("list", ""),
                };
                (format!("{verb} {flags}"), path + kind, kind.is_empty().then(|| format!("get leases {flags}")))
            }
        };
        let api = self.console.settings.api_url.as_deref();
        let (endpoints, credentials) = (self.console.replica.endpoint(), self.credentials(api));
        let endpoints = endpoints.map(|address| format!(" --endpoints '{address}'")).unwrap_or_default();
        let mut commands = vec![("CLI", format!("tenure {cli}{endpoints}"))];
        if let Some(api) = api {
            commands.push(("curl", format!("curl{credentials} '{api}/v1/{path}'")));
            commands.extend(kubectl.map(|arguments| ("kubectl", format!("kubectl {arguments} -o wide"))));
        }
        commands
    }

    /// Returns the options with which curl is admitted like the viewer. They name the variables of the command line.
    fn credentials(&self, api: Option<&str>) -> String {
        let has_tls = api.is_some_and(|api| api.starts_with("https:"));
        let authority = if has_tls { r#" --cacert "$TENURE_CA""# } else { "" };
        let identity = match self.viewer.as_ref().and_then(|viewer| viewer.name()) {
            None => "",
            Some(_) if session::token(self.head).is_some() || self.head.headers.contains_key(AUTHORIZATION) => {
                r#" -H "Authorization: Bearer $(cat "$TENURE_TOKEN_FILE")""#
            }
            Some(_) => r#" --cert "$TENURE_CERT" --key "$TENURE_KEY""#,
        };
        format!("{authority}{identity}")
    }
}

fn title(screen: &Screen) -> String {
    match screen {
        Screen::Lease(key) => format!("{}/{}", key.namespace, key.name),
        _ => screen.section().to_owned(),
    }
}

fn problem(refusal: &Status) -> Html {
    html! { p.problem role="alert" { (text::sentence(refusal.message())) } }
}

fn code(refusal: &Status) -> StatusCode {
    match refusal.code() {
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Aborted | Code::FailedPrecondition => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn filter_form(filter: &Filter, screen: &Screen) -> Html {
    html! {
        form.filter role="search" {
            label { "Name or holder"
                input name="search" value=(filter.search) aria-keyshortcuts="/" placeholder="Press / to search"; }
            label { "Namespace" input name="namespace" value=(filter.namespace) placeholder="all"; }
            label { "Labels" input name="labels" value=(filter.labels) placeholder="app=web,tier in (a,b)"; }
            @if matches!(screen, Screen::Leases(_)) {
                label { "Kind"
                    select name="kind" {
                        option value="" { "any" }
                        @for kind in KINDS { option selected[filter.kind == kind] { (kind) } }
                    }
                }
            }
            label { "State"
                select name="state" {
                    option value="" { "any" }
                    @for state in screen.states() { option selected[filter.state == *state] { (state) } }
                }
            }
            @if !filter.group.is_empty() { input type="hidden" name="group" value=(filter.group); }
            button.primary { "Filter" }
        }
    }
}
