//! Stands between brokers and the S3 server of a test. It counts requests, delays them, refuses some, and spoils responses.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

const SLOW_DOWN: &str = "<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Read,
    Write,
    List,
    Delete,
}

/// What happens to the response to a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spoiled {
    /// One bit of the content differs.
    OtherBytes,
    /// It says that the object does not exist.
    Missing,
    /// The connection is closed in the middle of the content.
    CutOff,
}

/// A request that was answered.
#[derive(Clone, Debug)]
pub struct Request {
    pub kind: Kind,
    /// The path and the query.
    pub target: String,
    /// The size of both bodies.
    pub bytes: u64,
    pub status: u16,
}

#[derive(Default)]
struct State {
    delay: Duration,
    refuses_each: u64,
    spoils: Option<Spoiled>,
    arrived: u64,
    delayed: usize,
    most_delayed: usize,
    answered: Vec<Request>,
}

/// Its threads end with the process of the test.
#[derive(Clone)]
pub struct Proxy {
    pub endpoint: String,
    server: String,
    state: Arc<Mutex<State>>,
}

impl Proxy {
    /// `server` is an address on loopback.
    pub fn before(server: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
        let proxy = Self { endpoint, server: server.to_owned(), state: Arc::default() };
        let listening = proxy.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let proxy = listening.clone();
                thread::spawn(move || proxy.serve(client));
            }
        });
        proxy
    }

    /// From now on, each request waits this long.
    pub fn delay(&self, delay: Duration) {
        self.state().delay = delay;
    }

    /// From now on, one of this many requests gets the status 503. With 0, none does.
    pub fn refuse(&self, each: u64) {
        self.state().refuses_each = each;
    }

    /// From now on, this happens to each read.
    pub fn spoil(&self, how: Option<Spoiled>) {
        self.state().spoils = how;
    }

    /// The requests since the last call.
    pub fn take(&self) -> Vec<Request> {
        std::mem::take(&mut self.state().answered)
    }

    /// The most requests that were delayed at the same time, since the last call.
    pub fn take_most_at_once(&self) -> usize {
        std::mem::take(&mut self.state().most_delayed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread has panicked")
    }

    /// Ends with the connection.
    fn serve(&self, client: TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        let mut client = BufReader::new(client);
        loop {
            let head = read_head(&mut client)?;
            let mut body = vec![0; content_length(&head)];
            client.read_exact(&mut body)?;
            let (delay, is_refused) = {
                let mut state = self.state();
                state.arrived += 1;
                state.delayed += 1;
                state.most_delayed = state.most_delayed.max(state.delayed);
                (state.delay, state.arrived.is_multiple_of(state.refuses_each))
            };
            thread::sleep(delay);
            self.state().delayed -= 1;
            let (mut answer, mut content) = if is_refused { refusal(&head) } else { self.forward(&head, &body)? };
            let target = second_word(&head).to_owned();
            let kind = match head.split(' ').next() {
                Some("GET") if target.contains("list-type=") => Kind::List,
                Some("GET" | "HEAD") => Kind::Read,
                Some("DELETE") => Kind::Delete,
                _ => Kind::Write,
            };
            let spoils = self.state().spoils.filter(|_| kind == Kind::Read && !content.is_empty());
            let middle = content.len() / 2;
            match spoils {
                Some(Spoiled::OtherBytes) => content[middle] ^= 1,
                Some(Spoiled::Missing) => {
                    answer = "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n".to_owned();
                    content.clear();
                }
                Some(Spoiled::CutOff) => content.truncate(middle),
                None => {}
            }
            let status = second_word(&answer).parse().expect("a status");
            self.state().answered.push(Request { kind, target, bytes: (body.len() + content.len()) as u64, status });
            client.get_mut().write_all(format!("{answer}\r\n").as_bytes())?;
            client.get_mut().write_all(&content)?;
            if spoils == Some(Spoiled::CutOff) {
                return Ok(());
            }
        }
    }

    /// Returns the head and the body of the response. SeaweedFS sometimes keeps the connection open afterwards.
    fn forward(&self, head: &str, body: &[u8]) -> io::Result<(String, Vec<u8>)> {
        let mut server = TcpStream::connect(&self.server)?;
        server.set_nodelay(true)?;
        server.write_all(format!("{head}Connection: close\r\n\r\n").as_bytes())?;
        server.write_all(body)?;
        let mut server = BufReader::new(server);
        let answer = read_head(&mut server)?;
        let mut content = vec![0; if head.starts_with("HEAD") { 0 } else { content_length(&answer) }];
        server.read_exact(&mut content)?;
        if answer.to_lowercase().contains("transfer-encoding: chunked") {
            content = read_chunks(&mut server)?;
        }
        Ok((answer, content))
    }
}

fn refusal(head: &str) -> (String, Vec<u8>) {
    let body = if head.starts_with("HEAD") { "" } else { SLOW_DOWN };
    (format!("HTTP/1.1 503 Slow Down\r\nContent-Length: {}\r\n", body.len()), body.into())
}

/// The lines before the empty one, without the header `Connection`.
fn read_head(socket: &mut impl BufRead) -> io::Result<String> {
    let mut head = String::new();
    loop {
        let mut line = String::new();
        if socket.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if line == "\r\n" {
            return Ok(head);
        }
        if !line.to_lowercase().starts_with("connection:") {
            head.push_str(&line);
        }
    }
}

/// A body in chunks, with their sizes.
fn read_chunks(socket: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let mut line = String::new();
        socket.read_line(&mut line)?;
        let size = usize::from_str_radix(line.trim(), 16).map_err(io::Error::other)?;
        let mut chunk = vec![0; size + "\r\n".len()];
        socket.read_exact(&mut chunk)?;
        body.extend(line.bytes().chain(chunk));
        if size == 0 {
            return Ok(body);
        }
    }
}

fn content_length(head: &str) -> usize {
    let head = head.to_lowercase();
    head.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok()).unwrap_or(0)
}

fn second_word(head: &str) -> &str {
    head.split(' ').nth(1).unwrap_or_default()
}
