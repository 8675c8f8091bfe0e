//! The sentences of `chronik_plugin.h` that each rule checks. A rule demands nothing that the header does not say.

const HEADER: &str = include_str!("../../abi/include/chronik_plugin.h");

/// Words with which a sentence of the header begins, and the rules that check it. The sentence is quoted to its end.
const SENTENCES: &[(&str, &str)] = &[
    ("A plug-in exports one symbol", "p01"),
    ("A new log is empty", "a01"),
    ("A change of one log", "n02 b01"),
    ("Every number may use", "n01 n02 n03"),
    ("If a struct is larger", "p02"),
    ("They are optional for a plug-in", "p10"),
    ("the plug-in calls", "a12 p08"),
    ("The argument struct is valid", "b02"),
    ("The memory it points to", "b01 b02"),
    ("The plug-in owns the buffers", "p03 b02"),
    ("Every function may be called from any thread", "t01 t02 t03 b03"),
    ("But for each log the host calls", "c09 c11 c14 b03"),
    ("Functions that take a log return", "p09 d09"),
    ("Threads that a plug-in starts", "p04"),
    ("A plug-in must not fork", "p05"),
    ("The runtime of a language", "p04 p05"),
    ("runs below it are written to the operating system", "s04 k01 k08 d10 u01"),
    ("runs below it survive a power failure", "k06 k09"),
    ("It never decreases", "s06"),
    ("A log that is closed and opened again", "e03 s01 s02 s03 s07 u01"),
    ("Where a call is durable or atomic", "k06 k08 k09 d11"),
    ("After a failed write or sync", "d03 d05 d08 d11"),
    ("Do not retry fsync", "d08"),
    ("CK_NOT_FOUND if the log does not exist", "e01"),
    ("CK_ALREADY_EXISTS if the log exists", "e02 k04"),
    ("opens the log, or creates it", "e03"),
    ("no space left on the device", "d05 d07"),
    ("of the last run that reaches past start", "a13 c03 c07 n04"),
    ("the maximum over the runs that reach past start", "a13"),
    ("A part of a log that is stored", "c13"),
    ("Segments follow each other", "c12 c13 g01"),
    ("An engine may seal it", "g01"),
    ("the sum of their ck_state.bytes", "e09"),
    ("the largest run that append accepts", "e10 a08 n03"),
    ("Several engines may run", "p07"),
    ("The host has closed all of its logs", "e08"),
    ("Lists all logs", "e05 n02"),
    ("An incomplete run at the end", "d01 d06"),
    ("An error of the system", "d13"),
    ("Damage before that", "d01 d02 d06 d12"),
    ("The host opens a log only while", "e04"),
    ("Deletes a log permanently", "e06 k04"),
    ("If the log does not exist, returns CK_NOT_FOUND", "e07"),
    ("Appends a run at the end", "a02 r08 c15"),
    ("Completes when the run is written", "a03 d09"),
    ("Refuses with CK_OUT_OF_ORDER", "a04 a06 a07 a08"),
    ("A refused append", "a09"),
    ("base > end leaves a gap", "a05"),
    ("With CK_CAP_WRITE_QUEUED: writes", "a11 t01"),
    ("Makes everything below `upto`", "c14 t03 t05"),
    ("Returns whole runs", "a10 r03 r06 r08 t02 c15 d10 b03"),
    ("At the end of the log, or if no run fits", "r01 r04"),
    ("If `from` is in a gap", "a05"),
    ("Outside the log: CK_OUT_OF_RANGE", "r02"),
    ("1: return the first run even", "r04"),
    ("return only runs that end at or below", "r05"),
    ("Removes every run that reaches past", "c01 c15 n04"),
    ("The new end is that of the last", "c01 c02"),
    ("Durable on completion; atomic if interrupted", "k02"),
    ("If `offset` is inside a run or outside", "c02"),
    ("But `offset` may always be start", "c04"),
    ("Moves start to `offset`", "c05 c15 n04"),
    ("Below start: returns CK_OK", "c06"),
    ("Above end: CK_OUT_OF_RANGE", "c06"),
    ("Removes all runs and sets start", "c08 k02"),
    ("offset: base of the first run that reaches past start", "r07 r09"),
    ("Sets or removes small values", "c10 c11 k03"),
    ("Keys and values are any bytes", "n03"),
    ("Seals the last segment, unless", "c12"),
    ("Writes and syncs all accepted runs", "e11 t04 p08"),
    ("Frees the log's handle", "p06"),
    ("The plug-in must pass it to release()", "p06"),
    ("Lifecycle call, since 1.1", "e12 d04"),
    ("Durable on return; atomic if interrupted", "k05"),
    ("So it must work whatever", "d04"),
    ("The log does not change", "k10"),
    ("If there are no such segments", "g02"),
    ("Runs that do not follow each other", "g02"),
    ("Puts the new segment in the place", "g01 g04 g05 k07 k10"),
    ("The last run must end at `upto`", "g02"),
    ("If the segments were truncated or deleted", "g03"),
    ("If start has only moved", "g03"),
    ("Appends do not make it fail", "g03"),
];

