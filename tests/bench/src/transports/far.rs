//! The end of a link that listens: it counts bulk frames and sends back probes.

use super::end::{Over, send};
use super::work::{ACKNOWLEDGED, ANSWER, BULK, FRAME_BYTES_MAX, Order, PROBE};
use crate::part::PartMessage;
use chronik_core::causes::with_causes;
use chronik_link::lane::{Bound, Order as LaneOrder, Outbox};
use chronik_link::{Frame, Lane, LinkError};
use std::sync::Arc;

/// Limit of the queue for responses. A lane that is not read is closed.
const BOUND: Bound = Bound { frames: 65_536, bytes: 256 << 20 };

pub async fn serve(order: Order, over: Over) -> Result<(), String> {
    let link = order.layer.link(super::FAR, &order.certs).map_err(|why| why.to_string())?;
    let mut incoming = link.listen((order.ends.listen, 0).into()).await.map_err(words)?;
    send(&PartMessage::Listens(incoming.local_address().map_err(words)?.port()));
    let accepting = async {
        loop {
            match incoming.accept().await {
                Ok(lane) => drop(tokio::spawn(answer(lane))),
                Err(why) => return Err::<(), String>(words(why)),
            }
        }
    };
    tokio::select! {
        failed = accepting => failed,
        _ = over => Ok(()),
    }
}

/// The error as text, for `map_err`.
pub fn words(why: LinkError) -> String {
    with_causes(&why)
}

async fn answer(lane: Lane) {
    let Lane { mut sender, mut receiver, .. } = lane;
    receiver.set_frame_bytes_max(FRAME_BYTES_MAX);
    let outbox: Arc<Outbox<u8>> = Arc::new(Outbox::new(BOUND, FRAME_BYTES_MAX));
    let sending = {
        let outbox = outbox.clone();
        tokio::spawn(async move { outbox.send_all(&mut *sender).await })
    };
    let mut came = 0;
    // The other end reports why the lane has ended.
    while let Ok(Some(frame)) = receiver.receive().await {
        let taken = match frame.kind {
            BULK => {
                came += 1;
                outbox.push(Frame::new(ACKNOWLEDGED, came), LaneOrder::Latest(0, ACKNOWLEDGED))
            }
            PROBE => outbox.push(Frame { kind: ANSWER, ..frame }, LaneOrder::Alone),
            _ => break,
        };
        if taken.is_err() {
            break;
        }
    }
    outbox.close();
    sending.abort();
}
