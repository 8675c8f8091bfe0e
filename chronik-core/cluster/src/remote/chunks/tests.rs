use super::*;
use chronik_core::ids::TopicId;

/// A record has one byte, and a fetch takes one record from each partition.
const CHUNK: i64 = 4;
const CHUNKS_IN_MEMORY: usize = 32;

/// A node whose downloads take no time, and that reads ahead only if a test does so.
struct Node {
    chunks: Chunks<()>,
    now: Monotonic,
    refused: BTreeSet<ReaderId>,
    downloads: usize,
}

/// It has a topic of its own.
struct Consumer {
    id: ReaderId,
    positions: Vec<i64>,
}

fn consumer(id: u64, partitions: usize) -> Consumer {
    Consumer { id: ReaderId(id), positions: vec![0; partitions] }
}

fn key(reader: ReaderId, partition: usize, offset: i64) -> Key {
    (LogId { topic: TopicId([reader.0 as u8; 16]), partition: partition as i32 }, 0, Offset(offset))
}

impl Node {
    fn new() -> Self {
        let chunks = Chunks::new(CHUNKS_IN_MEMORY * CHUNK as usize);
        Self { chunks, now: Monotonic::default(), refused: BTreeSet::new(), downloads: 0 }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = self.now + Duration::from_secs(1);
            self.chunks.tick(std::mem::take(&mut self.refused), self.now);
        }
    }

    fn download(&mut self, reader: Option<ReaderId>, (log, generation, offset): Key) {
        if self.chunks.slots.len() == CHUNKS_IN_MEMORY && !self.chunks.drop_one(CHUNK as usize, self.now) {
            return;
        }
        let base = Offset(offset.0 / CHUNK * CHUNK);
        let key = (log, generation, base + CHUNK);
        if let Some((content, _)) = self.chunks.admit(reader, key, base, CHUNK as usize) {
            content.set(()).expect("it is new");
            self.chunks.loaded(key, self.now);
            self.downloads += 1;
        }
    }

    /// Returns the read-ahead, if there is a record.
    fn read(&mut self, reader: ReaderId, at: Key) -> Option<usize> {
        if let Some((key, _)) = self.chunks.ask(reader, at, self.now) {
            return Some(self.chunks.took(reader, key, at.2 + 1, 1, self.now));
        }
        if self.chunks.begin_task(reader, Purpose::NewChunk) {
            self.download(Some(reader), at);
            self.chunks.end_task(reader);
        } else {
            self.refused.insert(reader);
        }
        None
    }

    /// Returns whether any partition has records left.
    fn fetch(&mut self, consumer: &mut Consumer, end: i64) -> bool {
        for (partition, position) in consumer.positions.iter_mut().enumerate().filter(|(_, at)| **at < end) {
            *position += i64::from(self.read(consumer.id, key(consumer.id, partition, *position)).is_some());
        }
        consumer.positions.iter().any(|position| *position < end)
    }

    fn held(&self, consumer: &Consumer) -> usize {
        self.chunks.readers.get(&consumer.id).map_or(0, |share| share.held.len())
    }
}

#[test]
fn each_chunk_is_downloaded_once_at_any_speed() {
    for pause in [0, 1, 5, 100, 599] {
        let (mut node, mut consumer) = (Node::new(), consumer(1, 50));
        while node.fetch(&mut consumer, 2 * CHUNK) {
            node.wait(pause);
        }
        assert_eq!(node.downloads, 100, "{pause} s between fetches");
    }
}

#[test]
fn the_read_ahead_of_a_slow_reader_stays_until_it_is_read() {
    let (mut node, reader, chunks) = (Node::new(), ReaderId(1), 40);
    node.read(reader, key(reader, 0, 0));
    for offset in 0..chunks * CHUNK {
        let ahead = node.read(reader, key(reader, 0, offset)).map_or(0, |bytes| bytes as i64 / CHUNK);
        for chunk in (offset / CHUNK + 1..chunks).take(ahead as usize) {
            let at = key(reader, 0, chunk * CHUNK);
            if node.chunks.containing(at).is_none() {
                node.download(Some(reader), at);
            }
        }
        node.wait(20);
    }
    assert_eq!(node.downloads, chunks as usize);
}

