//! The address where other nodes reach this one: an IP address, or a name that is resolved repeatedly, because its address may change.

use std::{fmt, io, net::SocketAddr, str::FromStr, time::Duration};

/// Time limit for resolving the name. After that, the last known address stays in use.
const LOOK_UP_WITHIN: Duration = Duration::from_secs(3);

/// An IP address or host name, with a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Advertise {
    Address(SocketAddr),
    /// A name, with the address that it has at the moment.
    Name {
        host: String,
        port: u16,
    },
}

impl Advertise {
    /// The present address. Fails if a name has no address that other machines can reach.
    pub async fn address(&self) -> io::Result<SocketAddr> {
        let (host, port) = match self {
            Self::Address(address) => return Ok(*address),
            Self::Name { host, port } => (host.as_str(), *port),
        };
        let looked_up = tokio::time::timeout(LOOK_UP_WITHIN, tokio::net::lookup_host((host, port))).await;
        let found: Vec<SocketAddr> = looked_up.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??.collect();
        choose(&found).ok_or_else(|| {
            io::Error::other(format!(
                "{host} is this machine itself (see /etc/hosts); give a name or address that others use"
            ))
        })
    }
}

/// The address to give to other nodes. Excludes loopback, because Debian's installer gives a host's own name the address 127.0.1.1.
fn choose(found: &[SocketAddr]) -> Option<SocketAddr> {
    let mut usable: Vec<_> =
        found.iter().filter(|addr| !addr.ip().is_loopback() && !addr.ip().is_unspecified()).collect();
    // Sorted, so that the result does not depend on the order of the answers.
    usable.sort_unstable();
    usable.first().copied().copied()
}

impl FromStr for Advertise {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str =
            "expected an address or a host's name, and a port: 192.0.2.11:7443, [2001:db8::1]:7443 or n1.lan:7443";
        if let Ok(address) = text.parse() {
            return Ok(Self::Address(address));
        }
        let (host, port) = text.rsplit_once(':').ok_or(EXPECTED)?;
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
        // Text that consists of digits and dots was meant to be an address.
        let is_name = host.chars().all(is_plain) && host.chars().any(|c| c.is_ascii_alphabetic()) && host.len() <= 253;
        match port.parse() {
            Ok(port) if is_name => Ok(Self::Name { host: host.to_owned(), port }),
            _ => Err(EXPECTED),
        }
    }
}

impl fmt::Display for Advertise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_are_distinguished() {
        let read = |text: &str| text.parse::<Advertise>();
        assert_eq!(read("192.0.2.1:7443"), Ok(Advertise::Address(([192, 0, 2, 1], 7443).into())));
        assert!(matches!(read("[fd00::1]:7443"), Ok(Advertise::Address(_))));
        assert_eq!(read("n1.lan:7443"), Ok(Advertise::Name { host: "n1.lan".to_owned(), port: 7443 }));
        for wrong in ["n1.lan", "192.0.2:7443", "fd00::1:7443", "n1.lan:99999", "a b:1", ":7443"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn loopback_address_is_not_advertised() {
        let localhost: Advertise = "localhost:7443".parse().unwrap();
        assert!(localhost.address().await.unwrap_err().to_string().contains("this machine itself"));
        let (loopback, outside) = (([127, 0, 1, 1], 1).into(), ([192, 0, 2, 1], 1).into());
        assert_eq!(choose(&[loopback, outside]), Some(outside));
    }
}
