//! Alarms that have to be raised or cleared. A proposal can get lost, so what to propose follows from the state.

use std::collections::BTreeSet;

use eyrie_state::{Alarm, AlarmKind, Command, MemberId, State, Tables};

/// Members that were found to have corrupt data, until the alarm for them is seen in the state.
#[derive(Debug, Default)]
pub struct PendingAlarms(BTreeSet<MemberId>);

impl PendingAlarms {
    /// The data of this member is corrupt.
    pub fn add(&mut self, member: MemberId) {
        self.0.insert(member);
    }

    /// Whether the alarm for this member is still to be raised.
    pub fn contains(&self, member: MemberId) -> bool {
        self.0.contains(&member)
    }

    /// The commands to propose now, together. To be called again until there are none.
    pub fn due<T: Tables>(&mut self, state: &State<T>) -> Vec<Command> {
        self.0.retain(|member| state.member(*member).is_some() && !is_corrupt(state, *member));
        self.0.iter().map(|member| Command::AlarmActivate { member: *member, kind: AlarmKind::Corrupt }).collect()
    }
}

/// Whether the alarm CORRUPT names this member.
pub fn is_corrupt<T: Tables>(state: &State<T>, member: MemberId) -> bool {
    state.alarms().any(|alarm| alarm == Alarm { member, kind: AlarmKind::Corrupt })
}

/// Clears the alarm CORRUPT of a member that was removed: its data is gone, but the alarm would stop all writes.
pub fn clear_obsolete<T: Tables>(state: &State<T>) -> Option<Command> {
    let is_removed = |alarm: &Alarm| state.removed_members().any(|removed| removed == alarm.member);
    let Alarm { member, kind } = state.alarms().filter(|alarm| alarm.kind == AlarmKind::Corrupt).find(is_removed)?;
    Some(Command::AlarmDeactivate { member, kind })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{apply, cluster_of};

    #[test]
    fn an_alarm_is_proposed_until_it_is_raised_and_ends_with_its_member() {
        let mut state = cluster_of(3);
        let mut pending = PendingAlarms::default();
        let id = MemberId(2);
        pending.add(id);
        let lost = pending.due(&state);
        assert_eq!((lost.len(), &pending.due(&state)), (1, &lost));

        apply(&mut state, lost[0].clone());
        assert_eq!((pending.due(&state), clear_obsolete(&state)), (vec![], None));

        apply(&mut state, Command::MemberRemove { id });
        let clear = clear_obsolete(&state).expect("the member is gone");
        apply(&mut state, clear);
        assert_eq!(state.alarms().len(), 0);
    }
}
