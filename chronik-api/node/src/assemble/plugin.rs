//! Starts the storage engine of a plug-in.
//!
//! Invariant: the checksums and the offsets of all batches that a plug-in returns are verified before they are used.

use super::owners;
use chronik_config::{Config, Engine, PluginOptions as Given};
use chronik_core::batch::batches;
use chronik_core::ids::Offset;
use chronik_core::wal::{Chunk, EngineError, WalEngine};
use chronik_plugin_host::{PluginEngine, PluginInfo, PluginOptions, StartError, Verify};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The directory of the plug-in of `storage.plugin` in the data directory.
pub(super) const PLUGIN_DIRECTORY: &str = "plugin";
/// The directory of the plug-ins of `storage.plugins`, each in a subdirectory with its name.
pub(super) const PLUGINS_DIRECTORY: &str = "plugins";

/// The broker does not end for a shorter call, whatever `call_timeout_ms` is: a thread may wait this long for a processor.
const STUCK_AFTER_MIN: Duration = Duration::from_secs(5);

/// Why a plug-in cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum PluginStartError {
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("its configuration is wrong: {0}")]
    Configuration(String),
    #[error("{0}")]
    Owner(String),
    /// What the process of an isolated plug-in has reported.
    #[error("{0}")]
    Process(String),
    #[error("the logs that are there cannot be listed")]
    List(#[from] EngineError),
}

/// A running plug-in.
pub struct Started {
    pub engine: Arc<dyn WalEngine>,
    /// The plug-in's own name and version.
    pub label: String,
}

impl Started {
    fn of(engine: PluginEngine) -> Self {
        let label = format!("{} {}", engine.info().name, engine.info().version);
        Self { engine: Arc::new(engine), label }
    }
}

/// The directory of the engine with this name.
pub fn directory(config: &Config, name: &Engine) -> PathBuf {
    match name {
        Engine::Named(name) => config.node.data_dir.join(PLUGINS_DIRECTORY).join(name),
        _ => config.node.data_dir.join(PLUGIN_DIRECTORY),
    }
}

/// Starts the engine with this name.
pub async fn start(config: &Config, name: &Engine, given: &Given) -> Result<Started, PluginStartError> {
    run(config, name, given, Some(verifier()), PluginEngine::start).await.map(Started::of)
}

/// Starts a plug-in in the broker's process. A call that never returns from it holds the lock of its partition, for which the
/// threads of all topics would soon wait. So the broker ends then, as after a crash.
pub(super) async fn start_in_broker(
    config: &Config,
    name: &Engine,
    given: &Given,
) -> Result<Started, PluginStartError> {
    chronik_plugin_host::watch_calls(STUCK_AFTER_MIN..=Duration::MAX, |what| {
        tracing::error!(
            "{what}. The broker ends, because the call blocks other topics. Set isolation = \"process\" for the plug-in, so \
             that only its own process is restarted"
        );
        crate::platform::exit_at_once()
    });
    start_as_owner(config, name, given, Some(verifier())).await
}

/// Like [`start`], for the directory of a broker, which names its plug-in. Without `verify`, the caller checks the records.
pub async fn start_as_owner(
    config: &Config,
    name: &Engine,
    given: &Given,
    verify: Option<Verify>,
) -> Result<Started, PluginStartError> {
    owners::check_plugin(config, name, given).await?;
    let engine = run(config, name, given, verify, PluginEngine::start).await?;
    owners::record_plugin(config, name, &engine.info().name);
    Ok(Started::of(engine))
}

/// Loads the plug-in and checks it, without starting its engine.
pub async fn inspect(config: &Config, name: &Engine, given: &Given) -> Result<PluginInfo, PluginStartError> {
    run(config, name, given, None, PluginEngine::inspect).await
}

