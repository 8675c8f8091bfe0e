//! The message of a broker when it is ready: its addresses, its storage, and example commands.

use crate::config::{ClientAuth, Config, Durability, Engine, Listener, SaslMechanism};
use crate::server::Up;
use std::io::Write as _;

/// Prints the message to standard output. A closed standard output is not an error.
pub fn announce(config: &Config, up: &Up) {
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(greeting(config, up).as_bytes()).and_then(|()| out.flush());
}

/// Like [`announce`], in a container that takes the place of Kafka. The last line has what the modules of Testcontainers and
/// Quarkus wait for.
pub fn announce_as_kafka(config: &Config, up: &Up) {
    announce(config, up);
    let line = format!(
        "[KafkaServer id={}] started; Kafka Server started; Kafka broker started; Transitioning from RECOVERY to RUNNING\n",
        config.node.id
    );
    let _ = std::io::stdout().write_all(line.as_bytes());
}

/// What the messages of `cargo run` say about the build.
pub const UNOPTIMISED: Option<&str> = if cfg!(debug_assertions) {
    Some("unoptimised, not for measurements; for those, use cargo run --release -p chronik")
} else {
    None
};

fn greeting(config: &Config, up: &Up) -> String {
    let mut rows: Vec<(String, String)> = Vec::new();
    let mut line = |name: &str, value: String| rows.push((name.to_owned(), value));
    let several = up.listeners.len() > 1;
    for (listener, bound, advertised) in &up.listeners {
        let name = if several { format!("kafka {}", listener.name) } else { "kafka".to_owned() };
        let shown = if advertised.to_string() == bound.to_string() {
            bound.to_string()
        } else {
            format!("{bound}, advertised as {advertised}")
        };
        line(&name, shown);
    }
    let registry = up.registry.zip(config.registry_listener());
    let registry = registry.map(|(bound, listener)| ("registry", bound.to_string(), listener));
    // This configuration has the bound port.
    let http = config.http_listener().map(|listener| ("http", listener.listen.to_string(), listener));
    for (name, bound, listener) in registry.into_iter().chain(http) {
        let scheme = if listener.tls.is_on() { "https" } else { "http" };
        let login = if listener.sasl.is_on() { "  (with a login, as for Kafka)" } else { "" };
        line(name, format!("{scheme}://{bound}{login}"));
    }
    if let Some((listen, origin)) = config.console.listen.as_ref().zip(config.console.origin()) {
        line("console", format!("{origin}/  (for your browser, with a login; listens on {listen})"));
    }
    match &config.storage.engine {
        Engine::Segment | Engine::Plugin | Engine::Named(_) => {
            let path = &config.node.data_dir;
            let absolute = std::path::absolute(path).unwrap_or_else(|_| path.clone());
            line("data", absolute.display().to_string());
        }
        Engine::Memory => line("data", "in memory, gone when this process ends".to_owned()),
    }
    let (stored, plugins) = (up.engines.registry.default_stored(), config.storage.configured_plugins());
    let kept = stored.survives.in_words();
    let library = plugins.iter().find(|plugin| plugin.engine == config.storage.engine);
    match library.and_then(|plugin| plugin.options.path.as_ref()) {
        Some(path) => line("engine", format!("{}, {} (what it keeps {kept})", stored.engine, path.display())),
        None => line("engine", format!("{} (what it keeps {kept})", stored.engine)),
    }
    if !plugins.is_empty() {
        let others = up.engines.registry.names().split_off(1);
        line("engines", format!("topics may also choose {} (chronik.storage)", others.join(", ")));
    }
    let meaning = match (config.topics.durability, &config.storage.engine) {
        (Durability::Fsync, _) => "a record that is acknowledged with acks=all survives a power cut",
        (Durability::Replicated, Engine::Memory) => "acknowledged when appended",
        (Durability::Replicated, Engine::Plugin | Engine::Named(_)) => {
            "acknowledged when the plug-in says that it is written"
        }
        (Durability::Replicated, Engine::Segment) => {
            "acknowledged when written: survives this process, not a power cut"
        }
    };
    line("durability", format!("{} ({meaning})", config.topics.durability));
    let scheme = if config.admin.tls.is_on() { "https" } else { "http" };
    match (up.admin.map(|admin| format!("{scheme}://{admin}/")), &up.page_key) {
        (Some(url), Some(key)) => {
            line("admin", format!("{url}  (healthz, readyz, metrics)"));
            line("browser", format!("{url}{key}  (keep this link: it shows records)"));
        }
        (Some(url), None) => line("admin", format!("{url}  (for your browser; also healthz, readyz, metrics)")),
        (None, _) => line("admin", "off".to_owned()),
    }
    if up.changes_need_development {
        line("", "start with --development to create topics and write records on that page".to_owned());
    }
    let with_http = up.listeners.iter().find(|(listener, ..)| up.control.is_some() && listener.is_plain());
    if let Some((_, _, advertised)) = with_http {
        line("faults", format!("http://{advertised}/faults"));
    }
    if let Some(build) = UNOPTIMISED {
        line("build", build.to_owned());
    }
    // The first column is wider if a listener has a long name.
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0) + 2;
    let rows: String = rows.iter().map(|(name, value)| format!("  {name:<width$}{value}\n")).collect();
    // The simplest commands are those for a listener without security.
    let listener = up.listeners.iter().min_by_key(|(listener, ..)| !variables(listener).is_empty());
    let export = listener.map(|(listener, ..)| variables(listener)).filter(|variables| !variables.is_empty());
    let export = export.map(|variables| format!("export{variables}\n  ")).unwrap_or_default();
    let bootstrap = listener.map(|(_, _, advertised)| advertised.to_string());
    let bootstrap = match bootstrap.as_deref() {
        None | Some(chronik_commands::DEFAULT_BOOTSTRAP) => String::new(),
        Some(address) => format!(" --bootstrap {address}"),
    };
    format!(
        "chronik {} is ready\n\n{rows}\nNext, in another terminal:\n\n  \
         {export}chronik topic create hello --partitions 3{bootstrap}\n  \
         echo 'hello, world' | chronik produce hello{bootstrap}\n  \
         chronik consume hello --from-beginning{bootstrap}\n\n",
        env!("CARGO_PKG_VERSION")
    )
}

