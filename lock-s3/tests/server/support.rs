use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
    time::Duration,
};

use lock_core::{
    Error, Name, Result,
    backend::{Attempt, Backend, Claim, Grant, Mutex, Owner, Url},
};
use lock_s3::{S3Backend, S3Options};

/// A lease that does not end during a test.
pub(crate) const LONG: Duration = Duration::from_secs(600);

pub(crate) async fn connect(url: &str) -> Result<S3Backend> {
    S3Backend::connect(S3Options::from_url(Url::parse(url)?)?.connect_timeout(LONG)).await
}

pub(crate) fn claim(name: &str, lease: Duration) -> Claim {
    Claim::new(Name::new(name).unwrap(), Owner::random().unwrap(), lease)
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

/// Starts a server that answers each request with a status and a body. `answer` gets its head in lower case.
pub(crate) fn stub(answer: impl Fn(&str) -> (u16, String) + Send + Sync + 'static) -> String {
    let address = serve(move |mut client| {
        let request = read_request(&mut BufReader::new(&client))?;
        let (status, body) = answer(&request.to_lowercase());
        let head = "Connection: close\r\nETag: \"1\"\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT";
        write!(client, "HTTP/1.1 {status} X\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    });
    format!("s3://dummy-key:dummy-secret@locks?endpoint=http://{address}")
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

fn serve(handle: impl Fn(TcpStream) -> io::Result<()> + Send + Sync + 'static) -> SocketAddr {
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

fn read_request(from: &mut impl BufRead) -> io::Result<String> {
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
