//! Removes secrets from the URLs of templates, which every viewer can see.

/// A URL without its secrets: the user and password before the host, and the query, which may be a signature.
pub(crate) fn public_url(url: &str) -> String {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let Some((scheme, rest)) = url.split_once(':') else { return url.to_owned() };
    // Download libraries accept any number of slashes before the host, also backslashes.
    let rest = rest.trim_start_matches(['/', '\\']);
    let (authority, path) = rest.split_at(rest.find(['/', '\\']).unwrap_or(rest.len()));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    format!("{scheme}://{host}{path}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_url_has_neither_credentials_nor_query() {
        for (url, public) in [
            ("https://ci:secret@host:8443/a/b.qcow2?X-Signature=secret#part", "https://host:8443/a/b.qcow2"),
            ("https://secret@host", "https://host"),
            ("https://a@b:secret@host/x@y", "https://host/x@y"),
            ("https:ci:secret@host/x", "https://host/x"),
            ("https:\\\\ci:secret@host\\x", "https://host\\x"),
            ("http://host/x", "http://host/x"),
            ("", ""),
        ] {
            assert_eq!(public_url(url), public, "{url}");
        }
    }
}
