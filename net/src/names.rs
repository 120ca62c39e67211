//! Host names: their canonical form, and how a static program looks them up.
//!
//! glibc looks names up with the plug-ins that /etc/nsswitch.conf lists. A static program contains those for /etc/hosts
//! and the DNS. It would load any other one from the system that it runs on, and one that belongs to another version of
//! glibc can end the program.
//!
//! **Not here**: ordinary look-ups. The standard library makes them.

use std::net::{IpAddr, ToSocketAddrs};

/// The canonical name of a host, as Java finds it: the name that the DNS has for its first address, if that name leads
/// back to the address. Otherwise it is `host` itself. This waits for the DNS.
pub fn canonical_name(host: &str) -> String {
    // Java prefers IPv4.
    if let Some(address) = addresses_of(host).min_by_key(IpAddr::is_ipv6)
        && let Ok(name) = dns_lookup::lookup_addr(&address)
        && addresses_of(&name).any(|resolved| resolved == address)
    {
        return name;
    }
    host.to_owned()
}

/// The addresses of a host. There are none if the lookup fails.
fn addresses_of(host: &str) -> impl Iterator<Item = IpAddr> + use<> {
    (host, 0).to_socket_addrs().unwrap_or_default().map(|address| address.ip())
}

/// Every program calls this first. In a static one, host names then come only from /etc/hosts and the DNS. In others it
/// changes nothing.
pub fn need_no_plug_ins() {
    #[cfg(target_env = "gnu")]
    if cfg!(target_feature = "crt-static") {
        use_only_files_and_dns();
    }
}

/// Returns true if glibc agreed. It refuses only when there is no memory.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "no library has this call")]
fn use_only_files_and_dns() -> bool {
    use std::ffi::{c_char, c_int};
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: both are strings that end with a zero byte, and glibc copies what it keeps.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) == 0 }
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use std::net::ToSocketAddrs;

    #[test]
    fn a_host_has_the_name_of_its_address_or_its_own() {
        assert_eq!(super::canonical_name("127.0.0.1"), "localhost");
        assert_eq!(super::canonical_name("no host"), "no host");
    }

    #[test]
    fn names_are_found_without_plug_ins() {
        assert!(super::use_only_files_and_dns());
        let addresses: Vec<_> = ("localhost", 2181).to_socket_addrs().unwrap().collect();
        assert!(!addresses.is_empty() && addresses.iter().all(|address| address.ip().is_loopback()), "{addresses:?}");
    }
}
