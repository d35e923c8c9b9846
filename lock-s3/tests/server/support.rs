use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
    time::Duration,
};

use lock_conformance::{Server, servers::Minio};
use lock_core::{
    Error, Name, Result,
    backend::{Attempt, Backend, Claim, Grant, Mutex, Owner, Url},
};
use lock_s3::{DRIVER, S3Backend, S3Options};

/// A lease that does not end during a test.
pub(crate) const LONG: Duration = Duration::from_secs(600);

pub(crate) async fn connect(url: &str) -> Result<S3Backend> {
    S3Backend::connect(S3Options::from_url(Url::parse(url)?)?.connect_timeout(LONG)).await
}

pub(crate) fn claim(name: &str, lease: Duration) -> Claim {
    Claim::new(Name::new(name).unwrap(), Owner::random().unwrap(), lease)
}

/// Returns the key of a lock below the prefix of `server.url`.
pub(crate) fn key(server: &Minio, name: &str) -> String {
    (DRIVER.key)(&Url::parse(&server.url(None)).unwrap(), &Name::new(name).unwrap()).unwrap()
}

/// Sends one request for the lock.
pub(crate) async fn try_acquire(backend: &S3Backend, claim: &Claim) -> Option<Grant> {
    match backend.acquire(claim).await.unwrap() {
        Attempt::Held(grant) => Some(grant),
        _ => None,
    }
}

#[track_caller]
pub(crate) fn assert_says(error: &Error, kind: lock_core::ErrorKind, words: &str) {
    assert!(
        error.kind() == kind && error.to_string().contains(words),
        "no {kind:?} with {words:?}: {error:?}"
    );
}

/// Returns an answer with this status, and an error body in the format of S3.
pub(crate) fn refusal(status: u16, code: &str) -> (u16, String) {
    let echo = "<CanonicalRequest>x-amz-security-token:s3cr3t</CanonicalRequest>";
    (status, format!("<Error><Code>{code}</Code><Message>no</Message>{echo}</Error>"))
}

/// Starts a server that answers each request with a status and a body. `answer` gets the request in lower case.
pub(crate) fn stub(answer: impl Fn(&str) -> (u16, String) + Send + Sync + 'static) -> String {
    stub_with_headers("Server: AmazonS3", answer)
}

/// Like [`stub`], but adds these header lines to each answer. Every object has the ETag `"1"`.
pub(crate) fn stub_with_headers(
    headers: &'static str,
    answer: impl Fn(&str) -> (u16, String) + Send + Sync + 'static,
) -> String {
    let address = serve(move |client| {
        let request = read_request(&mut BufReader::new(&client))?;
        send(&client, headers, answer(&request.to_lowercase()))
    });
    format!("s3://dummy-key:dummy-secret@locks?endpoint=http://{address}")
}

/// Returns a correct store's answer to a request of the probe, or `None` for any other request.
pub(crate) fn probed(request: &str) -> Option<(u16, String)> {
    let is_accepted = request.starts_with("get") || request.contains("\nif-match: \"1\"");
    let answer = if is_accepted { (200, "{}".into()) } else { refusal(412, "PreconditionFailed") };
    request.contains("/polylock-probe ").then_some(answer)
}

/// Forwards each request to a server, unless `rule` answers it. `rule` receives the request in lower case.
pub(crate) fn relay(
    server: SocketAddr,
    rule: impl Fn(&str) -> Option<(u16, String)> + Send + Sync + 'static,
) -> SocketAddr {
    serve(move |mut client| {
        let request = read_request(&mut BufReader::new(&client))?;
        if let Some(answer) = rule(&request.to_lowercase()) {
            return send(&client, "Server: relay", answer);
        }
        io::copy(&mut forward(server, &request)?, &mut client).map(drop)
    })
}

/// Forwards each request to a server, and lets `change` edit the text of the answer. `change` also gets the request.
pub(crate) fn editing_relay(
    server: SocketAddr,
    change: impl Fn(&str, String) -> String + Send + Sync + 'static,
) -> SocketAddr {
    serve(move |mut client| {
        let request = read_request(&mut BufReader::new(&client))?;
        client.write_all(change(&request, io::read_to_string(forward(server, &request)?)?).as_bytes())
    })
}

fn forward(server: SocketAddr, request: &str) -> io::Result<TcpStream> {
    let mut server = TcpStream::connect(server)?;
    server.write_all(request.replacen("\r\n", "\r\nconnection: close\r\n", 1).as_bytes())?;
    Ok(server)
}

fn send(mut client: &TcpStream, headers: &str, (status, body): (u16, String)) -> io::Result<()> {
    let head = "Connection: close\r\nETag: \"1\"\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT";
    write!(
        client,
        "HTTP/1.1 {status} X\r\n{head}\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Passes connections on to a server. Returns its own address, and the methods of all requests so far.
pub(crate) fn tap(server: SocketAddr) -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let methods = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&methods);
    let address = serve(move |client| {
        let mut server = TcpStream::connect(server)?;
        let (mut answers, mut back) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || io::copy(&mut answers, &mut back));
        let mut requests = BufReader::new(client);
        loop {
            let request = read_request(&mut requests)?;
            seen.lock().extend(request.split(' ').next().map(str::to_owned));
            server.write_all(request.as_bytes())?;
        }
    });
    (address, methods)
}

pub(crate) fn serve(handle: impl Fn(TcpStream) -> io::Result<()> + Send + Sync + 'static) -> SocketAddr {
    let (listener, handle) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(handle));
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let handle = Arc::clone(&handle);
            thread::spawn(move || handle(client));
        }
    });
    address
}

pub(crate) fn read_request(from: &mut impl BufRead) -> io::Result<String> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        if from.read_line(&mut request)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    from.take(length.unwrap_or(0)).read_to_string(&mut request)?;
    Ok(request)
}