#[test]
fn a_chunk_that_is_larger_than_the_free_share_takes_the_farthest_held_ones() {
    let (mut node, reader) = (Node::new(), ReaderId(1));
    node.read(reader, key(reader, 0, 0));
    node.wait(1);
    (1..16).for_each(|chunk| node.download(Some(reader), key(reader, 0, chunk * CHUNK)));
    let mut chunks_after = |seconds, wanted_chunks: usize| {
        node.wait(seconds);
        while node.chunks.drop_one(wanted_chunks * CHUNK as usize, node.now) {}
        node.chunks.slots.keys().map(|(.., end)| end.0 / CHUNK).collect::<Vec<_>>()
    };
    assert_eq!(chunks_after(0, 30).len(), 16, "they are new");
    assert_eq!(chunks_after(PROTECTED.as_secs(), 16).len(), 16);
    assert_eq!(chunks_after(0, 30), [1, 2]);
}

#[test]
fn a_fast_reader_and_searches_leave_the_chunks_of_a_slow_one() {
    let (mut node, mut slow, mut fast) = (Node::new(), consumer(1, 16), consumer(2, 100));
    node.fetch(&mut slow, CHUNK);
    while node.fetch(&mut fast, CHUNK) {
        node.wait(1);
    }
    for partition in 0..100 {
        node.download(None, key(ReaderId(3), partition, 0));
    }
    while node.fetch(&mut slow, CHUNK) {}
    assert_eq!(node.downloads, 16 + 100 + 100);
}

#[test]
fn readers_that_have_stopped_do_not_block_a_new_one() {
    let mut node = Node::new();
    for id in 1..=40 {
        node.fetch(&mut consumer(id, 100), CHUNK);
    }
    node.wait(PROTECTED.as_secs());
    let mut new = consumer(41, 1);
    node.fetch(&mut new, CHUNK);
    node.fetch(&mut new, CHUNK);
    assert_eq!(new.positions, [1]);
}

#[test]
fn chunks_are_given_up_after_a_jump_a_pause_or_the_end_of_the_connection() {
    let (mut node, mut consumer) = (Node::new(), consumer(1, 16));
    node.fetch(&mut consumer, CHUNK);
    consumer.positions.fill(10 * CHUNK);
    node.fetch(&mut consumer, 11 * CHUNK);
    assert_eq!((node.downloads, node.held(&consumer)), (32, 16));

    let other = key(consumer.id, 99, 0);
    let seconds = (0..10).position(|_| {
        let read = node.read(consumer.id, other);
        node.wait(1);
        read.is_some()
    });
    assert!(seconds.is_some_and(|seconds| (3..=5).contains(&seconds)), "{seconds:?}");
    assert_eq!(node.held(&consumer), 1);

    node.chunks.close(consumer.id);
    assert!(node.chunks.admit(Some(consumer.id), key(consumer.id, 98, CHUNK), Offset::ZERO, 1).is_none());
    while node.chunks.drop_one(1, node.now) {}
    assert!(node.chunks.slots.is_empty() && node.chunks.readers.is_empty());
}

#[test]
fn the_read_ahead_grows_with_what_is_taken_up_to_the_share() {
    let (mut node, reader) = (Node::new(), ReaderId(1));
    let mut read =
        |offset| node.read(reader, key(reader, 0, offset)).or_else(|| node.read(reader, key(reader, 0, offset)));
    let ahead: Vec<_> = (0..10 * CHUNK).filter_map(&mut read).collect();
    assert_eq!((&ahead[..4], ahead.last()), (&[0, 6, 9, 12][..], Some(&64)));
    assert_eq!(read(100 * CHUNK), Some(0), "it begins again after a jump");
}
