//! Reads the parts of responses that lie in log files, for receivers that the kernel cannot send them to.

use crate::platform;
use bytes::Bytes;
use chronik_proto_kafka::{InFile, Part};
use rustix::io::retry_on_intr;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

/// Ranges with fewer bytes between them are read together. The headers of frames lie there.
const GAP_BYTES_MAX: u64 = 256;

/// The bytes of a complete response.
pub async fn read_all(response: impl IntoIterator<Item = Part>) -> io::Result<Bytes> {
    let mut parts: VecDeque<Part> = response.into_iter().collect();
    read_next(&mut parts, usize::MAX).await?;
    let slices: Vec<Bytes> = parts.into_iter().filter_map(Part::in_memory).collect();
    Ok(slices.concat().into())
}

/// Replaces the file ranges among the next `bytes_max` bytes by their content.
pub(super) async fn read_next(out: &mut VecDeque<Part>, bytes_max: usize) -> io::Result<()> {
    let (mut index, mut ahead) = (0, 0);
    while ahead < bytes_max
        && let Some(part) = out.get(index)
    {
        let Part::InFile(first) = part else {
            ahead += part.len();
            index += 1;
            continue;
        };
        let (count, span) = near(out, index, first, bytes_max - ahead);
        let start = span.position;
        let content = read_file(span).await?;
        for _ in 0..count {
            let Some(Part::InFile(range)) = out.get_mut(index) else { break };
            let from = (range.position - start) as usize;
            let piece = content.slice(from..content.len().min(from + range.bytes));
            ahead += piece.len();
            range.position += piece.len() as u64;
            range.bytes -= piece.len();
            match range.bytes {
                0 => out[index] = piece.into(),
                _ => out.insert(index, piece.into()),
            }
            index += 1;
        }
    }
    Ok(())
}

/// The ranges from `index` on that lie close together and have up to `bytes_max` bytes: their number, and the range that
/// covers them. The last one may be covered only in part.
fn near(out: &VecDeque<Part>, index: usize, first: &InFile, bytes_max: usize) -> (usize, InFile) {
    let (mut count, mut bytes, mut end) = (0, 0, first.position);
    for part in out.range(index..) {
        let Part::InFile(range) = part else { break };
        let is_near = Arc::ptr_eq(&range.file, &first.file) && (end..=end + GAP_BYTES_MAX).contains(&range.position);
        if !is_near || bytes == bytes_max {
            break;
        }
        let taken = range.bytes.min(bytes_max - bytes);
        (count, bytes, end) = (count + 1, bytes + taken, range.position + taken as u64);
    }
    (count, InFile { file: first.file.clone(), position: first.position, bytes: (end - first.position) as usize })
}

/// Reads a file range on this thread if it is in memory, as it is in most cases, and otherwise on another one.
async fn read_file(range: InFile) -> io::Result<Bytes> {
    if platform::is_in_memory(&range) {
        read_now(&range)
    } else {
        tokio::task::spawn_blocking(move || read_now(&range)).await?
    }
}

fn read_now(range: &InFile) -> io::Result<Bytes> {
    let mut content = Vec::with_capacity(range.bytes);
    while content.len() < range.bytes {
        let position = range.position + content.len() as u64;
        let read =
            retry_on_intr(|| rustix::io::pread(&*range.file, rustix::buffer::spare_capacity(&mut content), position))?;
        if read == 0 {
            return Err(platform::truncated());
        }
    }
    // The allocator may have given more.
    content.truncate(range.bytes);
    Ok(content.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::io::Write;
    use std::os::fd::AsFd;

    fn file(content: &[u8]) -> Arc<dyn AsFd + Send + Sync> {
        let mut file = tempfile::tempfile().expect("a temporary file");
        file.write_all(content).expect("it is written");
        Arc::new(file) as Arc<File>
    }

    #[tokio::test]
    async fn ranges_become_their_content_up_to_the_limit() {
        let content: Vec<u8> = (0..100_000u32).map(|index| (index / 7) as u8).collect();
        let (one, other) = (file(&content), file(&content[50..]));
        // Near each other, far away, before it, and in another file.
        let ranges = [(&one, 0, 1000), (&one, 1064, 3000), (&one, 90_000, 500), (&one, 10, 20), (&other, 30, 4000)];
        let part = |(file, position, bytes): (&Arc<dyn AsFd + Send + Sync>, u64, usize)| {
            Part::InFile(InFile { file: file.clone(), position, bytes })
        };
        let mut parts: Vec<Part> = ranges.map(part).into();
        parts.insert(2, Bytes::from_static(b"between").into());
        let expected = [
            &content[..1000],
            &content[1064..4064],
            b"between",
            &content[90_000..90_500],
            &content[10..30],
            &content[80..4080],
        ];
        let expected = expected.concat();
        assert_eq!(read_all(parts.clone()).await.expect("it is read"), expected);
        for bytes_max in [1, 999, 1000, 1001, 4000, 4007, 4100, 4527, 8526] {
            let mut out: VecDeque<Part> = parts.clone().into();
            read_next(&mut out, bytes_max).await.expect("it is read");
            let ready = out.iter().take_while(|part| matches!(part, Part::Bytes(_))).map(Part::len).sum::<usize>();
            // The slice in memory may follow.
            assert!((bytes_max..=bytes_max + 7).contains(&ready), "{ready} of {bytes_max}");
            assert_eq!(read_all(out).await.expect("it is read"), expected, "{bytes_max}");
        }
    }
}
