//! Plans the addition and the removal of recipients.

use eyrie_text::{advice, command, command_name};

use super::{Exposure, KeyRing, KeyState};
use crate::{Catalog, Error, ErrorKind};

/// A change of the recipients. All keys are public keys.
#[derive(Debug, Clone, Default)]
pub struct KeyRequest {
    /// Keys that must be able to read all files.
    pub add: Vec<String>,
    /// Keys that must not be able to read new files.
    pub remove: Vec<String>,
    /// The recipients in the configuration; if empty, the archive's count.
    pub configured: Vec<String>,
    /// The keys whose private keys are at hand, also through rings.
    pub available: Vec<String>,
    /// Whether a backup writes to the archive now.
    pub is_backup_running: bool,
}

/// What a [`KeyRequest`] does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPlan {
    /// The recipients that the configuration must have from now on.
    pub recipients: Vec<String>,
    /// The keys to put into a ring for the added keys; empty if they need none.
    pub holds: Vec<String>,
    /// Why the removal can't be recorded yet: the running backup still encrypts for this recipient.
    pub in_use: Option<Exposure>,
}

impl Catalog {
    /// Plans a change. `keys` has the rings and the removed keys, also those that only the bucket has.
    ///
    /// # Errors
    /// The change is not possible, or a removed key could still read new files.
    pub fn plan_keys(&self, keys: &KeyState, request: &KeyRequest) -> Result<KeyPlan, Error> {
        self.check_key_request(keys, request)?;
        let mut after = keys.clone();
        after.removed.extend(request.remove.iter().cloned());

        let mut recipients: Vec<String> = Vec::new();
        let present = if request.configured.is_empty() { &self.sealed_to } else { &request.configured };
        for key in present.iter().chain(&request.add) {
            if !after.removed.contains(key) && !recipients.contains(key) {
                recipients.push(key.clone());
            }
        }
        if recipients.is_empty() {
            return Err(refused("no recipient would be left")
                .advise(advice!("replace the key with `{}`", command!("keys rotate"))));
        }

        let holds = self.select_ring_keys(keys, request, &recipients)?;
        after.rings.push(KeyRing { sealed_to: request.add.clone(), holds: holds.clone(), content: String::new() });
        if let Some(Exposure { removed, recipient }) = after.find_exposure(&recipients) {
            let cause =
                format!("{removed} could still read new files: a key ring gives it the private key of {recipient}");
            let rotate = command!("keys rotate --from {} --from {} --to NEW --identity FILE", removed, recipient);
            return Err(refused(cause).advise(advice!("replace that key too: `{}`", rotate)));
        }

        let in_use = if request.is_backup_running { after.find_exposure(&self.sealed_to) } else { None };
        Ok(KeyPlan { recipients, holds, in_use })
    }

    fn check_key_request(&self, keys: &KeyState, request: &KeyRequest) -> Result<(), Error> {
        if self.replica().is_some() {
            return Err(refused("this archive is a replica")
                .advise("change the keys of the original archive; the next copy applies the change to this replica"));
        }
        if self.sealed_to.is_empty() {
            return Err(refused("new files of this archive are not encrypted")
                .advise("set `recipients` in the configuration, and take a backup"));
        }

        if let Some(key) = request.add.iter().find(|key| keys.removed.contains(*key) || request.remove.contains(key)) {
            return Err(refused(format!("{key} cannot be both removed and a recipient")).advise(concat!(
                "create a new key with `",
                command_name!("keygen"),
                "`"
            )));
        }
        let named = self.named_keys(keys);
        match request.remove.iter().find(|key| !named.contains(key) && !request.configured.contains(key)) {
            Some(key) => Err(refused(format!("{key} is not a key of this archive"))
                .advise(advice!("run `{}` to see the archive's keys", command!("keys list")))),
            None => Ok(()),
        }
    }

    /// A key that stays a recipient is given away only if no other key opens its files. All other keys of this archive are.
    /// A key that the archive does not name may belong to another, so it is given away only if files have an unknown key.
    fn select_ring_keys(
        &self,
        keys: &KeyState,
        request: &KeyRequest,
        recipients: &[String],
    ) -> Result<Vec<String>, Error> {
        let KeyRequest { add, available, .. } = request;
        let is_known = |list: &[String]| add.iter().all(|key| keys.can_read(key, list));
        let may_be_own = |key: &String| self.find_unknown_key().is_some() || self.named_keys(keys).contains(key);
        let mut holds: Vec<String> =
            available.iter().filter(|key| !recipients.contains(key) && may_be_own(key)).cloned().collect();

        let unreadable: Vec<&[String]> = self.recipient_lists().into_iter().filter(|list| !is_known(list)).collect();
        let is_opened = |holds: &[String], list: &[String]| list.iter().any(|key| holds.contains(key));
        for list in &unreadable {
            if !is_opened(&holds, list) {
                holds.extend(list.iter().find(|key| available.contains(key)).cloned());
            }
        }

        let has_access = add.iter().all(|key| self.named_keys(keys).contains(key));
        if !has_access && !unreadable.iter().any(|list| is_opened(&holds, list)) {
            return Err(refused(
                "no private key of this archive was given, so the new key could not read the archive's files",
            )
            .advise(format!("pass --identity FILE with the private key of {}", self.sealed_to.join(" or "))));
        }

        if holds.iter().all(|key| is_known(std::slice::from_ref(key))) {
            holds.clear();
        }
        Ok(holds)
    }
}

fn refused(what: impl Into<String>) -> Error {
    Error::new(ErrorKind::Occupied, what)
}
