use super::*;
use bytes::Bytes;

fn frame(number: u64, bytes: usize) -> Frame {
    Frame::new(1, number).with(Bytes::from(vec![0; bytes]))
}

fn numbers(outbox: &Outbox<char>) -> Vec<u64> {
    let mut frames = VecDeque::new();
    outbox.take(&mut frames, &mut Vec::new());
    frames.iter().map(|frame| frame.number).collect()
}

fn outbox(frames: usize, bytes: usize) -> Outbox<char> {
    Outbox::new(Bound { frames, bytes }, 1_000)
}

#[test]
fn a_later_update_replaces_an_earlier_one_in_its_position() {
    use Order::{Alone, Each, Latest};
    let outbox = outbox(10, 1_000);
    // Frames of other streams do not delay a frequent update.
    let queue = [(1, Latest('a', 0)), (2, Each('b')), (3, Alone), (4, Latest('b', 0)), (5, Latest('a', 0))];
    for (number, order) in queue {
        outbox.push(frame(number, 10), order).expect("there is room");
    }
    assert_eq!(numbers(&outbox), [5, 2, 3, 4]);
    outbox.push(frame(6, 10), Latest('a', 0)).expect("there is room");
    assert_eq!(numbers(&outbox), [6], "a frame that was taken must not be replaced");
}

#[test]
fn other_streams_overtake_records_that_catch_up() {
    use Order::{Each, Joined, Latest};
    let outbox = Outbox::new(Bound { frames: 10, bytes: 10 << 20 }, 1 << 20);
    let queue =
        [(Each('a'), true), (Each('b'), true), (Latest('b', 0), false), (Each('c'), true), (Joined('d', 0), false)];
    for (number, (order, is_catch_up)) in (1..).zip(queue) {
        let mut permit = Permit::unlimited();
        permit.is_catch_up = is_catch_up;
        outbox.push_with(frame(number, CATCH_UP_BYTES), order, Some(permit)).expect("there is room");
    }
    assert_eq!([(); 3].map(|()| numbers(&outbox)), [&[1, 5][..], &[2, 3], &[4]]);
}

#[test]
fn an_update_overtakes_no_frame_of_its_stream() {
    use Order::{Each, Latest};
    let outbox = outbox(10, 1_000);
    let queue = [(1, Latest('a', 0)), (2, Latest('a', 1)), (3, Each('a')), (4, Latest('a', 0)), (5, Latest('a', 0))];
    for (number, order) in queue {
        outbox.push(frame(number, 10), order).expect("there is room");
    }
    assert_eq!(numbers(&outbox), [2, 3, 5], "behind later frames of the stream, separately for each kind");
    // Frames that were sent already have no effect on the order.
    for (number, order) in [(6, Latest('a', 0)), (7, Each('b')), (8, Latest('a', 0))] {
        outbox.push(frame(number, 10), order).expect("there is room");
    }
    assert_eq!(numbers(&outbox), [8, 7]);
}

