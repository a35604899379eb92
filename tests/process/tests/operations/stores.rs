//! Scheduled backups in places that have files of others, odd names, narrow rights, or only a part of the API of S3.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs,
    os::unix::ffi::OsStrExt as _,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tenure_tests::{Cluster, Settings, binaries, v1, wait::eventually};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};
use tokio_util::task::AbortOnDropHandle;

use crate::operator::{cluster_id, configure, logged, metric};

/// A bucket without DeleteObjects. No store that runs here lacks it, or keeps a key such as `a//b`.
#[derive(Default)]
struct Bucket {
    keys: BTreeSet<String>,
    /// The beginning of the keys to which the replica has a right.
    allowed: &'static str,
    /// The bytes of the uploads in parts that are neither completed nor aborted, by key.
    unfinished: BTreeMap<String, Vec<u8>>,
    /// The bytes of the last upload in parts that was completed.
    completed: Vec<u8>,
    /// True while parts and aborts are refused.
    cuts_uploads: bool,
    /// The time that each PUT takes.
    delay: Duration,
}

#[derive(Clone, Default)]
struct Store(Arc<Mutex<Bucket>>);

/// Decodes the escapes of a URL.
fn unescaped(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for (digits, rest) in parts.map(|part| part.split_at(2)) {
        bytes.extend(u8::from_str_radix(digits, 16).into_iter().chain(rest.bytes()));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

impl Bucket {
    fn answer(&mut self, method: &str, target: &str, body: Vec<u8>) -> (u16, String) {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let prefix = query.split('&').find_map(|pair| pair.strip_prefix("prefix="));
        let key = unescaped(prefix.or(path.strip_prefix("/bucket/")).unwrap_or_default());
        match method {
            _ if !key.starts_with(self.allowed) => (403, String::new()),
            "GET" => (200, self.list(&key)),
            "POST" if query.starts_with("uploads") => {
                self.unfinished.insert(key.clone(), Vec::new());
                (200, format!("<Result><UploadId>{key}</UploadId></Result>"))
            }
            _ if query.contains("uploadId") => self.go_on_with_upload(method, key, body),
            "PUT" if self.keys.insert(key.clone()) => (200, String::new()),
            "DELETE" if self.keys.remove(&key) => (204, String::new()),
            _ => (400, String::new()),
        }
    }

    fn go_on_with_upload(&mut self, method: &str, key: String, body: Vec<u8>) -> (u16, String) {
        match method {
            _ if self.cuts_uploads => return (403, String::new()),
            "PUT" => self.unfinished.entry(key).or_default().extend(body),
            "POST" => {
                self.completed = self.unfinished.remove(&key).unwrap_or_default();
                self.keys.insert(key);
            }
            _ => drop(self.unfinished.remove(&key)),
        }
        (200, "<Result><ETag>1</ETag></Result>".into())
    }

    fn list(&self, prefix: &str) -> String {
        let entry = |rest: &str| match rest.split_once('/') {
            Some((folder, _)) => format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"),
            None => format!(
                "<Contents><Key>{prefix}{rest}</Key><Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
            ),
        };
        let entries: BTreeSet<_> = self.keys.iter().filter_map(|key| key.strip_prefix(prefix)).map(entry).collect();
        format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(entries))
    }
}

impl Store {
    fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Answers one request.
    async fn serve(self, stream: TcpStream) -> anyhow::Result<()> {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            ensure!(stream.read_line(&mut head).await? > 0, "the request is not whole");
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
        let (mut body, delay) = (vec![0; length.parse()?], self.bucket().delay);
        stream.read_exact(&mut body).await?;
        if head.starts_with("PUT") {
            tokio::time::sleep(delay).await;
        }
        let mut words = head.split(' ');
        let (status, body) =
            self.bucket().answer(words.next().unwrap_or_default(), words.next().unwrap_or_default(), body);
        let head = format!("HTTP/1.1 {status} -\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: {}", body.len());
        Ok(stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?)
    }

    /// Starts a replica that takes a backup each second and keeps two, and knows no region.
    async fn start(&self, test: &str, folder: &str) -> anyhow::Result<(Cluster, AbortOnDropHandle<()>)> {
        let (listener, store) = (TcpListener::bind("127.0.0.1:0").await?, self.clone());
        let endpoint = format!("http://{}", listener.local_addr()?);
        let serving = AbortOnDropHandle::new(tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(store.clone().serve(stream));
            }
        }));
        let mut cluster = Cluster::prepare(test, Settings::one())?;
        configure(&cluster, &format!("[backup]\nevery = '1s'\nkeep = 2\nto = 's3://bucket/{folder}'\n"))?;
        let variables = [
            ("AWS_ENDPOINT", &*endpoint),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "test-id"),
            ("AWS_SECRET_ACCESS_KEY", "test-secret"),
            ("NO_PROXY", "127.0.0.1"),
        ];
        cluster.replicas[0].env = variables.map(|(name, value)| (name.into(), value.into())).into();
        let unset = ["AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"];
        let wrapper = ["env"].into_iter().chain(unset.into_iter().flat_map(|name| ["-u", name]));
        cluster.replicas[0].wrapper = wrapper.map(str::to_owned).collect();
        cluster.start_all().await?;
        Ok((cluster, serving))
    }

    /// Waits until the bucket has two backups in a folder, these other keys, and nothing else.
    async fn has_two_in(&self, folder: &str, others: &[&str]) -> anyhow::Result<()> {
        eventually(async || {
            let keys = self.bucket().keys.clone();
            let is_recent = |key: &&String| key.starts_with(&format!("{folder}/tenure-2")) && !key.contains("-2020");
            let (recent, rest): (Vec<_>, Vec<_>) = keys.iter().partition(is_recent);
            ensure!(recent.len() == 2 && rest == others, "{keys:?}");
            Ok(())
        })
        .await
    }
}

