//! Faults that a broker must handle for librdkafka, one in each script.

use super::producer::{Failure, Producer, Settings};
use crate::clients::transactions::{LEDGER, PARTITIONS, TRANSACTION};
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::script;
use crate::simulation::Simulation;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Partition;
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, ResourceAlteration, SuperUsers};
use std::rc::Rc;
use std::time::Duration;

/// A request reaches its broker and is answered within this time.
const MOMENT: Duration = Duration::from_millis(200);
const SETTINGS: Settings = Settings {
    socket_timeout: Duration::from_secs(2),
    retry_backoff: Duration::from_millis(100),
    message_timeout: None,
    disturbed: 0,
};
const IDEMPOTENT: Option<usize> = None;
const TRANSACTIONAL: Option<usize> = Some(0);

/// Runs the steps with an initialised producer, and then checks the ledger.
fn run(id: Option<usize>, steps: impl AsyncFnOnce(&Rc<Simulation>, &mut Producer) -> Result<(), Failure> + 'static) {
    script::run(async move |simulation| {
        let topic = simulation.create_kept(LEDGER, PARTITIONS, &[]).await;
        let mut producer = Producer::new(simulation.clone(), topic, id, SETTINGS, Rng::new(1));
        assert_eq!(producer.initialise().await, Ok(()));
        if let Err(failure) = steps(&simulation, &mut producer).await {
            assert_ne!(failure, Failure::Abortable);
            producer.check_cause(failure);
        }
        simulation.begin_reading_ledger(topic);
        until(&simulation, || simulation.transactions_lack().is_none()).await;
        // The rules see what is wrong in the next step.
        simulation.sim.sleep(SIMULATION, MOMENT).await;
    });
}

async fn until(simulation: &Simulation, holds: impl Fn() -> bool) {
    while !holds() {
        simulation.sim.sleep(SIMULATION, Duration::from_millis(20)).await;
    }
}

fn partition(simulation: &Simulation, index: i32) -> Partition {
    let image = simulation.image().expect("the cluster runs");
    image.topic(LEDGER).and_then(|topic| topic.partition(index)).expect("it was created").clone()
}

fn leader(simulation: &Simulation, index: i32) -> NodeId {
    partition(simulation, index).leader.expect("it has a leader")
}

async fn store(producer: &mut Producer, index: i32) -> Result<(), Failure> {
    producer.produce(index, 1);
    producer.flush().await
}

/// Returns when all running nodes have the new value.
async fn set_in_sync_min(simulation: &Simulation, value: usize) {
    let configs = vec![("min.insync.replicas".into(), AlterOp::Set(Some(value.to_string())))];
    let alteration = ResourceAlteration { resource: AlterResource { kind: 2, name: LEDGER.into() }, configs };
    let node = simulation.controller().expect("a majority runs");
    simulation.decide(&node, move |image| controller::alter_configs(image, &[alteration], SuperUsers::Any), |_| {});
    simulation.sim.sleep(SIMULATION, MOMENT).await;
}

/// Pauses the leader of a partition, and cuts it off. Returns it when another node leads.
async fn replace_leader(simulation: &Simulation, index: i32) -> NodeId {
    let former = leader(simulation, index);
    simulation.sim.pause(simulation.node(former).expect("it runs").context.process);
    for other in simulation.ids().into_iter().filter(|id| *id != former) {
        simulation.net.cut(former, other);
        simulation.net.cut(other, former);
    }
    until(simulation, || partition(simulation, index).leader.is_some_and(|leader| leader != former)).await;
    former
}

/// The node continues, and reaches the other nodes a little later.
fn resume(simulation: &Rc<Simulation>, node: NodeId) {
    simulation.sim.resume(simulation.node(node).expect("it runs").context.process);
    simulation.later(MOMENT, |simulation| simulation.net.mend_all());
}

/// That node gets a batch when it continues.
async fn write_to_former_leader(
    simulation: &Rc<Simulation>,
    producer: &mut Producer,
    index: i32,
    former: NodeId,
) -> Result<(), Failure> {
    producer.produce(index, 1);
    producer.set_leader(index, former);
    while producer.partition(index).in_flight.is_empty() {
        producer.poll(MOMENT).await?;
    }
    resume(simulation, former);
    Ok(())
}

/// Ends a transaction, replaces its coordinator, and begins the next one. Returns that node, and the partition that it has led.
async fn replace_coordinator(
    simulation: &Simulation,
    producer: &mut Producer,
    commits: bool,
) -> Result<(NodeId, i32), Failure> {
    let former = producer.coordinators[&TRANSACTION];
    let index = (0..PARTITIONS).find(|index| leader(simulation, *index) == former).expect("each node leads one");
    producer.begin();
    store(producer, index).await?;
    if commits { producer.commit().await } else { producer.abort(true).await }?;
    producer.poll(MOMENT).await?;
    replace_leader(simulation, index).await;
    producer.begin();
    Ok((former, index))
}

/// Leaves a transaction whose last batch is stored, and has no answer.
async fn lose_an_answer(simulation: &Simulation, producer: &mut Producer) -> Result<(), Failure> {
    producer.begin();
    store(producer, 0).await?;
    producer.brokers.lose_responses(leader(simulation, 0));
    producer.produce(0, 1);
    producer.poll(MOMENT).await
}

