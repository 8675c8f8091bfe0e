//! Recognizes a change that arrives twice. Browsers and proxies repeat a request if its connection closes before the response.

use super::Error;
use chronik_runtime::lock;
use std::collections::VecDeque;
use std::sync::Mutex;

/// A repetition follows within seconds, and people make far fewer changes in that time. They take 64 KiB.
const REMEMBERED_MAX: usize = 4_096;

/// Random numbers that a browser draws each time that a form is submitted.
pub(super) type SubmissionId = [u32; 4];

/// The latest submissions that have reached this node. The lock is held only to look one up.
#[derive(Default)]
pub(in crate::page) struct Submissions(Mutex<VecDeque<SubmissionId>>);

impl Submissions {
    pub(super) fn check_first(&self, id: SubmissionId) -> Result<(), Error> {
        let mut latest = lock(&self.0);
        if latest.contains(&id) {
            return Err(Error::Unknown("this change has arrived before, and was not applied again".into()));
        }
        if latest.len() == REMEMBERED_MAX {
            latest.pop_front();
        }
        latest.push_back(id);
        Ok(())
    }
}
