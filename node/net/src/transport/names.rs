//! Host names. Each dial asks the system's resolver, so that a node follows changes of resolv.conf(5), hosts(5) and
//! nsswitch.conf(5) as every other program does.

use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::process::{Command, Stdio};

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use tokio::sync::{Semaphore, oneshot};

/// Bounds the threads that wait for name servers.
static LOOK_UPS: Semaphore = Semaphore::const_new(32);

/// Maximum number of addresses of one name that are dialled.
const ADDRESSES_MAX: usize = 16;

/// Exit code of getent(1) for an unknown name.
const NOT_FOUND: i32 = 2;

/// Returns the addresses for which this one stands, the best first. There is at least one.
pub(crate) async fn resolve(address: Multiaddr) -> io::Result<Vec<Multiaddr>> {
    let (name, is_wanted): (String, fn(&IpAddr) -> bool) = match address.iter().next() {
        Some(Protocol::Dns(name)) => (name.into(), |_| true),
        Some(Protocol::Dns4(name)) => (name.into(), IpAddr::is_ipv4),
        Some(Protocol::Dns6(name)) => (name.into(), IpAddr::is_ipv6),
        _ => return Ok(vec![address.clone()]),
    };
    let mut found = Vec::new();
    for ip in look_up(name).await?.into_iter().filter(is_wanted) {
        let resolved = Multiaddr::from_iter([ip.into()].into_iter().chain(address.iter().skip(1)));
        if found.len() < ADDRESSES_MAX && !found.contains(&resolved) {
            found.push(resolved);
        }
    }
    if found.is_empty() { Err(unknown()) } else { Ok(found) }
}

fn unknown() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the name has no such address")
}

/// Asks on a thread of its own: a look-up cannot be cancelled, and the runtime would wait for it when the node ends.
pub async fn look_up(name: String) -> io::Result<Vec<IpAddr>> {
    let permit = LOOK_UPS.acquire().await.map_err(io::Error::other)?;
    let (sender, answer) = oneshot::channel();
    std::thread::Builder::new().name("mesh-names".to_owned()).spawn(move || {
        // A static program would load the system's modules of NSS into another version of glibc.
        let answer = cfg!(target_feature = "crt-static").then(|| ask_getent(&name)).flatten();
        let _ = sender.send(answer.unwrap_or_else(|| ask_libc(&name)));
        drop(permit);
    })?;
    answer.await.map_err(io::Error::other)?
}

/// Restricts look-ups to the sources that are part of glibc since 2.34, whatever nsswitch.conf(5) names.
#[cfg(target_env = "gnu")]
#[allow(unsafe_code)] // no crate offers this call
fn forbid_modules() {
    use std::ffi::{c_char, c_int};
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
    }
    static DONE: std::sync::Once = std::sync::Once::new();
    // SAFETY: both strings are constants, and no look-up runs before the call has returned.
    DONE.call_once(|| {
        _ = unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) }
    });
}

#[allow(clippy::disallowed_methods)] // loads no module into a static program
fn ask_libc(name: &str) -> io::Result<Vec<IpAddr>> {
    #[cfg(target_env = "gnu")]
    if cfg!(target_feature = "crt-static") {
        forbid_modules();
    }
    Ok((name, 0).to_socket_addrs()?.map(|address| address.ip()).collect())
}

/// Returns `None` if this system has no getent(1) that can answer.
fn ask_getent(name: &str) -> Option<io::Result<Vec<IpAddr>>> {
    // Other members choose the name, which must not become an option.
    if name.starts_with('-') {
        return Some(Err(unknown()));
    }
    let mut command = Command::new("getent");
    let output = command.args(["ahosts", name]).stdin(Stdio::null()).output().ok()?;
    if output.status.code() == Some(NOT_FOUND) {
        return Some(Err(unknown()));
    }
    let lines = String::from_utf8_lossy(&output.stdout);
    let found = lines.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok());
    output.status.success().then(|| Ok(found.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_is_replaced_by_each_of_its_addresses_once() {
        let plain: Multiaddr = "/ip4/127.0.0.1/tcp/7".parse().unwrap();
        for address in ["/dns4/localhost/tcp/7", "/dns/127.0.0.1/tcp/7", "/ip4/127.0.0.1/tcp/7"] {
            let found = resolve(address.parse().unwrap()).await.unwrap();
            assert_eq!(found, std::slice::from_ref(&plain));
        }
        let error = resolve("/dns6/127.0.0.1/tcp/7".parse().unwrap()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn getent_answers_for_a_static_program() {
        if mesh_tests::skip::has_program("getent") {
            let found = ask_getent("localhost").unwrap().unwrap();
            assert!(!found.is_empty() && found.iter().all(IpAddr::is_loopback), "{found:?}");
            assert!(ask_getent("--help").unwrap().is_err());
        }
    }
}
