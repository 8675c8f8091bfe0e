//! Matches the names of topics with patterns.

/// Whether a pattern selects a topic. Brokers and their tools keep their own state in topics that begin with `_`, so only a
/// pattern that begins with `_` selects these.
pub fn selects(pattern: &str, name: &str) -> bool {
    (pattern.starts_with('_') || !name.starts_with('_')) && matches(pattern, name)
}

/// Whether a name matches a pattern, in which `*` stands for any characters and `?` for one.
pub fn matches(pattern: &str, name: &str) -> bool {
    let (pattern, name) = (pattern.as_bytes(), name.as_bytes());
    // The index after the last `*`, and where in the name the rest of the pattern is being tried.
    let (mut in_pattern, mut in_name, mut star) = (0, 0, None);
    while in_name < name.len() {
        (in_pattern, in_name, star) = match (pattern.get(in_pattern), star) {
            (Some(b'*'), _) => (in_pattern + 1, in_name, Some((in_pattern + 1, in_name))),
            (Some(&c), _) if c == b'?' || c == name[in_name] => (in_pattern + 1, in_name + 1, star),
            (_, Some((after, tried))) => (after, tried + 1, Some((after, tried + 1))),
            (_, None) => return false,
        };
    }
    pattern[in_pattern..].iter().all(|c| *c == b'*')
}
