//! `chronik serve`: runs the broker as a process, with logging, resource limits and signals.

use super::reload::Reload;
use super::signals::{Asked, HangUp, HangUps};
use super::{ServeArgs, greeting};
use crate::config::{self, Config};
use crate::logging;
use chronik_admin::failure::Failure;
use chronik_commands::user::verifier;
use chronik_core::causes::with_causes;
use chronik_core::wal::Cause;
use chronik_node::assemble::descriptors;
use chronik_node::cluster::StartOptions;
use chronik_node::log_limit::LogLimit;
use chronik_node::platform;
use chronik_node::service_manager::ServiceManager;
use chronik_replicas::engines::Orders;
use chronik_runtime::tasks::Tasks;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

pub(super) fn run(args: ServeArgs) -> Result<(), Failure> {
    let loaded = args.config.clone().load()?;
    let config = loaded.config.clone();
    if args.dry_run {
        return super::inventory::instead_of_start(&config, &args);
    }
    let first_user = args.first_user.as_deref().map(verifier::read).transpose()?;
    let limit = LogLimit::default();
    logging::start(&config.log, &limit)?;
    raise_file_limit(&config);
    if let Some(limit) = args.wait_for_disks {
        super::disk_wait::wait(&config, limit);
    }
    if let Some(directory) = args.recover
        && !super::cluster::recover::before_start(&config, directory)?
    {
        return Ok(());
    }
    if let Some(warning) = loaded.memory.and_then(|memory| config::memory_warning(&config, memory)) {
        tracing::warn!("{warning}");
    }
    loaded.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    loaded.notes.iter().chain(&platform::note(&config)).for_each(|note| tracing::info!("{note}"));
    // The image always passes --faults.
    let has_faults = args.faults && !loaded.additions.is_secured;
    if args.faults && !has_faults {
        tracing::info!("faults and copies are off, since the variables ask for SASL or an authorizer");
        // A later start without these variables must accept the volume. If it is refused, that start says why.
        let _ = crate::faults::guard::claim_directory(&config);
    }
    let runtime =
        crate::server::threads(&config).map_err(|why| Failure::failed(format!("cannot start threads: {why}")))?;
    let must_start_again = Arc::default();
    let served = runtime.block_on(async {
        let tasks = Tasks::default();
        let limiting = limit.clone();
        tokio::spawn(tasks.restarting("limit of log lines", move || limiting.clone().run()));
        let cannot_listen = |why| Failure::failed(format!("cannot listen for signals: {why}"));
        let (asked, hang_ups) = (Asked::listen().map_err(cannot_listen)?, HangUps::listen().map_err(cannot_listen)?);
        let options = StartOptions {
            program: platform::own_program(),
            bootstrap: args.bootstrap,
            first_user,
            replace: args.replace,
            orders: Orders { serve_copies: args.serve_copy.clone(), delete_logs: args.delete_log.clone() },
            additions: loaded.additions.clone(),
            faults: has_faults.then(|| crate::faults::Options { copy_ports: args.copy_ports, shared: None }),
            development: args.development,
            ignores_acls: loaded.ignores_acls(),
            manager: ServiceManager::of_process(),
            must_start_again: Arc::clone(&must_start_again),
            tasks: tasks.clone(),
            ..StartOptions::default()
        };
        let announce = if args.config.kafka_variables { greeting::announce_as_kafka } else { greeting::announce };
        let reload = Reload::new(args.config, &loaded, options.clone());
        let (stop, stopped) = oneshot::channel();
        // In a separate task, since signals must also be handled during a long start.
        tokio::spawn(handle_signals(asked, hang_ups, reload, options.manager.clone(), tasks, stop));
        // The task sends before it ends, so there is no error.
        let stopped = async { drop(stopped.await) };
        crate::server::run(config, options, stopped, announce).await.map_err(|why| describe(&why))
    });
    limit.report();
    // Do not wait for remaining background work.
    runtime.shutdown_background();
    if must_start_again.load(Ordering::Acquire) { Err(start_again()) } else { served }
}

/// Replaces this process with a new one that has the same arguments and process id. Returns only if that fails.
fn start_again() -> Failure {
    tracing::info!("the broker starts again");
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    // The path keeps the name of the process. It does not exist after a package has replaced the file.
    let program = std::env::current_exe().ok().filter(|path| path.exists()).or_else(platform::own_program);
    let program = program.unwrap_or_else(|| name.clone().into());
    let why = Command::new(program).arg0(name).args(args).exec();
    Failure::failed(format!("the broker cannot start itself again ({why}): start it"))
}

