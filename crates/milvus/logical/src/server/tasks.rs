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

use super::Failure;
use crate::limits::TASKS_KEPT;
use crate::repository::read_record;
use crate::repository::saved_restore::TaskId;
use crate::{Error, ErrorKind, Result};
use eyrie_object_storage::lock::{LockGuard, LockRecord};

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

/// A task that is about to begin. It takes the place of an ended one with the same ID.
#[derive(Debug)]
pub(super) struct NewTask {
    pub(super) id: TaskId,
    pub(super) kind: TaskKind,
    /// The name of the backup.
    pub(super) name: String,
    /// Set for a restore that can be resumed by its ID.
    pub(super) resumable: Option<BackupLocation>,
}

/// Where a request has looked for its backup. An empty text stands for the configured value.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct BackupLocation {
    pub(super) bucket_name: String,
    pub(super) path: String,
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    resumable: Option<BackupLocation>,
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
    /// Held while a task begins, so that two requests cannot take the same ID.
    beginning: Arc<Mutex<()>>,
}

impl Tasks {
    /// Opens the task list and locks a server name; the lock shows other servers that this one is active.
    pub(super) async fn open(bucket: &Bucket) -> Result<(Tasks, LockGuard)> {
        let bucket = bucket.below(FOLDER)?;
        let server = ids::random_hex(8);
        let taken =
            |_| Error::new(ErrorKind::Exists, "another server has the same random name").advise("restart the server");
        let claim = LockGuard::take(&bucket, &server_key(&server)).await?.map_err(taken)?;
        Ok((Tasks { bucket, server, tasks: Arc::default(), beginning: Arc::default() }, claim))
    }

    /// A task whose ID is that of its request, as in milvus-backup, unless a running task has it.
    pub(super) async fn name_after(&self, request_id: &str, kind: TaskKind, name: &str) -> Result<NewTask> {
        let task = NewTask { id: TaskId::random(), kind, name: name.to_owned(), resumable: None };
        let Ok(id) = TaskId::parse(request_id) else { return Ok(task) };
        let is_taken = self.find(id.as_str()).await?.is_some_and(|(record, _)| record.state_code == EXECUTING);
        Ok(if is_taken { task } else { NewTask { id, ..task } })
    }

    /// Where the backup of an ended restore is, if that has begun with `enableResume`.
    ///
    /// # Errors
    /// The task is running.
    pub(super) async fn find_resumable(&self, id: &TaskId) -> Result<Option<BackupLocation>> {
        match self.find(id.as_str()).await? {
            Some((record, _)) if record.state_code == EXECUTING => Err(is_running(id.as_str())),
            found => Ok(found.and_then(|(record, _)| record.resumable)),
        }
    }

    /// Starts a task on its own thread; returns its id.
    pub(super) async fn begin<R, F>(&self, task: NewTask, run: R) -> Result<String>
    where
        R: FnOnce(Reporter) -> F + Send + 'static,
        F: Future<Output = Result<Value>>,
    {
        self.forget_oldest().await?;
        let _turn = self.beginning.lock().await;
        if self.find(task.id.as_str()).await?.is_some_and(|(record, _)| record.state_code == EXECUTING) {
            return Err(is_running(task.id.as_str()));
        }
        let record = Record {
            id: task.id.to_string(),
            kind: task.kind,
            name: task.name,
            resumable: task.resumable,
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
    pub(super) async fn answer(&self, id: &str, wait: bool) -> Result<Value, Failure> {
        if wait {
            let ended = self.tasks.lock().await.get(id).map(|task| task.ended.clone());
            if let Some(mut ended) = ended {
                let _ = ended.wait_for(|ended| *ended).await;
            }
            if let Some(task) = self.tasks.lock().await.get(id)
                && let Some(error) = task.failure.clone()
            {
                // The client needs the ID to resume it.
                let task = task.record.resumable.as_ref().map(|_| Box::new(shown(&task.record, &task.progress)));
                return Err(Failure { error, task });
            }
        }
        Ok(self.get(id).await?.unwrap_or_default())
    }

    /// One task.
    pub(super) async fn get(&self, id: &str) -> Result<Option<Value>> {
        Ok(self.find(id).await?.map(|(record, progress)| shown(&record, &progress)))
    }

    /// The newest task with an ID. Another server may have resumed a task that has ended here.
    async fn find(&self, id: &str) -> Result<Option<(Record, Arc<Progress>)>> {
        let own = self.tasks.lock().await.get(id).map(|task| (task.record.clone(), task.progress.clone()));
        if own.as_ref().is_some_and(|(record, _)| record.state_code == EXECUTING) {
            return Ok(own);
        }
        Ok(match (self.remembered(&key(id)).await, own) {
            (Ok(Some(stored)), _) if stored.server != self.server => Some((stored, Arc::default())),
            (_, Some(own)) => Some(own),
            (stored, None) => stored?.map(|record| (record, Arc::default())),
        })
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
        if key.strip_suffix(".json").is_none_or(|id| TaskId::parse(id).is_err()) {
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
    if record.resumable.is_some() {
        shown["enableResume"] = true.into();
    }
    if let (Value::Object(shown), Value::Object(data)) = (&mut shown, &record.data) {
        // Keep the task's own id and state, which clients use to query it.
        data.iter().filter(|(name, _)| *name != "id" && *name != "state_code").for_each(|(name, value)| {
            shown.insert(name.clone(), value.clone());
        });
    }
    shown
}

fn is_running(id: &str) -> Error {
    Error::new(ErrorKind::Exists, format!("the task {id} is running; nothing was changed"))
        .advise("wait for it (GET /api/v1/get_restore), or cancel it (DELETE /api/v1/cancel)")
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
