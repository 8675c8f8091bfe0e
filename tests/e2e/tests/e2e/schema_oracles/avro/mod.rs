//! Avro: printing and verdicts equal those of Java's library, and records those of fastavro.

mod model;
mod spelling;

use std::collections::BTreeMap;

use chronik_e2e::client::{cache, java_with, run, sources};
use chronik_e2e::workload::{Rng, number, seeded};
use chronik_schema::{Format, Numbers, Schema, SchemaError, Source};

use model::{Model, Type};
use spelling::Style;

/// Runs a program that answers each line with a line.
fn answers(words: &[String], lines: &[String]) -> Vec<String> {
    let mut answers = Vec::new();
    // A run has a time limit, and variables can make the tests larger.
    for lines in lines.chunks(12_500) {
        let output = run(words, (lines.join("\n") + "\n").as_bytes());
        assert!(output.ok, "{}", output.stderr);
        answers.extend(output.stdout.lines().map(String::from));
    }
    assert_eq!(answers.len(), lines.len());
    answers
}

/// Parses `text` with all but the last of `texts` as references.
fn parse(text: &str, texts: &[String]) -> Result<Schema, SchemaError> {
    let references: Vec<_> = texts[..texts.len() - 1].iter().map(|text| Source { name: "other", text }).collect();
    Schema::parse(Format::Avro, text, &references)
}

fn parse_new(texts: &[String]) -> Result<Schema, SchemaError> {
    let mut parsed = parse(&texts[0], &texts[..1])?;
    for count in 2..=texts.len() {
        parsed.check_new()?;
        parsed = parse(&texts[count - 1], &texts[..count])?;
    }
    parsed.check_new().map(|()| parsed)
}

struct Case {
    texts: Vec<String>,
    /// The same schema with its references written inline.
    inline: Option<String>,
    is_recursive: bool,
}

fn draw_pair(rng: &mut Rng) -> [Case; 2] {
    let way = rng.below(6);
    let style = Style { references: way < 2, early_names: way == 2, wild: true };
    let first = Model::draw(rng, !style.early_names);
    let mut second = first.clone();
    (0..=rng.below(3)).for_each(|_| second.change(rng));
    [first, second].map(|model| {
        let seed = rng.draw() / 2;
        let texts = spelling::texts(&model, seed, style);
        let inline =
            (texts.len() > 1).then(|| spelling::texts(&model, seed, Style { references: false, ..style }).remove(0));
        let is_recursive =
            model.uses(std::slice::from_ref(&model.root)).into_iter().any(|used| model.is_recursive(used));
        Case { texts, inline, is_recursive }
    })
}

/// Compares a schema with what Java has printed for it.
fn as_in_java(case: &Case, java: &str) -> Option<Schema> {
    let texts = &case.texts;
    let Ok(schema) =
        parse_new(texts).inspect_err(|error| assert!(java.starts_with("invalid: "), "{error}\n{texts:#?}"))
    else {
        return None;
    };
    assert_eq!(schema.print(false), java, "{texts:#?}");
    let stored = parse(java, texts).unwrap_or_else(|error| panic!("{error}\n{texts:#?}"));
    assert_eq!(stored.identity(false), schema.identity(false), "{texts:#?}");
    // Without its references, a schema can be one that refers to a type without a namespace where Avro cannot.
    if let Some(Ok(inline)) = case.inline.as_ref().map(|text| Schema::parse(Format::Avro, text, &[])) {
        assert_eq!(inline.identity(false), schema.identity(false), "{texts:#?}");
    }
    Some(schema)
}

