//! The bucket `b` of S3 in memory, with a delay, faults on demand and a clock that counts days.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

/// The content of a `remote.credentials_file`. The bucket does not check it.
pub const CREDENTIALS: &str = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n";

#[derive(Default)]
pub struct Bucket {
    /// The contents, and the days on which they were written.
    pub objects: BTreeMap<String, (Vec<u8>, u32)>,
    pub day: u32,
    /// Each request waits this long before it takes effect.
    pub delay: Duration,
    pub ignores_conditions: bool,
    /// The response to each write has a version.
    pub keeps_versions: bool,
    /// Each conditional write gets a 501.
    pub lacks_conditions: bool,
    /// The keys that listings do not have yet.
    pub unlisted: BTreeSet<String>,
    /// Each write that has succeeded gets a 503.
    pub loses_responses: bool,
    /// The next request that begins with this waits for [`S3::release`].
    pub pauses_at: Option<&'static str>,
    pub is_paused: bool,
}

/// Its threads end with the process.
#[derive(Clone)]
pub struct S3 {
    pub address: SocketAddr,
    bucket: Arc<Mutex<Bucket>>,
}

impl Bucket {
    /// Returns the status, further headers and the body.
    fn answer(&mut self, head: &str, body: Vec<u8>) -> (u16, String, Vec<u8>) {
        let words: Vec<&str> = head.split(' ').take(2).collect();
        let plain = |status| (status, String::new(), Vec::new());
        if let Some((_, query)) = words[1].split_once('?') {
            let prefix = form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "prefix");
            let prefix = prefix.map(|(_, value)| value.into_owned()).unwrap_or_default();
            let mut listing = String::from("<ListBucketResult>");
            let listed =
                self.objects.iter().filter(|(key, _)| key.starts_with(&prefix) && !self.unlisted.contains(*key));
            for (key, (content, day)) in listed {
                let time = format!("<LastModified>2001-01-{:02}T00:00:00Z</LastModified>", day + 1);
                listing += &format!("<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>", content.len());
            }
            return (200, String::new(), (listing + "</ListBucketResult>").into_bytes());
        }
        let key = words[1].strip_prefix("/b/").expect("the bucket is b");
        match (words[0], self.objects.get(key)) {
            ("PUT", _) if header(head, "if-none-match").is_some() && self.lacks_conditions => plain(501),
            ("PUT", Some(_)) if header(head, "if-none-match").is_some() && !self.ignores_conditions => plain(412),
            ("PUT", _) => {
                self.objects.insert(key.into(), (body, self.day));
                let version = if self.keeps_versions { "x-amz-version-id: 1\r\n" } else { "" };
                (if self.loses_responses { 503 } else { 200 }, version.into(), Vec::new())
            }
            ("DELETE", _) => {
                self.objects.remove(key);
                plain(204)
            }
            (_, None) => plain(404),
            (_, Some((content, _))) => {
                let Some(range) = header(head, "range") else { return (200, String::new(), content.clone()) };
                let ends: Vec<usize> = range.split(['=', '-']).filter_map(|it| it.parse().ok()).collect();
                let more = format!("Content-Range: bytes {}-{}/{}\r\n", ends[0], ends[1], content.len());
                (206, more, content[ends[0]..=ends[1]].to_vec())
            }
        }
    }
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

impl S3 {
    /// Serves an empty bucket on a free port of loopback.
    pub fn listen() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let s3 = Self { address: listener.local_addr()?, bucket: Arc::default() };
        let server = s3.clone();
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let server = server.clone();
                thread::spawn(move || server.serve(socket));
            }
        });
        Ok(s3)
    }

    pub fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.bucket.lock().expect("no request has panicked")
    }

    pub fn keys(&self, prefix: &str) -> BTreeSet<String> {
        self.bucket().objects.keys().filter(|key| key.starts_with(prefix)).cloned().collect()
    }

    pub fn release(&self) {
        self.bucket().is_paused = false;
    }

    fn serve(&self, socket: TcpStream) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let mut socket = BufReader::new(socket);
        let mut head = String::new();
        while socket.read_line(&mut head)? > 2 {}
        if !head.ends_with("\r\n\r\n") {
            return Ok(());
        }
        let mut body = vec![0; header(&head, "content-length").map_or(0, |it| it.parse().expect("a number"))];
        socket.read_exact(&mut body)?;
        let pauses = self.bucket().pauses_at.take_if(|request| head.starts_with(*request)).is_some();
        self.bucket().is_paused |= pauses;
        while pauses && self.bucket().is_paused {
            thread::sleep(Duration::from_millis(10));
        }
        let delay = self.bucket().delay;
        thread::sleep(delay);
        let (status, more, body) = self.bucket().answer(&head, body);
        let usual = "Connection: close\r\nETag: \"e\"\r\nLast-Modified: Mon, 01 Jan 2001 00:00:00 GMT";
        let head = format!("HTTP/1.1 {status} X\r\n{usual}\r\n{more}Content-Length: {}\r\n\r\n", body.len());
        socket.get_mut().write_all(head.as_bytes())?;
        socket.get_mut().write_all(&body)
    }
}
