use std::io;

use lock_core::backend::{Address, Tls, TlsMode};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{Connector, Problem};

/// The first byte of a TLS record with an alert.
const ALERT: u8 = 21;

/// Probes a server to find out whether a connection failed because of TLS. Use it if a driver hides the cause.
///
/// `tls` is the connector of the failed connection. `greeting` is a harmless request that the server answers without
/// TLS. The caller must set a timeout, because a server may accept the handshake and then stay silent.
///
/// # Cancel safety
///
/// Dropping the future closes the connections.
pub async fn diagnose(server: &Address, tls: Option<&Connector>, greeting: &[u8]) -> Option<Problem> {
    let connect = async || TcpStream::connect((&*server.host, server.port)).await.ok();
    let Some(tls) = tls else {
        let mut any = Tls::default();
        any.mode = Some(TlsMode::Encrypt);
        let any = Connector::new(&any, &[]).await.ok()?;
        let has_tls = match any.connect(&server.host, connect().await?).await {
            Ok(_) => true,
            Err(error) => Problem::of(&error).is_some_and(|problem| problem != Problem::NoTls),
        };
        return has_tls.then_some(Problem::NeedsTls);
    };
    match tls.connect(&server.host, connect().await?).await {
        // The server may still refuse the client's certificate with an alert. Read without writing first, because a
        // write could fail before the alert is read.
        Ok(mut stream) => Problem::of(&stream.read_u8().await.err()?),
        Err(error) => match Problem::of(&error) {
            None => answers_plainly(connect().await?, greeting).await.ok()?.then_some(Problem::NoTls),
            problem => problem,
        },
    }
}

async fn answers_plainly(mut stream: TcpStream, greeting: &[u8]) -> io::Result<bool> {
    stream.write_all(greeting).await?;
    Ok(stream.read_u8().await? != ALERT)
}
