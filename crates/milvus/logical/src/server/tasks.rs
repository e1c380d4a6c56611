//! Background tasks of the REST API: started, monitored, cancelled, and persisted in the bucket.
//!
//! ```text
//! <root>/_tasks/<id>.json              a task and the server that runs it
//! <root>/_tasks/servers/<server>.json  lock of an active server
//! ```
//!
//! Several servers may share a bucket. A server keeps its own tasks in memory and reads those of others from the
//! bucket. A running task whose server is no longer active has failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use eyrie_basics::UnixMillis;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::{Event, Reporter};
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{Mutex, oneshot, watch};

use crate::limits::TASKS_KEPT;
use crate::repository::lock::{LockGuard, LockRecord};
use crate::repository::read_record;
use crate::{Error, ErrorKind, Result};

/// Folder in the backup storage; not a valid name of a backup.
const FOLDER: &str = "_tasks";
const EXECUTING: i32 = 1;
const SUCCESS: i32 = 2;
const FAILED: i32 = 3;

/// Task types.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum TaskKind {
    Create,
    Restore,
}

/// Persisted state of a task.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Record {
    id: String,
    kind: TaskKind,
    name: String,
    state_code: i32,
    /// The server that runs the task.
    #[serde(default)]
    server: String,
    #[serde(default)]
    error: String,
    start_time: u64,
    #[serde(default)]
    end_time: u64,
    #[serde(default)]
    data: Value,
}

struct Task {
    record: Record,
    progress: Arc<Progress>,
    /// Becomes true when the task ends.
    ended: watch::Receiver<bool>,
    failure: Option<Error>,
    /// Cancels the task.
    stop: Option<oneshot::Sender<()>>,
}

#[derive(Default)]
struct Progress {
    done: AtomicU64,
    total: AtomicU64,
}

/// All tasks.
#[derive(Clone)]
pub(super) struct Tasks {
    bucket: Bucket,
    /// Name of this server's lock.
    server: String,
    /// This server's tasks.
    tasks: Arc<Mutex<BTreeMap<String, Task>>>,
}

impl Tasks {
    /// Opens the task list and locks a server name; the lock shows other servers that this one is active.
    pub(super) async fn open(bucket: &Bucket) -> Result<(Tasks, LockGuard)> {
        let bucket = bucket.below(FOLDER)?;
        let server = ids::random_hex(8);
        let taken = |_: &str| {
            Error::new(ErrorKind::Exists, "another server has the same random name").advise("restart the server")
        };
        let claim = LockGuard::take(&bucket, &server_key(&server), taken).await?;
        Ok((Tasks { bucket, server, tasks: Arc::default() }, claim))
    }

    /// Starts a task on its own thread; returns its id.
    pub(super) async fn begin<R, F>(&self, kind: TaskKind, name: &str, run: R) -> Result<String>
    where
        R: FnOnce(Reporter) -> F + Send + 'static,
        F: Future<Output = Result<Value>>,
    {
        self.forget_oldest().await?;
        let record = Record {
            id: ids::random_hex(16),
            kind,
            name: name.to_owned(),
            state_code: EXECUTING,
            server: self.server.clone(),
            error: String::new(),
            start_time: UnixMillis::now().unsigned(),
            end_time: 0,
            data: Value::Null,
        };
        let id = record.id.clone();
        self.bucket.put(&key(&id), bytes(&record)).await?;
        let progress = Arc::<Progress>::default();
        let counted = progress.clone();
        let (collected, warnings) = watch::channel(Vec::new());
        let reporter = Reporter::new(move |event| match event {
            Event::Warning(text) => collected.send_modify(|all| all.push(text)),
            Event::Found { objects, .. } => drop(counted.total.fetch_add(objects, Ordering::Relaxed)),
            Event::Done { objects, .. } => drop(counted.done.fetch_add(objects, Ordering::Relaxed)),
            _ => {}
        });
        let (end, ended) = watch::channel(false);
        let (stop, stopped) = oneshot::channel();
        let task = Task { record, progress, ended, failure: None, stop: Some(stop) };
        self.tasks.lock().await.insert(id.clone(), task);
        let all = self.clone();
        let mine = id.clone();
        let work = move || {
            let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
            runtime.block_on(async {
                tokio::select! {
                    result = run(reporter) => {
                        let warnings = warnings.borrow().clone();
                        all.end(&mine, result.map(|data| add_warnings(data, warnings))).await;
                    }
                    Ok(()) = stopped => {}
                }
            });
            drop(runtime);
            let _ = end.send(true);
        };
        let began = std::thread::Builder::new().name("task".into()).spawn(work);
        match began {
            Ok(_) => Ok(id),
            Err(error) => {
                let failure =
                    Error::new(ErrorKind::Unavailable, format!("cannot start a thread for the task: {error}"))
                        .advise("try again");
                self.end(&id, Err(failure.clone())).await;
                Err(failure)
            }
        }
    }

