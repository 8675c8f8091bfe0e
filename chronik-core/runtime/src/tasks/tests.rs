use super::*;
use crate::clock::Clock;
use futures_util::FutureExt;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::sleep;

fn runtime() -> Runtime {
    Runtime::tokio_without_writes(Clock::start())
}

fn fail() {
    panic!("expected by this test\nsecond line");
}

#[tokio::test(start_paused = true)]
async fn a_task_restarts_with_a_growing_pause_and_is_reported_until_it_has_run_for_a_while() {
    let runtime = runtime();
    let (started, mut starts) = unbounded_channel();
    let mut count = 0;
    runtime.spawn_restarting("retention", move || {
        started.send(Instant::now()).expect("the test waits");
        count += 1;
        std::future::ready(count <= 11).map(|fails| assert!(!fails, "expected by this test"))
    });
    let mut times = Vec::new();
    while let Some(time) = starts.recv().await {
        times.push(time);
    }
    let pauses = Vec::from_iter(times.windows(2).map(|pair| (pair[1] - pair[0]).as_millis() / 100));
    assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
    let message = "expected by this test".to_owned();
    let expected = FailingTask { name: "retention", partition: None, message, panics: 11, is_repeated: true };
    let tasks = runtime.tasks();
    assert_eq!(tasks.failing(), [expected]);
    assert!(tasks.fatal().is_none());

    sleep(TASK_REPORTED_FOR).await;
    assert_eq!(tasks.failing(), []);
    assert_eq!(tasks.named("retention").call(fail).expect_err("it panics").pause, PAUSE_FIRST);
    assert_eq!(tasks.failing()[0].panics, 1);
}

#[tokio::test(start_paused = true)]
async fn a_short_task_is_reported_until_the_node_restarts() {
    let runtime = runtime();
    runtime.spawn(async { fail() });
    sleep(2 * TASK_REPORTED_FOR).await;
    let message = "expected by this test".to_owned();
    let expected = FailingTask { name: file!(), partition: None, message, panics: 1, is_repeated: false };
    assert_eq!(runtime.tasks().failing(), [expected]);
}

#[tokio::test]
async fn a_panic_on_another_thread_reaches_the_task_with_its_message() {
    let runtime = runtime();
    let task = runtime.tasks().named("compaction").on("t", 3);
    let on_blocking_thread = task.attempt(runtime.blocking(fail)).await;
    let on_background_thread = task.attempt(runtime.background(fail)).await;
    for outcome in [on_blocking_thread, on_background_thread] {
        let text = outcome.expect_err("it panics").to_string();
        assert_eq!(text, "the task \"compaction\" has panicked: expected by this test");
    }
    assert_eq!(runtime.tasks().failing()[0].partition.as_deref(), Some("t-3"));
    assert_eq!(runtime.background(|| 7).await, 7);
}

#[tokio::test]
async fn only_an_essential_task_stops_its_node_and_no_other_one() {
    let runtime = runtime();
    let other_node = runtime.with_tasks(Tasks::default());
    runtime.spawn_essential("metadata log", async { fail() });
    runtime.tasks().until_fatal().await;
    assert_eq!(runtime.tasks().fatal().expect("it has panicked").task, "metadata log");
    assert!(runtime.tasks().until_fatal().now_or_never().is_some());
    assert!(other_node.tasks().until_fatal().now_or_never().is_none());
}

#[tokio::test]
async fn a_runtime_on_another_platform_passes_panics_on() {
    let runtime = Runtime::new(runtime().0.platform.clone());
    let running = async move { runtime.tasks().named("retention").keep_running(|| async { fail() }).await };
    let payload = tokio::spawn(running).await.expect_err("it panics").into_panic();
    assert_eq!(message_of(&*payload), "expected by this test");
}
