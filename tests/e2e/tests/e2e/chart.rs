//! Tests of the Helm chart without Kubernetes.
//!
//! - [`release`]: renders the chart. [`rendered`]: tests of the manifests.
//! - [`pods`], [`network`]: run the containers of the manifests in network namespaces. [`running`], [`restarts`]: their tests.

mod network;
mod pods;
mod release;
mod rendered;
mod restarts;
mod running;

const CLUSTER: &str = "secrets.nodes=nodes";
const SECURE: &str = "secrets.tls=tls,secrets.firstUser=user,secrets.adminToken=token,secrets.client=client";