/// Returns the name of an old backup of the cluster.
async fn old_backup(cluster: &Cluster) -> anyhow::Result<String> {
    Ok(format!("tenure-20200101T000000Z-{}.backup", eventually(async || cluster_id(&cluster.replicas[0]).await).await?))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_backups_are_deleted_one_by_one_and_no_foreign_key_stops_new_ones() -> anyhow::Result<()> {
    let (store, foreign) = (Store::default(), ["prod/../y", "prod//x", "prod/a\tb", "prod/tenure-notes//z"]);
    store.bucket().keys = foreign.map(str::to_owned).into();
    let (cluster, _serving) = store.start("plain-store", "prod").await?;
    let old = format!("prod/{}", old_backup(&cluster).await?);
    store.bucket().keys.insert(old);
    store.has_two_in("prod", &foreign).await?;
    ensure!(metric(&cluster.replicas[0], "tenure_backup_failures_total").await? < 1.0);
    logged(&cluster.replicas[0], "AWS_REGION is not set").await?;

    store.bucket().keys.insert("prod/tenure-\tx".into());
    logged(&cluster.replicas[0], "the new backup is written, but the old ones cannot be listed").await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_is_taken_as_written_and_backups_under_its_escaped_name_still_count() -> anyhow::Result<()> {
    let (store, written, escaped) = (Store::default(), "team~a/köln", "team%7Ea/k%C3%B6ln");
    store.bucket().allowed = written;
    let (cluster, _serving) = store.start("odd-folder", "team~a//köln/").await?;
    store.has_two_in(written, &[]).await?;

    // This is the bucket of an earlier version, with a right that was made to fit it.
    let old = format!("{escaped}/{}", old_backup(&cluster).await?);
    *store.bucket() = Bucket { keys: [old].into(), allowed: escaped, ..Bucket::default() };
    store.has_two_in(escaped, &[]).await?;
    logged(&cluster.replicas[0], "to this folder with an escaped name").await?;
    store.bucket().allowed = "";
    store.has_two_in(written, &[]).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_foreign_file_in_a_directory_stops_backups() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("odd-files", Settings::one())?;
    let dir = cluster.dir().join("backups");
    fs::create_dir(&dir)?;
    for name in [&b"Icon\r"[..], b"k\xf6ln"] {
        fs::write(dir.join(OsStr::from_bytes(name)), "")?;
    }
    configure(&cluster, &format!("[backup]\nto = {dir:?}\n"))?;
    cluster.start_all().await?;
    logged(&cluster.replicas[0], "backup written").await.context("there is no backup")?;
    ensure!(fs::read_dir(&dir)?.count() == 3);
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_whose_abort_has_failed_is_aborted_later_and_the_next_one_is_whole() -> anyhow::Result<()> {
    let store = Store::default();
    store.bucket().cuts_uploads = true;
    let (cluster, _serving) = store.start("cut-upload", "prod").await?;
    let put = async |number: u32| {
        let annotations = [("text".to_owned(), format!("{number:05}").repeat(3_000))].into();
        cluster
            .api()
            .lease
            .put(v1::PutRequest { name: format!("big-{number}"), annotations, ..Default::default() })
            .await
    };
    for first in (0..800).step_by(20) {
        futures::future::try_join_all((first..first + 20).map(&put)).await?;
    }
    logged(&cluster.replicas[0], "s3:AbortMultipartUpload").await?;
    ensure!(!store.bucket().unfinished.is_empty());
    store.bucket().cuts_uploads = false;
    let file = cluster.dir().join("sent.backup");
    eventually(async || {
        let bucket = store.bucket();
        ensure!(bucket.unfinished.is_empty() && !bucket.completed.is_empty(), "{:?}", bucket.unfinished.keys());
        Ok(fs::write(&file, &bucket.completed)?)
    })
    .await?;
    let checked = std::process::Command::new(binaries::tenured()?).args(["check", "--backup"]).arg(file).output()?;
    ensure!(checked.status.success(), "{checked:?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_may_take_longer_than_other_requests_to_the_store() -> anyhow::Result<()> {
    // The library gives a request 30 s.
    let (store, delay) = (Store::default(), Duration::from_secs(31));
    store.bucket().delay = delay;
    let (cluster, _serving) = store.start("slow-store", "prod").await?;
    tokio::time::sleep(delay).await;
    logged(&cluster.replicas[0], "backup written").await?;
    cluster.passed()
}
