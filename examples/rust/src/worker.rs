//! The epochs of one attachment, and the rules for when their work may start.
//!
//! `apply` only records a frame, and only `advance` starts work. So a frame takes effect as a
//! whole: its `lease` cannot start a message of an epoch that its `cancel` ends.

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::mem::take;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::counters::{Counters, Database, Failure};
use crate::pb::{self, Executed, Reason};

/// A held message is refused this long before its deadline, so that its caller learns of it.
const REFUSAL_MARGIN_MS: i64 = 30;

/// Reads the clock of the sidecar's leases. Unlike `Instant`, it also runs during a suspend.
pub fn boottime_ms() -> i64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec * 1_000 + now.tv_nsec / 1_000_000
}

/// A partition and one of its epochs. Two epochs of a partition can be known at once.
type EpochId = (u32, u64);

#[derive(PartialEq)]
enum Phase {
    Assigned,
    Loading,
    Started,
    /// Revoked, cancelled or not loadable. It is released as soon as its task has ended.
    Ending,
}

struct Epoch {
    assign: pb::Assign,
    phase: Phase,
    /// Absent before the load, and while a handler has them.
    counters: Option<Counters>,
    /// Messages that wait for a lease.
    held: VecDeque<Message>,
    has_task: bool,
    /// Dropping this asks the task to stop.
    keep_running: Option<oneshot::Sender<()>>,
    load_error: String,
}

struct Message {
    id: u64,
    key: Vec<u8>,
    payload: Vec<u8>,
    deadline_ms: Option<i64>,
}

enum Finished {
    Load(Result<Counters, Failure>),
    Handler(u64, Counters, Result<Vec<u8>, Failure>),
}

pub struct Worker {
    database: Database,
    epochs: BTreeMap<EpochId, Epoch>,
    tasks: JoinSet<(EpochId, Finished)>,
    /// What is added to a time of the sidecar to get ours.
    clock_offset_ms: i64,
    lease_until_ms: i64,
    /// The next frame. The sidecar reads its results before its releases.
    frame: pb::WorkerFrame,
}

impl Worker {
    /// Begins an attachment whose `hello` was written at `asked_ms`. It has no lease yet.
    pub fn new(database: Database, asked_ms: i64, welcome: &pb::Welcome) -> Self {
        let theirs_ms = welcome.boottime_ms as i64;
        let is_same_clock = theirs_ms == 0 || (asked_ms..=boottime_ms()).contains(&theirs_ms);
        Self {
            database,
            epochs: BTreeMap::new(),
            tasks: JoinSet::new(),
            clock_offset_ms: if is_same_clock { 0 } else { asked_ms - theirs_ms - 1 },
            lease_until_ms: 0,
            frame: pb::WorkerFrame::default(),
        }
    }

    /// Records the parts of a frame, in the order of their fields.
    pub fn apply(&mut self, frame: pb::SidecarFrame) {
        if let Some(lease) = frame.lease {
            self.lease_until_ms = lease.until_boottime_ms as i64 + self.clock_offset_ms;
        }
        for assign in frame.assign {
            self.epochs.insert((assign.partition, assign.epoch), Epoch::new(assign));
        }
        if let Some(deliver) = frame.deliver {
            self.hold(deliver);
        }
        // An unknown epoch is one whose `released` is already on its way.
        for cancel in frame.cancel {
            if let Some(epoch) = self.epochs.get_mut(&(cancel.partition, cancel.epoch)) {
                epoch.cancel();
            }
        }
        for revoke in frame.revoke {
            if let Some(epoch) = self.epochs.get_mut(&(revoke.partition, revoke.epoch)) {
                epoch.revoke(&mut self.frame);
            }
        }
    }

    fn hold(&mut self, mut deliver: pb::Deliver) {
        let now_ms = boottime_ms();
        for (at, &id) in deliver.id.iter().enumerate() {
            let timeout_ms = item(&mut deliver.timeout_ms, at);
            let message = Message {
                id,
                key: item(&mut deliver.key, at),
                payload: item(&mut deliver.payload, at),
                deadline_ms: (timeout_ms > 0).then_some(now_ms + i64::from(timeout_ms)),
            };
            let epoch_id = (item(&mut deliver.partition, at), item(&mut deliver.epoch, at));
            match self.epochs.get_mut(&epoch_id) {
                Some(epoch) if epoch.phase != Phase::Ending => epoch.held.push_back(message),
                _ => answer(&mut self.frame, id, Err(stale_epoch())),
            }
        }
    }

    /// Releases the epochs that have ended, starts what may start, and returns the frame to write.
    pub fn advance(&mut self) -> pb::WorkerFrame {
        self.epochs.retain(|&(partition, number), epoch| {
            let has_ended = epoch.phase == Phase::Ending && !epoch.has_task;
            if has_ended {
                let error = take(&mut epoch.load_error);
                self.frame.released.push(pb::Released { partition, epoch: number, error });
            }
            !has_ended
        });
        self.start_loads();
        self.start_handlers();
        take(&mut self.frame)
    }

    /// Loads each new epoch, once all older epochs that held its keys have ended.
    fn start_loads(&mut self) {
        let loadable: Vec<EpochId> = (self.epochs.iter())
            .filter(|(_, epoch)| epoch.phase == Phase::Assigned)
            .filter(|(_, epoch)| !self.epochs.keys().any(|&other| epoch.succeeds(other)))
            .map(|(&id, _)| id)
            .collect();
        for id in loadable {
            let epoch = self.epochs.get_mut(&id).expect("it was just listed");
            epoch.phase = Phase::Loading;
            let load =
                Counters::load(self.database.clone(), epoch.assign.clone(), epoch.begin_task());
            self.tasks.spawn(async move { (id, Finished::Load(load.await)) });
        }
    }

