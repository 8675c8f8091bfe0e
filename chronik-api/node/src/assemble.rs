//! Creates storage engines and transports from the configuration. No other code matches on their names.

pub mod descriptors;
pub mod disks;
pub mod engines;
pub mod isolated;
pub mod owners;
pub mod pinned;
pub mod plugin;
pub mod privacy;
pub mod remote;
mod removed_files;
mod state_file_reserve;
pub mod state_files;

use crate::platform::CONGESTION_ADVICE;
use chronik_config::{ByteSize, Config, Congestion, GrpcCodec, Raft, Replication, SyncFilesystem as Wanted, Transport};
use chronik_core::wal::EngineError;
use chronik_link::Link;
use chronik_link::handshake::Plane;
use chronik_link::in_place;
use chronik_link::tls::{Tls, TlsError};
use chronik_link_grpc::GrpcLink;
use chronik_link_quic::QuicLink;
use chronik_link_tcp::TcpLink;
use chronik_replicas::partitions::partition::complete_together;
use chronik_storage_segment::disk::HostDisk;
use chronik_storage_segment::threads::ThreadPools;
use chronik_storage_segment::{SegmentEngine, SegmentOptions, StartError, SyncFilesystem, SyncPolicy};
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directory of the segment engine in the data directory.
pub const LOGS_DIRECTORY: &str = "logs";

/// What a storage engine is started for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To serve logs.
    Serve,
    /// To check whether it would start. Nothing changes on the disk, and plug-ins are only loaded.
    Trial,
}

/// Starts an engine that keeps logs in files.
pub fn segment_engine(
    directory: PathBuf,
    options: SegmentOptions,
    purpose: Purpose,
) -> Result<SegmentEngine, StartError> {
    segment_engine_with(|threads| threads, directory, options, purpose)
}

/// Like [`segment_engine`], with threads that `adapt` has changed.
fn segment_engine_with(
    adapt: impl FnOnce(ThreadPools) -> ThreadPools,
    directory: PathBuf,
    options: SegmentOptions,
    purpose: Purpose,
) -> Result<SegmentEngine, StartError> {
    match purpose {
        Purpose::Serve => {
            let engine = SegmentEngine::start_with(adapt(segment_threads(&options)), directory.clone(), options)?;
            log_start_warnings(&engine, &directory);
            Ok(engine)
        }
        Purpose::Trial => SegmentEngine::try_out(directory, options),
    }
}

fn segment_threads(options: &SegmentOptions) -> ThreadPools {
    ThreadPools::new(options.read_threads, options.sync.threads)
        .reporting_with(|report| complete_together(report, |task| Box::pin(in_place::scope(task))))
}

fn log_start_warnings(engine: &SegmentEngine, directory: &Path) {
    for warning in engine.start_warnings() {
        tracing::warn!(directory = %directory.display(), "{warning}");
    }
}

/// Whether another process uses the data directory.
pub fn is_in_use(config: &Config) -> bool {
    HostDisk::is_in_use(&config.node.data_dir.join(LOGS_DIRECTORY))
}

/// Why a transport cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum LinkSetupError {
    #[error("the certificates of the cluster cannot be used")]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Quic(#[from] chronik_link_quic::SetupError),
    #[error("{key} names a congestion control that the kernel does not offer to this process: {CONGESTION_ADVICE}")]
    Congestion { key: String, source: std::io::Error },
    #[error("{key} is {address}, which this machine cannot send from: write one of its addresses, or remove the key")]
    LocalAddress { key: String, address: IpAddr, source: std::io::Error },
}

/// The transport of a plane in the configuration file.
pub fn configured_transport(config: &Config, plane: Plane) -> Transport {
    match plane {
        Plane::Raft => config.raft.transport,
        Plane::Replication => config.replication.transport,
    }
}

/// All transports that a plane can use, in the order in which they are tried. QUIC needs certificates.
pub fn links(config: &Config, plane: Plane, tls: Option<&Tls>) -> Result<Vec<Arc<dyn Link>>, LinkSetupError> {
    let has_quic = tls.is_some() || configured_transport(config, plane) == Transport::Quic;
    let all = [Transport::Tcp, Transport::Grpc].into_iter().chain(has_quic.then_some(Transport::Quic));
    let local_address = local_address(config, plane)?;
    all.map(|transport| link(config, plane, transport, tls.cloned(), local_address)).collect()
}

