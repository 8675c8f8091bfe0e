//! A small registry with the habits of other products. It:
//!
//! - answers a registration only with the id, refuses unknown fields, and overwrites a version in the mode IMPORT;
//! - prints schemas in another way, has guids of its own, and takes no references to missing or deleted versions;
//! - removes the mode of a subject with its last version;
//! - lists two subjects at a time, and compares only with a named version.

use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

#[derive(Default)]
pub struct State {
    /// Each has `id`, `schema`, `deleted`, and perhaps `references`.
    pub versions: BTreeMap<(String, i64), Value>,
    /// The settings `mode` and `config` of subjects.
    pub settings: BTreeMap<(String, String), Value>,
    /// The header Authorization that it needs.
    pub login: Option<&'static str>,
    /// Before each registration.
    pub pause: Duration,
    /// It gives out ids of its own, also in the mode IMPORT.
    pub ignores_ids: bool,
    pub refuses_modes: bool,
}

pub struct Other {
    pub url: String,
    state: Arc<Mutex<State>>,
}

impl Other {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}/api", listener.local_addr().expect("it is bound"));
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        // It closes each connection after one answer, without saying so.
        std::thread::spawn(move || listener.incoming().flatten().for_each(|socket| drop(serve(&socket, &shared))));
        Self { url, state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }
}

fn serve(mut socket: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut input = BufReader::new(socket);
    let head: Vec<String> = input.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().expect("a number"))];
    input.read_exact(&mut body)?;
    let words: Vec<&str> = head.first().ok_or(io::ErrorKind::UnexpectedEof)?.split(' ').collect();
    let (path, query) = words[1].split_once('?').unwrap_or((words[1], ""));
    let path: Vec<&str> = path.strip_prefix("/api/").expect("the path of its URL").split('/').collect();
    if words[0] == "POST" {
        let pause = state.lock().expect("no panic").pause;
        std::thread::sleep(pause);
    }
    let mut state = state.lock().expect("no panic");
    let answer = match state.login == header("authorization: ") {
        true => state.answer(words[0], &path, query, serde_json::from_slice(&body).unwrap_or_default()),
        false => Err(401),
    };
    let (status, body) = match answer {
        Ok(body) => ("200".to_owned(), body.to_string()),
        Err(code) => (format!("{:.3}", code.to_string()), json!({ "error_code": code, "message": "no" }).to_string()),
    };
    socket.write_all(format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes())
}

fn reprinted(schema: &Value) -> Result<Value, u32> {
    let parsed: Value = serde_json::from_str(schema.as_str().unwrap_or_default()).or(Err(42201_u32))?;
    Ok(format!("{parsed:#}").into())
}

impl State {
    fn numbers(&self, subject: &str, deleted: bool) -> Vec<i64> {
        let all = self.versions.iter().filter(|(key, it)| key.0 == subject && (deleted || it["deleted"] == false));
        all.map(|(key, _)| key.1).collect()
    }

    fn version(&self, subject: &str, number: &str, deleted: bool) -> Result<Value, u32> {
        let numbers = self.numbers(subject, deleted);
        let number = number.parse().unwrap_or(*numbers.last().ok_or(40401_u32)?);
        let found = self.versions.get(&(subject.into(), number)).filter(|_| numbers.contains(&number));
        let mut found = found.ok_or(40402_u32)?.clone();
        found["guid"] = format!("00000000-0000-0000-0000-{:012}", found["id"].as_i64().expect("an id")).into();
        found["version"] = number.into();
        found.as_object_mut().expect("an object").remove("deleted");
        Ok(found)
    }

    fn answer(&mut self, method: &str, path: &[&str], query: &str, body: Value) -> Result<Value, u32> {
        let deleted = query.contains("deleted=true");
        match (method, path) {
            ("GET", ["subjects"]) => {
                let offset = query.split_once("offset=").map_or(0, |(_, offset)| offset.parse().expect("a number"));
                let all: BTreeSet<&String> = self.versions.keys().map(|key| &key.0).collect();
                Ok(all
                    .into_iter()
                    .filter(|it| !self.numbers(it, deleted).is_empty())
                    .skip(offset)
                    .take(2)
                    .cloned()
                    .collect())
            }
            ("GET", ["subjects", subject, "versions"]) => {
                Some(self.numbers(subject, deleted)).filter(|all| !all.is_empty()).map(Value::from).ok_or(40401)
            }
            ("GET", ["subjects", subject, "versions", number]) => self.version(subject, number, deleted),
            ("POST", ["subjects", subject]) => {
                let text = reprinted(&body["schema"])?;
                let mut all = self
                    .numbers(subject, false)
                    .into_iter()
                    .flat_map(|it| self.version(subject, &it.to_string(), false));
                all.find(|it| it["schema"] == text).ok_or(40403)
            }
            ("POST", ["subjects", subject, "versions"]) => self.register(subject, body),
            ("POST", ["compatibility", "subjects", _, "versions", _]) => Ok(json!({ "is_compatible": false })),
            ("DELETE", ["subjects", subject, "versions", number]) => {
                self.version(subject, number, false)?;
                let key = (subject.to_string(), number.parse().expect("a number"));
                self.versions.get_mut(&key).expect("it was found")["deleted"] = true.into();
                if self.numbers(subject, false).is_empty() {
                    self.settings.retain(|(_, owner), _| owner != subject);
                }
                Ok(key.1.into())
            }
            ("GET", ["mode"]) => Ok(json!({ "mode": "READWRITE" })),
            ("GET", ["config"]) => Ok(json!({ "compatibilityLevel": "BACKWARD" })),
            ("PUT", ["mode", _]) if self.refuses_modes || !query.contains("force=true") => Err(42205),
            (_, [setting @ ("mode" | "config"), subject]) => {
                let key = (setting.to_string(), subject.to_string());
                match method {
                    "GET" => self.settings.get(&key).cloned().ok_or(40401),
                    "PUT" => Ok(self.settings.entry(key).insert_entry(body).get().clone()),
                    _ => self.settings.remove(&key).ok_or(40401),
                }
            }
            _ => Err(404),
        }
    }

    fn register(&mut self, subject: &str, mut body: Value) -> Result<Value, u32> {
        let known = ["schema", "schemaType", "references", "id", "version"];
        if body.as_object().expect("an object").keys().any(|field| !known.contains(&field.as_str())) {
            return Err(422);
        }
        let mode = self.settings.get(&("mode".into(), subject.into())).map(|it| &it["mode"]);
        if mode.is_some_and(|mode| mode == "IMPORT") != body["id"].is_number() {
            return Err(42205);
        }
        for it in body["references"].as_array().into_iter().flatten() {
            self.version(it["subject"].as_str().expect("text"), &it["version"].to_string(), false)
                .or(Err(42201_u32))?;
        }
        body["schema"] = reprinted(&body["schema"])?;
        let same = self.versions.values().find(|it| it["schema"] == body["schema"]).map(|it| it["id"].clone());
        if body["id"].is_null() || self.ignores_ids {
            body["id"] = same.unwrap_or((self.versions.len() + 1).into());
        }
        let (id, next) = (json!({ "id": body["id"] }), self.numbers(subject, true).len() as i64 + 1);
        let is_known =
            self.versions.iter().any(|(key, it)| key.0 == subject && it["id"] == body["id"] && it["deleted"] == false);
        if !is_known {
            body["deleted"] = false.into();
            self.versions.insert((subject.into(), body["version"].as_i64().unwrap_or(next)), body);
        }
        Ok(id)
    }
}
