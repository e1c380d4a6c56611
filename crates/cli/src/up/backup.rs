//! The continuous backup and the console of `eyrie up`. If they fail, the store goes on.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use eyrie_agent::{Agent, StartOptions};
use eyrie_archive::config::Config;
use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::threads;
use eyrie_console::Console;
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_object_storage::progress;
use eyrie_server::log;
use tokio::sync::oneshot;
use yaml_serde::Value;

use super::{Options, bucket, choose_address};
use crate::progress::log::{Level, print as print_log};

/// Time for the backup to store what it has received. Its next start continues in any case.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// The configuration file in the data directory.
pub(super) const FILE: &str = "eyrie.yaml";

const HEADER: &str =
    "# The backup of `eyrie up`, which sets `source.endpoints` and what its flags say. Other changes are kept.\n";

/// Why the backup did not start.
pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The configuration, and its file in the data directory.
pub(super) struct Settings {
    config: Config,
    file: PathBuf,
    /// Settings of Milvus's bucket from the environment, each with the file that remembers it.
    remembered: Vec<(PathBuf, String)>,
    /// The new content of the file, if it changes.
    text: Option<String>,
}

/// A running backup.
pub(super) struct Backup {
    pub(super) config: Config,
    pub(super) console: Option<Console>,
    stop: oneshot::Sender<()>,
    ended: Receiver<()>,
}

impl Settings {
    /// Applies the flags to the file of an earlier run, or to the defaults. Writes nothing.
    pub(super) fn of(options: &Options) -> Result<Self, Failure> {
        let data = std::path::absolute(&options.data)?;
        let file = options.data.join(FILE);
        let mut old = Value::Null;
        let mut earlier = None;
        if file.exists() {
            earlier = Some(crate::config::read(&file)?);
            old = yaml_serde::from_str(&eyrie_text::read(&file)?)?;
        }
        let mut new = old.clone();
        let within = |name: &str| Value::from(data.join(name).to_string_lossy());
        new["source"]["endpoints"] = vec![format!("127.0.0.1:{}", options.port)].into();
        // also when the directory was moved or copied
        if earlier.as_ref().is_none_or(has_default_places) {
            (new["archive"], new["state"]) = (within("archive"), within("state"));
        }

        let folder = data.join(bucket::FOLDER);
        let mut remembered = Vec::new();
        bucket::follow_move(&mut new, &folder);
        if let Some(address) = &options.milvus_bucket {
            let url = BucketUrl::parse(address)?.absolute();
            if url.overlaps(&BucketUrl::File(data.join("archive"))) {
                return Err(
                    format!("--milvus-bucket {url} overlaps the archive. Use a separate folder for Milvus.").into()
                );
            }
            let settings = &mut new["milvus"]["bucket"];
            bucket::set_url(settings, earlier.and_then(|config| config.milvus).map(|milvus| milvus.bucket.url), &url);
            remembered = bucket::take_from_environment(settings, &url, &folder);
        }
        if let Some(root) = &options.milvus_bucket_root {
            new["milvus"]["root-path"] = root.as_str().into();
        }

        // If a flag changes the file, the user's settings are kept, but the comments are lost.
        let text = format!("{HEADER}{}", yaml_serde::to_string(&new)?);
        let mut config = crate::config::parse(&text)?;
        let address = config.console.address().ip();
        config.console.listen = options.console_port.map(|port| (address, port).into()).or(config.console.listen);
        if new["agent"]["listen"].is_null() {
            // the default port belongs to `eyrie agent`
            config.agent.listen.set_port(0);
        }
        Ok(Self { config, file, remembered, text: (new != old).then_some(text) })
    }

    /// Writes the files, and starts the backup and the console. The store must be running.
    pub(super) fn start(mut self) -> Result<Backup, Failure> {
        for (path, value) in &self.remembered {
            let folder = path.parent().unwrap_or(path);
            eyrie_disk::atomic::create_dir(folder)
                .and_then(|()| eyrie_disk::atomic::write(path, value.as_bytes()))
                .map_err(eyrie_disk::Error::io("write", path))?;
        }
        if let Some(text) = &self.text {
            eyrie_disk::atomic::write(&self.file, text.as_bytes())?;
        }
        // The agent reports an address that it cannot use.
        let listen = &mut self.config.agent.listen;
        *listen = choose_address(*listen).unwrap_or(*listen);

        let config = self.config.clone();
        let file = self.file.clone();
        let (started, result) = sync_channel(1);
        let (running, ended) = sync_channel(0);
        let (stop, stopped) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        threads::configure("backup").spawn(move || {
            let _running = running;
            // after a restart in a new container, the last writer looks active for a minute
            let options = StartOptions { standby: true, ..Default::default() };
            let check = eyrie_agent::doctor::source_check(config.clone());
            let agent = match runtime.block_on(Agent::start(config.clone(), &file, options, check)) {
                Ok(agent) => agent,
                Err(error) => return drop(started.send(Err(error))),
            };
            let console = config.console.enabled.then(|| crate::console::start(&config, &file, Some(agent.handle())));
            let _ = started
                .send(Ok(console.and_then(|console| console.inspect_err(|error| eprintln!("Warning: {error}")).ok())));
            if let Err(error) =
                runtime.block_on(agent.run(|| {}, Reporter::new(report), async { stopped.await.unwrap_or(()) }))
            {
                eprintln!(
                    "Warning: the store continues WITHOUT A BACKUP (backup settings: {}): {error}",
                    file.display()
                );
            }
        })?;
        Ok(Backup { console: result.recv()??, config: self.config, stop, ended })
    }
}

impl Backup {
    /// Stops the backup, and waits for it.
    pub(super) fn stop(self) {
        drop(self.stop);
        let _ = self.ended.recv_timeout(STOP_LIMIT);
    }
}

fn has_default_places(config: &Config) -> bool {
    config.state.as_deref().and_then(Path::parent).is_some_and(|data| {
        config.archive == eyrie_object_storage::bucket::BucketConfig::new(BucketUrl::File(data.join("archive")))
    })
}

fn report(event: Event) {
    match event {
        Event::Progress(progress::Event::Info(message)) => log::info!("backup", "message" = message),
        Event::Progress(progress::Event::Warning(message)) | Event::Failed { message, .. } => {
            print_log(Level::Warning, &format!("backup: {message}"));
            log::warn!("backup", "message" = message);
        }
        _ => {}
    }
}
