//! `--feature-gates`: switches for features of etcd 3.6 and 3.7 that are in development.

use std::collections::BTreeMap;

use super::flag_values::{FlagValues, Stop};
use super::flags::{self, FlagSupport};
use super::values::{self, ValueError};

/// A feature that can be enabled or disabled.
#[derive(Debug)]
pub(crate) struct Gate {
    pub(crate) name: &'static str,
    /// How far it is developed.
    pub(crate) stage: Stage,
    /// How it is supported.
    pub(crate) meaning: FlagSupport,
}

/// How far a feature is developed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Disabled by default.
    Alpha,
    /// Enabled by default.
    Beta,
}

use FlagSupport::{Here, NoEffect};
use Stage::{Alpha, Beta};

const FIXED: &str = "not adjustable";
const LEASES_SAVED: &str = "the remaining TTL of leases is always persisted";

/// All gates by name.
pub(crate) static GATES: [Gate; 9] = [
    gate("CompactHashCheck", Alpha, NoEffect(FIXED)),
    gate("FastLeaseKeepAlive", Beta, NoEffect(FIXED)),
    gate("InitialCorruptCheck", Alpha, Here("check the complete database at startup, before serving requests")),
    gate("LeaseCheckpoint", Alpha, NoEffect(LEASES_SAVED)),
    gate("LeaseCheckpointPersist", Alpha, NoEffect(LEASES_SAVED)),
    gate("PriorityRequest", Alpha, NoEffect(FIXED)),
    gate("SetMemberLocalAddr", Alpha, NoEffect("the operating system selects the local address")),
    gate("StopGRPCServiceOnDefrag", Alpha, NoEffect("defragmentation does not block")),
    gate("TxnModeWriteWithSharedBuffer", Beta, NoEffect("transactions never copy the buffer")),
];

/// Names that set all gates of a stage which are not set themselves.
const STAGES: [(&str, Stage); 2] = [("AllAlpha", Alpha), ("AllBeta", Beta)];

const fn gate(name: &'static str, stage: Stage, meaning: FlagSupport) -> Gate {
    Gate { name, stage, meaning }
}

impl Gate {
    /// Whether the gate is enabled if nothing is configured.
    pub(crate) fn default(&self) -> bool {
        self.stage == Beta
    }

    /// Why it has no effect, if it has none.
    pub(crate) fn no_effect(&self) -> Option<&'static str> {
        match self.meaning {
            NoEffect(why) => Some(why),
            _ => None,
        }
    }
}

/// Finds a gate by name.
pub(crate) fn find(name: &str) -> Option<&'static Gate> {
    GATES.iter().find(|gate| gate.name == name)
}

/// Parses `Name=true,Other=false`.
///
/// # Errors
/// etcd's message, with the most similar name.
pub(crate) fn parse(text: &str) -> Result<BTreeMap<&str, bool>, ValueError> {
    let mut given = BTreeMap::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (name, value) = part.split_once('=').ok_or_else(|| ValueError::GateWithoutValue(part.trim().into()))?;
        let name = name.trim();
        let value = value.trim();
        let invalid = |source| ValueError::GateValue { name: name.into(), value: value.into(), source };
        given.insert(name, eyrie_ctl::parse_bool(value).map_err(invalid)?);
    }
    let names = || GATES.iter().map(|gate| gate.name).chain(STAGES.map(|(name, _)| name));
    match given.keys().find(|name| !names().any(|known| known == **name)) {
        Some(name) => {
            let hint = flags::nearest_of(name, names()).map(|near| format!(" (did you mean {near}?)"));
            Err(ValueError::UnknownGate { name: (*name).to_owned(), hint: hint.unwrap_or_default() })
        }
        None => Ok(given),
    }
}

/// Whether a feature is enabled, by its name, its flag in etcd 3.5, its stage, or by default.
///
/// # Errors
/// The flag contradicts the name.
pub(crate) fn is_enabled(given: &FlagValues, name: &str) -> Result<bool, Stop> {
    let gates = parse(given.get("feature-gates").unwrap_or_default()).map_err(Stop::verify)?;
    let by_name = gates.get(name).copied();
    let flag = flags::all().find(|flag| matches!(flag.meaning, FlagSupport::Gate(gate) if gate == name));
    let by_flag = flag.and_then(|flag| Some((flag.name, values::boolean(given.get(flag.name)?)?)));
    if let (Some(gate), Some((flag, value))) = (by_name, by_flag)
        && gate != value
    {
        return Err(Stop::verify(format!(
            "cannot specify both flags: --{flag}={value} and --feature-gates={name}={gate} at the same time, please just \
             use --feature-gates={name}={gate}"
        )));
    }
    let Some(gate) = find(name) else { return Ok(false) };
    let by_stage = STAGES.iter().find(|(_, stage)| *stage == gate.stage).and_then(|(all, _)| gates.get(all).copied());
    Ok(by_name.or(by_flag.map(|(_, value)| value)).or(by_stage).unwrap_or(gate.default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_gates_are_reported_as_by_etcd() {
        for (text, why) in [
            ("InitialCorruptCheck", "missing bool value for InitialCorruptCheck"),
            (
                "InitialCorruptCheck=maybe",
                "invalid value of InitialCorruptCheck=maybe, err: strconv.ParseBool: parsing \"maybe\": invalid syntax",
            ),
            ("LeaseCheckpoint=true,Nonsense=true", "unrecognized feature gate: Nonsense"),
            (
                "InitialCorruptChek=true",
                "unrecognized feature gate: InitialCorruptChek (did you mean InitialCorruptCheck?)",
            ),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), why, "{text}");
        }
        assert_eq!(parse(" AllAlpha = T ,AllBeta=0,").unwrap(), [("AllAlpha", true), ("AllBeta", false)].into());
    }
}
