//! Makes the answers that come from samples: the state, a topic, and a group.
//!
//! The admin endpoint caches its answers. Those for persons are made for each request, in one thread beside those that serve
//! clients.

use super::members::Members;
use super::rows::Rows;
use super::throughput::Throughput;
use super::view_filter::ViewFilter;
use super::{Page, found, no_group, no_topic};
use crate::http::{self, Answer, refuse};
use crate::status::{Recent, Sampler};
use chronik_client::Client;
use hyper::StatusCode;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The timeout for the members of a group.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);

/// The members of a group, or why its coordinator has not told them.
pub(super) type Described = Result<Arc<Members>, String>;

/// What one answer is made from.
pub(super) struct View {
    pub view_filter: ViewFilter,
    pub recent: Recent,
    pub rows: Arc<OnceLock<Rows>>,
    pub sampler: Arc<Sampler>,
    pub throughput: Arc<Throughput>,
}

impl Page {
    pub(super) async fn state(&self, view_filter: ViewFilter) -> Answer {
        let may_change = view_filter.person.as_ref().map_or(self.allows_changes, |person| person.may_change);
        self.make(self.view(view_filter).await, move |view| http::json(StatusCode::OK, view.state(may_change))).await
    }

    pub(super) async fn topic(&self, view_filter: ViewFilter, name: &str) -> Answer {
        let name = name.to_owned();
        let is_for_person = view_filter.person.is_some();
        let answer = move |view: &View| view.topic(&name).map_or_else(|| no_topic(&name, is_for_person), found);
        self.make(self.view(view_filter).await, answer).await
    }

    pub(super) async fn group(&self, view_filter: ViewFilter, name: &str) -> Answer {
        let view = self.view(view_filter).await;
        let sample = view.recent.now.clone();
        let known = sample.cluster.groups().find(|(_, group)| group.name == name);
        let Some((coordinator, _)) = known.filter(|_| view.view_filter.shows_group(name)) else {
            return view.missing_group(name);
        };
        let address = self.address(&view.view_filter.broker, &sample.cluster.image, coordinator).unwrap_or_default();
        let asked = name.to_owned();
        let describe = move |client: &mut Client| Members::ask(client, &asked).map(Arc::new);
        let asking = self.sampler.brokers.ask(coordinator, &address, MEMBERS_TIMEOUT, describe);
        let described = self.members.get(name, asking).await;
        let name = name.to_owned();
        self.make(view, move |view| view.group(&name, &described).map_or_else(|| view.missing_group(&name), found))
            .await
    }

    async fn view(&self, view_filter: ViewFilter) -> View {
        let recent = self.sampler.samples(&view_filter.broker).await;
        let rows = self.rows.of(&recent.now);
        View { view_filter, recent, rows, sampler: self.sampler.clone(), throughput: self.throughput.clone() }
    }

    async fn make(&self, view: View, answer: impl FnOnce(&View) -> Answer + Send + 'static) -> Answer {
        if view.view_filter.person.is_none() {
            return answer(&view);
        }
        let permit = self.limiter.of_thread().await?;
        // The thread continues if the browser has gone, and keeps its permit until it ends.
        let making = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            answer(&view)
        });
        let why = "This node has not completed the view. Try again in a moment.";
        making.await.unwrap_or_else(|_| refuse(StatusCode::SERVICE_UNAVAILABLE, why))
    }
}

impl View {
    fn missing_group(&self, name: &str) -> Answer {
        let silent = self.recent.now.cluster.nodes.iter().filter(|(_, node)| node.data.is_err());
        let silent = Vec::from_iter(silent.map(|(id, _)| id.to_string()));
        if silent.is_empty() {
            return no_group(name, self.view_filter.person.is_some());
        }
        let why = format!("No broker that answers has group {name}. These do not answer: node {}.", silent.join(", "));
        refuse(StatusCode::NOT_FOUND, why)
    }
}
