//! Replaces `proof.rs` on systems that have no pidfd.

use std::io;

use tokio::net::UnixStream;

const NEEDS_LINUX: &str = "tenure guard requires Linux; without it, leases expire as usual after a crash";

pub(super) fn boot_id() -> Result<String, String> {
    Err(NEEDS_LINUX.into())
}

pub(super) enum Exit {}

impl Exit {
    pub(super) fn of_peer(_: &UnixStream) -> Result<Self, String> {
        Err(NEEDS_LINUX.into())
    }

    pub(super) async fn wait(&self) -> io::Result<()> {
        std::future::pending().await
    }
}

pub(super) struct Descendants;

impl Descendants {
    pub(super) const OF_INIT: Self = Self;

    pub(super) fn of_peer(_: &UnixStream, _: &Exit) -> Result<Self, String> {
        Err(NEEDS_LINUX.into())
    }

    pub(super) async fn wait(&self, _: impl Fn(i32)) -> io::Result<()> {
        std::future::pending().await
    }
}
