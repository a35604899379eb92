//! Translates the commands of the suite of behaviour (sdk-tests/README.md) into calls of the SDK.
//!
//! It never retries, checks a value or hides a secret.

use std::{collections::HashMap, future::poll_fn, io, pin::pin, task::Poll, time::Duration};

use serde_json::{Value, json};
use tenure_client::{Acquired, Client, Leadership, Lease, Tls};
use tokio::runtime::Builder;

type Answer = Result<Value, Box<dyn std::error::Error>>;

enum Kept {
    Lease(Lease),
    Leadership(Leadership),
}

#[derive(Default)]
struct Driver {
    client: Option<Client>,
    kept: HashMap<String, Kept>,
}

fn main() -> io::Result<()> {
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_ansi(false).with_writer(io::stderr).init();
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut driver = Driver::default();
    for line in io::stdin().lines() {
        let command: Value = serde_json::from_str(&line?)?;
        let answer = match runtime.block_on(driver.run(&command)) {
            Ok(mut answer) => {
                answer["ok"] = true.into();
                answer
            }
            Err(error) => json!({"ok": false, "error": format!("{error} ({error:?})")}),
        };
        println!("{answer}");
        if texts(&command["steps"]).any(|step| step == "close") {
            break;
        }
    }
    Ok(())
}

impl Driver {
    async fn run(&mut self, command: &Value) -> Answer {
        let name = command["name"].as_str().unwrap_or_default();
        let kept = match command["do"].as_str().unwrap_or_default() {
            "connect" => return Ok(json!({"shown": format!("{:?}", self.client.insert(connect(command)?))})),
            "acquire" => Kept::Lease(acquire(self.client()?, name, command).await?),
            "campaign" => Kept::Leadership(campaign(self.client()?, name, command).await?),
            "held" => return Ok(json!({"held": self.lease(name)?.is_held()})),
            "release" => return Ok(self.lease(name)?.release().await.map(|()| json!({}))?),
            "cancelled" => return cancelled(name, command).await,
            other => return Err(format!("{other:?} is no command").into()),
        };
        self.kept.insert(name.to_owned(), kept);
        Ok(json!({"token": self.lease(name)?.token()}))
    }

    fn client(&self) -> Result<&Client, &'static str> {
        self.client.as_ref().ok_or("there is no client: connect first")
    }

    fn lease(&self, name: &str) -> Result<&Lease, &'static str> {
        Ok(match self.kept.get(name).ok_or("no lease of this name was acquired")? {
            Kept::Lease(lease) => lease,
            Kept::Leadership(leadership) => leadership.lease(),
        })
    }
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn duration(millis: &Value) -> Option<Duration> {
    millis.as_f64().map(|millis| Duration::from_secs_f64(millis / 1000.0))
}

fn connect(command: &Value) -> Result<Client, tenure_client::Error> {
    let mut builder = match &command["urls"] {
        Value::Null => Client::builder().endpoints_from_env(),
        urls => Client::builder().endpoints(texts(urls)),
    };
    if let Some(timeout) = duration(&command["timeout_ms"]) {
        builder = builder.request_timeout(timeout);
    }
    if let Some(ca) = command["ca"].as_str() {
        builder = builder.tls(match command["cert"].as_str() {
            Some(cert) => Tls::new(ca).certificate(cert, command["key"].as_str().unwrap_or(cert)),
            None => Tls::new(ca),
        });
    }
    if let Some(file) = command["token_file"].as_str() {
        builder = builder.token_file(file);
    }
    if let Some(token) = command["token"].as_str().map(str::to_owned) {
        builder = builder.token_source(move || Ok(token.clone()));
    }
    if let Some(discovery) = command["discovery"].as_bool() {
        builder = builder.discover(discovery);
    }
    builder.build()
}

async fn acquire(client: &Client, name: &str, command: &Value) -> Result<Lease, Box<dyn std::error::Error>> {
    let mut builder = client.lease(name);
    if let Some(holder) = command["holder"].as_str() {
        builder = builder.holder(holder);
    }
    if let Some(reclaim) = command["reclaim"].as_bool() {
        builder = builder.reclaim(reclaim);
    }
    if let Some(duration) = duration(&command["duration_ms"]) {
        builder = builder.duration(duration);
    }
    match builder.try_acquire().await? {
        Acquired::Held(lease) => Ok(lease),
        Acquired::Denied(lease) => Err(format!("{name} is held by {}", lease.holder).into()),
    }
}

async fn campaign(client: &Client, name: &str, command: &Value) -> Result<Leadership, Box<dyn std::error::Error>> {
    if !command["reclaim"].is_null() {
        return Err("an election has no option reclaim".into());
    }
    let mut builder = client.election(name);
    if let Some(holder) = command["holder"].as_str() {
        builder = builder.holder(holder);
    }
    if let Some(duration) = duration(&command["duration_ms"]) {
        builder = builder.duration(duration);
    }
    Ok(builder.campaign().await?)
}

async fn cancelled(name: &str, command: &Value) -> Answer {
    let client = Client::from_env()?;
    let lease = acquire(&client, name, command).await?;
    for step in texts(&command["steps"]) {
        if step == "release" {
            let mut release = pin!(lease.release());
            poll_fn(|context| Poll::Ready(release.as_mut().poll(context).is_ready())).await;
        } else {
            drop(client.release_all().await);
        }
    }
    Ok(json!({}))
}
