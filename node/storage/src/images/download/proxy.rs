//! The proxy for downloads. Its URL may contain a password, so it is never shown.

use super::{AddressPolicy, parse, public_url};
use reqwest::Url;
use std::{fmt, str::FromStr};

#[derive(Clone, PartialEq, Eq)]
pub struct Proxy(Url);

impl Proxy {
    /// The proxy for all hosts but those that `addresses` lists, which are in the local network.
    pub(super) fn except(&self, addresses: AddressPolicy) -> reqwest::Proxy {
        let proxy = self.0.clone();
        reqwest::Proxy::custom(move |url| (!addresses.lists(url.host_str()?)).then(|| proxy.clone()))
    }
}

impl FromStr for Proxy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).map(Self).map_err(|_| "expected a URL such as http://proxy.example.org:3128")
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&public_url(&self.0))
    }
}
