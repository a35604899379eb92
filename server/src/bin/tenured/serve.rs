//! `tenured serve`: runs one replica until SIGTERM or SIGINT, reads its configuration again at SIGHUP, and tells systemd
//! how it is.

use std::{future::Future, path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use sd_notify::NotifyState;
use tenure_server::{
    Supervision,
    config::Settings,
    descriptors::Descriptors,
    log_queue,
    machine::{Sockets, runtime},
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, watch},
};

use super::{args::Serve, file_modes, unit};

/// The time after a signal at which the process ends, whatever it still waits for. The unit for systemd allows 15 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(14);

pub(crate) fn run(args: Serve) -> anyhow::Result<()> {
    let settings = Settings::load(&args.config)?;
    let log_level = args.logging.start(settings.log, settings.log_level.as_deref())?;
    let mut config = settings.config.clone();
    if let Some(data_dir) = &args.data_dir {
        config.data_dir.clone_from(data_dir);
    }
    file_modes::warn_if_accessible_to_others(&config.data_dir);
    let mut effective = settings.clone();
    effective.config.data_dir.clone_from(&config.data_dir);
    let sockets = Sockets::of(&effective, |key| format!("listen.{key} in {}", args.config.display()))?;
    runtime()?.block_on(async {
        let ready = std::env::var_os("NOTIFY_SOCKET").map(|_| report_to_systemd());
        let supervision = Supervision { ready, log_level: Some(log_level), ..Supervision::default() };
        let (reload, signalled) = (reload_signal(args, settings, supervision.clone())?, stop_signal()?);
        let stop = async {
            signalled.await;
            tokio::task::spawn_blocking(|| notify_systemd(&[NotifyState::Stopping]));
        };
        sockets.run(config, Descriptors::raised(), reload, supervision, stop).await
    })
}

/// `tenured check-config`: reads a configuration and the files that it names, and starts nothing.
pub(crate) fn check_config(file: &Path) -> anyhow::Result<()> {
    let settings = Settings::load(file)?;
    let config = &settings.config;
    let warnings = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(std::io::stderr);
    warnings.without_time().with_target(false).with_ansi(false).init();
    runtime()?.block_on(tenure_server::check_files(&settings.config))?;
    unit::warn_of_protected_paths(file, config);
    tenure_text::outln!("{} is valid: node {}, data in {}", file.display(), config.node_id, config.data_dir.display());
    if config.security.client.as_ref().is_some_and(|client| client.policy.is_none()) {
        tenure_text::outln!("Note: {}.", tenure_server::BUILT_IN_POLICY);
    }
    Ok(())
}

/// Passes the replica's signs of life on to systemd. The unit counts as started with the first one, although there may
/// be no majority yet: units that are started in order would otherwise wait for each other.
fn report_to_systemd() -> watch::Sender<bool> {
    let (sender, mut ready) = watch::channel(false);
    tokio::spawn(async move {
        let mut state = NotifyState::Ready;
        while ready.changed().await.is_ok() {
            let status = if *ready.borrow() { "serving clients" } else { "not ready for clients" };
            let message = [std::mem::replace(&mut state, NotifyState::Watchdog), NotifyState::Status(status)];
            // Sending blocks while systemd does not read, and this is the thread of Raft.
            let _ = tokio::task::spawn_blocking(move || notify_systemd(&message)).await;
        }
    });
    sender
}

fn notify_systemd(message: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(message) {
        tracing::debug!(%error, "systemd was not notified");
    }
}

/// Returns a future that resolves at the first SIGTERM or SIGINT. A second signal ends the process at once, because
/// whoever sends two does not want to wait.
pub(crate) fn stop_signal() -> anyhow::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    let (stop_tx, stop_rx) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        let mut next = async || tokio::select! { _ = terminate.recv() => "SIGTERM", _ = interrupt.recv() => "SIGINT" };
        let name = next().await;
        tracing::info!("received {name}: shutting down");
        // There is no receiver any more if the replica has stopped by itself.
        let _ = stop_tx.send(());
        // This has a thread, because the runtime itself waits for the disk when it ends.
        let _ = std::thread::Builder::new().spawn(|| {
            std::thread::sleep(STOP_TIMEOUT);
            tracing::error!("the replica has not stopped within {STOP_TIMEOUT:?}, so it is exiting: check its disk");
            exit(1);
        });
        let name = next().await;
        tracing::warn!("received {name} again: exiting immediately");
        exit(130);
    });
    Ok(async move {
        let _ = stop_rx.await;
    })
}

fn exit(code: i32) {
    log_queue::finish_with("");
    std::process::exit(code);
}

/// Reads the configuration again at each SIGHUP. Returns the notification at which the replica then reads its
/// certificates and its policy.
fn reload_signal(args: Serve, started_with: Settings, supervision: Supervision) -> anyhow::Result<Arc<Notify>> {
    let mut hangup = signal(SignalKind::hangup()).context("cannot listen for SIGHUP")?;
    let reload = Arc::new(Notify::new());
    let notified = Arc::clone(&reload);
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            tracing::info!("received SIGHUP: reloading the configuration, the certificates and the policy");
            notified.notify_waiters();
            if let Err(error) = reconfigure(&args, &started_with, &supervision).await {
                tracing::error!("keeping the previous configuration: {error:#}");
            }
        }
    });
    Ok(reload)
}

async fn reconfigure(args: &Serve, started_with: &Settings, supervision: &Supervision) -> anyhow::Result<()> {
    let file = args.config.clone();
    let new = tokio::task::spawn_blocking(move || Settings::load(&file)).await??;
    if let Some(log_level) = &supervision.log_level {
        log_level.configure(args.logging.filter(new.log_level.as_deref())?);
    }
    let later = started_with.changes_that_need_a_restart(&new);
    if !later.is_empty() {
        tracing::warn!("these settings have changed, and take effect at the next start: {}", later.join(", "));
    }
    supervision.operations.send_replace(new.config.operations);
    tracing::info!("the configuration was read again");
    Ok(())
}