/// The environment variables that commands need for a connection to this listener. FILE and NAME are placeholders.
fn variables(listener: &Listener) -> String {
    let mut text = String::new();
    if listener.tls.is_on() {
        text += " CHRONIK_CA=FILE";
        if listener.tls.client_auth == ClientAuth::Required {
            text += " CHRONIK_CERT=FILE CHRONIK_KEY=FILE";
        }
    }
    if listener.sasl.is_on() {
        text += if listener.sasl.has_passwords() {
            " CHRONIK_USER=NAME CHRONIK_PASSWORD_FILE=FILE"
        } else if listener.sasl.has(SaslMechanism::Gssapi) {
            " CHRONIK_MECHANISM=GSSAPI"
        } else {
            " CHRONIK_TOKEN_FILE=FILE"
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_node::assemble::engines::Engines;
    use chronik_storage_segment::{SegmentEngine, SegmentOptions};
    use std::net::SocketAddr;
    use std::sync::Arc;

    fn started(config: &Config, port: u16) -> Up {
        let listener = config.listeners().remove(0);
        let bound: SocketAddr = ([127, 0, 0, 1], port).into();
        let advertised = crate::config::reach::advertised(&listener, bound);
        let scratch = tempfile::tempdir().expect("a directory");
        let engine = SegmentEngine::start(scratch.path().to_owned(), SegmentOptions::default()).expect("it starts");
        let engines = Arc::new(Engines::only(config.storage.engine.word(), Arc::new(engine)));
        Up {
            listeners: vec![(listener, bound, advertised)],
            admin: Some(([127, 0, 0, 1], 9644).into()),
            registry: None,
            page_key: None,
            http_port: None,
            console_port: None,
            changes_need_development: false,
            engines,
            control: None,
        }
    }

    #[test]
    fn the_greeting_has_addresses_storage_and_example_commands() {
        let config = Config::default();
        let text = greeting(&config, &started(&config, 9092));
        for part in [
            "127.0.0.1:9092",
            "chronik-data",
            "segment (what it keeps survives a power cut once synced)",
            "fsync",
            "http://127.0.0.1:9644/",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert!(text.contains("chronik consume hello --from-beginning\n"), "{text}");
        let mut with_registry = config.clone();
        with_registry.registry.listen = "127.0.0.1:0".parse().ok();
        let up = Up { registry: Some(([127, 0, 0, 1], 8081).into()), ..started(&config, 9092) };
        assert!(
            greeting(&with_registry, &up).contains("  registry    http://127.0.0.1:8081\n")
                && !text.contains("registry")
        );
        let mut with_http = config.clone();
        with_http.http.listen = "127.0.0.1:8082".parse().ok();
        let is_its_row = |line: &str| line.split_whitespace().eq(["http", "http://127.0.0.1:8082"]);
        assert!(greeting(&with_http, &started(&config, 9092)).lines().any(is_its_row));
        let read_only = Up { changes_need_development: true, ..started(&config, 9092) };
        assert!(greeting(&config, &read_only).contains("--development") && !text.contains("--development"));
        let with_key = Up { page_key: Some("#key=0123".into()), ..started(&config, 9092) };
        assert!(greeting(&config, &with_key).contains("  http://127.0.0.1:9644/#key=0123  "));
    }

    #[test]
    fn several_listeners_are_listed_with_their_names() {
        let config = Config::default();
        let mut up = started(&config, 9092);
        let (mut other, bound, advertised) = up.listeners[0].clone();
        other.name = "for-those-outside".to_owned();
        up.listeners.push((other, bound, advertised));
        let text = greeting(&config, &up);
        let line = text.lines().find(|line| line.contains("for-those-outside")).expect("it is named");
        assert_eq!(line.split_whitespace().last(), Some("127.0.0.1:9092"), "{text}");
    }

    #[test]
    fn the_commands_are_for_the_listener_that_needs_least() {
        let config = Config::default();
        let mut up = started(&config, 4711);
        up.listeners[0].0.tls.cert = Some("node.pem".into());
        up.listeners[0].0.sasl.mechanisms.0 = vec![SaslMechanism::ScramSha512];
        let text = greeting(&config, &up);
        let export = "export CHRONIK_CA=FILE CHRONIK_USER=NAME CHRONIK_PASSWORD_FILE=FILE\n  chronik topic create";
        assert!(text.contains(export), "{text}");
        up.listeners.push(started(&config, 4712).listeners.remove(0));
        let text = greeting(&config, &up);
        assert!(!text.contains("export") && text.contains("--partitions 3 --bootstrap 127.0.0.1:4712"), "{text}");
    }

    #[test]
    fn the_commands_contain_an_address_that_is_not_the_default() {
        let config = Config::default();
        let text = greeting(&config, &started(&config, 4711));
        assert!(text.contains("chronik topic create hello --partitions 3 --bootstrap 127.0.0.1:4711"), "{text}");
    }
}
