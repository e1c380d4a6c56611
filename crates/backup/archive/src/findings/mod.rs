//! What a plan has found, as values. `render` in the crate `restore` makes their sentences and command lines.

mod change;
mod consequence;
mod loss;
mod remedy;
mod warning;

pub use self::change::{ChangeOutcome, ChangeWarning};
pub use self::consequence::Consequence;
pub use self::loss::{IncompleteCollection, Loss};
pub use self::remedy::{ArchivedShare, FollowUp, PartialRestore, PartitionSwap, Remedy};
pub use self::warning::{CollectionWarning, ObjectDoubt, QueueWarning, RowWarning, UnknownObjects, Warning};
