//! Listening sockets. Each core has its own socket on the same address (`SO_REUSEPORT`), so each core accepts
//! connections without a hand-off.
//!
//! As in Java, `0.0.0.0` and `::` mean all addresses of IPv4 and IPv6.

use mio::event::Source;
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr};

/// Accept backlog if the configuration does not set one: as many as the kernel allows (`net.core.somaxconn`). A client
/// that finds no place waits for a second before it tries again.
const BACKLOG: i32 = 65_535;

/// Binds `address` and listens on it. With `shared`, other sockets that are also `shared` may bind the same
/// address. A negative `backlog` selects the default.
pub fn listen(address: SocketAddr, shared: bool, backlog: i32) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return bind(address, shared, backlog);
    }

    let all = |ip: IpAddr| bind(SocketAddr::new(ip, address.port()), shared, backlog);
    match all(Ipv6Addr::UNSPECIFIED.into()) {
        Err(error) if is_foreign(&error) => all(Ipv4Addr::UNSPECIFIED.into()),
        both => both,
    }
}

fn bind(address: SocketAddr, shared: bool, backlog: i32) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        socket.set_only_v6(false)?;
    }
    // A restarted server must get its port back while old connections are still in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shared)?;
    socket.set_nonblocking(true)?;

    socket.bind(&address.into())?;
    socket.listen(if backlog < 0 { BACKLOG } else { backlog })?;
    Ok(TcpListener::from_std(socket.into()))
}

/// Returns true if this machine does not have the address, or not its family.
fn is_foreign(error: &io::Error) -> bool {
    error.kind() == ErrorKind::AddrNotAvailable || error.raw_os_error() == Some(libc::EAFNOSUPPORT)
}

/// Listens on several addresses, such as all that a name has.
#[derive(Debug)]
pub struct Listener(Vec<TcpListener>);

impl Drop for Listener {
    /// Frees the port at once. Closing the sockets would not while a child process shares them, between `fork` and
    /// `exec`.
    fn drop(&mut self) {
        for socket in &self.0 {
            let _ = SockRef::from(socket).shutdown(Shutdown::Both);
        }
    }
}

impl Listener {
    /// Listens on those of the `addresses` that this machine has. Those with port 0 all get the same free port. For the
    /// other parameters see [`listen`].
    pub fn new(addresses: &[SocketAddr], shared: bool, backlog: i32) -> io::Result<Listener> {
        let mut sockets = Vec::new();
        let mut bound_port = 0;
        let mut missing = ErrorKind::AddrNotAvailable.into();
        for (index, address) in addresses.iter().enumerate() {
            if addresses[..index].contains(address) {
                continue;
            }

            let port = if address.port() == 0 { bound_port } else { address.port() };
            match listen(SocketAddr::new(address.ip(), port), shared, backlog) {
                Ok(socket) => {
                    bound_port = socket.local_addr()?.port();
                    sockets.push(socket);
                }
                Err(error) if is_foreign(&error) && addresses.len() > 1 => missing = error,
                Err(error) => return Err(error),
            }
        }

        if sockets.is_empty() { Err(missing) } else { Ok(Listener(sockets)) }
    }

    /// The first address. All addresses are `0.0.0.0`.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        let address = self.0[0].local_addr()?;
        let ip = if address.ip().is_unspecified() { Ipv4Addr::UNSPECIFIED.into() } else { address.ip() };
        Ok(SocketAddr::new(ip, address.port()))
    }

    /// Accepts a connection, as [`accept`] does.
    pub fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let mut accepted = Err(ErrorKind::WouldBlock.into());
        for socket in &self.0 {
            accepted = accept(socket);
            if !matches!(&accepted, Err(error) if error.kind() == ErrorKind::WouldBlock) {
                break;
            }
        }
        accepted
    }
}

impl Source for Listener {
    fn register(&mut self, registry: &Registry, token: Token, interests: Interest) -> io::Result<()> {
        for socket in &mut self.0 {
            socket.register(registry, token, interests)?;
        }
        Ok(())
    }

    fn reregister(&mut self, registry: &Registry, token: Token, interests: Interest) -> io::Result<()> {
        for socket in &mut self.0 {
            socket.reregister(registry, token, interests)?;
        }
        Ok(())
    }

    fn deregister(&mut self, registry: &Registry) -> io::Result<()> {
        for socket in &mut self.0 {
            socket.deregister(registry)?;
        }
        Ok(())
    }
}

/// Accepts a connection. The address of an IPv4 client is an IPv4 address, also if the listener is an IPv6 one.
pub fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, remote) = listener.accept()?;
    Ok((stream, SocketAddr::new(remote.ip().to_canonical(), remote.port())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shared_sockets_share_an_address() {
        let any = "127.0.0.1:0".parse().unwrap();
        let first = listen(any, true, -1).unwrap();
        let address = first.local_addr().unwrap();
        let second = listen(address, true, -1).unwrap();
        assert_eq!(second.local_addr().unwrap(), address);
        assert_eq!(listen(address, false, -1).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    /// Regression: from the 1,025th on, clients that came back at once waited for a second.
    #[test]
    fn a_crowd_finds_places_until_it_is_accepted() {
        let listener = listen("127.0.0.1:0".parse().unwrap(), true, -1).unwrap();
        let address = listener.local_addr().unwrap();
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let crowd = allowed.trim().parse::<usize>().unwrap().min(1500);
        for nth in 0..crowd {
            // It keeps its place although it has gone.
            let came = std::net::TcpStream::connect_timeout(&address, std::time::Duration::from_millis(900));
            assert!(came.is_ok(), "client {nth}: {came:?}");
        }
        assert!((0..crowd).all(|_| accept(&listener).is_ok()));
    }

    fn reaches(address: &str, port: u16) -> bool {
        std::net::TcpStream::connect((address, port)).is_ok()
    }

    #[test]
    fn all_addresses_are_those_of_both_families() {
        let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
        for any in ["0.0.0.0:0", "[::]:0"] {
            let listener = Listener::new(&[any.parse().unwrap()], false, -1).unwrap();
            let address = listener.local_addr().unwrap();
            assert_eq!(address.ip(), Ipv4Addr::UNSPECIFIED);
            assert!(reaches("127.0.0.1", address.port()), "{any}");
            assert!(reaches("::1", address.port()) == has_ipv6, "{any}");
            assert!(listener.accept().unwrap().1.is_ipv4());
        }
    }

    #[test]
    fn a_name_with_several_addresses_is_served_on_those_that_are_here() {
        // The last one is set aside for documentation, so no machine has it.
        let all = ["127.0.0.1:0", "127.0.0.2:0", "127.0.0.1:0", "192.0.2.1:0"].map(|address| address.parse().unwrap());
        let listener = Listener::new(&all, false, -1).unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(reaches("127.0.0.1", port));
        assert!(reaches("127.0.0.2", port));
        assert!(listener.accept().is_ok());
        assert!(listener.accept().is_ok());
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
        assert_eq!(Listener::new(&all[3..], false, -1).unwrap_err().kind(), ErrorKind::AddrNotAvailable);
        assert_eq!(Listener::new(&[], false, -1).unwrap_err().kind(), ErrorKind::AddrNotAvailable);
    }

    #[test]
    fn a_port_is_free_although_a_child_process_has_inherited_the_socket() {
        let listener = Listener::new(&["127.0.77.1:0".parse().unwrap()], false, -1).unwrap();
        let address = listener.local_addr().unwrap();
        let _inherited = SockRef::from(&listener.0[0]).try_clone().unwrap();
        drop(listener);
        Listener::new(&[address], false, -1).unwrap();
    }
}
