//! Buckets on a server that the test starts on loopback. Their credentials are static, or come from such a server.

use super::*;
use chronik_base::remote::store::Refusal;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread::{sleep, spawn};

const KEYS: [(&str, &str); 3] =
    [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret"), ("AZURE_STORAGE_ACCOUNT_KEY", "c2VjcmV0")];
const LIMIT: Duration = Duration::from_secs(2);
const PART: usize = 64 << 10;

type Socket = BufReader<TcpStream>;

/// Starts a server that calls `serve` with the head of each request, in lower case.
fn server(url: &str, serve: impl Fn(&str, &mut Socket) + Send + Sync + 'static) -> Options {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    // A slow link has no large buffer at its end.
    socket2::SockRef::from(&listener).set_recv_buffer_size(PART).expect("a socket");
    let (endpoint, serve) = (format!("http://{}", listener.local_addr().expect("bound")), Arc::new(serve));
    spawn(move || {
        for socket in listener.incoming().flatten() {
            let (serve, mut socket, mut head) = (serve.clone(), BufReader::new(socket), String::new());
            spawn(move || {
                while socket.read_line(&mut head).is_ok_and(|bytes| bytes > 2) {}
                serve(&head.to_lowercase(), &mut socket);
            });
        }
    });
    Options { endpoint: Some(endpoint), ..options(url, &KEYS) }
}

fn begin(socket: &mut Socket, status: u16, more: &str, length: usize) {
    let usual = "Connection: close\r\nETag: \"e\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT";
    let head = format!("HTTP/1.1 {status} X\r\n{usual}\r\n{more}Content-Length: {length}\r\n\r\n");
    socket.get_mut().write_all(head.as_bytes()).expect("sent");
}

/// A store that gives all requests this response.
fn answering(url: &str, status: u16, body: String) -> Arc<dyn RemoteStore> {
    let options = server(url, move |_, socket| {
        begin(socket, status, "", body.len());
        socket.get_mut().write_all(body.as_bytes()).expect("sent");
    });
    open(&options).expect("valid")
}

fn error(code: &str) -> String {
    format!("<?xml version=\"1.0\"?>\n<Error><Code>{code}</Code><Message>Ask the owner.</Message></Error>")
}

fn text<T: std::fmt::Debug>(outcome: Result<T, StoreError>) -> String {
    let why = outcome.expect_err("a failure");
    assert_ne!(why, StoreError::NotFound);
    why.to_string()
}

#[tokio::test]
async fn a_slow_transfer_continues_beyond_the_time_limit() {
    // Each takes twice the limit. The kernel's usual buffer would hold the whole upload.
    const PARTS: usize = 64;
    let options = server("s3://b", |head, socket| {
        let is_upload = head.starts_with("put");
        if !is_upload {
            begin(socket, 200, "", PARTS * PART);
        }
        for _ in 0..PARTS {
            sleep(LIMIT * 2 / PARTS as u32);
            let part = &mut vec![7; PART];
            if is_upload { socket.read_exact(part) } else { socket.get_mut().write_all(part) }.expect("it goes on");
        }
        if is_upload {
            begin(socket, 200, "", 0);
        }
    });
    let store = open(&Options { request_timeout: LIMIT, ..options }).expect("valid");
    let content = Bytes::from(vec![7; PARTS * PART]);
    let (written, read) = tokio::join!(store.put("k", content.clone()), store.get("k", None));
    assert_eq!((written, read.map(|read| read == content)), (Ok(()), Ok(true)));
    assert!(store.has_time_limit());
}

#[tokio::test]
async fn a_request_without_progress_ends() {
    let options = server("s3://b", |head, socket| {
        if head.contains("/begun ") {
            begin(socket, 200, "", 10);
        }
        sleep(LIMIT * 30);
    });
    let store = open(&Options { request_timeout: LIMIT / 4, ..options }).expect("valid");
    let large = Bytes::from(vec![0; 32 << 20]);
    let (written, read, begun) = tokio::join!(store.put("k", large), store.get("k", None), store.get("begun", None));
    for why in
        [text(written), text(read), text(begun), text(store.delete("k").await), text(store.list("f", None).await)]
    {
        assert!(why.contains("remote.request_timeout_ms"), "{why}");
    }
}

#[tokio::test]
async fn a_range_beyond_the_end_has_no_bytes() {
    for url in ["s3://b", "az://b"] {
        for (status, body) in [(416, error("InvalidRange")), (416, String::new()), (200, String::new())] {
            assert_eq!(answering(url, status, body).get("k", Some(5..9)).await, Ok(Bytes::new()), "{url} {status}");
        }
    }
}

#[tokio::test]
async fn only_a_missing_object_is_reported_as_missing() {
    for (url, body) in [("s3://b", error("NoSuchKey")), ("s3://b", String::new()), ("az://b", error("BlobNotFound"))] {
        assert_eq!(answering(url, 404, body).get("k", None).await, Err(StoreError::NotFound));
    }
    assert_eq!(answering("s3://b", 404, error("NoSuchKey")).delete("k").await, Ok(()));
    for (url, body, wanted) in [
        ("s3://b", error("NoSuchBucket"), "the bucket does not exist"),
        ("az://b", error("ContainerNotFound"), "the bucket does not exist"),
        ("s3://b", "404 page not found".into(), "page not found"),
    ] {
        let store = answering(url, 404, body);
        let mut all = vec![text(store.get("k", None).await), text(store.list("f", None).await)];
        if url == "s3://b" {
            all.push(text(store.delete("k").await));
        }
        assert!(all.iter().all(|why| why.contains(wanted)), "{all:?}");
    }
}

#[tokio::test]
async fn a_request_for_a_lower_rate_is_recognised() {
    for (status, body, is_busy) in [
        (503, error("SlowDown"), true),
        (503, String::new(), true),
        (429, String::new(), true),
        (500, error("InternalError"), false),
    ] {
        let why = answering("s3://b", status, body).get("k", None).await.expect_err("it is refused");
        assert_eq!(why.is_busy(), is_busy, "{why}");
    }
}

fn kind(why: &StoreError) -> Option<Refusal> {
    if let StoreError::Refused { kind, .. } = why { Some(*kind) } else { None }
}

#[tokio::test]
async fn a_lasting_refusal_has_a_kind() {
    for (status, code, wanted) in [
        (403, "SignatureDoesNotMatch", Some(Refusal::Denied)),
        (400, "ExpiredToken", Some(Refusal::Expired)),
        (404, "NoSuchBucket", Some(Refusal::NoBucket)),
        (301, "PermanentRedirect", Some(Refusal::Elsewhere)),
        (400, "AuthorizationHeaderMalformed", Some(Refusal::Elsewhere)),
        (501, "NotImplemented", Some(Refusal::NotImplemented)),
        (400, "InvalidRequest", Some(Refusal::Invalid)),
        (409, "BlobArchived", Some(Refusal::Invalid)),
        (409, "OperationAborted", None),
        (400, "RequestTimeout", None),
    ] {
        let why = answering("s3://b", status, error(code)).get("k", None).await.expect_err("it is refused");
        assert_eq!((kind(&why), why.is_lasting()), (wanted, wanted.is_some()), "{why}");
    }
}

#[tokio::test]
async fn a_refusal_inside_a_batch_of_azure_is_repeated_and_recognised() {
    for (statuses, wanted) in [
        (vec![503, 202], Ok(())),
        (vec![404], Ok(())),
        (vec![503; 3], Err(Some(Refusal::Busy))),
        (vec![403], Err(Some(Refusal::Denied))),
    ] {
        let left = Arc::new(std::sync::Mutex::new(statuses.clone()));
        let of_server = left.clone();
        let options = server("az://b", move |head, socket| {
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            socket.read_exact(&mut vec![0; length.expect("a length")]).expect("the batch");
            let status = of_server.lock().expect("no panic").remove(0);
            let part = format!("HTTP/1.1 {status} X\r\nx-ms-version: 1\r\n\r\n");
            let body = format!("--end\r\nContent-Type: application/http\r\nContent-ID: 0\r\n\r\n{part}\r\n--end--\r\n");
            begin(socket, 202, "Content-Type: multipart/mixed; boundary=end\r\n", body.len());
            socket.get_mut().write_all(body.as_bytes()).expect("sent");
        });
        let deleted = open(&options).expect("valid").delete("k").await;
        assert_eq!(deleted.clone().map_err(|why| kind(&why)), wanted, "{statuses:?}: {deleted:?}");
        assert!(left.lock().expect("no panic").is_empty(), "{statuses:?}");
    }
}

#[tokio::test]
async fn a_listing_ends_if_the_store_ignores_its_first_key() {
    let keys: Vec<_> = (0..1_500).map(|nth| format!("f/{nth:04}")).collect();
    let rest = "<Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
    let contents: Vec<_> = keys.iter().map(|key| format!("<Contents><Key>{key}</Key>{rest}</Contents>")).collect();
    let store = answering("s3://b", 200, format!("<ListBucketResult>{}</ListBucketResult>", contents.concat()));
    assert_eq!(store.list("f", None).await, Ok(Listing { keys: keys[..1_000].to_vec(), has_more: true }));
    assert_eq!(store.list("f", Some("f/0999")).await, Ok(Listing { keys: keys[1_000..].to_vec(), has_more: false }));
}

#[tokio::test]
async fn a_refusal_begins_with_its_reason() {
    let body = error("AccessDenied").replace("</Error>", "<CanonicalRequest>token</CanonicalRequest></Error>");
    let store = answering("s3://b", 403, body);
    for key in ["k".to_owned(), "k".repeat(400)] {
        let why = text(store.get(&key, None).await);
        assert!(why.starts_with("403 Forbidden: AccessDenied: Ask the owner.") && !why.contains("token"), "{why}");
    }
}

#[tokio::test]
async fn a_write_has_the_checksum_and_the_encryption_that_are_configured() {
    let (heads, received) = mpsc::channel();
    let options = server("s3://b", move |head, socket| {
        heads.send(head.to_owned()).expect("the test waits");
        socket.read_exact(&mut [0; 9]).expect("the content");
        begin(socket, 200, "", 0);
    });
    let head = async |more: BucketOptions| {
        open_with(&options, &more).expect("valid").put("k", "123456789".into()).await.expect("written");
        received.recv().expect("a request")
    };
    let plain = head(BucketOptions::default()).await;
    assert!(!plain.contains("checksum") && !plain.contains("encryption"), "{plain}");
    let some = |text: &str| Some(text.to_owned());
    let (checksum, encryption) = (some("sha256"), some("aws:kms"));
    let more =
        BucketOptions { checksum, encryption, kms_key: some("k1"), kms_bucket_key: Some(true), ..Default::default() };
    let both = head(more).await
        + &head(BucketOptions { checksum: some("crc64nvme"), encryption: some("AES256"), ..Default::default() }).await;
    for header in [
        "x-amz-checksum-sha256: FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=",
        "x-amz-checksum-crc64nvme: rosUhgp5mIg=",
        "x-amz-server-side-encryption: aws:kms",
        "x-amz-server-side-encryption: AES256",
        "x-amz-server-side-encryption-aws-kms-key-id: k1",
        "x-amz-server-side-encryption-bucket-key-enabled: true",
    ] {
        assert!(both.contains(&header.to_lowercase()), "{header} in {both}");
    }
}

#[tokio::test]
async fn a_bucket_with_versions_is_reported_once() {
    const OF_GARAGE: &str = "x-amz-version-id: 0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\r\n";
    for (more, warnings) in [("x-amz-version-id: 3\r\n", 1), (OF_GARAGE, 0), ("x-amz-version-id: null\r\n", 0), ("", 0)]
    {
        let log = tempfile::NamedTempFile::new().expect("a file");
        let to_file = tracing_subscriber::fmt().with_writer(log.reopen().expect("it exists")).finish();
        let _logs = tracing::subscriber::set_default(to_file);
        let store = open(&server("s3://b", move |_, socket| begin(socket, 200, more, 0))).expect("valid");
        for key in ["a", "b"] {
            store.put(key, Bytes::new()).await.expect("written");
        }
        assert_eq!(fs::read_to_string(&log).expect("text").matches("keeps versions").count(), warnings, "{more}");
    }
}

/// A proxy that answers each request itself, with its head.
fn echoing_proxy() -> BucketOptions {
    let echoing = server("", |head, socket| {
        begin(socket, 200, "", head.len());
        socket.get_mut().write_all(head.as_bytes()).expect("sent");
    });
    let url = echoing.endpoint.expect("it has one").replace("//", "//u:p@");
    BucketOptions { proxy: chronik_http::Proxy::new(Some(&url)).expect("valid"), ..Default::default() }
}

#[tokio::test]
async fn each_provider_is_reached_through_the_proxy() {
    let key = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
    let google = [("GOOGLE_SERVICE_ACCOUNT_KEY", key)];
    for (url, variables) in [("s3://b", &KEYS[..]), ("az://b", &KEYS[..]), ("gs://b", &google[..])] {
        let endpoint = server(url, |_, socket| begin(socket, 403, "", 0)).endpoint;
        let start = format!("get {}/b/key", endpoint.as_deref().expect("it has one"));
        let store = open_with(&Options { endpoint, ..options(url, variables) }, &echoing_proxy()).expect("valid");
        let head = store.get("key", None).await.expect("the proxy answers");
        let head = String::from_utf8_lossy(&head);
        assert!(head.starts_with(&start) && head.contains("proxy-authorization: basic dtpw"), "{url}: {head}");
    }
}

#[tokio::test]
async fn credentials_of_machines_and_containers_do_not_pass_the_proxy() {
    let mock = server("", |head, socket| {
        let keys =
            r#"{"AccessKeyId": "local", "SecretAccessKey": "s", "Token": "t", "Expiration": "2099-01-01T00:00:00Z"}"#;
        let body = if head.contains("/role ") { keys } else { "role" };
        begin(socket, 200, "", body.len());
        socket.get_mut().write_all(body.as_bytes()).expect("sent");
    });
    let (url, token) = (mock.endpoint.expect("it has one"), tempfile::NamedTempFile::new().expect("a file"));
    fs::write(token.path(), "token").expect("written");
    // `open` has no option for the address of the metadata service.
    let of_machine = object_store::aws::AmazonS3Builder::new()
        .with_bucket_name("b")
        .with_endpoint(&url)
        .with_metadata_endpoint(&url)
        .with_http_connector(crate::http::Http::new(mock.tls, echoing_proxy().proxy));
    let of_container = of_machine
        .clone()
        .with_config(AmazonS3ConfigKey::ContainerCredentialsFullUri, format!("{url}/role"))
        .with_config(AmazonS3ConfigKey::ContainerAuthorizationTokenFile, token.path().to_string_lossy());
    for builder in [of_machine, of_container] {
        let found = builder.build().expect("valid").get(&Path::from("key")).await.expect("it has credentials");
        let head = found.bytes().await.expect("the proxy answers");
        assert!(String::from_utf8_lossy(&head).contains("credential=local/"), "{head:?}");
    }
}

#[tokio::test]
async fn an_error_quotes_no_login_and_no_token() {
    let echo = "Basic dTpodW50ZXIy (u:hunter2) of-the-session%2F1";
    let variables = [KEYS[0], KEYS[1], ("AWS_SESSION_TOKEN", "of-the-session/1")];
    for (status, body, direct, proxied) in [
        (407, echo.to_owned(), "is not shown", "is not shown"),
        (403, error("Denied").replace("Ask", echo), "Denied (", "Denied ("),
        (403, error("Denied") + echo, "Denied: Ask the owner.", "Denied ("),
        (404, error("NoSuchKey"), "Err(NotFound)", "Err(NotFound)"),
        (404, String::new(), "Err(NotFound)", "Err(NotFound)"),
    ] {
        let Options { endpoint, .. } = server("", move |_, socket| {
            begin(socket, status, "", body.len());
            socket.get_mut().write_all(body.as_bytes()).expect("sent");
        });
        let url = endpoint.as_deref().expect("it has one").replace("//", "//u:hunter2@");
        let options = Options { endpoint, ..options("s3://b", &variables) };
        for (proxy, wanted) in [(None, direct), (Some(url.as_str()), proxied)] {
            let more = BucketOptions { proxy: chronik_http::Proxy::new(proxy).expect("valid"), ..Default::default() };
            let said = format!("{:?}", open_with(&options, &more).expect("valid").get("k", None).await);
            assert!(said.contains(wanted), "{said}");
            assert!(!["dTpo", "hunter2", "of-the-session"].iter().any(|it| said.contains(it)), "{said}");
        }
    }
}
