//! Tells a backup why an uploaded record cannot be read. A fetch gets the same error for an outage and for a lost object.

use super::{Remote, RemoteError};
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::remote::Head;
use chronik_core::remote::manifest::from_offset;
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::partition::Source;

impl Remote {
    /// Reads the record at `offset` from the store. Returns the failure, and the end of the records that are lost with this one
    /// if an object is missing or damaged. `None` if the record is readable, or is not in the store.
    pub async fn why_unreadable(&self, partition: &Partition, offset: Offset) -> Option<(RemoteError, Option<Offset>)> {
        let Source::Remote(head) = partition.tier.source(offset) else { return None };
        let why = self.reads.read(partition.id(), head, offset, None).await.err()?;
        if !why.is_loss() {
            return Some((why, None));
        }
        let end = self.end_of_loss(partition.id(), &head, offset).await;
        // Retention may have deleted the object meanwhile, or the sweep a manifest that was replaced.
        if partition.tier.source(offset) != Source::Remote(head) {
            return None;
        }
        Some(match end {
            Ok(end) => (why, Some(end.min(partition.log_state().start))),
            Err(outage) => (outage, None),
        })
    }

    /// The end of the outermost part that cannot be read: the manifest, a page, the footer of an object, or a chunk.
    async fn end_of_loss(&self, log: LogId, head: &Head, offset: Offset) -> Result<Offset, RemoteError> {
        let mut end = head.end;
        let narrowed = async {
            let manifest = self.index.manifest(log, head).await?;
            let object = match from_offset(&manifest.pages, offset).first() {
                Some(page) => {
                    end = page.end;
                    from_offset(&self.index.page(log, page).await?, offset).first().copied()
                }
                None => from_offset(&manifest.objects, offset).first().copied(),
            };
            end = object.map_or(end, |object| object.end);
            end = self.index.find(log, head, offset, None).await?.map_or(end, |position| position.chunk.end);
            Ok::<_, RemoteError>(())
        };
        match narrowed.await {
            Err(why) if !why.is_loss() => Err(why),
            _ => Ok(end),
        }
    }
}
