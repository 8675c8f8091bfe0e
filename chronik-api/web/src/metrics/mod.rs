//! The metrics of the broker, for Prometheus.
//!
//! The values come from [`chronik_runtime::metrics`].
//!
//! - [`exposition`]: formats all metrics as text, in one of two [`formats`].
//!
//! **Invariant: the number of series is limited.** Clients choose the names of topics and groups. So each kind of label
//! has a limit, above which values are combined under a common name or only the worst are kept. A metric
//! reports the omissions.

pub mod exposition;
pub mod formats;
pub mod process;
mod withheld;
