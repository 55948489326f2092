//! Finds the login user of a guest in its cloud-config. Pure.

use serde::Deserialize;
use waifud_model::template::UserName;

/// The parts of a cloud-config that define users.
#[derive(Debug, Deserialize)]
struct CloudConfig {
    #[serde(default)]
    user: Option<User>,
    #[serde(default)]
    users: Option<Users>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum User {
    Name(String),
    Whole { name: Option<String> },
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Users {
    List(Vec<User>),
    One(User),
}

impl User {
    fn name(self) -> Option<String> {
        match self {
            Self::Name(name) => Some(name),
            Self::Whole { name } => name,
        }
    }
}

/// The user that a cloud-config creates or renames: `user`, or the first of `users`. Ignores `default`, the image's own user.
pub(crate) fn of_user_data(text: &str) -> Option<String> {
    if !text.starts_with("#cloud-config") {
        return None;
    }
    // Invalid YAML is ignored here; it was already reported when the user-data was saved.
    let config: CloudConfig = serde_saphyr::from_str(text).ok()?;
    let first = match config.users {
        Some(Users::List(users)) => users.into_iter().next().and_then(User::name),
        Some(Users::One(user)) => user.name(),
        None => None,
    };
    config.user.and_then(User::name).or(first).filter(|name| name != "default" && name.parse::<UserName>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_from_cloud_config() {
        for (text, user) in [
            ("#cloud-config\nuser: ann\n", Some("ann")),
            ("#cloud-config\nuser: {name: ann, shell: /bin/sh}\n", Some("ann")),
            ("#cloud-config\nusers:\n  - name: bob\n    sudo: ALL=(ALL) NOPASSWD:ALL\n  - ann\n", Some("bob")),
            ("#cloud-config\nusers: [default, ann]\n", None),
            ("#cloud-config\npackages: [vim]\n", None),
            ("#cloud-config\nuser: -oProxyCommand=x\n", None),
            ("#cloud-config\n: : :\n", None),
            ("#!/bin/sh\nuser: ann\n", None),
        ] {
            assert_eq!(of_user_data(text).as_deref(), user, "{text}");
        }
    }
}
