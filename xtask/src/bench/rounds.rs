//! Runs the cases on two sides, round after round.

use anyhow::Result;

use super::cases::Bench;
use super::report::Results;
use super::sides::Side;
use super::turns::Turns;

/// Eyrie is the second of `sides`. Unless `interleaved`, one side runs a whole round, then the other.
pub(super) fn run(bench: &Bench<'_>, mut sides: [&Side; 2], rounds: usize, interleaved: bool) -> Result<Results> {
    let mut results = Results::beside(sides[0]);
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        if interleaved {
            interleave(bench, sides, &mut results)?;
        } else {
            sides.iter().try_for_each(|side| bench.round(side, &mut results))?;
        }
        // Whichever runs second may find a warmer or a busier disk.
        sides.reverse();
    }
    Ok(results)
}

fn interleave(bench: &Bench<'_>, sides: [&Side; 2], results: &mut Results) -> Result<()> {
    let run = |side: Side| {
        let mut figures = Results::beside(&side);
        Bench { dir: bench.dir.join(side.name), ..*bench }.round(&side, &mut figures).map(|()| figures)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (sides.into_iter().zip(Turns::pair()))
            .map(|(side, turns)| scope.spawn(move || turns.run(|| run(side.in_turns(turns.clone())))))
            .collect();
        for thread in threads {
            results.append(thread.join().expect("a case does not panic")?);
        }
        Ok(())
    })
}
