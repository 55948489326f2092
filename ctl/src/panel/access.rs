//! Access control for the local panel: only the browser that opened the one-time link may use it, and only from the panel's own pages.
//!
//! Against other users of the machine: link and cookie are 128 random bits each, and the link works only once.
//! Against other web sites in the same browser: the `Host` must be ours (DNS rebinding), `Origin` and `Sec-Fetch-Site` must not be
//! foreign (requests forged by another site or another port), and the cookie is `SameSite=Strict`.

use http::{
    HeaderMap, Method,
    header::{COOKIE, HOST, ORIGIN},
};
use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
};

/// The path of the one-time link, without its secret.
const SIGN_IN: &str = "/waifu-sign-in/";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    Forward,
    /// The link is valid: set the cookie.
    SignIn,
    /// The link is valid, but has already been used.
    Used,
    Refuse(&'static str),
}

/// The secrets and the address of one panel.
#[derive(Debug)]
pub(crate) struct Access {
    address: SocketAddr,
    link: String,
    cookie: String,
    used: AtomicBool,
}

fn secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

impl Access {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, link: secret(), cookie: secret(), used: AtomicBool::new(false) }
    }

    pub(crate) fn link(&self) -> String {
        format!("http://{}{SIGN_IN}{}", self.address, self.link)
    }

    /// The name contains the port, because cookies are shared between ports and two panels may run at once.
    fn cookie_name(&self) -> String {
        format!("waifu-panel-{}", self.address.port())
    }

    pub(crate) fn set_cookie(&self) -> String {
        format!("{}={}; Path=/; HttpOnly; SameSite=Strict", self.cookie_name(), self.cookie)
    }

    pub(crate) fn check(&self, method: &Method, path: &str, headers: &HeaderMap) -> Decision {
        let text = |name: http::HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        if text(HOST) != Some(self.address.to_string().as_str()) {
            return Decision::Refuse("wrong host name for this address");
        }
        if text(ORIGIN).is_some_and(|origin| origin != format!("http://{}", self.address)) {
            return Decision::Refuse("requests from other sites are not allowed");
        }
        if let Some(secret) = path.strip_prefix(SIGN_IN) {
            return match (secret == self.link, method) {
                (true, &Method::GET) if self.used.swap(true, Ordering::Relaxed) => Decision::Used,
                (true, &Method::GET) => Decision::SignIn,
                _ => Decision::Refuse("this is not the link that waifuctl panel printed"),
            };
        }
        let site = headers.get("sec-fetch-site").map(|value| value.to_str().unwrap_or("?"));
        if site.is_some_and(|site| !matches!(site, "same-origin" | "none")) {
            return Decision::Refuse("requests from other sites are not allowed");
        }
        if self.has_cookie(headers) {
            Decision::Forward
        } else {
            Decision::Refuse("sign in with the link that waifuctl panel prints")
        }
    }

    fn has_cookie(&self, headers: &HeaderMap) -> bool {
        let wanted = format!("{}={}", self.cookie_name(), self.cookie);
        let cookies = headers.get_all(COOKIE).into_iter().filter_map(|value| value.to_str().ok());
        cookies.flat_map(|line| line.split(';')).any(|cookie| cookie.trim() == wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access() -> Access {
        Access { link: "l".repeat(32), cookie: "c".repeat(32), ..Access::new("127.0.0.1:4711".parse().unwrap()) }
    }

    fn check(access: &Access, path: &str, headers: &[(&'static str, &str)]) -> Decision {
        let mut map = HeaderMap::new();
        map.insert("host", "127.0.0.1:4711".parse().unwrap());
        for (name, value) in headers {
            map.insert(*name, value.parse().unwrap());
        }
        access.check(&Method::GET, path, &map)
    }

    const COOKIE: (&str, &str) = ("cookie", "a=b; waifu-panel-4711=cccccccccccccccccccccccccccccccc");

    #[test]
    fn the_link_works_once() {
        let access = access();
        let path = format!("{SIGN_IN}{}", "l".repeat(32));
        assert!(matches!(check(&access, "/waifu-sign-in/x", &[]), Decision::Refuse(_)), "the link is still valid");
        assert_eq!(check(&access, &path, &[]), Decision::SignIn);
        assert_eq!(check(&access, &path, &[]), Decision::Used);
    }

    #[test]
    fn requests_need_the_cookie_and_the_same_origin() {
        let access = access();
        assert_eq!(check(&access, "/", &[COOKIE]), Decision::Forward);
        assert_eq!(
            check(&access, "/", &[COOKIE, ("origin", "http://127.0.0.1:4711"), ("sec-fetch-site", "same-origin")]),
            Decision::Forward
        );
        for shut in [
            vec![],
            vec![("cookie", "waifu-panel-4711=x")],
            vec![COOKIE, ("host", "evil.example:4711")],
            vec![COOKIE, ("origin", "http://127.0.0.1:9999")],
            vec![COOKIE, ("origin", "null")],
            vec![COOKIE, ("sec-fetch-site", "same-site")],
            vec![COOKIE, ("sec-fetch-site", "cross-site")],
        ] {
            assert!(matches!(check(&access, "/api/v1/vms", &shut), Decision::Refuse(_)), "{shut:?}");
        }
    }
}
