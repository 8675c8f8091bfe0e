//! The object store of the candidates that replicate through one: a bucket in this program's memory, or the user's own.

use super::cluster::Nodes;
use super::costs::{PriceArgs, Prices};
use super::layer::{Layer, VIA_STORE};
use crate::broker;
use crate::comparison::Fact;
use crate::network::Delay;
use chronik_kit::s3::{CREDENTIALS, S3};
use clap::Args;
use std::io;
use std::time::Duration;

/// The configuration of such a candidate's topics.
pub const OF_TOPIC: (&str, &str) = ("chronik.replication.via", "store");
/// By default small amounts use the link, so a low rate would not measure the store.
const ALL_AMOUNTS: &str = "replication.store.bytes_min=0";
const URL: &str = "remote.url=";
const DELAY: Duration = Duration::from_millis(50);
/// A node deletes an object 6 s after its write.
const DELETED_WITHIN: Duration = Duration::from_secs(8);

#[derive(Args, Clone, Debug, Default)]
pub struct StoreArgs {
    /// For --layers with +store: the delay of each request to the bucket in this program's memory. [default: 50ms]
    #[arg(long, value_name = "TIME")]
    store_delay: Option<Delay>,
    /// A setting of the nodes of --layers with +store; repeatable. With remote.url, they use that store, which may charge for
    /// the requests.
    #[arg(long, value_name = "KEY=VALUE")]
    store_set: Vec<String>,
    #[command(flatten)]
    prices: PriceArgs,
}

/// Why the options cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("--store-… and --price-… need a candidate that uses the store: give --layers tcp,tcp{VIA_STORE}")]
    NoCandidate,
    #[error("--store-delay concerns only the bucket of this program: leave out it or --store-set remote.url")]
    DelayOfOwn,
    #[error("--broker-set {0} would change the store of this program: give all keys of yours with --store-set")]
    BySetting(String),
    #[error(
        "--path, --sweep and --link-… run in a network from which your store cannot be reached: leave out them or \
         --store-set remote.url"
    )]
    Unreachable,
    #[error("a candidate with {VIA_STORE} needs a cluster: give --level cluster, or --cases of that level")]
    NoCluster,
    #[error("the bucket in memory cannot be started: {0}")]
    Start(#[from] io::Error),
}

pub struct Store {
    pub prices: Prices,
    settings: Vec<String>,
    about: String,
    /// With the directory of its credentials. `None` for the user's own store.
    bucket: Option<(S3, tempfile::TempDir)>,
}

impl StoreArgs {
    pub fn is_users_own(&self) -> bool {
        self.store_set.iter().any(|setting| setting.starts_with(URL))
    }

    /// `None` if no candidate uses the store. `broker_set` has the settings of all candidates.
    pub fn open(&self, layers: &[Layer], broker_set: &[String]) -> Result<Option<Store>, StoreError> {
        if !layers.iter().any(|layer| layer.via_store) {
            let is_given = self.store_delay.is_some() || !self.store_set.is_empty() || self.prices.is_given();
            return if is_given { Err(StoreError::NoCandidate) } else { Ok(None) };
        }
        if let Some(setting) = broker_set.iter().find(|setting| setting.starts_with("remote.")) {
            return Err(StoreError::BySetting(setting.clone()));
        }
        let mut settings = vec![ALL_AMOUNTS.to_owned()];
        settings.extend(self.store_set.iter().cloned());
        let mut store = Store { prices: self.prices.chosen(), about: settings.join(" "), settings, bucket: None };
        if !self.is_users_own() {
            store.start_bucket(self.store_delay.map_or(DELAY, |delay| delay.0))?;
        } else if self.store_delay.is_some() {
            return Err(StoreError::DelayOfOwn);
        }
        Ok(Some(store))
    }
}

impl Store {
    fn start_bucket(&mut self, delay: Duration) -> io::Result<()> {
        let home = broker::directory(None).map_err(io::Error::other)?;
        let credentials = home.path().join("credentials");
        std::fs::write(&credentials, CREDENTIALS)?;
        let s3 = S3::listen()?;
        s3.bucket().delay = delay;
        self.settings.extend([
            format!("{URL}s3://b"),
            format!("remote.endpoint=http://{}", s3.address),
            format!("remote.credentials_file={}", credentials.display()),
        ]);
        self.about = format!("S3 without TLS in this program's memory, {delay:?} for each request; {}", self.about);
        self.bucket = Some((s3, home));
        Ok(())
    }

    /// The settings of a candidate's new nodes. It frees the objects that the killed nodes of the last turn have left.
    pub fn prepare(&self, layer: Layer) -> Vec<String> {
        if let Some((s3, _)) = &self.bucket {
            s3.bucket().objects.clear();
        }
        if layer.via_store { self.settings.clone() } else { Vec::new() }
    }

    /// Waits until idle nodes have deleted their objects from the user's own store. No later cluster would do that.
    pub fn settle(&self, nodes: &Nodes) {
        if self.bucket.is_none() && nodes.is_via_store() {
            std::thread::sleep(DELETED_WITHIN);
        }
    }

    pub fn conditions(&self) -> [Fact; 2] {
        [Fact::new("store", &*self.about), Fact::new("prices", self.prices.to_string())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layers(names: &str) -> Vec<Layer> {
        names.split(',').map(|name| name.parse().expect("a transport")).collect()
    }

    #[test]
    fn only_candidates_with_the_store_get_its_settings() {
        let both = layers("tcp,tcp+store");
        let args = StoreArgs { store_set: vec!["remote.url=file:///mine".into()], ..StoreArgs::default() };
        let store = args.open(&both, &[]).expect("the options fit").expect("a candidate uses it");
        assert!(store.bucket.is_none() && store.prepare(both[0]).is_empty());
        assert_eq!(store.prepare(both[1]), [ALL_AMOUNTS, "remote.url=file:///mine"]);
    }

    #[test]
    fn options_without_an_effect_are_refused() {
        let delayed = StoreArgs { store_delay: "5ms".parse().ok(), ..StoreArgs::default() };
        assert!(matches!(delayed.open(&layers("tcp"), &[]), Err(StoreError::NoCandidate)));
        let of_all = ["remote.region=x".to_owned()];
        assert!(matches!(delayed.open(&layers("tcp+store"), &of_all), Err(StoreError::BySetting(_))));
        let own = StoreArgs { store_set: vec!["remote.url=file:///mine".into()], ..delayed };
        assert!(matches!(own.open(&layers("tcp+store"), &[]), Err(StoreError::DelayOfOwn)));
        assert!(matches!(StoreArgs::default().open(&layers("tcp"), &[]), Ok(None)));
    }
}
