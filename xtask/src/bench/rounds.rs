//! Runs the cases on two sides, in turns or at the same time.

use anyhow::Result;

use super::cases::{Bench, MANY_KEYS};
use super::report::Results;
use super::sides::Side;

/// Eyrie is the second of `sides`.
pub(super) fn run(bench: &Bench<'_>, mut sides: [&Side; 2], rounds: usize, together: bool) -> Result<Results> {
    let mut results = Results::beside(sides[0]);
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        if together {
            for cases in bench.cases.chunk_by(|a, b| [a, b].iter().all(|case| MANY_KEYS.contains(&case.as_str()))) {
                run_together(&Bench { cases, dir: bench.dir.clone(), ..*bench }, sides, &mut results)?;
            }
        } else {
            sides.iter().try_for_each(|side| bench.round(side, &mut results))?;
        }
        // Whichever runs second may find a warmer or a busier disk.
        sides.reverse();
    }
    Ok(results)
}

/// Each side has half of the machine, and so gets half of each fixed load.
fn run_together(bench: &Bench<'_>, sides: [&Side; 2], results: &mut Results) -> Result<()> {
    let run = |side: &Side| {
        let (latency_rate, cluster_rate) = (bench.latency_rate.div_ceil(2), bench.cluster_rate.div_ceil(2));
        let half = Bench { dir: bench.dir.join(side.name), latency_rate, cluster_rate, ..*bench };
        let mut figures = Results::beside(side);
        half.round(side, &mut figures).map(|()| figures)
    };
    std::thread::scope(|scope| {
        for thread in sides.map(|side| scope.spawn(|| run(side))) {
            results.append(thread.join().expect("a case does not panic")?);
        }
        Ok(())
    })
}
