//! The small files of a node, in the root of its disk for records.

use chronik_replicas::engines::state_files::StateFileStore;
use chronik_storage_segment::disk::{self, Disk, Durable};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// More than any file of a run has.
const FILE_BYTES_MAX: usize = 1 << 20;

pub struct DiskStateFiles(pub Arc<dyn Disk>);

impl StateFileStore for DiskStateFiles {
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        disk::read_small(&*self.0, Path::new(name), FILE_BYTES_MAX)?.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        disk::replace(&*self.0, Path::new(""), name, content, Durable::Now)
    }
}
