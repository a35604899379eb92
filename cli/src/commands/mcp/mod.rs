//! The `mcp` command: a server of the Model Context Protocol on stdin and stdout, through which an AI agent claims
//! resources. A claim is the hold of a lease, and a session is one run of this command.

pub(crate) mod args;
mod claims;
mod lookup;
mod tools;

use std::{pin::pin, sync::Arc, time::Duration};

use rmcp::{
    ErrorData, RoleServer, ServerHandler, ServiceExt as _,
    model::{
        CallToolRequestParams, CallToolResponse, CallToolResult, Implementation, ListToolsResult,
        PaginatedRequestParams, ProgressNotificationParam, ServerCapabilities, ServerConfig,
    },
    service::{RequestContext, ServerInitializeError},
};
use serde_json::{Value, json};
use tenure_client::Client;
use tokio::{
    io,
    sync::watch,
    time::{sleep, timeout},
};

use self::{args::McpArgs, claims::Session, tools::parse};
use crate::{
    base::{fail::Failed, note::note},
    process::signals::{ENDING, Signals},
};

/// The time that calls have for their answers after stdin has closed. Hosts send SIGTERM about 2 s after that.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The time between two signs of life of a call that waits. Hosts give up on a silent call, usually after 60 s.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const INPUT_BUFFER_BYTES: usize = 8 << 10;

pub(crate) async fn serve(client: &Client, namespace: &str, args: McpArgs) -> Result<(), Failed> {
    let mut signals = Signals::listen(ENDING)?;
    let session = Arc::new(Session::new(client, namespace, args));
    let closing = watch::Sender::new(false);
    let served = tokio::select! {
        served = serve_stdio(Server { session: Arc::clone(&session), closing: closing.clone() }) => served,
        _ = signals.next() => Ok(()),
    };
    closing.send_replace(true);
    let close = async {
        // No call may add a claim after the claims were released.
        closing.closed().await;
        session.close().await
    };
    tokio::select! {
        closed = close => served.and(closed),
        _ = signals.next() => {
            note("exited without waiting for the cluster; claims that were not released will expire");
            Err(Failed::Interrupted)
        }
    }
}

/// Answers calls until stdin closes. The input goes through a pipe of ours, because the library tells of its end only
/// after it has given waiting calls 5 s.
async fn serve_stdio(server: Server) -> Result<(), Failed> {
    let (input, mut pipe) = io::duplex(INPUT_BUFFER_BYTES);
    let mut serving = pin!(async {
        match server.serve((input, io::stdout())).await {
            Ok(running) => running.waiting().await.map(drop).map_err(|error| Failed::Unknown(error.to_string())),
            Err(ServerInitializeError::ConnectionClosed(_)) => Ok(()),
            Err(error) => Err(Failed::Usage(format!("stdin must come from an MCP client: {error}"))),
        }
    });
    tokio::select! {
        served = &mut serving => served,
        _ = async move { io::copy(&mut io::stdin(), &mut pipe).await } => {
            timeout(DRAIN_TIMEOUT, serving).await.unwrap_or(Ok(()))
        }
    }
}

struct Server {
    session: Arc<Session>,
    /// The signal that the session ends. Each running call has a receiver.
    closing: watch::Sender<bool>,
}

impl Server {
    /// Runs a tool, or returns `None` if there is no such tool. Renewals and releases run to their end.
    async fn run(&self, tool: &str, args: Value, cancelled: impl Future<Output = ()>) -> Result<Option<Value>, Failed> {
        let session = &self.session;
        match tool {
            "claim" => session.claim(parse(args)?, cancelled).await,
            "renew" => session.renew(parse(args)?).await,
            "release" => session.release(parse(args)?).await,
            "who" => unless(cancelled, session.who(&parse::<tools::Who>(args)?.resource)).await?,
            "wait" => unless(cancelled, session.wait(parse(args)?)).await?,
            "list" => unless(cancelled, session.list(parse(args)?)).await?,
            _ => return Ok(None),
        }
        .map(Some)
    }
}

impl ServerHandler for Server {
    fn get_info(&self) -> ServerConfig {
        ServerConfig::new(ServerCapabilities::builder().enable_tools().build())
            .with_server_info(Implementation::new("tenure", env!("CARGO_PKG_VERSION")))
            .with_instructions(tools::INSTRUCTIONS)
    }

    async fn list_tools(
        &self,
        _: Option<PaginatedRequestParams>,
        _: RequestContext<RoleServer>,
    ) -> Result<ListToolsResult, ErrorData> {
        Ok(ListToolsResult::with_all_items(tools::all()))
    }

    async fn call_tool(
        &self,
        request: CallToolRequestParams,
        context: RequestContext<RoleServer>,
    ) -> Result<CallToolResponse, ErrorData> {
        let mut closing = self.closing.subscribe();
        let cancelled = async {
            context.ct.run_until_cancelled(closing.wait_for(|closing| *closing)).await;
        };
        let with_losses = |mut answer: Value| {
            let lost = self.session.losses();
            if !lost.is_empty() {
                answer["lost"] = lost.into();
            }
            let yields = self.session.yields();
            if !yields.is_empty() {
                answer["asked_to_yield"] = yields.into();
            }
            answer
        };
        let answer = tokio::select! {
            biased;
            answer = self.run(&request.name, request.arguments.unwrap_or_default().into(), cancelled) => answer,
            never = report_progress(&context) => never,
        };
        // A failure is a result and no error of the protocol, so that the model gets to read it.
        match answer {
            Ok(Some(answer)) => Ok(CallToolResult::structured(with_losses(answer)).into()),
            Ok(None) => Err(ErrorData::invalid_params(format!("there is no tool {:?}", request.name), None)),
            Err(failed) => {
                Ok(CallToolResult::structured_error(with_losses(json!({"error": failed.to_string()}))).into())
            }
        }
    }
}

/// Tells the host again and again for how many seconds a call has waited, if it has asked for progress.
async fn report_progress(context: &RequestContext<RoleServer>) -> ! {
    let Some(token) = context.meta.get_progress_token() else { std::future::pending().await };
    let mut waited = Duration::ZERO;
    loop {
        sleep(PROGRESS_INTERVAL).await;
        waited += PROGRESS_INTERVAL;
        // If the host has gone, the end of stdin ends the call.
        let _ = context.peer.notify_progress(ProgressNotificationParam::new(token.clone(), waited.as_secs_f64())).await;
    }
}

/// Runs `work`, and drops it if the call is cancelled first.
async fn unless<T>(cancelled: impl Future<Output = ()>, work: impl Future<Output = T>) -> Result<T, Failed> {
    tokio::select! {
        biased;
        () = cancelled => Err(Failed::Interrupted),
        done = work => Ok(done),
    }
}