/// The address that the outgoing connections of a plane leave from, if one is configured. This machine must have it.
fn local_address(config: &Config, plane: Plane) -> Result<Option<IpAddr>, LinkSetupError> {
    let configured = match plane {
        Plane::Raft => config.raft.local_address,
        Plane::Replication => config.replication.local_address,
    };
    let Some(address) = configured else { return Ok(None) };
    match UdpSocket::bind((address, 0)) {
        Ok(_) => Ok(Some(address)),
        Err(source) => {
            Err(LinkSetupError::LocalAddress { key: format!("{}.local_address", plane.name()), address, source })
        }
    }
}

/// The name of a transport, equal in the configuration and in the transport itself.
pub(crate) fn transport_name(transport: Transport) -> &'static str {
    transport.word()
}

fn congestion(configured: Congestion) -> chronik_link::Congestion {
    match configured {
        Congestion::Cubic => chronik_link::Congestion::Cubic,
        Congestion::NewReno => chronik_link::Congestion::NewReno,
        Congestion::Bbr => chronik_link::Congestion::Bbr,
    }
}

fn link(
    config: &Config,
    plane: Plane,
    transport: Transport,
    tls: Option<Tls>,
    local_address: Option<IpAddr>,
) -> Result<Arc<dyn Link>, LinkSetupError> {
    let (tcp, grpc, quic) = match (plane, &config.raft, &config.replication) {
        (Plane::Raft, Raft { tcp, grpc, quic, .. }, _)
        | (Plane::Replication, _, Replication { tcp, grpc, quic, .. }) => (tcp, grpc, quic),
    };
    let of_kernel = |configured: Option<Congestion>| {
        let (wanted, key) = (configured.map(congestion), format!("{}.{transport}.congestion", plane.name()));
        chronik_link::tcp::check_congestion(wanted)
            .map(|()| wanted)
            .map_err(|source| LinkSetupError::Congestion { key, source })
    };
    let bytes = |size: ByteSize| u32::try_from(size.0).unwrap_or(u32::MAX);
    Ok(match transport {
        Transport::Tcp => {
            let options = chronik_link_tcp::Options {
                send_buffer_bytes: bytes(tcp.send_buffer_bytes),
                receive_buffer_bytes: bytes(tcp.receive_buffer_bytes),
                congestion: of_kernel(tcp.congestion)?,
            };
            Arc::new(TcpLink::new(tls, options).with_local_address(local_address))
        }
        Transport::Grpc => {
            let options = chronik_link_grpc::Options {
                stream_window_bytes: bytes(grpc.stream_window_bytes),
                connection_window_bytes: bytes(grpc.connection_window_bytes),
                frame_bytes: bytes(grpc.frame_bytes),
                congestion: of_kernel(grpc.congestion)?,
            };
            let codec = match grpc.codec {
                GrpcCodec::Direct => chronik_link_grpc::Codec::Direct,
                _ => chronik_link_grpc::Codec::Tonic,
            };
            Arc::new(GrpcLink::new(tls, options).with_codec(codec).with_local_address(local_address))
        }
        Transport::Quic => {
            let options = chronik_link_quic::Options {
                mtu_bytes: u16::try_from(quic.mtu_bytes).unwrap_or(chronik_link_quic::MTU_BYTES_MIN),
                segmentation_offload: quic.segmentation_offload,
                congestion: congestion(quic.congestion),
                stream_window_bytes: bytes(quic.stream_window_bytes),
                connection_window_bytes: bytes(quic.connection_window_bytes),
                initial_rtt_ms: u32::try_from(quic.initial_rtt_ms.0).unwrap_or(1),
                socket_buffer_bytes: bytes(quic.socket_buffer_bytes),
            };
            Arc::new(QuicLink::new(tls, options)?.with_local_address(local_address))
        }
    })
}