/// The words of the header with their line numbers, without the stars at the beginning of lines.
fn words() -> Vec<(usize, &'static str)> {
    let lines = (1..).zip(HEADER.lines());
    let words = lines.flat_map(|(number, line)| line.split_whitespace().map(move |word| (number, word)));
    words.filter(|(_, word)| *word != "*").collect()
}

/// The sentence that begins with these words, and its line.
fn sentence(words: &[(usize, &str)], beginning: &str) -> Option<(usize, String)> {
    let wanted: Vec<_> = beginning.split(' ').collect();
    let begins = |here: &[(usize, &str)]| {
        here.iter().zip(&wanted).all(|((_, word), wanted)| {
            word.trim_end_matches([',', ';', '.', ':']) == wanted.trim_end_matches([',', ';', ':'])
        })
    };
    let at = words.windows(wanted.len()).position(begins)?;
    let mut sentence = Vec::new();
    for (_, word) in words[at..].iter().take_while(|(_, word)| *word != "*/") {
        sentence.push(*word);
        if word.ends_with('.') {
            break;
        }
    }
    Some((words[at].0, sentence.join(" ")))
}

/// One line for each sentence that the rule with this number checks.
pub(crate) fn quotes(number: &str) -> Vec<String> {
    let words = words();
    let of_rule = SENTENCES.iter().filter(|(_, rules)| rules.split(' ').any(|rule| rule == number));
    let found = of_rule.filter_map(|(beginning, _)| sentence(&words, beginning));
    found.map(|(line, sentence)| format!("chronik_plugin.h:{line}: {sentence}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_has_a_sentence_and_every_sentence_is_in_the_header() {
        let words = words();
        let missing: Vec<_> = SENTENCES.iter().filter(|(beginning, _)| sentence(&words, beginning).is_none()).collect();
        assert!(missing.is_empty(), "the header has no {missing:?}");
        let rules: Vec<_> = crate::rules().iter().chain([&crate::upgrade::RULE]).map(crate::Rule::number).collect();
        let silent: Vec<_> = rules.iter().filter(|rule| quotes(rule).is_empty()).collect();
        assert!(silent.is_empty(), "{silent:?} have no sentence");
        let named = SENTENCES.iter().flat_map(|(_, numbers)| numbers.split(' '));
        assert_eq!(named.filter(|number| !rules.contains(number)).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn a_quote_has_its_line_and_ends_with_its_sentence() {
        let [quote] = &quotes("e07")[..] else { panic!("{:?}", quotes("e07")) };
        let (line, sentence) = quote["chronik_plugin.h:".len()..].split_once(": ").expect("it has a line");
        let expected =
            "If the log does not exist, returns CK_NOT_FOUND, but still deletes the data that was set aside.";
        assert_eq!(sentence, expected);
        let line = HEADER.lines().nth(line.parse::<usize>().expect("a number") - 1).expect("it exists");
        assert!(line.contains("If the log does not exist"), "{line}");
    }
}
