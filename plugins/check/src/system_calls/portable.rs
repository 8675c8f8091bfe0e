//! Other systems cannot stop system calls.

use super::{Answer, Effect, Stops};

pub(crate) enum Stopped {}

impl Stopped {
    pub fn name(&self) -> &'static str {
        match *self {}
    }

    pub fn effect(&self) -> Effect {
        match *self {}
    }

    pub fn answer(self, _answer: Answer) {
        match self {}
    }
}

pub(crate) fn skip_syncs() {}

pub(crate) fn supervise(_stops: Stops, _handle: impl FnMut(Stopped) + Send + 'static) -> Result<(), String> {
    Err("it needs Linux, to stop the engine at each system call".to_owned())
}
