//! Accidents and the commands that recover from them, with broker processes and a directory as the object store.
//!
//! - [`site`]: the processes and their directories. [`requests`]: what producers and consumers do there.
//! - [`backups`]: single accidents around backups.
//! - [`sequences`]: random sequences of [`steps`], which are compared with a [`model`].

mod backups;
mod model;
mod requests;
mod sequences;
mod site;
mod steps;
