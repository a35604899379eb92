//! A replica inside another program.

use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt as _, sync::Arc, thread};

use anyhow::{Context as _, anyhow};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    base::descriptors::Descriptors,
    config::{Config, Settings},
    run::{
        lifecycle::Supervision,
        machine::{Sockets, runtime},
    },
};

/// A replica that runs on threads of its own in this process, so that a program carries its own lease service.
///
/// It is the replica that `tenured serve` runs: clients reach it at its ports, and `tenure cluster add-member` grows a
/// cluster of one to three. It handles no signals, and logs through `tracing` to the subscriber of the program. It
/// shares the fate of the program, so a cluster of one serves nobody while that is down, and has one copy of its data.
///
/// Dropping it stops the replica, and blocks until that is done.
///
/// ```no_run
/// use tenure_server::{Embedded, config::Settings};
///
/// # async fn example() -> anyhow::Result<()> {
/// let configuration = r#"
///     node_id = 1
///     data_dir = "leases"
///     bootstrap = true
///     members = [{ node_id = 1, peer = "127.0.0.1:7401" }]
/// "#;
/// let replica = Embedded::start(Settings::parse(configuration, "the built-in configuration".as_ref())?)?;
/// replica.ready().await?;
/// println!("clients connect to {}", replica.endpoint());
/// replica.stop().await
/// # }
/// ```
#[derive(Debug)]
pub struct Embedded {
    endpoint: String,
    ready: watch::Receiver<bool>,
    /// The result of the replica, once it has ended.
    result: watch::Receiver<Option<Result<(), String>>>,
    stopping: CancellationToken,
    thread: Option<thread::JoinHandle<()>>,
}

impl Embedded {
    /// Binds the ports and starts the replica. It raises the process's limit of open files to the hard limit, and takes
    /// at most half of them.
    ///
    /// # Errors
    /// A port cannot be bound, or the data directory cannot be created. [`Self::ready`] reports all later errors.
    pub fn start(settings: Settings) -> anyhow::Result<Self> {
        let sockets = Sockets::of(&settings, |key| format!("listen.{key}"))?;
        // The umask belongs to the program, so the directory keeps other users out.
        let data_dir = &settings.config.data_dir;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(data_dir);
        created.with_context(|| format!("cannot create the data directory {}", data_dir.display()))?;
        Self::start_on(sockets, settings.config, Descriptors::raised().shared_by(2), Supervision::default())
    }

    /// Starts a replica on sockets that are bound already, with a given share of the file descriptors.
    ///
    /// # Errors
    /// The thread cannot be started.
    #[doc(hidden)]
    pub fn start_on(
        sockets: Sockets,
        config: Config,
        descriptors: Descriptors,
        mut supervision: Supervision,
    ) -> anyhow::Result<Self> {
        let ready = supervision.ready.get_or_insert_default().subscribe();
        let (endpoint, stopping) = (config.advertise.client.clone(), CancellationToken::new());
        let ((ended, result), stop) = (watch::channel(None), stopping.clone().cancelled_owned());
        let thread = thread::Builder::new().name(format!("replica-{}", config.node_id)).spawn(move || {
            // All work of a replica happens on its threads, so one span marks all of its log lines.
            let (node, _span) = (config.node_id, tracing::info_span!("replica", node = config.node_id).entered());
            let running = sockets.run(config, descriptors, Arc::default(), supervision, stop);
            let result = runtime().and_then(|runtime| runtime.block_on(running));
            ended.send_replace(Some(result.map_err(|error| format!("replica {node}: {error:#}"))));
        });
        Ok(Self { endpoint, ready, result, stopping, thread: Some(thread.context("cannot start a thread")?) })
    }

    /// Returns the address for clients, as `host:port`.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Waits until the replica serves clients, for which its cluster needs a raft leader.
    ///
    /// # Errors
    /// The replica has ended, for example because its data directory is in use or damaged.
    pub async fn ready(&self) -> anyhow::Result<()> {
        let mut ready = self.ready.clone();
        tokio::select! {
            biased;
            ended = self.ended() => ended.and_then(|()| Err(anyhow!("the replica was stopped"))),
            Ok(_) = ready.wait_for(|ready| *ready) => Ok(()),
        }
    }

    /// Waits until the replica has ended. Unless it is stopped, it ends only if it cannot go on.
    ///
    /// # Errors
    /// The reason for which it could not go on, for example a disk that refuses to write.
    pub async fn ended(&self) -> anyhow::Result<()> {
        let result = self.result.clone().wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
        result.context("the thread of the replica has panicked")?.map_err(anyhow::Error::msg)
    }

    /// Stops the replica in an orderly way, as SIGTERM does with `tenured`, and waits until it has ended.
    ///
    /// # Errors
    /// The errors of [`Self::ended`].
    pub async fn stop(&self) -> anyhow::Result<()> {
        self.stopping.cancel();
        self.ended().await
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        self.stopping.cancel();
        // A panic has been printed, and `ended` reports it.
        drop(self.thread.take().map(thread::JoinHandle::join));
    }
}

#[cfg(test)]
mod tests {
    use std::{net::TcpListener, path::Path};

    use tenure_proto::v1::{
        self, cluster_service_client::ClusterServiceClient, lease_service_client::LeaseServiceClient,
    };

    use super::*;

    /// Starts a replica that founds a cluster if it is node 1. Returns it with its peer address.
    fn start(node_id: u64, dir: &Path) -> (Embedded, String) {
        // No other test uses this address, so its free ports stay free.
        let free = [(); 3].map(|()| TcpListener::bind("127.0.74.1:0").unwrap());
        let [client, peer, http] = free.map(|listener| listener.local_addr().unwrap());
        let text = format!(
            "node_id = {node_id}\ndata_dir = {:?}\nbootstrap = {}\nmembers = [{{ node_id = {node_id}, peer = '{peer}' }}]\n\
             listen = {{ client = '{client}', peer = '{peer}', http = '{http}', kube = 'off' }}",
            dir.join(node_id.to_string()),
            node_id == 1,
        );
        (Embedded::start(Settings::parse(&text, dir).unwrap()).unwrap(), peer.to_string())
    }

    #[tokio::test]
    async fn embedded_cluster_of_one_grows_to_three_and_outlives_its_first_member() {
        let (dir, url) = (tempfile::tempdir().unwrap(), |replica: &Embedded| format!("http://{}", replica.endpoint()));
        let (first, _) = start(1, dir.path());
        first.ready().await.unwrap();
        let refused = start(1, dir.path()).0.ready().await.unwrap_err();
        assert!(refused.to_string().contains("in use"), "{refused}");
        let put = v1::PutRequest { name: "kept".into(), ..Default::default() };
        let lease = LeaseServiceClient::connect(url(&first)).await.unwrap().put(put).await.unwrap().into_inner().lease;

        let others = [2, 3].map(|id| (id, start(id, dir.path())));
        for (node_id, (replica, peer_address)) in &others {
            let request =
                v1::AddMemberRequest { node_id: *node_id, peer_address: peer_address.clone(), learner_only: false };
            ClusterServiceClient::connect(url(&first)).await.unwrap().add_member(request).await.unwrap();
            replica.ready().await.unwrap();
        }
        first.stop().await.unwrap();
        let mut second = LeaseServiceClient::connect(url(&others[0].1.0)).await.unwrap();
        let found = second.get(v1::GetRequest { name: "kept".into(), ..Default::default() }).await.unwrap();
        assert_eq!(found.into_inner().lease.unwrap().uid, lease.unwrap().uid);
    }
}