/// The current transaction has reused a number. It fails, and the producer commits the next one in a new epoch.
async fn commit_the_next(producer: &mut Producer) -> Result<(), Failure> {
    let epoch = producer.identity.epoch;
    match producer.commit().await {
        Err(Failure::Abortable) => producer.abort(true).await?,
        // The ledger shows whether the record is stored.
        other => return other,
    }
    assert_eq!(producer.identity.epoch, epoch + 1);
    producer.begin();
    producer.produce(0, 1);
    producer.commit().await
}

#[test]
fn a_batch_with_the_numbers_of_an_aborted_one_is_refused() {
    run(TRANSACTIONAL, async |simulation, producer| {
        lose_an_answer(simulation, producer).await?;
        producer.abort(true).await?;

        producer.begin();
        producer.produce(0, 1);
        commit_the_next(producer).await
    });
}

#[test]
fn a_former_leader_does_not_take_a_batch_for_an_aborted_one() {
    run(TRANSACTIONAL, async |simulation, producer| {
        lose_an_answer(simulation, producer).await?;
        let former = replace_leader(simulation, 0).await;
        producer.abort(true).await?;

        producer.begin();
        write_to_former_leader(simulation, producer, 0, former).await?;
        commit_the_next(producer).await
    });
}

#[test]
fn a_late_batch_does_not_enter_the_next_transaction() {
    run(TRANSACTIONAL, async |simulation, producer| {
        producer.begin();
        store(producer, 0).await?;
        let stall = producer.brokers.stall(leader(simulation, 0)).expect("it is connected");
        producer.produce(0, 1);
        producer.poll(MOMENT).await?;
        producer.abort(true).await?;

        producer.begin();
        producer.produce(0, 1);
        producer.add_partitions().await?;
        stall.end(true);
        simulation.sim.sleep(SIMULATION, MOMENT).await;
        assert!(simulation.rules.borrow().seen.contains_key("librdkafka: late Produce"));
        producer.commit().await
    });
}

#[test]
fn a_late_abort_does_not_end_the_next_transaction() {
    run(TRANSACTIONAL, async |simulation, producer| {
        producer.begin();
        store(producer, 0).await?;
        let stall = producer.to_coordinator.stall(producer.coordinators[&TRANSACTION]).expect("it is connected");
        producer.abort(true).await?;

        producer.begin();
        store(producer, 0).await?;
        stall.end(false);
        producer.poll(MOMENT).await?;
        assert!(simulation.rules.borrow().seen.contains_key("librdkafka: late EndTxn"));
        producer.produce(1, 1);
        producer.commit().await
    });
}

#[test]
fn a_batch_behind_a_refused_one_causes_no_duplicate_in_another_partition() {
    run(IDEMPOTENT, async |simulation, producer| {
        store(producer, 0).await?;
        store(producer, 1).await?;
        let [first, second, third] = [0, 1, 2].map(|index| leader(simulation, index));
        assert!(first != second && second != third && third != first);
        simulation.end(third, false, false, true);
        until(simulation, || (0..PARTITIONS).all(|index| partition(simulation, index).isr.len() == 2)).await;

        producer.brokers.lose_responses(first);
        producer.produce(0, 1);
        producer.poll(MOMENT).await?;

        // One batch is refused. The cause has ended when the next one arrives.
        set_in_sync_min(simulation, 3).await;
        producer.produce(1, 1);
        producer.poll(Duration::ZERO).await?;
        let stall = producer.brokers.stall(second).expect("it is connected");
        producer.produce(1, 1);
        producer.poll(MOMENT).await?;
        assert_eq!((producer.partition(1).queue.len(), producer.partition(1).in_flight.len()), (1, 1));
        set_in_sync_min(simulation, 2).await;
        assert_eq!(producer.partition(0).in_flight.len(), 1);
        stall.end(false);
        producer.flush().await
    });
}

#[test]
fn a_former_leader_does_not_end_a_producer() {
    run(IDEMPOTENT, async |simulation, producer| {
        store(producer, 0).await?;
        let former = replace_leader(simulation, 0).await;
        producer.set_leader(0, leader(simulation, 0));
        store(producer, 0).await?;

        write_to_former_leader(simulation, producer, 0, former).await?;
        producer.flush().await
    });
}

#[test]
fn a_former_coordinator_neither_refuses_nor_confirms_a_commit() {
    for has_committed in [false, true] {
        run(TRANSACTIONAL, async move |simulation, producer| {
            let (former, index) = replace_coordinator(simulation, producer, has_committed).await?;
            store(producer, index).await?;
            producer.coordinators.insert(TRANSACTION, former);
            resume(simulation, former);
            producer.commit().await
        });
    }
}

#[test]
fn a_former_coordinator_does_not_deny_a_partition_of_the_transaction() {
    run(TRANSACTIONAL, async |simulation, producer| {
        let (former, index) = replace_coordinator(simulation, producer, true).await?;
        write_to_former_leader(simulation, producer, index, former).await?;
        producer.commit().await
    });
}
