//! Closes this node's directories to other users, and reports those that stay open until the operator has closed them.

use chronik_kafka::broker::Broker;
use chronik_node::assemble::privacy;
use chronik_runtime::lock;
use chronik_web::observed::Observed;
use std::sync::Arc;
use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_secs(5);

/// It runs beside the start, which a disk that hangs must not delay.
pub(super) async fn close_and_watch(broker: Arc<Broker>, observed: Arc<Observed>) {
    loop {
        let config = broker.config.clone();
        let look = move || {
            privacy::close(&config);
            privacy::open_directories(&config)
        };
        let open = broker.runtime.blocking(look).await;
        let is_done = open.is_empty();
        *lock(&observed.open_directories) = open;
        if is_done {
            return;
        }
        broker.runtime.sleep(CHECK_EVERY).await;
    }
}
