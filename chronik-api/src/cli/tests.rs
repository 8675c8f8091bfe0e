//! Tests of the command-line parser.

use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::read(line.split_whitespace())
}

#[test]
fn the_command_definition_is_valid() {
    help::shortened(grammar()).debug_assert();
}

#[test]
fn a_private_key_as_an_argument_is_not_shown() {
    let pem = "-----BEGIN PRIVATE KEY-----\nxyzzy\n-----END PRIVATE KEY-----";
    for option in [["--key", pem], ["--tls", &format!("--key={pem}")]] {
        let why = Cli::read(["chronik", "topic", "list"].into_iter().chain(option)).expect_err("no path").to_string();
        assert!(why.contains("a path is needed") && !why.contains("xyzzy"), "{why}");
    }
}

#[test]
fn the_default_command_is_serve() {
    for line in ["chronik --set node.id=2 --set a=b", "chronik serve --set node.id=2 --set a=b"] {
        let cli = parse(line).expect(line);
        let args = match cli.command {
            None => cli.serve,
            Some(Command::Serve(args)) => args,
            Some(other) => panic!("{line} is {other:?}"),
        };
        assert_eq!(args.config.set, ["node.id=2", "a=b"]);
    }
}

#[test]
fn the_options_in_a_file_follow_those_of_the_command_line() {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("options");
    let line = format!("chronik serve --options-file {} --set a=1", file.display());
    assert!(parse(&line).expect_err("it is missing").to_string().contains("--options-file"));
    std::fs::write(&file, "--replace\n--set=a=2\n--recover=-AAAAAAAAAAAAAAAAAAAAA\n").expect("written");
    let Some(Command::Serve(args)) = parse(&line).expect("valid").command else { panic!("it is serve") };
    assert!(args.replace && matches!(args.recover, Some(Some(_))));
    assert_eq!(args.config.set, ["a=1", "a=2"]);
    std::fs::write(&file, format!("--options-file={}", file.display())).expect("written");
    assert_eq!(parse(&line).expect_err("it names itself").kind(), ErrorKind::ArgumentConflict);
}

#[test]
fn options_of_the_broker_may_precede_the_command() {
    let source = |line: &str| match parse(line).expect(line).command {
        Some(Command::Serve(args)) => (args.config, args.bootstrap),
        Some(Command::Config(config::ConfigCommand::Check { source, .. })) => (source, false),
        Some(Command::Config(config::ConfigCommand::Print { source, .. })) => (source, false),
        other => panic!("{line} is {other:?}"),
    };
    for line in [
        "chronik --config F --set a=1 config print --set b=2",
        "chronik --config F config print --set a=1 --set b=2",
        "chronik --set a=1 config check --config F --set b=2",
        "chronik config print --config F --set a=1 --set b=2",
        "chronik --config F --set a=1 --set b=2 serve",
    ] {
        let (source, _) = source(line);
        assert_eq!((source.config, source.set), (Some("F".into()), vec!["a=1".into(), "b=2".into()]), "{line}");
    }
    assert!(source("chronik --bootstrap serve").1 && !source("chronik serve").1);
    let Some(Command::Dev(args)) = parse("chronik --set a=1 dev --set b=2").expect("right").command else {
        panic!("it is dev");
    };
    assert_eq!(args.set, ["a=1", "b=2"]);
    for (wrong, said) in [
        ("chronik --config F config print --config G", "given twice"),
        ("chronik --config F topic list", "--config before a command"),
        ("chronik --set a=1 group list", "--set before a command"),
        ("chronik --bootstrap config check", "--bootstrap before a command"),
        ("chronik --config F dev", "--config before a command"),
    ] {
        let why = parse(wrong).expect_err(wrong).to_string();
        assert!(why.contains(said), "{wrong}: {why}");
    }
}

#[test]
fn options_that_take_a_path_refuse_a_url() {
    for line in [
        "chronik backup restore s3://b/x --data-dir PATH",
        "chronik --config PATH config print",
        "chronik dev --dir PATH",
        "chronik produce orders --file PATH",
        "chronik log dump PATH",
    ] {
        let why = parse(&line.replace("PATH", "gs://b/x")).expect_err(line).to_string();
        assert!(why.contains("begins with gs://") && why.contains("./gs:/"), "{line}: {why}");
        assert!(parse(&line.replace("PATH", "./gs://b/x")).is_ok(), "{line}");
    }
    let why = crate::config::load(&Sources { sets: vec!["node.data_dir=s3://b".into()], ..Sources::default() });
    assert!(why.is_err_and(|why| why.to_string().contains("begins with s3://")));
}