#[test]
fn waiting_records_are_combined() {
    use Order::{Each, Joined, Latest};
    let of = |parts: [&'static str; 2]| Frame::new(1, 0).with(parts[0].into()).with(parts[1].into());
    let outbox = outbox(10, 1_000);
    let queue = [
        (of(["1", "a"]), Joined('x', 1)),
        (of(["2", "b"]), Joined('y', 1)),
        (of(["3", "news"]), Latest('x', 1)),
        (of(["4", "cd"]), Joined('x', 1)),
        (of(["5", "asks"]), Each('x')),
        (of(["6", "e"]), Joined('x', 1)),
        (of(["7", "news"]), Latest('y', 1)),
        (of(["8", "news"]), Latest('y', 2)),
        (of(["9", "f"]), Joined('y', 1)),
    ];
    for (frame, order) in queue {
        outbox.push(frame, order).expect("there is room");
    }
    let mut frames = VecDeque::new();
    outbox.take(&mut frames, &mut Vec::new());
    let texts = |frames: &VecDeque<Frame>| -> Vec<String> {
        frames.iter().map(|frame| String::from_utf8_lossy(&frame.clone().into_body()).into_owned()).collect()
    };
    assert_eq!(
        texts(&frames),
        ["4acd", "9bf", "5asks", "6e", "8news"],
        "records must not overtake other frames of their stream"
    );
    assert_eq!(lock(&outbox.queue).bytes, 0);
    outbox.push(of(["1", "a"]), Joined('x', 1)).expect("there is room");
    outbox.push(of(["2", "news"]), Latest('x', 1)).expect("there is room");
    outbox.push(of(["3", "asks"]), Each('x')).expect("there is room");
    outbox.push(of(["4", "b"]), Joined('x', 1)).expect("there is room");
    frames.clear();
    outbox.take(&mut frames, &mut Vec::new());
    assert_eq!(texts(&frames), ["1a", "3asks", "4b"], "records must replace the update");
    assert_eq!(lock(&outbox.queue).bytes, 0);
}

#[test]
fn a_combined_frame_has_a_limit() {
    let outbox = Outbox::new(Bound { frames: 10, bytes: usize::MAX }, JOINED_BYTES_MAX * 2);
    for _ in 0..3 {
        let half = Frame::new(1, 0).with("1".into()).with(vec![0; JOINED_BYTES_MAX / 2 - 1].into());
        outbox.push(half, Order::Joined('x', 1)).expect("there is room");
    }
    let mut frames = VecDeque::new();
    outbox.take(&mut frames, &mut Vec::new());
    let bytes: Vec<_> = frames.iter().map(Frame::body_bytes).collect();
    assert_eq!(bytes, [JOINED_BYTES_MAX - 1, JOINED_BYTES_MAX / 2]);
    for _ in 0..JOINED_PARTS_MAX {
        let small = Frame::new(1, 0).with("1".into()).with("a".into());
        outbox.push(small, Order::Joined('x', 1)).expect("there is room");
    }
    frames.clear();
    outbox.take(&mut frames, &mut Vec::new());
    assert_eq!(frames.len(), 2);
}

#[test]
fn the_queue_is_limited_but_always_accepts_one_large_frame() {
    let outbox = outbox(3, 100);
    outbox.push(frame(1, 500), Order::Alone).expect("a single frame is always accepted");
    assert_eq!(outbox.push(frame(2, 1), Order::Alone), Err(SendError::Full));
    assert_eq!(numbers(&outbox), [1]);
    for number in 2..5 {
        outbox.push(frame(number, 0), Order::Latest('a', number as u8)).expect("there is room");
    }
    assert_eq!(outbox.push(frame(5, 0), Order::Alone), Err(SendError::Full));
    outbox.push(frame(6, 0), Order::Latest('a', 3)).expect("it needs no more room");
    assert_eq!(outbox.push(frame(7, 101), Order::Latest('a', 3)), Ok(()), "the replaced frame must not count");
    assert_eq!(outbox.push(frame(8, 1), Order::Latest('a', 2)), Err(SendError::Full));
    assert_eq!(numbers(&outbox), [2, 7, 4], "a refused frame must change nothing");
    assert_eq!(outbox.push(frame(9, 1_001), Order::Alone), Err(SendError::TooLarge { bytes: 1_001, max: 1_000 }));
    outbox.push(frame(10, 0), Order::Alone).expect("there is room");
    outbox.close();
    assert_eq!(numbers(&outbox), Vec::<u64>::new());
}

/// Reports the numbers of the frames of each call.
struct Calls(tokio::sync::mpsc::UnboundedSender<Vec<u64>>);

#[async_trait::async_trait]
impl LaneSender for Calls {
    async fn send(&mut self, frames: &mut VecDeque<Frame>) -> Result<(), LinkError> {
        self.0.send(frames.drain(..).map(|frame| frame.number).collect()).map_err(|_| LinkError::Ended)
    }

    async fn finish(&mut self) {}
}

#[tokio::test(start_paused = true)]
async fn a_deferred_update_is_sent_with_the_next_frame_or_after_its_wait() {
    let outbox = std::sync::Arc::new(outbox(10, 1_000));
    let (sender, mut calls) = tokio::sync::mpsc::unbounded_channel();
    let sending = outbox.clone();
    tokio::spawn(async move { sending.send_all(&mut Calls(sender)).await });
    tokio::task::yield_now().await;
    outbox.defer(frame(1, 10), Order::Latest('a', 0)).expect("there is room");
    tokio::task::yield_now().await;
    outbox.push(frame(2, 10), Order::Each('b')).expect("there is room");
    tokio::task::yield_now().await;
    assert_eq!(calls.try_recv(), Ok(vec![1, 2]));
    // The first of these finds a running timer, and the second none.
    for number in [3, 4] {
        outbox.defer(frame(number, 10), Order::Latest('a', 0)).expect("there is room");
        let call = tokio::time::timeout(DEFERRED_MAX + Duration::from_millis(2), calls.recv()).await;
        assert_eq!(call, Ok(Some(vec![number])));
    }
}