/// Calls `act` with the options of the plug-in, on a thread that may block.
async fn run<T: Send + 'static>(
    config: &Config,
    name: &Engine,
    given: &Given,
    verify: Option<Verify>,
    act: fn(PluginOptions) -> Result<T, StartError>,
) -> Result<T, PluginStartError> {
    let directory = std::path::absolute(directory(config, name))
        .map_err(|error| PluginStartError::Configuration(error.to_string()))?;
    let Some(path) = given.path.clone() else {
        return Err(PluginStartError::Configuration("its path is missing".into()));
    };
    let options = PluginOptions {
        options: given.options.as_ref().map_or_else(|| "{}".to_owned(), |options| options.0.clone()),
        sha256: given.pin().map_err(PluginStartError::Configuration)?,
        lifecycle_timeout: given.lifecycle_timeout_ms.duration(),
        call_timeout: given.call_timeout_ms.duration(),
        verify,
        ..PluginOptions::new(path, directory)
    };
    let done = tokio::task::spawn_blocking(move || act(options)).await;
    Ok(done.map_err(|error| PluginStartError::Configuration(error.to_string()))??)
}

pub(super) fn verifier() -> Verify {
    Arc::new(verify)
}

/// Checks that a chunk consists of whole batches with correct checksums, and that they hold every offset from `from` up
/// to the chunk's end in order. The logs of partitions have no gaps: compaction leaves batches without records. Only the
/// first batch may begin before its run, if the log of a follower begins inside it.
fn verify(from: Offset, chunk: &Chunk) -> Result<(), String> {
    let mut next = from;
    for batch in batches(&chunk.bytes) {
        let batch = batch.map_err(|why| why.to_string())?;
        let (base, end) = (batch.header.base_offset, batch.header.next_offset());
        if base > next || end <= next {
            return Err(format!(
                "offset {next} is expected, but the next batch holds the offsets from {base} up to {end}"
            ));
        }
        if !batch.is_intact() {
            return Err(format!("the checksum of the batch at offset {base} is wrong"));
        }
        next = end;
    }
    if next != chunk.next_offset {
        return Err(format!("the batches end at offset {next}, and not at {} as the plug-in says", chunk.next_offset));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};
    use chronik_core::payload::Payload;
    use chronik_core::time::Timestamp;

    /// A chunk of batches with these offsets, each from the first up to the second.
    fn chunk(offsets: &[(i64, i64)], next_offset: i64) -> Chunk {
        let batch = |&(base, end): &(i64, i64)| {
            let mut builder = Builder::new(Timestamp(0));
            (base..end).for_each(|_| builder.push(&RecordOut { value: Some(b"v"), ..RecordOut::default() }));
            let mut batch = builder.build();
            batch.header.base_offset = Offset(base);
            batch.to_payload().to_bytes()
        };
        let bytes: Payload = offsets.iter().map(batch).collect();
        Chunk {
            base: Offset(offsets.first().map_or(next_offset, |first| first.0)),
            next_offset: Offset(next_offset),
            bytes,
        }
    }

    #[test]
    fn every_offset_of_a_read_must_be_there_in_order() {
        let instead = |expected: i64, base: i64, end: i64| {
            Some(format!("offset {expected} is expected, but the next batch holds the offsets from {base} up to {end}"))
        };
        for (from, offsets, next_offset, why) in [
            (3, &[(3, 5), (5, 6)][..], 6, None),
            (4, &[(3, 5), (5, 6)], 6, None),
            (6, &[], 6, None),
            (3, &[(5, 6), (3, 5)], 6, instead(3, 5, 6)),
            (3, &[(3, 5), (6, 7)], 7, instead(5, 6, 7)),
            (3, &[(3, 5), (3, 5)], 5, instead(5, 3, 5)),
            (3, &[(4, 5)], 5, instead(3, 4, 5)),
            (3, &[(3, 5)], 6, Some("end at offset 5, and not at 6".into())),
        ] {
            let verdict = verify(Offset(from), &chunk(offsets, next_offset));
            assert_eq!(verdict.is_err(), why.is_some(), "{offsets:?} from {from}: {verdict:?}");
            let said = verdict.err().unwrap_or_default();
            assert!(said.contains(&why.unwrap_or_default()), "{offsets:?} from {from}: {said}");
        }
    }
}
