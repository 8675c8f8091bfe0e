//! Requests to the schema registry, and the schemas of a sequence. Each request is repeated while its error may pass.

use super::site::{Site, ensure, files, until};
use chronik_base::rng::Rng;
use chronik_kit::http::Request;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;

/// Rarely used contexts are often missing in a backup.
const SUBJECTS: [&str; 6] = ["a", "a", "b", ":.one:a", ":.one:b", ":.two:a"];

/// An Avro schema that is compatible with all others, as the registry prints it.
pub fn text(doc: &str) -> String {
    format!(r#"{{"type":"record","name":"R","doc":"{doc}","fields":[]}}"#)
}

/// The beginning of a subject that names its context.
fn context_of(subject: &str) -> &str {
    &subject[..subject.rfind(':').map_or(0, |last| last + 1)]
}

impl Site {
    /// Returns the status and the body.
    #[track_caller]
    pub fn registry_at(&self, node: i32, method_and_path: &str, body: Option<Value>) -> (u16, Value) {
        let request = Request::new(method_and_path);
        let request = match body {
            Some(body) => request.json(&body.to_string()),
            None => request,
        };
        until(|| {
            let response = request.send(self.registry_address(node)).map_err(|why| why.to_string())?;
            ensure(response.status != 503, || format!("{method_and_path}: {}", response.body))?;
            Ok((response.status, serde_json::from_str(&response.body).expect("JSON")))
        })
    }

    /// Sends a request that must succeed.
    #[track_caller]
    pub fn registry(&self, method_and_path: &str, body: Option<Value>) -> Value {
        let (status, answer) = self.registry_at(self.nodes()[0], method_and_path, body);
        assert_eq!(status, 200, "{method_and_path}: {answer}");
        answer
    }

    /// Registers the [`text`] with this word, and returns its id.
    #[track_caller]
    pub fn register(&self, subject: &str, doc: &str) -> i64 {
        let answer = self.registry(&format!("POST /subjects/{subject}/versions"), Some(json!({ "schema": text(doc) })));
        answer["id"].as_i64().expect("a number")
    }

    /// The text of an id in the context of a subject. All nodes must agree on it.
    #[track_caller]
    pub fn schema(&self, subject: &str, id: i64) -> Option<String> {
        let line = format!("GET /schemas/ids/{id}?subject={subject}");
        let found = self.nodes().into_iter().map(|node| match self.registry_at(node, &line, None) {
            (200, answer) => answer["schema"].as_str().map(str::to_owned),
            (_, answer) if answer["error_code"] == 40403 => None,
            other => panic!("{line}: {other:?}"),
        });
        let mut found: Vec<_> = found.collect();
        found.dedup();
        assert_eq!(found.len(), 1, "{line}: {found:?}");
        found.remove(0)
    }

    /// Waits until an object of the store has this word. `name` is the end of its key.
    pub fn until_stored(&self, name: &str, word: &str) {
        until(|| {
            let paths = files(&self.path(&self.store)).into_iter().filter(|path| path.ends_with(name));
            let mut contents = paths.filter_map(|path| fs::read(path).ok());
            let has_it = contents.any(|bytes| bytes.windows(word.len()).any(|it| it == word.as_bytes()));
            ensure(has_it, || format!("{name} is not uploaded with {word}"))
        });
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Version {
    id: i64,
    text: String,
    is_deleted: bool,
}

/// The versions that the registry must have, by subject and number.
#[derive(Clone, Debug, Default)]
pub struct Versions(BTreeMap<(String, i64), Version>);

impl Versions {
    /// Fails the test unless the registry has exactly these versions.
    pub fn compare(&self, site: &Site) {
        let listed = site.registry("GET /schemas?subjectPrefix=:*:&deleted=true", None);
        let found = listed.as_array().into_iter().flatten().map(|it| {
            let (number, text) =
                (|name: &str| it[name].as_i64().expect(name), |name: &str| it[name].as_str().expect(name));
            let version = Version { id: number("id"), text: text("schema").into(), is_deleted: it["deleted"] == true };
            ((text("subject").to_owned(), number("version")), version)
        });
        assert_eq!(found.collect::<BTreeMap<_, _>>(), self.0, "the versions of the registry");
        for ((subject, _), version) in &self.0 {
            assert_eq!(
                site.schema(subject, version.id).as_ref(),
                Some(&version.text),
                "id {} of {subject}",
                version.id
            );
        }
    }
}

/// Changes the registry. It knows the ids of all histories of a sequence, like a client that has cached them.
pub struct Author {
    /// Its own, so that the other steps of a seed do not depend on schemas.
    rng: Rng,
    given: BTreeMap<(&'static str, i64), String>,
}

impl Author {
    pub fn new(seed: u64) -> Self {
        Self { rng: Rng(seed).fork(), given: BTreeMap::new() }
    }

    /// Registers a new schema. Returns a word that only its text has.
    pub fn register(&mut self, site: &Site, versions: &mut Versions) -> String {
        let (subject, word) = (SUBJECTS[self.rng.index(SUBJECTS.len())], format!("schema-{}.", self.given.len()));
        let answer =
            site.registry(&format!("POST /subjects/{subject}/versions"), Some(json!({ "schema": text(&word) })));
        let [id, number] = ["id", "version"].map(|name| answer[name].as_i64().expect(name));
        let earlier = self.given.insert((context_of(subject), id), word.clone());
        assert_eq!(earlier, None, "{word} of {subject} has got id {id} of an earlier schema");
        let replaced =
            versions.0.insert((subject.into(), number), Version { id, text: text(&word), is_deleted: false });
        assert_eq!(replaced, None, "{word} has got version {number} of {subject}");
        word
    }

    /// Sometimes registers or deletes a version, and says what it has done.
    pub fn act(&mut self, site: &Site, versions: &mut Versions) -> Option<String> {
        let keys: Vec<_> = versions.0.keys().cloned().collect();
        let key @ (subject, number) = match self.rng.below(6) {
            0 | 1 => return Some(format!("register {}", self.register(site, versions))),
            2 => self.rng.pick(&keys)?,
            // The highest id of a context must stay used.
            3 => keys.iter().max_by_key(|key| versions.0[*key].id)?,
            _ => return None,
        };
        let permanent = std::mem::replace(&mut versions.0.get_mut(key)?.is_deleted, true);
        let line = format!("DELETE /subjects/{subject}/versions/{number}?permanent={permanent}");
        // It is refused if an earlier attempt has had its effect. The comparison shows whether it has had one.
        site.registry_at(*self.rng.pick(&site.nodes())?, &line, None);
        if permanent {
            versions.0.remove(key);
        }
        Some(line)
    }
}
