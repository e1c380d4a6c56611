//! What all commands share: input files, outputs, the manual and the scripts.

mod heavy;
mod input_files;
mod manual;
mod manual_names;
mod other_sites;
mod outputs;
mod reference;
