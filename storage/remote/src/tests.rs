mod responses;

use super::credentials::{AWS, AZURE, GOOGLE};
use super::*;
use chronik_base::crc32c::crc32c;
use chronik_base::remote::store::ALIGNMENT;
use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::AzureConfigKey;
use object_store::gcp::GoogleConfigKey;
use std::fs;
use std::time::SystemTime;

fn options(url: &str, variables: &[(&str, &str)]) -> Options {
    let tls = rustls::ClientConfig::builder_with_provider(chronik_tls::crypto_provider().into())
        .with_safe_default_protocol_versions()
        .expect("it has these versions")
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    Options {
        url: url.into(),
        region: None,
        account: Some("account".into()),
        endpoint: None,
        credentials: Credentials::Environment(
            variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        ),
        tls: Arc::new(tls),
        request_timeout: Duration::from_secs(600),
        cache: None,
        prepare_thread: || (),
    }
}

#[tokio::test]
async fn a_directory_keeps_the_contract_and_is_never_created() {
    let home = tempfile::tempdir().expect("a directory");
    let root = home.path().join("my store");
    let store = open(&options(&format!("file://{}", root.display()), &[])).expect("it opens without the directory");
    let put = async |key| store.put(key, "abcdef".into()).await;
    assert!(put("a/1").await.is_err() && store.list("a", None).await.is_err());
    assert!(matches!(store.get("a/1", None).await, Err(StoreError::Failed(why)) if why.contains("mount")));
    fs::create_dir(&root).expect("created");
    for key in ["a/2/x", "ab/1", "a/3", "a/1"] {
        put(key).await.expect("written");
    }
    assert_eq!(
        (store.get("a/1", Some(2..5)).await, store.get("a/4", None).await),
        (Ok("cde".into()), Err(StoreError::NotFound))
    );
    assert_eq!(
        store.get("a/1", Some(4..9)).await,
        Ok("ef".into()),
        "the caller finds a truncated object by its checksum"
    );
    for (name, time) in [("a/old#1", SystemTime::UNIX_EPOCH), ("a/new#1", SystemTime::now())] {
        fs::File::create(root.join(name)).and_then(|file| file.set_modified(time)).expect("an unfinished write");
    }
    assert_eq!(store.list("a", Some("a/1")).await.expect("listed").keys, ["a/2/x", "a/3"]);
    assert_eq!(["a/old#1", "a/new#1"].map(|name| root.join(name).exists()), [false, true]);
    assert_eq!((store.delete("ab/1").await, store.delete("ab/1").await), (Ok(()), Ok(())));
    assert_eq!((store.list("ab", None).await, root.join("ab").exists()), (Ok(Listing::default()), false));
}

#[tokio::test]
async fn a_directory_takes_content_of_any_alignment_beside_an_unfinished_write() {
    let home = tempfile::tempdir().expect("a directory");
    let store = open(&options(&format!("file://{}", home.path().display()), &[])).expect("valid");
    let all: Bytes = (0..5_000_000_u32).map(|number| (number % 251) as u8).collect();
    let aligned = all.as_ptr().align_offset(ALIGNMENT);
    fs::write(home.path().join("key#1"), "other").expect("written");
    for (skipped, bytes) in [(0, 4_500_000), (1, 4_500_000), (0, ALIGNMENT), (0, ALIGNMENT - 1), (0, 0)] {
        let content = all.slice(aligned + skipped..).slice(..bytes);
        store.put("key", content.clone()).await.expect("written");
        assert!(store.get("key", None).await == Ok(content), "{bytes} bytes after {skipped}");
    }
    assert_eq!(fs::read(home.path().join("key#1")).expect("it stays"), b"other");
}

#[test]
fn a_caller_needs_no_tokio_runtime() {
    use futures_util::FutureExt;
    let home = tempfile::tempdir().expect("a directory");
    let store = open(&options(&format!("file://{}", home.path().display()), &[])).expect("valid");
    let mut read = async { store.put("key", "abc".into()).await.and(store.get("key", None).await) }.boxed();
    let polls = std::iter::repeat_with(|| (&mut read).now_or_never()).inspect(|_| std::thread::yield_now());
    assert_eq!(polls.flatten().next(), Some(Ok("abc".into())));
}

