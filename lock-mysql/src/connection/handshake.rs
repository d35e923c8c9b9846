//! Adds TLS to the login of a driver that sends plain text to the relay.
//!
//! MySQL starts TLS in the middle of the login, so the relay has to read and rewrite the login packets.

use std::io;

use lock_sql::{Handshake, TlsStream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The capability `CLIENT_SSL`, in the second byte of the capabilities.
const SSL: u8 = 0x08;

/// The length of the packet that requests TLS. That packet is the start of the login packet, up to the user name.
const SSL_REQUEST: usize = 32;

const OK: u8 = 0x00;
const ERROR: u8 = 0xff;

/// Forwards the driver's login to the server over TLS. Returns `None` if the server does not offer TLS.
pub(crate) async fn start_tls(handshake: Handshake<'_>) -> io::Result<Option<TlsStream>> {
    let Handshake { driver, mut server, host, connector, password } = handshake;
    let (_, greeting) = read(&mut server).await?;
    // If the server sends an error instead of a greeting, forward it, so that the driver reports it.
    if greeting.first() != Some(&ERROR) && !offers_tls(&greeting) {
        return Ok(None);
    }
    write(driver, 0, &greeting).await?;
    let (_, mut login) = read(driver).await?;
    if login.len() < SSL_REQUEST {
        return Err(io::ErrorKind::InvalidData.into());
    }
    login[1] |= SSL;
    write(&mut server, 1, &login[..SSL_REQUEST]).await?;
    let mut server = connector.connect(host, server).await?;
    write(&mut server, 2, &login).await?;
    loop {
        let (number, packet) = read(&mut server).await?;
        let sends_token = packet.starts_with(b"\xfemysql_clear_password\0") && connector.verifies_host();
        // `caching_sha2_password` and `sha256_password` ask for the plain password too. Answer here, because the driver
        // does not know that the connection is encrypted, and would request an RSA key or log a warning.
        if sends_token || packet == [1, 4] || packet.starts_with(b"\xfesha256_password\0") {
            write(&mut server, number.wrapping_add(1), &[password.as_bytes(), &[0]].concat()).await?;
            continue;
        }
        write(driver, number, &packet).await?;
        match packet[..] {
            [OK | ERROR, ..] => return Ok(Some(server)),
            // `caching_sha2_password` has accepted the hash.
            [1, 3] => {}
            _ => write(&mut server, number.wrapping_add(1), &read(driver).await?.1).await?,
        }
    }
}

/// Returns `true` if the greeting offers TLS. The capability flags come 13 bytes after the zero that ends the server's
/// version string.
fn offers_tls(greeting: &[u8]) -> bool {
    let end = greeting.iter().position(|byte| *byte == 0);
    end.and_then(|end| greeting.get(end + 15)).is_some_and(|capabilities| capabilities & SSL != 0)
}

/// Returns the sequence number and the contents of a packet.
async fn read(stream: &mut (impl AsyncRead + Send + Unpin + ?Sized)) -> io::Result<(u8, Vec<u8>)> {
    let mut header = [0; 4];
    stream.read_exact(&mut header).await?;
    let [low, middle, high, number] = header;
    let mut packet = vec![0; u32::from_le_bytes([low, middle, high, 0]) as usize];
    stream.read_exact(&mut packet).await?;
    Ok((number, packet))
}

async fn write(
    stream: &mut (impl AsyncWrite + Send + Unpin + ?Sized),
    number: u8,
    packet: &[u8],
) -> io::Result<()> {
    stream.write_all(&[&packet.len().to_le_bytes()[..3], &[number], packet].concat()).await?;
    stream.flush().await
}
