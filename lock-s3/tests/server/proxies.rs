//! The proxies that environment variables name.

use std::{
    env,
    io::{self, BufReader, Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    process::Command,
    thread,
};

use lock_conformance::{
    Server,
    servers::{Certificates, Minio},
};

use crate::support::{connect, read_request, relay, serve};

/// The environment variable that passes the URL to a child process in which the test runs again.
const URL: &str = "POLYLOCK_TEST_PROXIED_URL";

fn forward(mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(server)?;
    let (mut answers, mut back) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut answers, &mut back).and_then(|_| back.shutdown(Shutdown::Both)));
    io::copy(&mut client, &mut server).map(drop)
}

#[tokio::test]
async fn each_kind_of_proxy_is_used() {
    if let Ok(url) = env::var(URL) {
        return drop(connect(&url).await.unwrap());
    }
    let files = Certificates::with_authority_p256().unwrap();
    let (plain, secure) = (Minio::start().unwrap(), Minio::start_with_tls(&files).unwrap());
    // The endpoint closes every connection, so the client can reach a store only through a proxy.
    let (endpoint, store) = (serve(|_| Ok(())), secure.wire().unwrap());
    let is_logged_in = |request: &str| request.contains("proxy-authorization: basic bwu6c2vjcmv0");
    let http = relay(plain.wire().unwrap(), move |request| {
        let is_valid = is_logged_in(request) && request.contains(&format!(" http://{endpoint}/"));
        (!is_valid).then(|| (407, String::new()))
    });
    let tunnel = serve(move |mut client| {
        let request = read_request(&mut BufReader::new(&client))?.to_lowercase();
        assert!(is_logged_in(&request) && request.starts_with(&format!("connect {endpoint} ")), "{request}");
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        forward(client, store)
    });
    let socks = serve(move |mut client| {
        for (length, answer) in [(3, &[5, 0][..]), (10, &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0])] {
            client.read_exact(&mut vec![0; length])?;
            client.write_all(answer)?;
        }
        forward(client, store)
    });
    let with_tls = format!("{}&ca={}", secure.url(Some(endpoint)), files.file("ca.pem"));
    for (url, variable, proxy, exempt) in [
        (&plain.url(Some(endpoint)), "HTTP_PROXY", format!("http://me:secret@{http}"), ""),
        (&with_tls, "HTTPS_PROXY", format!("http://me:secret@{tunnel}"), ""),
        (&with_tls, "HTTPS_PROXY", format!("socks5h://{socks}"), ""),
        (&plain.url(None), "HTTP_PROXY", format!("http://{endpoint}"), "127.0.0.1"),
    ] {
        let mut child = Command::new(env::current_exe().unwrap());
        child.args(["--exact", "proxies::each_kind_of_proxy_is_used"]).env_clear();
        let output = child.env(URL, url).env(variable, &proxy).env("NO_PROXY", exempt).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed;"), "{proxy}: {output:?}");
    }
}
