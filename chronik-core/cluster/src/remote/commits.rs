//! Sends the commits of all partitions that this node leads to the controller.
//!
//! One batch is on its way at a time, and the next one has the commits that have arrived meanwhile. So the requests of a node do
//! not grow with its partitions, and a slower controller gets fewer of them.

use super::{Remote, RemoteError};
use crate::quorum::controller_client::ControllerClient;
use chronik_core::ids::Offset;
use chronik_core::metadata::Image;
use chronik_core::metadata::remote::{Commit, commit_all};
use chronik_core::metadata::requests::{Answer, Request};
use chronik_runtime::lock;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Commits in one request. It has about 25 KB, so it does not delay a heartbeat on the same connection.
const BATCH_MAX: usize = 256;
/// How long a batch waits for the controller, and then each commit for this node's metadata.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a commit waits for its answer while those before it make progress.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether the commit holds, or why that is not known.
type Outcome = Result<bool, String>;

/// The commits that are queued. Each has a caller that waits for it: an upload, a retention, or a client's request.
#[derive(Default)]
pub(super) struct Commits {
    queued: Mutex<VecDeque<(Commit, oneshot::Sender<Outcome>)>>,
    added: Notify,
}

impl Commits {
    fn add(&self, commit: Commit) -> oneshot::Receiver<Outcome> {
        let (reply, answer) = oneshot::channel();
        // An upload that only checks its leadership holds memory meanwhile. There are few such uploads at a time.
        if commit.head.is_none() && commit.start == Offset::ZERO {
            lock(&self.queued).push_front((commit, reply));
        } else {
            lock(&self.queued).push_back((commit, reply));
        }
        self.added.notify_one();
        answer
    }

    /// The oldest commits whose callers still wait.
    fn take(&self, max: usize) -> (Vec<Commit>, Vec<oneshot::Sender<Outcome>>) {
        let mut queued = lock(&self.queued);
        std::iter::from_fn(|| queued.pop_front()).filter(|(_, reply)| !reply.is_closed()).take(max).unzip()
    }

    fn answer(&self, replies: Vec<oneshot::Sender<Outcome>>, decided: Result<Vec<bool>, String>) {
        match decided {
            Ok(hold) => replies.into_iter().zip(hold).for_each(|(reply, holds)| drop(reply.send(Ok(holds)))),
            Err(why) => {
                // Each further batch would wait as long before it reports the same.
                let (_, queued) = self.take(usize::MAX);
                replies.into_iter().chain(queued).for_each(|reply| drop(reply.send(Err(why.clone()))));
            }
        }
    }
}

impl Remote {
    /// Changes the pointer of a partition that this broker leads. Returns when this broker has applied the change.
    pub async fn commit(&self, commit: Commit) -> Result<(), RemoteError> {
        let Ok(Ok(holds)) = self.runtime.timeout(QUEUE_TIMEOUT, self.commits.add(commit)).await else {
            return Err(RemoteError::Metadata("the controller has not answered in time".into()));
        };
        if !holds.map_err(RemoteError::Metadata)? {
            return Err(RemoteError::Outdated);
        }
        let mut images = self.metadata.subscribe();
        let applied = images.wait_for(|image| {
            let is = image.pointer(commit.log).unwrap_or_default();
            is.start >= commit.start && commit.head.is_none_or(|head| is.head.stamp.version >= head.stamp.version)
        });
        match self.runtime.timeout(TIMEOUT, applied).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(RemoteError::Metadata("this node lags behind the controller".into())),
        }
    }

    /// Runs forever.
    pub(super) async fn send_commits(&self) {
        loop {
            let (commits, replies) = self.commits.take(BATCH_MAX);
            if commits.is_empty() {
                self.commits.added.notified().await;
                continue;
            }
            let decided = match &self.controller {
                None => {
                    let node = self.metadata.node();
                    let decide = move |image: &Image| commit_all(image, node, &commits);
                    self.metadata.propose_infallible::<_, Infallible>(decide).await.map_err(|why| why.to_string())
                }
                Some(controller) => ask(controller, Request::RemoteBatch(commits)).await,
            };
            self.commits.answer(replies, decided);
        }
    }
}

/// Returns whether each commit of the request holds.
async fn ask(controller: &ControllerClient, request: Request) -> Result<Vec<bool>, String> {
    match controller.send(&request, TIMEOUT).await {
        Ok(Answer::RemoteBatch(hold)) => Ok(hold),
        Ok(Answer::Refused(why)) => Err(why.to_string()),
        Ok(other) => Err(format!("unexpected answer: {other:?}")),
        Err(why) => Err(why.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::{LeaderEpoch, LogId};

    fn add(commits: &Commits, count: i64) -> Vec<oneshot::Receiver<Outcome>> {
        let commit = |start| Commit { log: LogId::default(), epoch: LeaderEpoch(0), start: Offset(start), head: None };
        (0..count).map(|start| commits.add(commit(start))).collect()
    }

    fn outcomes(answers: &mut [oneshot::Receiver<Outcome>]) -> Vec<Option<Outcome>> {
        answers.iter_mut().map(|answer| answer.try_recv().ok()).collect()
    }

    #[test]
    fn a_batch_has_the_oldest_commits_whose_callers_wait_and_each_gets_its_answer() {
        let commits = Commits::default();
        let mut answers = add(&commits, 4);
        answers.remove(1);
        let (batch, replies) = commits.take(2);
        assert_eq!(Vec::from_iter(batch.iter().map(|it| it.start.0)), [0, 2]);
        commits.answer(replies, Ok(vec![false, true]));
        assert_eq!(outcomes(&mut answers), [Some(Ok(false)), Some(Ok(true)), None]);
        assert_eq!(commits.take(2).0.len(), 1);
    }

    #[test]
    fn a_check_of_the_leadership_does_not_wait_behind_changes() {
        let commits = Commits::default();
        let _waiting = [add(&commits, 3), add(&commits, 1)];
        assert_eq!(Vec::from_iter(commits.take(4).0.iter().map(|it| it.start.0)), [0, 0, 1, 2]);
    }

    #[test]
    fn a_failure_also_answers_the_queued_commits() {
        let commits = Commits::default();
        let mut answers = add(&commits, 3);
        commits.answer(commits.take(1).1, Err("no controller".into()));
        assert_eq!(outcomes(&mut answers), vec![Some(Err("no controller".to_owned())); 3]);
    }
}