    /// Starts the next message of each partition under a valid lease, and refuses the late ones.
    fn start_handlers(&mut self) {
        for (&id, epoch) in self.epochs.iter_mut().filter(|(_, epoch)| !epoch.held.is_empty()) {
            let now_ms = boottime_ms();
            epoch.refuse_due(now_ms, &mut self.frame);
            if now_ms < self.lease_until_ms && !epoch.held.is_empty() {
                if let Some(mut counters) = epoch.counters.take() {
                    let message = epoch.held.pop_front().expect("it is not empty");
                    let stop = epoch.begin_task();
                    self.tasks.spawn(async move {
                        let result = counters.handle(message.key, &message.payload, stop).await;
                        (id, Finished::Handler(message.id, counters, result))
                    });
                }
            }
            epoch.refuse_due(now_ms + REFUSAL_MARGIN_MS, &mut self.frame);
        }
    }

    /// Waits until a task has ended or a held message is due. It is safe to use in `select!`.
    pub async fn next_event(&mut self) {
        let held = self.epochs.values().flat_map(|epoch| &epoch.held);
        let deadline_ms = held.filter_map(|message| message.deadline_ms).min();
        let due = async {
            let Some(deadline_ms) = deadline_ms else { return pending().await };
            let wait_ms = deadline_ms - REFUSAL_MARGIN_MS - boottime_ms();
            sleep(Duration::from_millis(wait_ms.max(0) as u64)).await;
        };
        tokio::select! {
            Some(joined) = self.tasks.join_next() => {
                let (id, finished) = joined.expect("a task has panicked");
                self.finish(id, finished);
            }
            () = due => {}
        }
    }

    fn finish(&mut self, id: EpochId, finished: Finished) {
        let epoch = self.epochs.get_mut(&id).expect("an epoch outlives its task");
        epoch.has_task = false;
        match finished {
            Finished::Handler(message_id, counters, result) => {
                epoch.counters = Some(counters);
                answer(&mut self.frame, message_id, result);
            }
            Finished::Load(_) if epoch.phase == Phase::Ending => {}
            Finished::Load(Ok(counters)) => {
                epoch.counters = Some(counters);
                epoch.phase = Phase::Started;
                self.frame.started.push(pb::Started { partition: id.0, epoch: id.1 });
            }
            Finished::Load(Err(failure)) => {
                eprintln!("cannot load partition {}: {}", id.0, failure.text);
                epoch.load_error = failure.text;
                epoch.phase = Phase::Ending;
            }
        }
    }

    /// Cancels all epochs, and waits for their tasks, so that none runs beside a later attachment.
    pub async fn stop(mut self) {
        self.epochs.values_mut().for_each(Epoch::cancel);
        while self.tasks.join_next().await.is_some() {}
    }
}

impl Epoch {
    fn new(assign: pb::Assign) -> Self {
        Self {
            assign,
            phase: Phase::Assigned,
            counters: None,
            held: VecDeque::new(),
            has_task: false,
            keep_running: None,
            load_error: String::new(),
        }
    }

    /// Returns whether the other epoch held some of this one's keys before it, also before a split.
    fn succeeds(&self, (partition, epoch): EpochId) -> bool {
        let mut ancestors = self.assign.ancestors.iter();
        (partition == self.assign.partition && epoch < self.assign.epoch)
            || ancestors.any(|ancestor| partition == ancestor.partition && epoch < ancestor.epoch)
    }

    /// Notes a new task, and returns the future that tells it to stop.
    fn begin_task(&mut self) -> impl Future<Output = ()> + Send + 'static {
        let (keep_running, dropped) = oneshot::channel();
        self.has_task = true;
        self.keep_running = Some(keep_running);
        async move {
            let _ = dropped.await;
        }
    }

    /// Lets the running message finish, and gives back the others for the next owner.
    fn revoke(&mut self, frame: &mut pb::WorkerFrame) {
        self.phase = Phase::Ending;
        for message in self.held.drain(..) {
            answer(frame, message.id, Err(stale_epoch()));
        }
    }

    /// Stops the task and drops the held messages, whose results the sidecar would ignore.
    fn cancel(&mut self) {
        self.phase = Phase::Ending;
        self.keep_running = None;
        self.held.clear();
    }

    /// Refuses the held messages whose deadline is not after this time.
    fn refuse_due(&mut self, time_ms: i64, frame: &mut pb::WorkerFrame) {
        self.held.retain(|message| {
            let is_due = message.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= time_ms);
            if is_due {
                let failure =
                    Failure::refused(Reason::DeadlineExceeded, "it could not start in time");
                answer(frame, message.id, Err(failure));
            }
            !is_due
        });
    }
}

/// Takes an element of a parallel array. An empty array means the default for every item.
fn item<T: Default>(array: &mut [T], at: usize) -> T {
    array.get_mut(at).map(take).unwrap_or_default()
}

fn stale_epoch() -> Failure {
    Failure::refused(Reason::StaleEpoch, "the epoch has ended")
}

/// Adds a result to the frame. A failure needs a payload too, so that the arrays stay parallel.
fn answer(frame: &mut pb::WorkerFrame, id: u64, result: Result<Vec<u8>, Failure>) {
    let results = frame.results.get_or_insert_with(Default::default);
    let payload = result.unwrap_or_else(|failure| {
        let detail = pb::ErrorDetail {
            reason: failure.reason.into(),
            executed: failure.executed.into(),
            not_executed: failure.executed == Executed::No,
            message: failure.text,
            ..Default::default()
        };
        let position = results.id.len() as u32;
        results.errors.push(pb::ItemError { position, detail: Some(detail) });
        Vec::new()
    });
    results.id.push(id);
    results.payload.push(payload);
}