    async fn end(&self, id: &str, result: Result<Value>) {
        let mut tasks = self.tasks.lock().await;
        let Some(task) = tasks.get_mut(id).filter(|task| task.record.state_code == EXECUTING) else { return };
        task.record.end_time = UnixMillis::now().unsigned();
        match result {
            Ok(data) => (task.record.state_code, task.record.data) = (SUCCESS, data),
            Err(failure) => {
                (task.record.state_code, task.record.error) = (FAILED, failure.to_string());
                task.failure = Some(failure);
            }
        }
        // Ignore errors: the task's outcome does not depend on its record.
        let _ = self.bucket.put(&key(id), bytes(&task.record)).await;
    }

    /// The response for a task: immediately, or with `wait` after it has ended.
    pub(super) async fn answer(&self, id: &str, wait: bool) -> Result<Value> {
        if wait {
            let ended = self.tasks.lock().await.get(id).map(|task| task.ended.clone());
            if let Some(mut ended) = ended {
                let _ = ended.wait_for(|ended| *ended).await;
            }
            if let Some(failure) = self.tasks.lock().await.get(id).and_then(|task| task.failure.clone()) {
                return Err(failure);
            }
        }
        Ok(self.get(id).await?.unwrap_or_default())
    }

    /// One task.
    pub(super) async fn get(&self, id: &str) -> Result<Option<Value>> {
        if let Some(task) = self.tasks.lock().await.get(id) {
            return Ok(Some(shown(&task.record, &task.progress)));
        }
        Ok(self.remembered(&key(id)).await?.map(|record| shown(&record, &Progress::default())))
    }

    /// All tasks, oldest first.
    pub(super) async fn all(&self) -> Result<Value> {
        let mut all: BTreeMap<(u64, String), Value> = BTreeMap::new();
        for record in self.all_remembered().await? {
            all.insert((record.start_time, record.id.clone()), shown(&record, &Progress::default()));
        }
        for task in self.tasks.lock().await.values() {
            all.insert((task.record.start_time, task.record.id.clone()), shown(&task.record, &task.progress));
        }
        Ok(all.into_values().collect())
    }

    /// Reads the record of a task; it has failed if its server is no longer active.
    async fn remembered(&self, key: &str) -> Result<Option<Record>> {
        // The id comes from a request: accept only valid task ids.
        if !key.strip_suffix(".json").is_some_and(|id| !id.is_empty() && id.bytes().all(|c| c.is_ascii_alphanumeric()))
        {
            return Ok(None);
        }
        // Ignore objects that are not task records.
        let Some(mut record) = read_record::<Record>(&self.bucket, key).await? else { return Ok(None) };
        if record.state_code == EXECUTING && record.server != self.server && !self.lives(&record.server).await? {
            record.state_code = FAILED;
            record.error = "the server stopped before the task was complete; start the task again: existing data is \
                not copied again"
                .into();
            record.end_time = UnixMillis::now().unsigned();
            self.bucket.put(key, bytes(&record)).await?;
            self.bucket.delete(&server_key(&record.server)).await?;
        }
        Ok(Some(record))
    }

    /// Reads the records of all tasks.
    async fn all_remembered(&self) -> Result<Vec<Record>> {
        let keys: Vec<_> = self.bucket.list("").try_collect().await?;
        let keys = keys.into_iter().map(|entry| entry.key).filter(|key| !key.contains('/'));
        let read = futures::stream::iter(keys).map(|key| async move { self.remembered(&key).await });
        let read: Vec<Option<Record>> = read.buffer_unordered(self.bucket.parallel()).try_collect().await?;
        Ok(read.into_iter().flatten().collect())
    }