#[test]
fn incomplete_credentials_are_refused_before_any_request() {
    let halves = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", ""), ("AZURE_CLIENT_ID", "id")];
    for (url, wanted) in
        [("s3://b", "AWS_SECRET_ACCESS_KEY"), ("gs://b", "GOOGLE_"), ("az://b", "AZURE_STORAGE_ACCOUNT_KEY")]
    {
        let why = open(&options(url, &halves)).err().expect("refused").to_string();
        assert!(why.starts_with("remote.credentials ") && why.contains(wanted), "{why}");
    }
    for endpoint in ["localhost:9000", "http://user:secret@localhost", "http://a b"] {
        let why = open(&Options { endpoint: Some(endpoint.into()), ..options("s3://b", &[]) }).err().expect("refused");
        assert!(why.key == "remote.endpoint" && !why.why.contains("secret"), "{why}");
    }
}

#[test]
fn the_library_knows_all_variables() {
    let names = |methods: &'static [credentials::Method]| {
        methods.iter().flat_map(|(required, optional)| required.iter().chain(*optional)).map(|name| name.to_lowercase())
    };
    assert!(names(AWS).all(|name| name.parse::<AmazonS3ConfigKey>().is_ok()));
    assert!(names(GOOGLE).all(|name| name.parse::<GoogleConfigKey>().is_ok()));
    assert!(names(AZURE).all(|name| name.parse::<AzureConfigKey>().is_ok()));
}

#[test]
fn files_of_credentials_are_read_as_people_write_them() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let read = |text: &str| {
        fs::write(&file, text).expect("written");
        let settings = Credentials::File(file.path().into()).settings(AWS).map_err(|why| why.why);
        settings.map(|settings| settings.into_iter().map(|(_, value)| value).collect::<Vec<_>>().join(" "))
    };
    let profile = "[default]\r\naws_access_key_id = id\r\naws_secret_access_key = s3cret==\r\n";
    let script =
        "\u{feff}# keys\nexport AWS_SECRET_ACCESS_KEY='s3cret=='\nAWS_ENDPOINT=other\nAWS_ACCESS_KEY_ID=\"id\"";
    assert_eq!([read(profile), read(script)], [Ok("id s3cret==".into()), Ok("id s3cret==".into())]);
    for wrong in [&profile.repeat(2), "s3cret", ""] {
        assert!(read(wrong).is_err_and(|why| !why.contains("s3cret")), "{wrong}");
    }
}

#[test]
fn the_cache_keeps_repeated_chunks_within_its_size_and_serves_no_damage() {
    const CHUNK: usize = 100 << 10;
    // Another file system may be too full for a cache.
    let home = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory");
    let path = home.path().join("cache");
    let cache = Cache::new(path.clone(), 250 << 10).expect("it has a size");
    let chunk = |id: u8| Bytes::from(vec![id; CHUNK]);
    let download = |id: u8| cache.writer(id.into(), chunk(id)).map(|write| write()).is_some();
    let has = |id: u8| cache.reader(id.into(), crc32c(&chunk(id))).and_then(|read| read()).is_some();
    assert!([1, 2, 3].map(download) == [false; 3] && !path.exists());
    assert_eq!(([1, 2, 3].map(download), [1, 2, 3].map(has)), ([true; 3], [false, true, true]));
    let mut content = fs::read(&path).expect("the file");
    assert_eq!(content.len(), 2 * CHUNK);
    content[7] ^= 1;
    fs::write(&path, content).expect("damaged");
    assert_eq!([2, 3].map(has), [true, false]);
    assert!(Cache::new(path.clone(), 0).is_none() && !path.exists());
}

/// These need a name service or the machine's metadata service, so no request is made.
#[test]
fn the_address_of_a_bucket_and_the_identity_reach_the_library() {
    let address = buckets::of_bucket("https://s3.example.com:9000", "b").expect("a host name");
    assert_eq!(address, "https://b.s3.example.com:9000");
    assert!(["http://127.0.0.1:9000", "http://[::1]"].iter().all(|it| buckets::of_bucket(it, "b").is_err()));
    let [(name, value)] = &BucketOptions { virtual_hosted: true, ..Default::default() }.settings()[..] else {
        panic!()
    };
    assert_eq!((name.parse().ok(), &**value), (Some(AmazonS3ConfigKey::VirtualHostedStyleRequest), "true"));
    for (identity, key) in [("0a-1b", AzureConfigKey::ClientId), ("/subscriptions/x", AzureConfigKey::MsiResourceId)] {
        let settings = BucketOptions { identity: Some(identity.into()), ..Default::default() }.settings();
        let [(name, value)] = &settings[..] else { panic!("{settings:?}") };
        assert_eq!((name.parse().ok(), &**value), (Some(key), identity));
    }
}
