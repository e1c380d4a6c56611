//! Decides which files the agent gets, and tests them before anything is installed.

use eyrie_deployment::Result;
use eyrie_deployment::init::config::{Access, Archive, Keys, agent_files};
use eyrie_deployment::init::{
    AgentFiles, AgentState, Edits, Locations, Milvus, Record, Site, carry_over, parse_config,
};
use eyrie_deployment::settings::RunningSettings;
use eyrie_milvus_settings::{Login, Overrides};
use eyrie_restore::live::ApiState;
use eyrie_text::printable;

use super::access::{LOGIN_ADVICE, choose_access, first_login};
use super::keys::{self, KeyChoice};
use super::plan::{self, Plan, Situation};
use super::{Checks, Findings, archive, invalid};

/// What the user asks of `init`, apart from the Milvus and the archive.
pub struct InitRequest {
    /// Settings of Milvus that the user states, as `NAME=VALUE`; `NAME` alone removes one.
    pub assignments: Vec<String>,
    pub keys: KeyChoice,
    /// The URLs that get the agent's notifications. If there are none, the installed ones stay.
    pub webhooks: Vec<String>,
    /// The address of `--heartbeat`.
    pub heartbeat: Option<String>,
    /// Whether an installed configuration is rewritten.
    pub replaces: bool,
    /// Whether the user has named a container image.
    pub names_image: bool,
    /// The user says that the backups in the archive belong to this Milvus.
    pub continues_archive: bool,
}

/// What the preparation needs from the program that calls it.
pub trait Frontend {
    /// Finds the Milvus and the archive that the user has named.
    fn find(&self, overrides: &Overrides) -> Result<(Box<dyn Site>, Archive)>;

    /// Runs the checks of these files where the agent runs.
    fn check(&self, site: &dyn Site, files: &AgentFiles, checks: Checks) -> Result<Findings>;

    /// The login that the user has given for this Milvus, if any.
    fn read_login(&self, milvus: &Milvus) -> Result<Option<Login>>;

    /// Asks the user for a login, after Milvus has denied access. `None` if there is no answer.
    fn ask_login(&self) -> Option<Login>;

