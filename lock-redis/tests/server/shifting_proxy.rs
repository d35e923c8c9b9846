//! A proxy that makes replies arrive for the wrong requests.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// Turns published messages into plain arrays, as Kvrocks sends them, and can repeat a reply.
pub(crate) struct ShiftingProxy {
    pub(crate) url: String,
    repeats: Arc<AtomicBool>,
}

impl ShiftingProxy {
    pub(crate) async fn to(port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let repeats = Arc::new(AtomicBool::new(false));
        let proxy =
            Self { url: format!("redis://{}", listener.local_addr().unwrap()), repeats: repeats.clone() };
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, port, repeats.clone()));
            }
        });
        proxy
    }

    /// Answers the next request with a copy of the previous reply, which shifts all later replies of that connection.
    pub(crate) fn repeat_a_reply(&self) {
        self.repeats.store(true, Relaxed);
    }
}

async fn forward(mut client: TcpStream, port: u16, repeats: Arc<AtomicBool>) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    let (mut request, mut reply, mut reply_length) = (vec![0; 65536], vec![0; 65536], 0);
    loop {
        tokio::select! {
            length = client.read(&mut request) => {
                let length @ 1.. = length? else { return Ok(()) };
                if repeats.swap(false, Relaxed) {
                    client.write_all(&reply[..reply_length]).await?;
                }
                server.write_all(&request[..length]).await?;
            }
            length = server.read(&mut reply) => {
                let length @ 1.. = length? else { return Ok(()) };
                reply_length = length;
                let text = String::from_utf8_lossy(&reply[..length]);
                client.write_all(text.replace(">3\r\n$7\r\nmessage", "*3\r\n$7\r\nmessage").as_bytes()).await?;
            }
        }
    }
}
