//! Accidents and the commands that recover from them, with broker processes and a directory as the object store.
//!
//! - [`site`]: the processes and their directories. [`requests`]: what producers and consumers do there. [`s3`]: a bucket.
//! - [`backups`]: single accidents around backups. [`lost_schemas`]: those of the registry, with the requests of [`schemas`].
//! - [`topics`]: backups and restores of single topics.
//! - [`sequences`]: random sequences of [`steps`] and of those with [`mirrors`], which are compared with a [`model`].

mod backups;
mod lost_objects;
mod lost_schemas;
mod mirrors;
mod model;
mod requests;
mod s3;
mod schemas;
mod sequences;
mod site;
mod steps;
mod topics;
