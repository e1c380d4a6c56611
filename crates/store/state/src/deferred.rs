//! Ranges in a transaction that writes, read after it is applied: they may take long, and readers must not wait for them.

use crate::command::Range;
use crate::ids::Position;
use crate::range::{RangePlan, choose};
use crate::response::{Applied, CommandResponse, OpOutput, RangeOutput};
use crate::state::State;
use crate::tables::{TableFault, Tables};

/// A range that sees all changes before a position.
#[derive(Debug, Clone)]
pub struct DeferredRange {
    pub(crate) range: Range,
    pub(crate) before: Position,
}

impl<T: Tables> State<T> {
    /// Prepares the read of a range that [`State::apply_deferring`] has returned. Later commands may have been applied
    /// since, but no step of a compaction.
    pub fn plan_deferred(&self, DeferredRange { range, before }: &DeferredRange) -> RangePlan<T::Records> {
        self.plan_chosen(range, choose(&self.index, range, *before))
    }
}

impl Applied {
    /// Completes an outcome of [`State::apply_deferring`] with what `read` returns for each of its ranges.
    ///
    /// # Errors
    /// The first error of `read`.
    pub fn fill_ranges(
        &mut self,
        ranges: &[DeferredRange],
        read: impl FnMut(&DeferredRange) -> Result<RangeOutput, TableFault>,
    ) -> Result<(), TableFault> {
        match &mut self.outcome {
            Ok(CommandResponse::Txn(txn)) => fill(&mut txn.answers, &mut ranges.iter().map(read)),
            _ => Ok(()),
        }
    }
}

fn fill(
    outputs: &mut [OpOutput],
    answers: &mut impl Iterator<Item = Result<RangeOutput, TableFault>>,
) -> Result<(), TableFault> {
    for output in outputs {
        match output {
            OpOutput::Range { answer, .. } => *answer = answers.next().expect("each range that ran was deferred")?,
            OpOutput::Txn(nested) => fill(&mut nested.answers, answers)?,
            OpOutput::Put { .. } | OpOutput::DeleteRange { .. } => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, DeleteRange, KeyRange, LogIndex, MemTables, Op, Put, Revision, Term, Txn};

    #[test]
    fn deferred_ranges_see_what_they_would_have_seen_at_once() {
        let put =
            |key: &'static str, value: &'static str| Put { key: key.into(), value: value.into(), ..Put::default() };
        let all = || Range::of(KeyRange::Span("a".into(), "z".into()));
        let delete = Op::DeleteRange(DeleteRange { keys: KeyRange::One("b".into()), prev_kv: true });
        let nested = Txn { success: vec![Op::Range(Range::one("c")), delete, Op::Range(all())], ..Txn::default() };
        let success = vec![
            Op::Range(all()),
            Op::Put(put("a", "new")),
            Op::Range(all()),
            Op::Txn(nested),
            Op::Put(put("c", "new")),
            Op::Range(Range { revision: Some(Revision(2)), ..all() }),
            Op::Range(Range { limit: 1, ..all() }),
        ];
        let txn = Command::Txn(Txn { success, ..Txn::default() });
        let [mut at_once, mut deferring] = [(); 2].map(|()| {
            let mut state = State::open(MemTables::default()).unwrap();
            state.apply(LogIndex(1), Term(1), Command::Put(put("a", "old"))).unwrap();
            state.apply(LogIndex(2), Term(1), Command::Put(put("b", "old"))).unwrap();
            state
        });

        let expected = at_once.apply(LogIndex(3), Term(1), txn.clone()).unwrap();
        let (mut applied, ranges) = deferring.apply_deferring(LogIndex(3), Term(1), txn.into()).unwrap();
        assert_ne!(applied.outcome, expected.outcome);
        deferring.apply(LogIndex(4), Term(1), Command::Put(put("a", "later"))).unwrap();
        applied.fill_ranges(&ranges, |range| deferring.plan_deferred(range).run()).unwrap();
        assert_eq!(applied.outcome, expected.outcome);
    }
}
