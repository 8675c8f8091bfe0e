//! Tests of the Helm chart.
//!
//! - [`release`]: renders the chart. [`rendered`]: tests of the manifests.
//! - [`kubernetes`]: its API server and controllers. [`installed`]: tests of installations and upgrades.
//! - [`pods`], [`network`]: run the containers in network namespaces. [`running`], [`restarts`]: their tests.

mod installed;
mod kubernetes;
mod network;
mod pods;
mod release;
mod rendered;
mod restarts;
mod running;

const CLUSTER: &str = "secrets.nodes=nodes";
const SECURE: &str = "secrets.tls=tls,secrets.firstUser=user,secrets.adminToken=token,secrets.client=client";
