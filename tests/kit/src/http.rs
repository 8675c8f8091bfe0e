//! One blocking HTTP/1.1 request, usually on a connection of its own.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

const RESPONSE_BYTES_MAX: u64 = 64 << 20;

pub struct Request {
    method_and_path: String,
    default_host: &'static str,
    headers: String,
    body: String,
    timeout: Duration,
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    pub body: String,
}

impl Request {
    /// Takes `METHOD PATH`.
    pub fn new(method_and_path: &str) -> Self {
        let timeout = Duration::from_secs(60);
        Self {
            method_and_path: method_and_path.to_owned(),
            default_host: "host: localhost\r\n",
            headers: String::new(),
            body: String::new(),
            timeout,
        }
    }

    pub fn get(path: &str) -> Self {
        Self::new(&format!("GET {path}"))
    }

    /// Adds headers, one for each line. Without a line for `host`, the host is `localhost`.
    pub fn headers(mut self, lines: &str) -> Self {
        self.headers.extend(lines.lines().flat_map(|line| [line, "\r\n"]));
        self
    }

    pub fn without_default_host(self) -> Self {
        Self { default_host: "", ..self }
    }

    pub fn body(self, body: &str) -> Self {
        Self { body: body.to_owned(), ..self.headers(&format!("content-length: {}", body.len())) }
    }

    /// A body without `content-length`.
    pub fn raw_body(self, body: &str) -> Self {
        Self { body: body.to_owned(), ..self }
    }

    pub fn json(self, body: &str) -> Self {
        self.headers("content-type: application/json").body(body)
    }

    /// Sets the time limit for connecting, and for each read and write. The default is a minute.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub fn send(&self, address: impl ToSocketAddrs) -> io::Result<Response> {
        let mut stream = Err(ErrorKind::AddrNotAvailable.into());
        for address in address.to_socket_addrs()? {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&address, self.timeout));
        }
        let stream = stream?;
        stream.set_read_timeout(Some(self.timeout))?;
        stream.set_write_timeout(Some(self.timeout))?;
        self.send_over(stream)
    }

    /// Uses an open connection. Fails with [`ErrorKind::UnexpectedEof`] if the server closes it without a response.
    pub fn send_over(&self, mut stream: impl Read + Write) -> io::Result<Response> {
        let request = self.text("close");
        // A server may respond and close the connection before it has read the whole request.
        let unless_closed = |error: io::Error| match error.kind() {
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => Ok(()),
            _ => Err(error),
        };
        let mut text = String::new();
        stream.write_all(request.as_bytes()).or_else(unless_closed)?;
        stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut text).map(drop).or_else(unless_closed)?;
        Response::parse(&text)
    }

    /// Uses an open connection, which stays open. The response must have `content-length`.
    pub fn send_and_keep_open(&self, stream: &mut BufReader<TcpStream>) -> io::Result<Response> {
        stream.get_mut().write_all(self.text("keep-alive").as_bytes())?;
        let mut text = String::new();
        while !text.ends_with("\r\n\r\n") && stream.read_line(&mut text)? > 0 {}
        let length = text.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        stream.take(length.ok_or(ErrorKind::UnexpectedEof)?).read_to_string(&mut text)?;
        Response::parse(&text)
    }

    fn text(&self, connection: &str) -> String {
        let Self { method_and_path, headers, body, .. } = self;
        let host = if headers.lines().any(|line| line.starts_with("host:")) { "" } else { self.default_host };
        format!("{method_and_path} HTTP/1.1\r\n{host}{headers}connection: {connection}\r\n\r\n{body}")
    }
}

impl Response {
    fn parse(text: &str) -> io::Result<Self> {
        let (head, body) = text.split_once("\r\n\r\n").ok_or(ErrorKind::UnexpectedEof)?;
        let status = head.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse().ok());
        Ok(Self { status: status.ok_or(ErrorKind::InvalidData)?, head: head.to_owned(), body: body.to_owned() })
    }
}

impl std::fmt::Display for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\r\n\r\n{}", self.head, self.body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_gets_its_response_or_an_error() {
        const SENT: &str = "PUT /a HTTP/1.1\r\nhost: b\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{}";
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        std::thread::spawn(move || {
            let (mut stream, mut sent) = (listener.accept()?.0, [0; SENT.len()]);
            stream.read_exact(&mut sent)?;
            stream.write_all(&[b"HTTP/1.1 201 Created\r\n\r\n", &sent[..]].concat())?;
            drop(stream);
            listener.accept().map(drop)
        });
        let request = Request::new("PUT /a").headers("host: b\r\n").body("{}");
        let response = request.send(address).expect("a response");
        assert_eq!((response.status, &*response.body), (201, SENT));
        assert_eq!(request.send(address).expect_err("no response").kind(), ErrorKind::UnexpectedEof);
    }
}
