//! Applications with a producer that behaves as librdkafka 2.12 does. One is idempotent, and one writes transactions.
//!
//! The producer differs from Java's in these ways:
//!
//! - It lacks KIP-890, so its transactions share one epoch.
//! - An abort removes the batches that wait for a retry. The next batches get their sequence numbers.
//! - After a gap in one partition, it takes a new epoch for all partitions, and numbers all waiting batches again.
//! - Some errors end it.
//!
//! Its network stalls connections and loses responses. It then gives the connection up, and the requests on it may arrive later.
//!
//! **Checked:** the rules of the [ledger](super::ledger), and that each fatal error has a cause. [`limits`] has the exceptions.
//!
//! [`producer`] sends batches, [`partition`] numbers them and interprets the answers, and [`coordinators`] has the transactions.

mod coordinators;
mod limits;
mod partition;
mod producer;
#[cfg(test)]
mod tests;

use super::transactions::PARTITIONS;
use crate::check::violation;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::TopicId;
use producer::{Failure, Producer, Settings};
use std::rc::Rc;
use std::time::Duration;

const FATAL_ERRORS: &str = "a producer gets no fatal error without a cause";
/// An application waits while its producer has this number of batches.
const BATCHES_MAX: usize = 20;

/// The seed of these applications, if a run with transactions has them. It is drawn from a copy, so that the rest of the scenario
/// does not depend on it.
pub(crate) fn seed_of(rng: &Rng) -> Option<u64> {
    let mut rng = Rng::new(rng.clone().draw() ^ u64::from_be_bytes(*b"rdkafka."));
    let seed = rng.draw();
    (!rng.once_in(3)).then_some(seed)
}

fn any_settings(rng: &mut Rng) -> Settings {
    let mut millis = |least, most| Duration::from_millis(rng.between(least, most));
    let (socket_timeout, retry_backoff) = (millis(300, 3_000), millis(50, 600));
    let short_timeout = millis(2_000, 10_000);
    Settings {
        socket_timeout,
        retry_backoff,
        message_timeout: rng.once_in(3).then_some(short_timeout),
        disturbed: rng.between(5, 80),
    }
}

impl Simulation {
    /// Starts both applications. They write to the ledger, and `id` is the index of the transactional id.
    pub(super) fn begin_librdkafka(self: &Rc<Self>, topic: TopicId, id: usize, seed: u64) {
        let mut rng = Rng::new(seed);
        for id in [None, Some(id)] {
            let settings = any_settings(&mut rng);
            let producer = Producer::new(self.clone(), topic, id, settings, rng.fork());
            let application = Application { simulation: self.clone(), producer, rng: rng.fork() };
            let simulation = self.clone();
            self.ledger.borrow_mut().writing += 1;
            self.sim.spawn(SIMULATION, async move {
                application.run().await;
                simulation.ledger.borrow_mut().writing -= 1;
            });
        }
    }
}

struct Application {
    simulation: Rc<Simulation>,
    producer: Producer,
    rng: Rng,
}

impl Application {
    /// Writes until the run ends. After a fatal error, it continues with a new producer, which also ends the open transaction.
    async fn run(mut self) {
        while let Err(failure) = self.write().await {
            self.producer.check_cause(failure);
            self.producer = self.producer.successor();
        }
    }

    async fn write(&mut self) -> Result<(), Failure> {
        self.producer.initialise().await?;
        while !self.simulation.is_ending() {
            if self.producer.is_transactional() {
                self.write_transaction().await?;
            } else {
                self.write_batches().await?;
            }
        }
        self.producer.flush().await
    }

    /// Produces a few batches in one or two partitions, and does not wait for their answers.
    async fn write_batches(&mut self) -> Result<(), Failure> {
        if self.rng.once_in(10) {
            self.producer.refresh_metadata();
        }
        for _ in 0..self.rng.between(1, 2) {
            let partition = self.rng.below(PARTITIONS.unsigned_abs().into()) as i32;
            for _ in 0..self.rng.small(6) {
                if self.producer.batches() < BATCHES_MAX {
                    // Batches often have the same length, so that a reused number looks like a retry.
                    self.producer.produce(partition, self.rng.small(3) as u64);
                }
            }
        }
        let pause = self.rng.span(Duration::from_millis(1), self.simulation.scenario.produce_every * 2);
        self.producer.poll(pause).await
    }

    async fn write_transaction(&mut self) -> Result<(), Failure> {
        self.producer.begin();
        match self.try_to_commit().await {
            Ok(true) => Ok(()),
            Ok(false) | Err(Failure::Abortable) => self.producer.abort(!self.rng.once_in(4)).await,
            Err(fatal) => Err(fatal),
        }
    }

    /// Returns false if the application wants to abort instead.
    async fn try_to_commit(&mut self) -> Result<bool, Failure> {
        for _ in 0..self.rng.between(1, 3) {
            self.write_batches().await?;
        }
        if self.rng.once_in(3) {
            self.producer.send_offset().await?;
        }
        // Applications abort mostly when their batches take too long.
        if self.rng.once_in(if self.producer.batches() > 0 { 2 } else { 5 }) {
            return Ok(false);
        }
        self.producer.commit().await?;
        Ok(true)
    }
}

impl Producer {
    /// Reports a fatal error that has no cause.
    fn check_cause(&self, failure: Failure) {
        let Failure::Fatal { request, code } = failure else { return };
        let cause = self.limits.cause_of(code);
        let mut rules = self.simulation.rules.borrow_mut();
        match cause {
            Some(cause) => rules.count(cause),
            None => {
                let what = format!("{} ends after {code} for {request}", self.describe());
                rules.report(&self.simulation.sim, violation(FATAL_ERRORS, what));
            }
        }
    }
}
