//! The application: one counter for each key, cached in memory and written through a fence.

use std::collections::HashMap;
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::{Connection, OptionalExtension, Transaction, TransactionBehavior, params};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::pb::{self, Executed, Reason};

const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS fences (partition INTEGER PRIMARY KEY, epoch BIGINT NOT NULL);
    CREATE TABLE IF NOT EXISTS counters (name BLOB PRIMARY KEY, value BIGINT NOT NULL);";
const RAISE_FENCE: &str = "
    INSERT INTO fences (partition, epoch) VALUES (?1, ?2)
    ON CONFLICT (partition) DO UPDATE SET epoch = excluded.epoch
    WHERE fences.epoch <= excluded.epoch";
const READ: &str = "SELECT value FROM counters WHERE name = ?1";
const WRITE: &str = "INSERT OR REPLACE INTO counters (name, value) VALUES (?1, ?2)";
/// How long a transaction waits for those of other processes.
const LOCK_WAIT: Duration = Duration::from_secs(5);

/// Why a message or a load has failed. `executed` tells a caller whether it may send again.
pub struct Failure {
    pub reason: Reason,
    pub executed: Executed,
    pub text: String,
}

impl Failure {
    /// The message was not started.
    pub fn refused(reason: Reason, text: &str) -> Self {
        Self { reason, executed: Executed::No, text: text.into() }
    }

    /// The handler has run, and has changed nothing.
    fn failed(text: impl Into<String>) -> Self {
        Self { reason: Reason::HandlerFailed, executed: Executed::Yes, text: text.into() }
    }
}

impl From<rusqlite::Error> for Failure {
    /// The outcome is unknown, because a commit that fails may still have taken effect.
    fn from(error: rusqlite::Error) -> Self {
        Self { executed: Executed::Unknown, ..Self::failed(error.to_string()) }
    }
}

#[derive(Clone)]
pub struct Database(Arc<Mutex<Connection>>);

impl Database {
    pub fn open(path: impl AsRef<Path>) -> rusqlite::Result<Self> {
        let connection = Connection::open(path)?;
        connection.busy_timeout(LOCK_WAIT)?;
        connection.execute_batch(SCHEMA)?;
        Ok(Self(Arc::new(Mutex::new(connection))))
    }

    /// Waits for `delay`, and then runs `work` in a transaction behind the epoch's fence.
    ///
    /// `stop` ends the wait, but not a transaction that has begun. That one runs on another thread,
    /// so that this thread keeps reading the stream.
    async fn fenced<T: Send + 'static>(
        &self,
        (partition, epoch): (u32, u64),
        delay: Duration,
        stop: impl Future<Output = ()>,
        work: impl FnOnce(&Transaction) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let turn = async {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            self.0.clone().lock_owned().await
        };
        let mut connection = tokio::select! {
            biased;
            () = stop => return Err(Failure::failed("the epoch was cancelled")),
            connection = turn => connection,
        };
        let transact = move || {
            let transaction =
                connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
            if transaction.execute(RAISE_FENCE, params![partition, epoch])? == 0 {
                let text = format!("partition {partition} has a newer epoch than {epoch}");
                return Err(Failure::failed(text));
            }
            let result = work(&transaction)?;
            transaction.commit()?;
            Ok(result)
        };
        spawn_blocking(transact).await.expect("a transaction has panicked")
    }
}

/// The counters of one partition during one epoch.
pub struct Counters {
    database: Database,
    fence: (u32, u64),
    cache: HashMap<Vec<u8>, i64>,
}

impl Counters {
    /// Raises the fences before anything is read, so that no former owner can outdate the cache.
    pub async fn load(
        database: Database,
        assign: pb::Assign,
        stop: impl Future<Output = ()>,
    ) -> Result<Self, Failure> {
        let fence = (assign.partition, assign.epoch);
        let raise_ancestors = move |transaction: &Transaction| {
            for ancestor in assign.ancestors {
                // Its fence may be higher already.
                transaction.execute(RAISE_FENCE, params![ancestor.partition, ancestor.epoch])?;
            }
            Ok(())
        };
        database.fenced(fence, Duration::ZERO, stop, raise_ancestors).await?;
        Ok(Self { database, fence, cache: HashMap::new() })
    }

    /// Adds the payload's amount to the key's counter, and returns the new value.
    pub async fn handle(
        &mut self,
        key: Vec<u8>,
        payload: &[u8],
        stop: impl Future<Output = ()>,
    ) -> Result<Vec<u8>, Failure> {
        let invalid = |text| Failure::refused(Reason::InvalidArgument, text);
        let (amount, delay) =
            parse(payload).ok_or_else(|| invalid("expected AMOUNT [DELAY_MS]"))?;
        if key.is_empty() {
            return Err(invalid("a counter needs a key"));
        }
        let cached = self.cache.remove(&key); // after a failure, the database knows better
        let name = key.clone();
        let add = move |transaction: &Transaction| {
            let before = match cached {
                Some(value) => value,
                None => {
                    transaction.query_row(READ, [&name], |row| row.get(0)).optional()?.unwrap_or(0)
                }
            };
            let value = before.checked_add(amount).ok_or_else(|| Failure::failed("overflow"))?;
            transaction.execute(WRITE, params![name, value])?;
            Ok(value)
        };
        let value = self.database.fenced(self.fence, delay, stop, add).await?;
        self.cache.insert(key, value);
        Ok(value.to_string().into_bytes())
    }
}

/// Reads `AMOUNT [DELAY_MS]`. The delay stands for slow work, and an empty payload adds 1.
fn parse(payload: &[u8]) -> Option<(i64, Duration)> {
    let mut words = std::str::from_utf8(payload).ok()?.split_whitespace();
    let amount = words.next().unwrap_or("1").parse().ok()?;
    let delay_ms = words.next().unwrap_or("0").parse().ok()?;
    words.next().is_none().then_some((amount, Duration::from_millis(delay_ms)))
}
