use crate::{Connector, Proxy};
use http::{Request, Uri};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

fn of_variables(all: &[(&str, &str)]) -> Result<Proxy, String> {
    Proxy::of_variables(|name| all.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
}

#[test]
fn variables_choose_the_proxy_by_scheme_and_host() {
    let route = |exceptions: &str, url: &'static str| {
        let all =
            [("HTTPS_PROXY", ""), ("https_proxy", "u:p@a:1"), ("HTTP_PROXY", "http://b/"), ("NO_PROXY", exceptions)];
        let proxy = of_variables(&all).expect("valid").of(&Uri::from_static(url));
        proxy.map(|it| it.uri().to_string()).unwrap_or_default()
    };
    let urls = ["https://x.test", "http://x.test", "https://x.own.test", "http://127.0.0.2"];
    assert_eq!(urls.map(|url| route("own.test, 127.0.0.0/8", url)), ["http://a:1/", "http://b/", "", ""]);
    assert_eq!(urls.map(|url| route("own.test, *", url)), [""; 4]);
    assert_eq!(urls.map(|url| route("x.test:443, own.test, 127.0.0.2:9000", url)), ["", "http://b/", "", "http://b/"]);
    let urls = ["http://127.0.0.2:9000", "http://[::1]:9000", "http://[::1]:9001", "http://[::2]:3"];
    assert_eq!(urls.map(|url| route("127.0.0.2:9000,[::1]:9000,::2:3", url)), ["", "", "http://b/", "http://b/"]);
    assert!(of_variables(&[]).is_err_and(|why| why.contains("neither")));
}

#[test]
fn a_wrong_proxy_is_refused_without_its_password() {
    for url in [
        "socks5://u:secret@a:1",
        "https://a:1",
        "http://u:secret@x@a:1",
        "http://u:secret/x@a",
        "http://a:99999",
        "http://",
    ] {
        assert!(Proxy::new(Some(url)).is_err_and(|why| !why.contains("secret")), "{url}");
        assert!(of_variables(&[("HTTPS_PROXY", url)]).is_err_and(|why| why.starts_with("HTTPS_PROXY")), "{url}");
    }
}

#[test]
fn a_request_in_a_tunnel_lacks_the_login_of_the_proxy() {
    let proxy = Proxy::new(Some("http://u:p@a:1")).expect("valid");
    for (url, expected) in [("http://x.test/", (true, 1)), ("https://x.test/", (false, 0))] {
        let mut request = Request::get(url).body(()).expect("valid");
        assert_eq!((proxy.prepare(&mut request), request.headers().len()), expected);
    }
}

#[tokio::test]
async fn tls_runs_through_a_tunnel_and_checks_the_name_of_the_server() {
    let key = rcgen::KeyPair::generate().expect("a key");
    let names = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let certificate = names.self_signed(&key).expect("signed").der().clone();
    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone()).expect("valid");
    let provider = Arc::new(chronik_tls::crypto_provider());
    let client = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
    let tls = Arc::new(client.expect("it has these versions").with_root_certificates(roots).with_no_client_auth());
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let server = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let server = server.expect("it has these versions").with_no_client_auth().with_single_cert(vec![certificate], key);
    let acceptor = TlsAcceptor::from(Arc::new(server.expect("valid")));
    // It is the proxy, and then the server.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let proxy = Proxy::new(Some(&format!("http://u:p%40@127.0.0.1:{port}"))).expect("valid");
    let connector = Connector { tls: Some(tls), proxy, timeout: Duration::from_secs(60), tune: |_| () };
    for (host, status, expected) in
        [("localhost", 200, "read 7"), ("127.0.0.1", 200, "certificate"), ("localhost", 407, "authorization required")]
    {
        let serving = async {
            let (mut socket, mut head) = (BufReader::new(listener.accept().await.expect("a client").0), String::new());
            while socket.read_line(&mut head).await.expect("text") > 2 {}
            socket.write_all(format!("HTTP/1.1 {status} X\r\n\r\n").as_bytes()).await.expect("sent");
            if let Ok(mut inner) = acceptor.accept(socket).await {
                inner.write_u8(7).await.expect("sent");
                inner.flush().await.expect("sent");
            }
            head
        };
        let asking = async {
            match connector.clone().connect(format!("https://{host}:{port}/").parse().expect("a URL")).await {
                Ok(stream) => format!("read {}", stream.into_inner().read_u8().await.expect("a byte")),
                Err(why) => why.to_string(),
            }
        };
        let (head, outcome) = tokio::join!(serving, asking);
        assert!(head.starts_with(&format!("CONNECT {host}:{port} ")) && head.contains(": Basic dTpwQA=="), "{head}");
        assert!(outcome.contains(expected) && !outcome.contains("p%40"), "{outcome}");
    }
}
