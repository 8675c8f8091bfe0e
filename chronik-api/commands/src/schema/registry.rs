//! The registry that a command talks to: that of the cluster, through the Kafka listener, or one at a URL.

use super::address::Address;
use super::http::Http;
use crate::ClientArgs;
use crate::announce::DryRun;
use chronik_admin::failure::Failure;
use chronik_admin::hints::explained;
use chronik_admin::schema::registry::{found, is_gone, schema_of, unfitting_answer, version_of};
use chronik_client::Client;
use chronik_proto_kafka::ErrorCode;
use chronik_wire::printable;
use chronik_wire::schemas::subject::ALL_CONTEXTS;
use chronik_wire::schemas::{Answer, Config, Deleted, Error, LATEST, Page, Request, Schema, Source, code};
use std::collections::BTreeSet;

/// The entries that are asked for at a time. It is halved while the answer is too large.
const PAGE_ENTRIES_MAX: usize = 2_000;

pub enum Registry {
    Cluster(Box<Client>),
    Http(Box<Http>),
}

impl Source for Registry {
    /// The message of an error is printable, and has hints.
    fn ask(&mut self, request: &Request) -> Result<Answer, Error> {
        let client = match self {
            Self::Http(http) => return http.ask(request),
            Self::Cluster(client) => client,
        };
        match client.ask_registry(request) {
            Ok(answer) => answer.map_err(|why| Error { message: printable(&why.message), ..why }),
            Err(why) if why.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => Err(Error::new(
                code::OFF,
                "the broker has no schema registry: it is an older release, or not chronik\n  \
                 Name a registry with --registry URL.",
            )),
            Err(why) if why.is_transient() => Err(Error::new(code::UNAVAILABLE, explained(&why))),
            Err(why) => Err(Error::new(code::INTERNAL, explained(&why))),
        }
    }
}

/// Asks, and takes the variant of the answer that the request has.
macro_rules! asked {
    ($registry:expr, $request:expr, $variant:ident) => {
        match $registry.ask($request) {
            Ok(Answer::$variant(answer)) => Ok(answer),
            Ok(_) => Err(unfitting_answer()),
            Err(why) => Err(why),
        }
    };
}

impl Registry {
    /// The metadata names the other nodes, which answer if this one fails. Its error also shows that a login is missing.
    pub fn of_cluster(mut client: Client) -> Result<Self, Failure> {
        client.retry_anywhere(|client| client.metadata(Some(&[]), false))?;
        Ok(Self::Cluster(Box::new(client)))
    }

    /// For a command that also uses the cluster: the options for its login are not for the registry.
    pub fn beside(address: &Address, client: &ClientArgs) -> Result<Self, Failure> {
        match &address.url {
            Some(url) => Ok(Self::Http(Box::new(Http::new(url, address.clone(), client.timeout)?))),
            None => {
                address.refuse_without(&format!("--{} URL", address.option))?;
                Self::of_cluster(client.connect_current_or_any()?)
            }
        }
    }

    /// For a command that uses only the registry. With a URL, `--user`, `--ca` and the like are for that.
    pub fn alone(address: &Address, client: &ClientArgs) -> Result<Self, Failure> {
        if address.url.is_some() && (client.names_cluster() || client.security.mechanism.is_some()) {
            return Err(Failure::usage(
                "--registry names the registry, so --bootstrap, --profile, --command-config and --mechanism have no effect. \
                 Leave out one or the other",
            ));
        }
        let mut address = address.clone();
        if address.url.is_some() {
            if client.security.has_kerberos() {
                return Err(Failure::usage(
                    "--registry takes no Kerberos login: use --user or --token-file, or name a cluster instead",
                ));
            }
            address.security = address.security.or(client.security.clone());
        }
        Self::beside(&address, client)
    }

    /// Says what is about to happen, and where.
    pub fn announce(&mut self, dry_run: DryRun, what: &str) -> Result<(), Failure> {
        match self {
            Self::Cluster(client) => dry_run.announce(client, what)?,
            Self::Http(http) => dry_run.announce_at(&format!("Registry at {}", http.url()), what),
        }
        Ok(())
    }

    /// For a request that is answered with a schema.
    pub fn schema(&mut self, request: &Request) -> Result<Schema, Error> {
        schema_of(self, request)
    }

    /// With `deleted`, it may be soft-deleted.
    pub fn version(&mut self, subject: &str, version: i32, deleted: bool) -> Result<Schema, Error> {
        version_of(self, subject, version, deleted)
    }

