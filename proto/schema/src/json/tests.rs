use super::*;
use crate::limits::{JSON_DEPTH_MAX, RECORD_ITEMS_MAX};

fn number(text: &str) -> Number {
    parse(text).unwrap().as_number().unwrap().clone()
}

fn written(text: &str, write: fn(&Number, &mut String)) -> String {
    let mut out = String::new();
    write(&number(text), &mut out);
    out
}

#[test]
fn order_and_digits_stay_and_white_space_goes() {
    let value =
        parse(" {\"b\" : [1.50, -0, 1E400, 12345678901234567890123],\r\n\t\"a\": {\"y\":null,\"x\":[ ]}} ").unwrap();
    assert_eq!(value.to_string(), r#"{"b":[1.50,-0,1E400,12345678901234567890123],"a":{"y":null,"x":[]}}"#);
}

#[test]
fn keys_are_sorted_by_their_utf16_units() {
    let mut out = String::new();
    parse(r#"{"ﬁ":1,"😀":2,"a":[{"y":3,"x":4}]}"#).unwrap().write_with(&mut out, true, Number::write_as_java_double);
    assert_eq!(out, r#"{"a":[{"x":4,"y":3}],"😀":2,"ﬁ":1}"#);
}

#[test]
fn a_repeated_key_keeps_its_first_position_and_its_last_value() {
    assert_eq!(parse(r#"{"a":1,"b":2,"a":3,"c":4,"a":5}"#).unwrap().to_string(), r#"{"a":5,"b":2,"c":4}"#);
    let members: Vec<String> = (0..100).map(|index| format!("\"k{}\":{index}", index % 40)).collect();
    let large = parse(&format!("{{{}}}", members.join(","))).unwrap();
    let large = large.as_object().unwrap();
    assert_eq!((large.len(), large.position("k39"), large.position("k40")), (40, Some(39), None));
    assert_eq!(large.get("k7").unwrap().to_string(), "87");
}

#[test]
fn escapes_are_read_and_only_the_necessary_ones_are_written() {
    let value = parse(r#""\u00e4\/\ud83d\ude00\ud83d!\ude00\u001f\u007f\b\f\n\r\t\"\\""#).unwrap();
    assert_eq!(value.to_string(), "\"ä/😀\u{fffd}!\u{fffd}\\u001F\u{7f}\\b\\f\\n\\r\\t\\\"\\\\\"");
}

#[test]
fn what_is_not_json_is_refused_with_its_position() {
    let texts = [
        "",
        "[1,]",
        "[,1]",
        "{\"a\":1,}",
        "{a:1}",
        "{\"a\" 1}",
        "01",
        "1.",
        ".5",
        "+1",
        "1e",
        "-",
        "NaN",
        "tru",
        "'a'",
        "\"a",
        "\"\n\"",
        "\"\\x\"",
        "\"\\u12\"",
        "\"\\u+123\"",
        "\"\\ä\"",
        "1 2",
        "[1}",
        "// a\n1",
        "\u{feff}1",
    ];
    for text in texts {
        assert!(parse(text).is_err_and(|error| !error.is_limit), "{text}");
    }
    let error = parse("{\n  \"ä\": 1 \"b\": 2}").unwrap_err();
    assert_eq!(error.to_string(), "invalid JSON at line 2, column 10: expected ',' or '}', found '\"'");
}

#[test]
fn comments_are_an_option() {
    let options = Options { comments: true, ..Options::default() };
    assert_eq!(parse_with("// a\n[1, /* ä */ \"//\"] // b", options).unwrap().to_string(), r#"[1,"//"]"#);
    assert!(parse_with("1 /* a", options).is_err());
}

#[test]
fn depth_values_and_numbers_are_limited() {
    let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
    assert!(parse(&nested(JSON_DEPTH_MAX)).is_ok());
    let many = format!("[{}true]", "true,".repeat(RECORD_ITEMS_MAX));
    for text in
        [nested(JSON_DEPTH_MAX + 1), "{\"a\":".repeat(100_000), many, "1".repeat(1001), "1e1000000000".to_owned()]
    {
        assert!(parse(&text).unwrap_err().is_limit, "{}", &text[..12]);
    }
}

#[test]
fn numbers_are_printed_as_java_prints_them() {
    let cases = [
        ("-0", "0", "0"),
        ("-0.0", "-0.0", "0.0"),
        ("1.50", "1.5", "1.50"),
        ("1e3", "1000.0", "1E+3"),
        ("12.5e1", "125.0", "125"),
        ("0.001", "0.001", "0.001"),
        ("0.00012", "1.2E-4", "0.00012"),
        ("0.00000012", "1.2E-7", "1.2E-7"),
        ("10000000.0", "1.0E7", "10000000.0"),
        ("5e-324", "4.9E-324", "5E-324"),
        ("-1e400", "\"-Infinity\"", "-1E+400"),
        ("12345678901234567890", "12345678901234567890", "12345678901234567890"),
    ];
    for (text, double, decimal) in cases {
        assert_eq!(written(text, Number::write_as_java_double), double);
        assert_eq!(written(text, Number::write_as_java_decimal), decimal);
    }
}

#[test]
fn decimals_are_exact() {
    let ascending =
        ["-1e400", "-10", "-9.99", "-0.01", "0", "1e-400", "0.1", "1", "9007199254740992", "9007199254740993"];
    for pair in ascending.windows(2) {
        assert!(number(pair[0]).decimal() < number(pair[1]).decimal(), "{pair:?}");
    }
    for (a, b) in [("-0.0", "0e5"), ("100", "1.00e2"), ("0.05", "50e-3"), ("10.5", "0.105E+2")] {
        assert_eq!(number(a).decimal(), number(b).decimal());
        assert_eq!(number(a).decimal().to_string(), number(b).decimal().to_string());
    }
    assert_eq!(
        ["-1.20e2", "0.0", "1.5", "1e39"].map(|it| number(it).decimal().as_i128()),
        [Some(-120), Some(0), None, None]
    );
    let multiples =
        [("0.3", "0.1", true), ("0.35", "0.1", false), ("0", "700", true), ("-21", "1.5", true), ("10", "100", false)];
    for (value, divisor, expected) in
        multiples.into_iter().chain([("1e999999", "1024", true), ("1e999999", "3", false)])
    {
        assert_eq!(number(value).decimal().is_multiple_of(number(divisor).decimal()), Some(expected), "{value}");
    }
}