    async fn lives(&self, server: &str) -> Result<bool> {
        Ok(!server.is_empty() && LockRecord::find_owner(&self.bucket, &server_key(server)).await?.is_some())
    }

    /// The running task for a backup.
    pub(super) async fn running(&self, kind: TaskKind, name: &str) -> Option<Value> {
        let tasks = self.tasks.lock().await;
        let mine = |task: &&Task| {
            (task.record.kind, task.record.name.as_str(), task.record.state_code) == (kind, name, EXECUTING)
        };
        tasks.values().find(mine).map(|task| shown(&task.record, &task.progress))
    }

    /// Cancels a task, and waits until the task has stopped, so that the next request finds the backup's name free.
    pub(super) async fn cancel(&self, id: &str) -> Result<Value> {
        let mut tasks = self.tasks.lock().await;
        let Some(task) = tasks.get_mut(id) else {
            let elsewhere = self.remembered(&key(id)).await?;
            let (what, next) = match elsewhere.is_some_and(|record| record.state_code == EXECUTING) {
                true => (
                    format!("the task {id} belongs to another server"),
                    "send the request to the server that started it",
                ),
                false => (format!("no task {id} is running on this server"), "GET /api/v1/tasks lists all tasks"),
            };
            return Err(Error::new(ErrorKind::NotFound, what).advise(next));
        };
        if task.record.state_code == EXECUTING {
            if let Some(stop) = task.stop.take() {
                // Fails if the task has just ended.
                let _ = stop.send(());
            }
            (task.record.state_code, task.record.error) = (FAILED, "the task was cancelled".into());
            task.record.end_time = UnixMillis::now().unsigned();
            self.bucket.put(&key(id), bytes(&task.record)).await?;
        }

        let response = shown(&task.record, &task.progress);
        let mut ended = task.ended.clone();
        drop(tasks);
        let _ = ended.wait_for(|ended| *ended).await;
        Ok(response)
    }

    /// Limits the number of remembered tasks by deleting the oldest finished ones.
    async fn forget_oldest(&self) -> Result<()> {
        let keys: Vec<_> = self.bucket.list("").try_collect().await?;
        let remembered = keys.iter().filter(|entry| !entry.key.contains('/')).count();
        if remembered < TASKS_KEPT {
            return Ok(());
        }
        let mut ended = self.all_remembered().await?;
        ended.retain(|record| record.state_code != EXECUTING);
        ended.sort_by_key(|record| record.start_time);
        let mut tasks = self.tasks.lock().await;
        for record in ended.into_iter().take(remembered - TASKS_KEPT + 1) {
            tasks.remove(&record.id);
            self.bucket.delete(&key(&record.id)).await?;
        }
        Ok(())
    }
}

/// A task in milvus-backup's format.
fn shown(record: &Record, progress: &Progress) -> Value {
    let done = progress.done.load(Ordering::Relaxed);
    let total = progress.total.load(Ordering::Relaxed);
    let progress = match record.state_code {
        SUCCESS => 100,
        _ => done.min(total).saturating_mul(100).checked_div(total).unwrap_or(0).min(99),
    };
    let mut shown = json!({
        "id": record.id, "kind": record.kind, "name": record.name, "state_code": record.state_code,
        "errorMessage": record.error, "start_time": record.start_time, "end_time": record.end_time, "progress": progress,
    });
    if let (Value::Object(shown), Value::Object(data)) = (&mut shown, &record.data) {
        // Keep the task's own id and state, which clients use to query it.
        data.iter().filter(|(name, _)| *name != "id" && *name != "state_code").for_each(|(name, value)| {
            shown.insert(name.clone(), value.clone());
        });
    }
    shown
}

fn key(id: &str) -> String {
    format!("{id}.json")
}

fn server_key(server: &str) -> String {
    format!("servers/{server}.json")
}

fn bytes(record: &Record) -> Vec<u8> {
    serde_json::to_vec(record).unwrap_or_default()
}

/// Adds the warnings of a task to its result, if it has any.
fn add_warnings(mut data: Value, warnings: Vec<String>) -> Value {
    if let Some(fields) = data.as_object_mut()
        && !warnings.is_empty()
    {
        fields.insert("warnings".into(), warnings.into());
    }
    data
}
