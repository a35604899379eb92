//! Connects to one of several addresses, of which some may be dead.

use std::{future::poll_fn, io, net::SocketAddr, pin::Pin, task::Poll, time::Duration};

use tokio::time::sleep;

/// Returns the first connection that `open` makes. It is given the addresses in their order: the next one as soon as an
/// attempt has failed, or after `delay`. Earlier attempts go on meanwhile. The caller limits the time.
///
/// # Errors
/// The error of the last attempt to fail, if all have failed.
pub async fn first_to_open<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    delay: Duration,
    open: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let (mut untried, mut attempts) = (addresses.into_iter(), Vec::new());
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "there is no address");
    loop {
        attempts.extend(untried.next().map(|address| Box::pin(open(address))));
        if attempts.is_empty() {
            return Err(failed);
        }
        tokio::select! {
            biased;
            ended = next_to_end(&mut attempts) => match ended {
                Ok(connection) => return Ok(connection),
                Err(error) => failed = error,
            },
            () = sleep(delay), if untried.len() > 0 => {}
        }
    }
}

/// Waits until one of the futures has ended, and removes it.
async fn next_to_end<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|context| {
        for at in 0..futures.len() {
            if let Poll::Ready(output) = futures[at].as_mut().poll(context) {
                drop(futures.remove(at));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}
