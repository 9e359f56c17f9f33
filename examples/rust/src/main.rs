//! Counters behind a fence: a parti worker that speaks the sidecar's gRPC protocol with tonic.
//!
//! This file keeps the worker attached. `worker` follows the rules for frames, and `counters` is
//! the application.

mod counters;
mod worker;

#[allow(dead_code)]
mod pb {
    tonic::include_proto!("parti.v1");
}

use std::env;
use std::error::Error;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;
use tonic::transport::Endpoint;

use counters::Database;
use pb::worker_client::WorkerClient;
use worker::{Worker, boottime_ms};

const CREDITS: u32 = 64;
const FRAME_BYTES_MAX: usize = 16 << 20; // tonic's default of 4 MiB would end the stream
const WELCOME_WAIT: Duration = Duration::from_secs(5);
const HANDOVER_WAIT: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// One `Attach` call. Dropping it ends the stream.
struct Stream {
    /// Unbounded, so that writing never delays reading. The credits limit what can wait here.
    outgoing: mpsc::UnboundedSender<pb::WorkerFrame>,
    incoming: Streaming<pb::SidecarFrame>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let path = env::args_os().nth(1).ok_or("usage: counters SQLITE_FILE")?;
    let database = Database::open(path)?;
    let endpoint = sidecar_endpoint()?;
    let mut stopping = watch_signals()?;
    let mut pause = PAUSE_MIN;
    loop {
        let attached = tokio::select! {
            attached = timeout(WELCOME_WAIT, attach(&endpoint, &database)) => attached,
            _ = stopping.wait_for(|&stop| stop) => return Ok(()),
        };
        match attached.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok((stream, mut worker)) => {
                pause = PAUSE_MIN;
                let closed = tokio::select! {
                    closed = serve(stream, &mut worker, stopping.clone()) => closed,
                    () = overdue(stopping.clone()) => Err("the handover is overdue".into()),
                };
                worker.stop().await; // it owns nothing without its stream
                match closed {
                    Ok(pb::Reason::Conflict) => return Err("another worker has attached".into()),
                    Ok(_) => {}
                    Err(error) => eprintln!("detached: {error}"),
                }
            }
            Err(error) => eprintln!("cannot attach to {}: {error:?}", endpoint.uri()),
        }
        tokio::select! {
            biased;
            _ = stopping.wait_for(|&stop| stop) => return Ok(()),
            () = sleep(pause.mul_f64(0.5 + fastrand::f64() / 2.0)) => {}
        }
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// Reads the sidecar's address, which is `HOST:PORT` or `unix:PATH`.
fn sidecar_endpoint() -> Result<Endpoint> {
    let mut address = env::var("PARTI_ADDRESS").unwrap_or_else(|_| "127.0.0.1:5100".into());
    if !address.starts_with("unix:") && !address.starts_with("http://") {
        address.insert_str(0, "http://");
    }
    Ok(Endpoint::from_shared(address)?
        .http2_keep_alive_interval(Duration::from_secs(10))
        .keep_alive_timeout(Duration::from_secs(3)))
}

/// Returns a flag that SIGTERM and SIGINT set.
fn watch_signals() -> Result<watch::Receiver<bool>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (flag, stopping) = watch::channel(false);
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        flag.send_replace(true);
    });
    Ok(stopping)
}

/// Returns once the handover after a signal has taken too long.
async fn overdue(mut stopping: watch::Receiver<bool>) {
    let _ = stopping.wait_for(|&stop| stop).await;
    sleep(HANDOVER_WAIT).await;
}

/// Connects, and exchanges `hello` and `welcome`.
async fn attach(endpoint: &Endpoint, database: &Database) -> Result<(Stream, Worker)> {
    let channel = endpoint.connect().await?;
    let mut client = WorkerClient::new(channel).max_decoding_message_size(FRAME_BYTES_MAX);
    let hello = pb::Hello {
        protocol_version: 1,
        name: "counters".into(),
        credits: CREDITS,
        partition_credits: 1, // so backlogs wait in the sidecars, which shed them
        follows_splits: true,
        holds_messages: true, // while the lease is expired
        ..Default::default()
    };
    // The response begins only after `hello`, so it must be queued before the call is awaited.
    let (outgoing, queued) = mpsc::unbounded_channel();
    outgoing.send(pb::WorkerFrame { hello: Some(hello), ..Default::default() })?;
    let asked_ms = boottime_ms();
    let mut incoming = client.attach(UnboundedReceiverStream::new(queued)).await?.into_inner();

    let first = incoming.message().await?.ok_or("the stream has ended")?;
    let welcome = first.welcome.as_ref().ok_or("the first frame has no welcome")?;
    eprintln!("attached to {}", welcome.member_name);
    let mut worker = Worker::new(database.clone(), asked_ms, welcome);
    worker.apply(first);
    Ok((Stream { outgoing, incoming }, worker))
}

/// Exchanges frames until the sidecar writes `closed`, and returns its reason.
async fn serve(
    mut stream: Stream,
    worker: &mut Worker,
    mut stopping: watch::Receiver<bool>,
) -> Result<pb::Reason> {
    let mut is_closing = false;
    loop {
        let frame = worker.advance();
        if frame != pb::WorkerFrame::default() {
            // If the call has ended, reading tells why: its last frame may be `closed`.
            let _ = stream.outgoing.send(frame);
        }
        tokio::select! {
            frame = stream.incoming.message() => {
                let frame = frame?.ok_or("the stream has ended")?;
                if !frame.closed.is_empty() {
                    eprintln!("closed: {}", frame.closed);
                    return Ok(frame.closed_reason());
                }
                worker.apply(frame);
            }
            () = worker.next_event() => {}
            // The stream stays open, because the handover needs it.
            _ = stopping.wait_for(|&stop| stop), if !is_closing => {
                is_closing = true;
                let closing = pb::WorkerFrame { closing: true, ..Default::default() };
                let _ = stream.outgoing.send(closing);
            }
        }
    }
}
