//! Sends the pings of a session, and notices when the peer or one lane is silent.
//!
//! **Any data is a sign of life**, also a part of a frame: on a slow link one frame takes longer than the limit for silence.
//! **Each lane is watched**, because a firewall can drop the packets of one connection while the others work.
//! **A pause of this process is no silence** of the peer, whose frames may be waiting in the socket.

use super::{Session, Settings};
use crate::handshake::PING;
use crate::lane::Order;
use crate::link::Frame;
use chronik_core::time::{Monotonic, PauseDetector};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The other lanes get pings this many times less often than the first, and each lane may be silent this many times longer than
/// the session. A connection that has lost several packets in a row waits for seconds, and a new one would be no better.
const LANE_FACTOR: u32 = 4;

/// The signs of life on a lane.
#[derive(Clone, Copy, Default)]
struct Life {
    /// What the last look has found: the time of the last frame, and [`crate::path::Path::arrivals`].
    seen: (Duration, Option<u64>),
    heard: Duration,
}

impl Life {
    /// Returns for how long the lane has been silent. The time of a frame is exact. That of a part is the time of the look.
    /// `missed`: for how long this process has not run since the last look.
    fn look(&mut self, now: Duration, missed: Duration, frame_at: Duration, arrivals: Option<u64>) -> Duration {
        if frame_at != self.seen.0 {
            self.heard = frame_at;
        } else if arrivals.is_some() && arrivals != self.seen.1 {
            self.heard = now;
        }
        self.seen = (frame_at, arrivals);
        self.heard = now.min(self.heard + missed);
        now.saturating_sub(self.heard)
    }
}

/// Returns why the session must end.
pub(super) async fn watch(session: &Session, settings: &Settings) -> String {
    let mut timer = tokio::time::interval(settings.ping_every);
    timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut lives = vec![Life::default(); session.lanes.len()];
    let mut tick = 0;
    // A tick may be late by one period on a busy machine.
    let gap_max = 2 * settings.ping_every;
    let mut pauses = PauseDetector::default();
    pauses.missed(Monotonic::default(), gap_max);
    loop {
        timer.tick().await;
        tick = (tick + 1) % LANE_FACTOR;
        let now = session.age();
        let missed = pauses.missed(Monotonic(now), gap_max);
        let (mut shortest, mut longest) = (Duration::MAX, (Duration::ZERO, 0));
        for (lane, life) in lives.iter_mut().enumerate() {
            let arrivals = session.paths[lane].as_ref().and_then(|path| path.arrivals());
            let frame_at = Duration::from_millis(session.heard_ms[lane].load(Ordering::Relaxed));
            let silence = life.look(now, missed, frame_at, arrivals);
            (shortest, longest) = (shortest.min(silence), longest.max((silence, lane)));
        }
        if shortest > settings.silence_max {
            return format!("nothing was received for {} ms", shortest.as_millis());
        }
        let (silence, lane) = longest;
        if silence > settings.silence_max.saturating_mul(LANE_FACTOR) {
            let ms = silence.as_millis();
            return format!("lane {lane} was silent for {ms} ms while others worked: a firewall may drop its packets");
        }
        for lane in 0..if tick == 0 { lives.len() } else { 1 } {
            // Not needed if the lane is full, since the peer then gets other frames.
            let _ = session.send(lane, Frame::new(PING, session.elapsed_us()), Order::Alone);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_begins_with_the_last_frame_or_the_last_part_of_one() {
        let mut life = Life::default();
        let mut look = |now, frame_at, arrivals| {
            life.look(Duration::from_millis(now), Duration::ZERO, Duration::from_millis(frame_at), arrivals).as_millis()
        };
        assert_eq!(look(250, 100, Some(1)), 150, "a frame");
        assert_eq!(look(500, 100, Some(1)), 400);
        assert_eq!(look(750, 100, Some(2)), 0, "a part");
        assert_eq!(look(1_000, 100, Some(2)), 250);
        assert_eq!(look(1_250, 100, None), 500, "a closed connection");
    }

    #[test]
    fn a_pause_of_this_process_is_no_silence() {
        let mut life = Life::default();
        let mut look = |now, missed, frame_at| {
            let [now, missed, frame_at] = [now, missed, frame_at].map(Duration::from_millis);
            life.look(now, missed, frame_at, None).as_millis()
        };
        assert_eq!(look(250, 0, 100), 150);
        assert_eq!(look(10_250, 9_500, 300), 450, "a frame just before the pause");
        assert_eq!(look(10_500, 0, 300), 700, "the silence goes on");
        assert_eq!(look(20_500, 9_500, 20_499), 0, "a frame just after the pause");
        assert_eq!(look(20_750, 0, 20_499), 250);
    }
}
