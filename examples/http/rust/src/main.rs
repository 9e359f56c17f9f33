use axum::{Router, body::Bytes, http::HeaderMap, routing::post};
use std::{collections::BTreeMap, env, error::Error, sync::Mutex};

static VISITS: Mutex<BTreeMap<String, u32>> = Mutex::new(BTreeMap::new());

async fn message(headers: HeaderMap, _payload: Bytes) -> String {
    let header = |name| headers.get(name).map_or("", |v| v.to_str().unwrap_or(""));
    let (epoch, user) = (header("parti-epoch"), header("parti-key"));
    let mut visits = VISITS.lock().unwrap();
    let count = visits.entry(format!("{epoch} {user}")).or_default();
    *count += 1;
    format!("visit {count} of {user}")
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let port = tokio::net::TcpListener::bind(("127.0.0.1", env::var("PORT")?.parse()?)).await?;
    Ok(axum::serve(port, Router::new().route("/messages", post(message))).await?)
}