/// Formats an error with its causes, and a hint for known causes.
fn describe(error: &dyn std::error::Error) -> Failure {
    let mut hint = "";
    for why in std::iter::successors(error.source(), |&why| why.source()) {
        let of_storage = || why.downcast_ref::<Cause>().and_then(|cause| cause.get().downcast_ref());
        match why.downcast_ref().or_else(of_storage).map(std::io::Error::kind) {
            Some(std::io::ErrorKind::AddrInUse) => {
                hint = "\n  Another program listens there, perhaps another chronik. Choose another address with \
                        --set kafka.listen=… or --set admin.listen=…";
            }
            Some(std::io::ErrorKind::AddrNotAvailable) => {
                hint = "\n  It is no address of this machine. To listen on all of its addresses: --set kafka.listen=0.0.0.0:9092";
            }
            Some(std::io::ErrorKind::PermissionDenied) => {
                hint = "\n  This user may not do that. Give it the directory with chown, or choose another one. \
                        A port must be above 1023.";
            }
            Some(std::io::ErrorKind::ReadOnlyFilesystem) => {
                hint = "\n  This process may not write there. If systemd runs it, allow the directory: systemctl edit chronik, and \
                        add ReadWritePaths=DIRECTORY under [Service]";
            }
            _ => {}
        }
    }
    Failure::failed(with_causes(error) + hint)
}

/// Raises the soft limit of file descriptors to the hard limit. The default of many distributions, 1,024, is only
/// enough for a few hundred clients, or for as many partitions that are written at the same time.
fn raise_file_limit(config: &Config) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let (connections, partitions) = (config.limits.connections, config.limits.partitions_and_per_node().0);
    let wanted = descriptors::besides_logs(config) + u64::from(partitions);
    // `None` means no limit, which the kernel may refuse.
    let raised = match current == maximum {
        true => Ok(()),
        false => {
            setrlimit(Resource::Nofile, Rlimit { current: platform::open_files_max(maximum), maximum }).or_else(|_| {
                let needed = maximum.map_or(wanted, |maximum| maximum.min(wanted));
                setrlimit(Resource::Nofile, Rlimit { current: current.map(|now| now.max(needed)), maximum })
            })
        }
    };
    let got = getrlimit(Resource::Nofile).current;
    let Some(got) = got.filter(|got| *got < wanted) else { return };
    // Few brokers come near the default limit of partitions, and the status reports it if descriptors run short.
    if config.limits.partitions == 0 && got >= descriptors::besides_logs(config) {
        tracing::debug!("this process may open {got} files; all connections and partitions together may need {wanted}");
    } else {
        let failed = raised.err().map(|why| format!(" (raising the soft limit failed: {why})")).unwrap_or_default();
        tracing::warn!(
            "this process may open {got} files{failed}, but limits.connections = {connections} and limits.partitions = \
             {partitions} may need {wanted}: beyond {got} connections are refused, and partitions that are written to wait for \
             each other; raise the hard limit (ulimit -Hn, LimitNOFILE=) or lower the settings"
        );
    }
}

/// Handles signals: reloads the configuration, or stops the broker. After the broker was asked to stop, another signal
/// ends the process immediately.
async fn handle_signals(
    mut asked: Asked,
    mut hang_ups: HangUps,
    mut reload: Reload,
    manager: ServiceManager,
    tasks: Tasks,
    stop: oneshot::Sender<()>,
) {
    let why = loop {
        tokio::select! {
            name = asked.once() => break format!("{name}: stopping; send it again to exit at once"),
            hang_up = hang_ups.next() => match hang_up {
                HangUp::Reload => {
                    let task = tasks.named("reload of the configuration").once();
                    let _is_reported = task.call(|| tokio::task::block_in_place(|| reload.run()));
                }
                HangUp::Stop => break "SIGHUP: stopping, because the terminal is gone".to_owned(),
            },
        }
    };
    tracing::info!("{why}");
    manager.stopping();
    let _ = stop.send(());
    let (name, code) = asked.again().await;
    tracing::warn!("{name} again: exiting at once");
    std::process::exit(code);
}