#[test]
fn bench_passes_all_arguments_on() {
    let Some(Command::Bench(_)) = parse("chronik bench produce --quick --bootstrap x:1").expect("right").command else {
        panic!("it is bench");
    };
    assert!(parse("chronik bench --help").is_ok(), "its own help is chronik-bench's");
}

#[test]
fn plugin_commands_are_parsed() {
    assert!(parse("chronik plugin new mine --lang rust --sdk plugins/sdk").is_ok());
    assert!(parse("chronik plugin check mine.so --rule k01 --rule d --no-bench --json").is_ok());
    assert!(parse("chronik plugin new mine --lang cobol").is_err());
    assert!(parse("chronik plugin check").is_err());
}

#[test]
fn client_commands_are_parsed_and_conflicting_options_refused() {
    for right in [
        "chronik topic create orders --partitions 3 --config retention.ms=1 --config cleanup.policy=compact,delete",
        "chronik topic list --internal --json",
        "chronik topic describe orders -b broker:9092",
        "chronik topic delete a b --if-exists",
        "chronik topic configure orders retention.ms=1 --reset segment.ms",
        "chronik topic delete-records orders --all",
        "chronik broker configure --node 1 --reset max.connections",
        "chronik broker describe",
        "chronik group reset-offsets g --topic t -p 1 -p 2 --to-time 2026-05-01T08:00:00Z",
        "chronik group list",
        "chronik group list --lags",
        "chronik topic list orders --sizes",
        "chronik group configure workers",
        "chronik group configure workers share.auto.offset.reset=earliest",
        "chronik group reset-offsets workers --share --topic jobs --to-start",
        "chronik group describe billing --json",
        "chronik acl list --topic orders --json",
        "chronik acl add --principal alice --operation read -o describe-configs --topic orders --prefixed",
        "chronik acl add --principal User:* --deny -o all --cluster --host 10.0.0.0/8",
        "chronik acl add --principal alice --consumer --topic orders --group billing",
        "chronik acl remove --all",
        "chronik produce orders --key-separator : --compression zstd --acks 1 --file x",
        "chronik consume orders --from-beginning -n 5",
        "chronik consume orders --offset -10 --partition 2 -e",
        "chronik consume orders --timestamp 10m --group g --json",
    ] {
        assert!(parse(right).is_ok(), "{right}: {:?}", parse(right).err());
    }
    for wrong in [
        "chronik topic create",
        "chronik topic create x --config retention.ms",
        "chronik topic delete",
        "chronik topic list --sizes --deleted",
        "chronik topic configure orders",
        "chronik topic delete-records orders",
        "chronik topic delete-records orders --all --before-offset 3",
        "chronik topic add-partitions orders",
        "chronik broker describe --all",
        "chronik group reset-offsets g",
        "chronik group reset-offsets g --to-start --to-end",
        "chronik group reset-offsets g --to-start --partition 1",
        "chronik acl add --operation read --topic orders",
        "chronik acl add --principal alice --topic orders",
        "chronik acl add --principal alice --operation fetch --topic orders",
        "chronik acl add --principal alice --operation read --topic orders --host broker.example",
        "chronik acl add --principal alice --producer --deny --topic orders",
        "chronik consume orders --offset 1 --from-beginning",
        "chronik consume orders --group g --partition 1",
        "chronik consume orders --json --format %v",
        "chronik produce orders --acks 2",
        "chronik produce orders --timeout 0",
        "chronik --config x topic list",
    ] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn the_profile_may_precede_the_command() {
    let read = |line: &str| parse(&format!("chronik {line}")).map(|cli| format!("{cli:?}")).ok();
    let expected = read("topic describe list --profile group").expect("valid");
    for line in ["--profile group topic describe list", "topic --profile=group describe list"] {
        assert_eq!(read(line).as_ref(), Some(&expected), "{line}");
    }
    for wrong in ["--profile", "--profile a", "--profile a serve", "--profile a topic list --profile b"] {
        assert_eq!(read(wrong), None, "{wrong}");
    }
}

#[test]
fn the_wait_of_a_compaction_needs_no_equals_sign() {
    let wait_of = |words: &str| match parse(&format!("chronik topic compact {words}")).expect(words).command {
        Some(Command::Topic(topic::TopicCommand::Compact { wait, .. })) => wait,
        other => panic!("{words} is {other:?}"),
    };
    for words in ["prices --wait 5m", "--wait 5m prices", "prices --wait=5m"] {
        assert_eq!(wait_of(words), Some(Duration::from_secs(300)), "{words}");
    }
    assert_eq!(wait_of("prices --wait"), Some(Duration::from_secs(3_600)));
    assert_eq!(wait_of("prices"), None);
}
