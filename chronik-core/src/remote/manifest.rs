//! The list of a partition's objects. Each upload writes it again, so older entries move to pages, which never change.

use super::keys::{Kind, Name};
use crate::coordinator::NotARecord;
use crate::ids::Offset;
use crate::metadata::remote::{Head, Stamp};
use crate::partition::epochs::Epochs;
use crate::record_fields::{Field, Reader, Writer, structure};
use crate::time::Timestamp;

/// An object of records, or the sum of those in a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub stamp: Stamp,
    pub base: Offset,
    pub end: Offset,
    pub max_timestamp: Timestamp,
    /// The time from which retention counts: `max_timestamp`, or that of the upload if the records have none.
    pub aged_from: Timestamp,
    /// The size of the batches.
    pub bytes: u64,
    pub footer_bytes: u64,
    pub objects: u64,
}

structure!(Entry { stamp, base, end, max_timestamp, aged_from, bytes, footer_bytes, objects });

impl Entry {
    pub fn name(&self, kind: Kind) -> Name {
        Name { kind, end: self.end, stamp: self.stamp }
    }

    /// Whether this entry of a later manifest was in this earlier one, too.
    pub fn is_part_of(&self, head: &Head) -> bool {
        self.end <= head.end && self.stamp.version <= head.stamp.version
    }

    /// The sum of successive entries.
    pub(super) fn sum(stamp: Stamp, entries: impl Iterator<Item = Entry>) -> Option<Entry> {
        let sum = entries.reduce(|sum, next| Entry {
            end: next.end,
            max_timestamp: sum.max_timestamp.max(next.max_timestamp),
            aged_from: sum.aged_from.max(next.aged_from),
            bytes: sum.bytes + next.bytes,
            footer_bytes: sum.footer_bytes + next.footer_bytes,
            objects: sum.objects + next.objects,
            ..sum
        });
        sum.map(|sum| Entry { stamp, ..sum })
    }
}

/// The entries that end above this offset.
pub fn from_offset(entries: &[Entry], offset: Offset) -> &[Entry] {
    &entries[entries.partition_point(|entry| entry.end <= offset)..]
}

/// The objects of a partition, without gaps or overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    pub stamp: Stamp,
    /// See [`Head::generation`].
    pub generation: i64,
    /// Entries of the first page that end at or below it do not count.
    pub start: Offset,
    pub epochs: Epochs,
    /// Each page is a list of entries.
    pub pages: Vec<Entry>,
    /// The objects after the last page.
    pub objects: Vec<Entry>,
}

structure!(Manifest { stamp, generation, start, epochs, pages, objects });

impl Field for Epochs {
    fn put(&self, out: &mut Writer) {
        self.starts().to_vec().put(out);
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        <Vec<_> as Field>::take(input).map(Epochs::from_starts)
    }
}

impl Manifest {
    pub fn empty(stamp: Stamp, start: Offset) -> Self {
        Self { stamp, generation: stamp.version, start, ..Self::default() }
    }

    pub fn end(&self) -> Offset {
        self.objects.last().map_or(self.start, |last| last.end)
    }

    pub fn head(&self) -> Head {
        let Self { stamp, generation, start, .. } = *self;
        let all = Entry::sum(stamp, self.pages.iter().chain(&self.objects).copied());
        let Entry { max_timestamp, bytes, objects, .. } = all.unwrap_or_default();
        let last_epoch = self.epochs.latest().unwrap_or_default();
        Head { stamp, generation, start, end: self.end(), last_epoch, max_timestamp, bytes, objects }
    }

    /// This manifest without pages, and with only these first objects.
    pub fn with_only(&self, objects: Vec<Entry>) -> Self {
        let mut part = Self { pages: Vec::new(), objects, epochs: self.epochs.clone(), ..*self };
        part.epochs.truncate_suffix(part.end());
        part
    }

    /// Adds objects that begin at the end. `local` are the epochs of the log that they were read from.
    pub fn append(&mut self, objects: Vec<Entry>, local: &Epochs) {
        let mut epochs = local.clone();
        epochs.truncate_prefix(self.end());
        self.objects.extend(objects);
        epochs.truncate_suffix(self.end());
        epochs.starts().iter().for_each(|(epoch, start)| self.epochs.record(*epoch, *start));
    }

    /// Moves the oldest objects to a new page, if there are more than fit into one. The caller stores it.
    pub fn take_page(&mut self, entries: usize) -> Option<(Name, Vec<Entry>)> {
        let page: Vec<_> = (self.objects.len() > entries).then(|| self.objects.drain(..entries).collect())?;
        let sum = Entry::sum(self.stamp, page.iter().copied())?;
        self.pages.push(sum);
        Some((sum.name(Kind::Page), page))
    }

    /// Removes the objects that end at or below `start`, which is below the end. `page` is the content of the first page that
    /// ends above it, if there is one.
    pub fn trim(&mut self, start: Offset, page: &[Entry]) {
        self.start = start;
        self.epochs.truncate_prefix(start);
        self.pages.retain(|entry| entry.end > start);
        self.objects.retain(|entry| entry.end > start);
        if let Some(first) = self.pages.first_mut() {
            *first = Entry::sum(first.stamp, from_offset(page, start).iter().copied()).unwrap_or(*first);
        }
    }

    /// The epochs of the whole partition: those of the objects, followed by these of the local log.
    pub fn epochs_with(&self, local: &Epochs) -> Epochs {
        Epochs::from_starts(self.epochs.starts().iter().chain(local.starts()).copied())
    }
}
