//! Elects a leader among three replicas of a web service. The leader does the background work, and every replica
//! reports the leader's address at `/leader`.
//!
//! ```text
//! cargo run --example leader                                        # three replicas in one process
//! cargo run --example leader --features redis -- redis://127.0.0.1
//! ```

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

use std::{error::Error, io, time::Duration};

use axum::{Router, extract::State, routing::get};
use polylock::{FencingToken, Options, recipes::Election};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args().nth(1).unwrap_or_else(|| {
        eprintln!("No URL was given, so the locks exclude only tasks of this process.");
        "memory:replicas".into()
    });
    let mut replicas = Vec::new();
    for _ in 0..3 {
        replicas.push(Replica::start(&url).await?);
    }

    // Find the leader and stop it, until only one replica is left.
    while replicas.len() > 1 {
        let leader = loop {
            let answer = ask(&replicas[0].address).await?;
            if replicas.iter().any(|replica| replica.address == answer) {
                break answer;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        };
        println!("{leader} leads {} replicas; stopping it", replicas.len());
        replicas.retain(|replica| replica.address != leader);
    }
    println!("{} is left", replicas[0].address);
    Ok(())
}

/// A replica of the service. Dropping it stops it.
struct Replica {
    address: String,
    tasks: [tokio::task::JoinHandle<()>; 2],
}

impl Replica {
    async fn start(url: &str) -> Result<Self, Box<dyn Error>> {
        let options = Options::default().with_ttl(Duration::from_secs(10));
        let election = Election::new(polylock::connect_lazy_with(url, options)?.lock("scheduler")?);
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let routes = Router::new().route("/leader", get(leader)).with_state(election.clone());
        let serve = tokio::spawn(async move {
            if let Err(error) = axum::serve(listener, routes).await {
                println!("the server has failed: {error}");
            }
        });
        let own_address = address.clone();
        let lead = tokio::spawn(async move {
            // A real service would pass its shutdown signal instead.
            let shutdown = std::future::pending::<()>();
            let led = election
                .run(&own_address, shutdown, async |term| background_work(term.fencing_token()).await);
            if let Err(error) = led.await {
                println!("{own_address} cannot lead: {error}");
            }
        });
        Ok(Self { address, tasks: [serve, lead] })
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.tasks.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

async fn background_work(token: FencingToken) -> io::Result<()> {
    println!("working with fencing token {token}");
    std::future::pending().await
}

async fn leader(State(election): State<Election>) -> Result<String, String> {
    match election.leader().await {
        Ok(leader) => Ok(leader.map_or_else(|| "nobody".into(), |leader| leader.address)),
        Err(error) => Err(error.to_string()),
    }
}

/// Sends a minimal `GET /leader` request, and returns the body of the response.
async fn ask(address: &str) -> Result<String, Box<dyn Error>> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let mut stream = tokio::net::TcpStream::connect(address).await?;
    let request = format!("GET /leader HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer.rsplit("\r\n\r\n").next().unwrap_or_default().into())
}
