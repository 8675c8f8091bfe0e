//! The HTTP client of `object_store`. Its own one would add a second library of cryptography.

use async_trait::async_trait;
use http_body_util::BodyExt;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use std::sync::Arc;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// S3 closes a connection after 20 s without a request.
const IDLE_MAX: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub struct Http(Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>);

impl Http {
    pub fn new(tls: Arc<rustls::ClientConfig>) -> Self {
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let mut builder = Client::builder(TokioExecutor::new());
        Self(builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX).build(HttpsConnector::from((tcp, tls))))
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // All requests of the broker may be repeated, which these two kinds allow.
        let response = self.0.request(request).await.map_err(|why| {
            HttpError::new(if why.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request }, why)
        })?;
        Ok(response
            .map(|body| HttpResponseBody::new(body.map_err(|why| HttpError::new(HttpErrorKind::Interrupted, why)))))
    }
}
