//! Finds a server's processes by their listening address, and reads their CPU time.

use std::{
    fs,
    net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket},
    time::Duration,
};

/// Returns the processes that listen at an address, if the host is this machine and we may inspect them.
pub(crate) fn listening(host: &str, port: u16) -> Vec<u32> {
    let is_local = |address: &SocketAddr| UdpSocket::bind((address.ip(), 0)).is_ok();
    let addresses: Vec<_> = (host, port).to_socket_addrs().into_iter().flatten().filter(is_local).collect();
    let sockets = inodes(&addresses);
    if sockets.is_empty() {
        return Vec::new();
    }
    process_ids().filter(|id| has_any(*id, &sockets)).collect()
}

/// Returns the IDs of this machine's processes, or none if `/proc` cannot be read.
fn process_ids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns the sockets that accept connections to any of these addresses, named as in the links of `/proc/ID/fd`.
fn inodes(addresses: &[SocketAddr]) -> Vec<String> {
    const LISTEN: &str = "0A";
    let listens = |line: &str| -> Option<String> {
        let mut fields = line.split_whitespace().skip(1);
        let local = parse_address(fields.next()?)?;
        let state = fields.nth(1)?;
        let inode = fields.nth(5)?;
        let matches = addresses.iter().any(|address| {
            local.port() == address.port() && (local.ip() == address.ip() || local.ip().is_unspecified())
        });
        (state == LISTEN && matches).then(|| format!("socket:[{inode}]"))
    };
    let tables =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|table| fs::read_to_string(table).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines().skip(1)).filter_map(listens).collect()
}

/// Parses an address such as `0100007F:1F90`. Linux prints the IP address as 32-bit words in the machine's byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(four) => IpAddr::from(four),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

fn has_any(process: u32, sockets: &[String]) -> bool {
    let Ok(descriptors) = fs::read_dir(format!("/proc/{process}/fd")) else { return false };
    descriptors.flatten().any(|descriptor| {
        let target = fs::read_link(descriptor.path()).unwrap_or_default();
        sockets.iter().any(|socket| target.as_os_str() == socket.as_str())
    })
}

/// Returns these processes and their children. PostgreSQL starts a child for each connection.
pub(crate) fn with_children(processes: &[u32]) -> Vec<u32> {
    let is_child = |id: &u32| {
        stat(*id)
            .and_then(|fields| fields.get(1).copied())
            .is_some_and(|parent| processes.contains(&(parent as u32)))
    };
    processes.iter().copied().chain(process_ids().filter(is_child)).collect()
}

/// Returns the CPU time of these processes and their children, or `None` if it is not available.
pub(crate) fn cpu_time(processes: &[u32]) -> Option<Duration> {
    // These four fields also include the CPU time of children that have exited.
    let of_one = |id: &u32| Some(stat(*id)?.get(11..15)?.iter().sum::<u64>());
    let ticks: u64 = with_children(processes).iter().filter_map(of_one).sum();
    let per_second = rustix::param::clock_ticks_per_second() as f64;
    (!processes.is_empty()).then(|| Duration::from_secs_f64(ticks as f64 / per_second))
}

/// Returns the fields of `/proc/ID/stat`, starting at the state. Non-numeric fields are 0.
fn stat(process: u32) -> Option<Vec<u64>> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let (_, fields) = stat.rsplit_once(')')?;
    Some(fields.split_whitespace().map(|field| field.parse().unwrap_or(0)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_found_by_the_port_it_listens_on() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert_eq!(listening("127.0.0.1", port), [std::process::id()]);
        assert!(listening("192.0.2.1", port).is_empty());
        drop(listener);
        assert!(!listening("127.0.0.1", port).contains(&std::process::id()));
    }

    #[test]
    fn a_listener_at_another_address_is_found_only_if_that_is_the_wildcard() {
        for (address, is_found) in [("127.0.0.2:0", false), ("0.0.0.0:0", true)] {
            let listener = std::net::TcpListener::bind(address).unwrap();
            let found = listening("127.0.0.3", listener.local_addr().unwrap().port());
            assert_eq!(found.contains(&std::process::id()), is_found, "{address}");
        }
    }

    #[test]
    fn cpu_time_grows_with_work() {
        let own = [std::process::id()];
        let before = cpu_time(&own).unwrap();
        while cpu_time(&own).unwrap() - before < Duration::from_millis(30) {
            std::hint::black_box((0..10_000_u64).sum::<u64>());
        }
        assert_eq!(cpu_time(&[]), None);
    }
}