/// Why the storage engines cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(transparent)]
    Segment(#[from] StartError),
    #[error("the storage plug-in {name} cannot be used")]
    Plugin { name: String, source: plugin::PluginStartError },
    #[error(
        "topics.durability is \"fsync\", but what the storage engine {name} keeps {survives}: write durability = \"replicated\""
    )]
    Durability { name: String, survives: &'static str },
    #[error(
        "topics.retention_bytes is set, but the storage engine {name} keeps no segments, so that only age can be a reason to \
         delete: write retention_bytes = -1"
    )]
    Retention { name: String },
    #[error(
        "topics.cleanup_policy names compaction, but the storage engine {name} keeps no segments, which is what compaction \
         replaces: write cleanup_policy = \"delete\""
    )]
    Compaction { name: String },
    #[error(
        "storage.internal_engine is {name}, which cannot replace segments, but internal topics are compacted: write \
         internal_engine = \"segment\""
    )]
    InternalEngine { name: String },
    #[error("the logs that are there cannot be listed")]
    List(#[source] EngineError),
}

/// The data directory and each further disk have an engine.
fn engines_on_disks(config: &Config) -> usize {
    1 + config.further_disks().len()
}

/// The options of the engine on each disk. The memory, descriptors and threads of the configuration are totals for the node. An
/// engine gets more than its share only if it could not start with that.
pub fn segment_options(config: &Config) -> SegmentOptions {
    let whole = options_of_node(config);
    let engines = engines_on_disks(config);
    let share = |total: usize, min: usize| (total / engines).max(min.min(total));
    SegmentOptions {
        tail_cache_bytes: whole.tail_cache_bytes / engines as u64,
        unwritten_bytes_max: (whole.unwritten_bytes_max / engines as u64).max(whole.unwritten_bytes_max.min(1 << 20)),
        open_files_max: share(whole.open_files_max, 8),
        descriptors_max: share(whole.descriptors_max, 64),
        read_threads: share(whole.read_threads, 1),
        sync: SyncPolicy { threads: share(whole.sync.threads, 1), ..whole.sync },
        ..whole
    }
}

fn options_of_node(config: &Config) -> SegmentOptions {
    let given = &config.storage.segment;
    let descriptors_max = descriptors::for_logs(config);
    SegmentOptions {
        tail_cache_bytes: given.tail_cache_bytes.as_u64(),
        unwritten_bytes_max: given.unwritten_bytes.as_u64(),
        open_files_max: (given.open_files as usize).min(descriptors_max),
        descriptors_max,
        free_bytes_min: given.free_bytes_min.as_u64(),
        checkpoint_bytes: given.checkpoint_bytes.as_u64(),
        read_threads: given.read_threads as usize,
        send_from_files: given.send_from_files,
        direct_from_bytes: given.direct_from_bytes.as_u64(),
        sync: SyncPolicy {
            threads: given.sync_threads as usize,
            filesystem_from_logs: given.sync_filesystem_from_logs as usize,
            filesystem: match given.sync_filesystem {
                Wanted::Never => SyncFilesystem::Never,
                Wanted::IfOwn => SyncFilesystem::IfOwn,
                Wanted::Always => SyncFilesystem::Always,
            },
            journal_bytes: given.sync_journal_bytes.as_u64(),
            coalesce_wait: std::time::Duration::from_micros(given.sync_gather_us.into()),
        },
        ..SegmentOptions::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disks_share_the_totals_of_the_node() {
        let mut config = Config::default();
        let whole = segment_options(&config);
        assert_eq!(whole, options_of_node(&config));
        config.storage.disks.0 = vec!["/d1".into(), "/d2".into(), "/d3".into()];
        let one = segment_options(&config);
        assert_eq!(4 * one.unwritten_bytes_max, whole.unwritten_bytes_max);
        assert_eq!(4 * one.tail_cache_bytes, whole.tail_cache_bytes);
        assert_eq!([one.read_threads, one.sync.threads], [whole.read_threads / 4, whole.sync.threads / 4]);
        assert!(4 * one.descriptors_max <= whole.descriptors_max && 4 * one.open_files_max <= whole.open_files_max);
        config.storage.disks.0 = (0..200).map(|number| format!("/d{number}").into()).collect();
        assert_eq!(segment_options(&config).validate(), Ok(()));
    }
}
