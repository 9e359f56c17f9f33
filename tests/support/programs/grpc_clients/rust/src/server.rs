//! A server with tonic's default windows and limits.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::Grpc;
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status, Streaming};
use tower::service_fn;

use crate::Codec;

/// Has a permit once `Resume` has been called.
static RESUMED: Semaphore = Semaphore::const_new(0);

pub async fn serve(resets_max: Option<usize>) {
    let port = std::env::var("PORT").unwrap().parse().unwrap();
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    let stop = async move { terminate.recv().await.unwrap() };
    Server::builder()
        .http2_max_pending_accept_reset_streams(resets_max)
        .serve_with_shutdown(SocketAddr::from(([127, 0, 0, 1], port)), service_fn(route), stop)
        .await
        .unwrap();
}

async fn route(request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
    let mut grpc = Grpc::new(Codec::default());
    Ok(match request.uri().path() {
        "/shop.Carts/Add" => grpc.unary(service_fn(add), request).await,
        "/shop.Carts/Fail" => grpc.unary(service_fn(fail), request).await,
        "/shop.Carts/Resume" => grpc.unary(service_fn(resume), request).await,
        "/shop.Carts/Upload" => grpc.client_streaming(service_fn(upload), request).await,
        "/shop.Carts/Watch" => grpc.streaming(service_fn(echo), request).await,
        _ => Status::unimplemented("").into_http(),
    })
}

/// Returns the message and its metadata `x-note-bin` after a moment.
async fn add(request: Request<Vec<u8>>) -> Result<Response<Vec<u8>>, Status> {
    tokio::time::sleep(Duration::from_millis(2)).await;
    let (metadata, _, message) = request.into_parts();
    let mut response = Response::new(message);
    if let Some(note) = metadata.get_bin("x-note-bin") {
        response.metadata_mut().insert_bin("x-note-bin", note.clone());
    }
    Ok(response)
}

/// Fails with the message as its text and its details.
async fn fail(request: Request<Vec<u8>>) -> Result<Response<Vec<u8>>, Status> {
    let text = String::from_utf8(request.into_inner()).unwrap();
    Err(Status::with_details(Code::FailedPrecondition, text.clone(), text.into()))
}

async fn resume(_: Request<Vec<u8>>) -> Result<Response<Vec<u8>>, Status> {
    RESUMED.add_permits(1);
    Ok(Response::new(Vec::new()))
}

/// Reads nothing before `Resume`, and returns the number of bytes.
async fn upload(request: Request<Streaming<Vec<u8>>>) -> Result<Response<Vec<u8>>, Status> {
    drop(RESUMED.acquire().await);
    let (mut messages, mut bytes) = (request.into_inner(), 0);
    while let Some(message) = messages.message().await? {
        bytes += message.len();
    }
    Ok(Response::new(bytes.to_string().into()))
}

async fn echo(
    request: Request<Streaming<Vec<u8>>>,
) -> Result<Response<Streaming<Vec<u8>>>, Status> {
    Ok(Response::new(request.into_inner()))
}