    /// Tells the user what was found or decided.
    fn note(&self, note: Note<'_>);
}

/// A fact for the report of `init`.
#[derive(Clone, Copy)]
pub enum Note<'a> {
    /// The Milvus that was found.
    Milvus(&'a Milvus),
    /// The result of the checks.
    Checked(&'a Findings),
    /// The `mq.type` in Milvus's store, which overrides Milvus's files.
    StoredQueue(&'a str),
    /// The settings that the running Milvus reports, which override Milvus's files.
    RunningNames(&'a [String]),
    /// The installed configuration and image stay, although new ones would differ.
    KeptFiles,
    /// The settings that the new configuration adds.
    Added(&'a [String]),
    /// The user's changes that the new configuration keeps.
    KeptEdits(&'a [String]),
}

/// What is known before anything is installed.
pub struct Prepared {
    pub site: Box<dyn Site>,
    pub plan: Plan,
    /// The files to install, or those that stay.
    pub files: AgentFiles,
    /// The record to store once the backup has been tested.
    pub record: Record,
    pub findings: Findings,
    pub warnings: Vec<String>,
    /// Where the private key is, for the user.
    pub key_advice: String,
}

/// What the agent's files depend on, apart from its keys.
struct Draft<'a> {
    site: &'a dyn Site,
    archive: &'a Archive,
    installed: &'a AgentFiles,
    /// The record among the installed files.
    recorded: Record,
    milvus: Milvus,
    access: Access,
    /// Whether the installed configuration stays as it is.
    keeps_files: bool,
    /// Whether the archive is known to have backups.
    has_backups: bool,
    /// Whether the queue that Milvus's store names takes precedence over that of `milvus`.
    follows_stored_queue: bool,
    /// Whether the bucket and the root paths that the running Milvus reports take precedence too.
    follows_running_names: bool,
}

impl<'a> Draft<'a> {
    /// For new files, and an archive of which nothing is known.
    fn new(site: &'a dyn Site, archive: &'a Archive, installed: &'a AgentFiles) -> Self {
        Self {
            site,
            archive,
            installed,
            recorded: Record::of(&installed.secrets),
            milvus: site.milvus().clone(),
            access: Access::of(installed),
            keeps_files: false,
            has_backups: false,
            follows_stored_queue: false,
            follows_running_names: false,
        }
    }

    /// New files with the user's changes, and with their record.
    fn write(&self, keys: &Keys) -> (AgentFiles, Edits) {
        let has_written_policy = !parse_config(&self.recorded.written)["retention"].is_null();
        let archive = Archive { keeps_policy: self.has_backups && !has_written_policy, ..self.archive.clone() };
        let mut files = agent_files(&self.milvus, self.site.layout(), &archive, keys, &self.access);
        let written = files.config.clone();
        let mut edits = carry_over(self.installed, &mut files);
        let (_, of_service) = self.site.describe_service();
        edits.kept.extend(of_service.kept);
        edits.dropped.extend(of_service.dropped);
        files.secrets.insert(Record::NAME.to_owned(), self.record(written, &files.config).to_text());
        (files, edits)
    }

    fn record(&self, written: String, config: &str) -> Record {
        Record {
            overrides: self.milvus.overrides.clone(),
            written,
            written_service: self.site.describe_service().0,
            skips_queue: self.milvus.skips_queue,
            milvus: Locations::of(&self.milvus.settings),
            agent: Locations::of_config(config),
            requires_login: self.milvus.settings.requires_login,
            project: self.site.origin().cloned(),
        }
    }

    fn check(&self, frontend: &dyn Frontend, state: &AgentState, tests_notices: bool) -> Result<Findings> {
        let files = if self.keeps_files { self.installed.clone() } else { self.write(&Keys::default()).0 };
        let in_agent = self.keeps_files && *state == AgentState::Running;
        let checks = Checks {
            in_agent,
            tests_notices,
            stops_at_other_queue: self.follows_stored_queue,
            stops_at_other_names: self.follows_running_names && !self.keeps_files,
        };
        frontend.check(self.site, &files, checks)
    }

    /// Tries Milvus's first password, unless there is another.
    fn guess_login(&mut self) -> bool {
        let has_own = self.access.login.is_some() || parse_config(&self.installed.config)["milvus"]["user"].is_string();
        if !has_own && !self.keeps_files {
            self.access.login = first_login(&self.milvus);
        }
        !has_own
    }
}

/// The agent's files, without any check, and the advice on their private key.
///
/// # Errors
/// The installed files cannot be read, or the keys, the login or a webhook are not valid.
pub fn draft_files(
    request: &InitRequest,
    frontend: &dyn Frontend,
    site: &dyn Site,
    archive: &Archive,
) -> Result<(AgentFiles, String)> {
    let installed = site.read_files()?;
    let (keys, advice) = request.keys.choose(request.keys.read()?, &installed, &[])?;
    let access = choose_access(site.milvus(), &installed, frontend.read_login(site.milvus())?, request)?;
    let mut draft = Draft { access, ..Draft::new(site, archive, &installed) };
    draft.guess_login();
    Ok((draft.write(&keys).0, advice))
}

/// Finds Milvus, runs the checks, and chooses the agent's files. May create the archive's bucket and the key file.
///
/// # Errors
/// A check has failed, or the request contradicts the installed agent or the archive.
pub fn prepare(request: &InitRequest, frontend: &dyn Frontend) -> Result<Prepared> {
    prepare_with(request, frontend, &request.assignments)
}

/// `assignments` are those of the request, and those that earlier attempts have learned from Milvus.
fn prepare_with(request: &InitRequest, frontend: &dyn Frontend, assignments: &[String]) -> Result<Prepared> {
    let overrides = &Overrides::parse(assignments)?;
    let (site, archive) = frontend.find(overrides)?;
    let given = request.keys.read()?;
    let note_milvus = || frontend.note(Note::Milvus(site.milvus()));

    let installed = site.read_files()?;
    let state = site.state()?;
    let is_same_archive = archive::is_in(&archive, &installed.config);
    let mut draft = Draft::new(site.as_ref(), &archive, &installed);
    let mut warnings = compare_installed(request, &draft, is_same_archive).inspect_err(|_| note_milvus())?;
    let findings =
        complete_and_check(request, frontend, &mut draft, &state, overrides).inspect_err(|_| note_milvus())?;
    if findings.has_other_queue
        && let Some(kind) = &findings.stored_queue
    {
        frontend.note(Note::StoredQueue(kind));
        return prepare_with(request, frontend, &[assignments, &[format!("mq.type={kind}")]].concat());
    }
    if !findings.other_names.is_empty() {
        frontend.note(Note::RunningNames(&findings.other_names));
        return prepare_with(request, frontend, &[assignments, &findings.other_names].concat());
    }
    note_milvus();
    frontend.note(Note::Checked(&findings));

    let keeps_files = draft.keeps_files;
    let situation = Situation { state, keeps_files, is_same_archive, is_confirmed: request.continues_archive };
    let plan = plan::decide(&situation, &findings)?;
    let is_clear = !installed.config.is_empty() && !request.replaces && keys::configured(&installed.config).is_empty();
    let (keys, key_advice) = if is_clear {
        let advice = "Warning: the installed eyrie.yaml has no `recipients`, so the backup is NOT ENCRYPTED.";
        (Keys::default(), advice.to_owned())
    } else {
        request.keys.choose(given, &installed, &findings.recipients)?
    };

    draft.has_backups = findings.has_backups;
    let (fresh, edits) = draft.write(&keys);
    let (files, record) = if keeps_files {
        if !has_same_content(&fresh, &installed) || request.names_image {
            frontend.note(Note::KeptFiles);
        }
        let Record { written, written_service, skips_queue, .. } = std::mem::take(&mut draft.recorded);
        (installed.clone(), Record { written_service, skips_queue, ..draft.record(written, &installed.config) })
    } else {
        if !edits.added.is_empty() {
            frontend.note(Note::Added(&edits.added));
        }
        if !edits.kept.is_empty() {
            frontend.note(Note::KeptEdits(&edits.kept));
        }
        warnings
            .extend(edits.dropped.iter().map(|key| format!("the previous value of `{}` was replaced", printable(key))));
        let record = Record::of(&fresh.secrets);
        (fresh, record)
    };
    Ok(Prepared { site, plan, files, record, findings, warnings, key_advice })
}

/// Refuses what only `--replace` may change, and returns the warnings about Milvus's settings.
fn compare_installed(request: &InitRequest, draft: &Draft<'_>, is_same_archive: bool) -> Result<Vec<String>> {
    let Draft { milvus, installed, recorded, .. } = draft;
    let mut warnings = Vec::new();
    if !milvus.settings.not_understood.is_empty() {
        let names = printable(milvus.settings.not_understood.join(", "));
        warnings.push(format!(
            "Milvus sets {names}, which Eyrie does not take into account (docs/reference/milvus-settings.md)"
        ));
    }
    if installed.config.is_empty() || request.replaces {
        return Ok(warnings);
    }
    if !is_same_archive {
        return Err(archive::another_is_installed(&installed.config));
    }

    if milvus.overrides == recorded.overrides {
        let edits = Locations::of(&milvus.settings).find_edits(&installed.config, recorded)?;
        warnings.extend(edits.iter().map(|edit| {
            format!("you have set `{}` to {}, but Milvus's settings say {}", edit.key, edit.other, edit.own)
        }));
    }
    Ok(warnings)
}

/// A flag with a new value changes an installed agent, also without `--replace`.
fn complete_and_check(
    request: &InitRequest,
    frontend: &dyn Frontend,
    draft: &mut Draft<'_>,
    state: &AgentState,
    overrides: &Overrides,
) -> Result<Findings> {
    let login = frontend.read_login(&draft.milvus)?;
    let mut is_login_given = login.is_some();
    let access = choose_access(&draft.milvus, draft.installed, login, request)?;
    let is_unchanged = (&access.login, &access.webhooks) == (&draft.access.login, &draft.access.webhooks)
        && access.heartbeat == draft.access.heartbeat
        && draft.milvus.overrides == draft.recorded.overrides;
    draft.access = access;
    draft.keeps_files = !draft.installed.config.is_empty() && !request.replaces && is_unchanged;
    draft.follows_stored_queue = !states_queue(overrides);
    draft.follows_running_names = !overrides.iter().any(|(name, _)| RunningSettings::is_name(name));

    let is_guessed = draft.guess_login();
    let mut findings = draft.check(frontend, state, !request.webhooks.is_empty() || request.heartbeat.is_some())?;
    if matches!(findings.api, Some(ApiState::Denied(_))) && !is_login_given {
        match frontend.ask_login() {
            Some(login) => {
                draft.access.login = Some(login);
                draft.keeps_files = false;
                is_login_given = true;
                findings = Findings { is_created: findings.is_created, ..draft.check(frontend, state, false)? };
            }
            None if is_guessed => draft.access.login = None,
            None => {}
        }
    }
    if is_login_given && let Some(ApiState::Denied(why)) = &findings.api {
        return Err(invalid(format!("Milvus rejects these credentials: {why}"), LOGIN_ADVICE));
    }

    if findings.other_names.is_empty() && !findings.has_other_queue {
        compare_running(&draft.milvus, &findings)?;
    }
    Ok(findings)
}

/// Refuses a Milvus that reports other names than the agent would use.
fn compare_running(milvus: &Milvus, findings: &Findings) -> Result<()> {
    let Some(running) = findings.running.as_ref().and_then(|running| running.resolve(milvus.settings.mode)) else {
        return Ok(());
    };
    let running = Locations::of(&running).keep_names();
    let read = Locations::of(&milvus.settings);
    let mut differences = running.find_moves(&read, &findings.locations);

    // The kind of queue is only derived from the report, which also keeps the old one after a switch.
    let is_queue_known = states_queue(&milvus.overrides) || findings.stored_queue.is_some();
    differences.retain(|difference| !is_queue_known || difference.key != "milvus.queue.type");
    let Some(first) = differences.first() else { return Ok(()) };
    Err(invalid(
        format!("Milvus runs with {} as its `{}`, but its settings say {}", first.own, first.key, first.other),
        "if you have changed the settings, restart Milvus first. If Milvus gets the value from a place that Eyrie \
         cannot read, or if you passed another value with --set, pass the correct value with --set \
         (docs/backup.md)",
    ))
}

fn states_queue(overrides: &Overrides) -> bool {
    overrides.iter().any(|(name, _)| name == "mq.type")
}

fn has_same_content(first: &AgentFiles, second: &AgentFiles) -> bool {
    let list_secrets = |files: &AgentFiles| files.secrets.clone().into_iter().filter(|(name, _)| name != Record::NAME);
    parse_config(&first.config) == parse_config(&second.config) && list_secrets(first).eq(list_secrets(second))
}
