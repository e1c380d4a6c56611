//! Finds out whether a log has many positions, with requests for each of their segments and not for each position.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{try_join, try_join_all};

use super::Position;
use super::log::Log;
use super::scan::look_up;
use crate::{Message, Result, limits};

/// See [`crate::QueueReader::read_outermost`].
pub(super) async fn read_outermost(log: &Log, mut positions: BTreeSet<Position>) -> Result<Option<Vec<Message>>> {
    let outermost: Vec<Position> = positions.pop_first().into_iter().chain(positions.pop_last()).collect();
    let Some(last_segment) = outermost.last().map(|last| last.segment) else { return Ok(Some(Vec::new())) };

    let mut lookups = Vec::new();
    for position in &outermost {
        lookups.push(look_up(log, (*position).max(Position::default())));
    }
    let (found, has_others) = try_join(try_join_all(lookups), has_all(log, positions, last_segment)).await?;

    let messages: Vec<Message> = found.into_iter().flatten().collect();
    let has_outermost = messages.iter().map(|message| message.id.clone()).eq(outermost.into_iter().map(Position::id));
    Ok((has_outermost && has_others).then_some(messages))
}

async fn has_all(log: &Log, positions: BTreeSet<Position>, last_segment: i64) -> Result<bool> {
    let mut entries: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    for position in positions {
        entries.entry(position.segment).or_default().push(position.entry);
    }

    let segments: Vec<(i64, Vec<i64>)> = entries.into_iter().collect();
    for group in segments.chunks(limits::WOODPECKER_SEGMENTS_AT_ONCE) {
        let mut checks = Vec::new();
        for (segment, entries) in group {
            checks.push(has_entries(log, *segment, entries, last_segment));
        }
        if try_join_all(checks).await?.contains(&false) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether the footer has a block for each entry, and these blocks exist.
async fn has_entries(log: &Log, segment: i64, entries: &[i64], last_segment: i64) -> Result<bool> {
    // An entry of an active segment is only found if no earlier block is missing, so the last one stands for all.
    let Some(footer) = log.read_footer(segment).await? else { return Ok(segment == last_segment) };
    let names = log.list(segment).await?;

    Ok(entries.iter().all(|entry| {
        footer.find_block(*entry).is_some_and(|place| {
            footer.blocks[place].first_entry <= *entry && names.contains(&footer.name_block(place))
        })
    }))
}
