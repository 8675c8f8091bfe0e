//! Gives a connection an answer in small **copies**. So the task that holds the answer can free it if the client does not read.

use crate::http::body::SMALL_BYTES;
use bytes::Bytes;
use futures_util::{Stream, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// A client that takes nothing of an answer for this long loses the rest of it, if that holds memory of a budget.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(10);

pub type Pieces = mpsc::Sender<Bytes>;

/// The body ends when the sender is dropped.
pub fn body() -> (Pieces, StreamBody<impl Stream<Item = Result<Frame<Bytes>, Infallible>>>) {
    let (pieces, mut sent) = mpsc::channel(1);
    let frames =
        stream::poll_fn(move |context| sent.poll_recv(context).map(|piece| piece.map(|piece| Ok(Frame::data(piece)))));
    (pieces, StreamBody::new(frames))
}

/// Returns whether the connection has taken all of the text, each piece within `patience`. `sent` counts its bytes.
pub async fn send(text: &[u8], patience: Duration, sent: &mut usize, pieces: &Pieces) -> bool {
    for piece in text.chunks(SMALL_BYTES) {
        let Ok(Ok(permit)) = timeout(patience, pieces.reserve()).await else { return false };
        permit.send(Bytes::copy_from_slice(piece));
        *sent += piece.len();
    }
    true
}
