//! Eyrie where it is installed: packages, charts, containers and pods.

pub(crate) mod heavy;
mod replaced_program;
mod up;