    /// The versions of a subject, each with whether it is soft-deleted.
    pub fn versions(&mut self, subject: &str) -> Result<Vec<(i32, bool)>, Error> {
        let mut numbers = |deleted| {
            let request = Request::Versions { subject: subject.into(), deleted, page: Page::default() };
            match asked!(self, &request, Numbers) {
                Err(why) if is_gone(&why) => Ok(BTreeSet::new()),
                numbers => numbers.map(BTreeSet::from_iter),
            }
        };
        // In this order, a version that is registered meanwhile does not look deleted.
        let (all, undeleted) = (numbers(Deleted::With)?, numbers(Deleted::Without)?);
        Ok(all.union(&undeleted).map(|version| (*version, !undeleted.contains(version))).collect())
    }

    /// A version that [`Registry::versions`] has listed. `None` if the registry does not return it.
    pub fn listed(&mut self, subject: &str, (version, deleted): (i32, bool)) -> Result<Option<Schema>, Error> {
        let schema = found(self.version(subject, version, deleted))?;
        Ok(schema.map(|it| Schema {
            subject: Some(subject.into()),
            version: it.version.or(Some(version)),
            deleted,
            ..it
        }))
    }

    /// All names of a list. Some registries limit its length, and some ignore the offset.
    pub fn names(&mut self, request: &dyn Fn(Page) -> Request) -> Result<BTreeSet<String>, Error> {
        let mut names = BTreeSet::new();
        loop {
            let before = names.len();
            names.extend(asked!(self, &request(Page { offset: before, limit: Some(PAGE_ENTRIES_MAX) }), Names)?);
            if names.len() == before {
                return Ok(names);
            }
        }
    }

    /// The subjects of all contexts.
    pub fn subjects(&mut self, deleted: Deleted) -> Result<BTreeSet<String>, Error> {
        self.names(&|page| Request::Subjects { prefix: ALL_CONTEXTS.into(), deleted, page })
    }

    /// The versions of all subjects in few requests. `None` for a registry at a URL: that route differs between products.
    pub fn all_versions(&mut self, deleted: bool, latest_only: bool) -> Result<Option<Vec<Schema>>, Error> {
        let (mut all, mut limit) = (Vec::new(), PAGE_ENTRIES_MAX);
        while let Self::Cluster(_) = self {
            let page = Page { offset: all.len(), limit: Some(limit) };
            match asked!(self, &Request::Schemas { prefix: ALL_CONTEXTS.into(), deleted, latest_only, page }, Schemas) {
                Err(why) if why.error_code == code::TOO_LARGE && limit > 1 => limit /= 2,
                Err(why) => return Err(why),
                Ok(page) => {
                    let is_last = page.len() < limit;
                    all.extend(page);
                    if is_last {
                        return Ok(Some(all));
                    }
                }
            }
        }
        Ok(None)
    }

    /// The last version of each subject.
    pub fn latest_versions(&mut self, deleted: bool) -> Result<Vec<Schema>, Error> {
        if let Some(all) = self.all_versions(deleted, true)? {
            return Ok(all);
        }
        let mut all = Vec::new();
        for subject in self.subjects(if deleted { Deleted::With } else { Deleted::Without })? {
            let last = if deleted { self.versions(&subject)?.pop() } else { Some((LATEST, false)) };
            all.extend(last.map(|last| self.listed(&subject, last)).transpose()?.flatten());
        }
        Ok(all)
    }

    /// The configuration that a subject or a context has itself, or the global one for an empty subject. Its level is in
    /// `compatibility`.
    pub fn own_config(&mut self, subject: &str) -> Result<Option<Config>, Error> {
        let request = Request::Config { subject: subject.into(), default_to_global: false };
        let config = asked!(self, &request, Config).map(for_writing);
        // Every registry has a global one, so the URL would be wrong.
        if subject.is_empty() { config.map(Some) } else { found(config) }
    }

    /// The same for the mode.
    pub fn own_mode(&mut self, subject: &str) -> Result<Option<String>, Error> {
        let request = Request::Mode { subject: subject.into(), default_to_global: false };
        Ok(found(asked!(self, &request, Mode))?.map(|answer| answer.mode))
    }
}

/// Moves the level to the field that requests have.
pub(super) fn for_writing(mut config: Config) -> Config {
    Config { compatibility: config.compatibility_level.take().or(config.compatibility.take()), ..config }
}