#[test]
#[ignore = "run by tests/run"]
fn printing_and_verdicts_equal_those_of_java() {
    let (mut rng, wanted) = (seeded(1112), number("CHRONIK_AVRO_PAIRS", 10_000) as usize);
    // Some are invalid on purpose.
    let pairs: Vec<[Case; 2]> = (0..wanted + wanted / 4).map(|_| draw_pair(&mut rng)).collect();
    let lines: Vec<_> =
        pairs.iter().map(|pair| pair.each_ref().map(|case| case.texts.join("\u{1f}")).join("\t")).collect();
    let answers = answers(&java_with("avro", "chronik.e2e.avro.Verdicts"), &lines);

    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    let mut count = |what, is_so: bool| *seen.entry(what).or_default() += usize::from(is_so);
    for ([one, other], answer) in pairs.iter().zip(&answers) {
        let java: Vec<&str> = answer.split('\t').collect();
        let (Some(first), Some(second)) = (as_in_java(one, java[0]), as_in_java(other, java[1])) else {
            count("invalid", true);
            continue;
        };
        for (found, verdict) in [(first.reads(&second), java[2]), (second.reads(&first), java[3])] {
            let ours = found.first().map_or("yes", |it| if it.rule == "AMBIGUOUS_ALIAS" { "ambiguous" } else { "no" });
            assert_eq!(ours, verdict, "{found:#?}\n{answer}\n{:#?}\n{:#?}", one.texts, other.texts);
            count(ours, true);
            found.iter().for_each(|incompatibility| count(incompatibility.rule, true));
        }
        count("pairs", true);
        count("recursive", one.is_recursive);
        count("with references", one.inline.is_some());
    }

    println!("{seen:#?}");
    assert!(seen["pairs"] >= wanted);
    assert!(seen["yes"] > wanted / 2 && seen["no"] > wanted / 2, "each pair has two verdicts");
    assert!(!seen.contains_key("TOO_COMPLEX"));
    let rules = seen.keys().filter(|key| key.contains('_')).count();
    assert!(rules == 7 && seen.values().all(|&count| count >= wanted / 100), "the generator misses something");
}

fn fastavro(arguments: &[&str], lines: &[String]) -> Vec<String> {
    let program = [cache().join("oracles/bin/python"), sources().join("python/avro_oracle.py")];
    let mut words = program.map(|path| path.display().to_string()).to_vec();
    words.extend(arguments.iter().map(|&argument| argument.to_owned()));
    answers(&words, lines)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
#[ignore = "run by tests/run"]
fn records_equal_those_of_fastavro() {
    let mut rng = seeded(1131);
    let mut texts = Vec::new();
    while texts.len() < number("CHRONIK_AVRO_SCHEMAS", 1_000) as usize {
        let model = Model::draw(&mut rng, false);
        // Confluent's serializers do not give a schema of only bytes to fastavro, and fastavro fails on the name "record".
        if !matches!(model.root, Type::Primitive("bytes", _)) && model.named.iter().all(|named| named.name != "record")
        {
            texts.extend(spelling::texts(&model, rng.draw() / 2, Style::default()));
        }
    }

    let mut lines = Vec::new();
    for (text, records) in texts.iter().zip(fastavro(&["write", &rng.draw().to_string()], &texts)) {
        let schema = Schema::parse(Format::Avro, text, &[]).unwrap();
        for &[written, avro_json] in records.split('\t').collect::<Vec<_>>().as_chunks().0 {
            let payload: Vec<u8> =
                (0..written.len() / 2).map(|at| u8::from_str_radix(&written[2 * at..][..2], 16).unwrap()).collect();
            let context = format!("{text}\n{written}\n{avro_json}");
            let decode =
                |numbers| schema.decode(&payload, numbers).unwrap_or_else(|error| panic!("{error}\n{context}"));
            let (plain, wide) = (decode(Numbers::Plain), decode(Numbers::WideAsText));
            let mut line = format!("{text}\t{written}\t{plain}");
            let of_ours = [&plain, &wide].map(|json| (&json[..], schema.encode(json, None)));
            for (json, encoded) in of_ours.into_iter().chain([(avro_json, schema.encode_avro_json(avro_json))]) {
                match encoded {
                    // Only a decimal can have another encoding, with more bytes.
                    Ok(encoded) if encoded == payload || text.contains("decimal") => {
                        line += &format!("\t{}", hex(&encoded))
                    }
                    other => panic!("{other:02x?}\n{json}\n{context}"),
                }
            }
            // A record is checked to its last byte.
            assert!(schema.check(&[&payload[..], &[0]].concat()).is_err(), "{context}");
            assert!(payload.is_empty() || schema.check(&payload[..rng.index(payload.len())]).is_err(), "{context}");
            lines.push(line);
        }
    }

    for (line, verdict) in lines.iter().zip(fastavro(&["judge"], &lines)) {
        assert_eq!(verdict, "ok", "{}", line.replace('\t', "\n"));
    }
}
