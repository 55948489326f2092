//! Tokens as table rows.

use crate::output::{Cell, Column, Row, Style, Tone};
use std::time::Duration;
use waifud_api::{
    sso::SsoRule,
    time::Time,
    token::{ApiToken, ApiTokenCreate, ApiTokenCreated, JoinToken, JoinTokenCreated},
};

/// When the token expires; on a terminal as a relative time.
fn end(at: Option<Time>, style: &Style) -> Cell {
    match at {
        None => "never".into(),
        Some(at) if !style.human => at.to_string().into(),
        Some(at) if at <= style.now => Cell { text: "expired".to_owned(), tone: Tone::Warn },
        Some(at) => {
            let left = Duration::from_millis(at.0.0.saturating_sub(style.now.0.0));
            format!("in {}", crate::output::short_span(left)).into()
        }
    }
}

impl Row for JoinToken {
    const COLUMNS: &'static [Column] =
        &[Column::text("ID"), Column::number("USES"), Column::text("EXPIRES"), Column::text("CREATED")];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        vec![
            self.id.to_string().into(),
            self.uses_left.to_string().into(),
            end(Some(self.expires_at), style),
            style.since(Some(self.created_at)).into(),
        ]
    }

    fn name(&self) -> String {
        self.id.to_string()
    }
}

impl Row for ApiToken {
    const COLUMNS: &'static [Column] = &[
        Column::text("ID"),
        Column::text("ROLE"),
        Column::text("SCOPE"),
        Column::text("FOR"),
        Column::text("EXPIRES"),
        Column::text("CREATED"),
        Column::wide("BRIDGES"),
        Column::wide("LIMITS"),
        Column::wide("KIND"),
        Column::wide("CREATOR"),
        Column::wide("SUBJECT"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let rights = ApiTokenCreate::from(self.clone());
        vec![
            self.id.to_string().into(),
            self.role.to_string().into(),
            style.words(self.scope.iter().map(|(key, value)| format!("{key}={value}"))).into(),
            purpose(self).into(),
            end(self.expires_at, style),
            style.since(Some(self.created_at)).into(),
            if self.bridges.is_some() { style.words(bridges(&rights)).into() } else { "all".into() },
            style.words(limits(&rights, style)).into(),
            if self.session { "session" } else { "token" }.into(),
            self.creators.first().map_or_else(|| "-".to_owned(), ToString::to_string).into(),
            self.subject.as_deref().unwrap_or("-").into(),
        ]
    }

    fn name(&self) -> String {
        self.id.to_string()
    }
}

/// The description of a session is its person's name.
pub(crate) fn purpose(token: &ApiToken) -> String {
    match (token.description.as_str(), &token.person) {
        ("", None) => "-".to_owned(),
        ("", Some(person)) => format!("by {person}"),
        (text, Some(person)) if text != person => format!("{text}, by {person}"),
        (text, _) => text.to_owned(),
    }
}

impl Row for SsoRule {
    const COLUMNS: &'static [Column] = &[
        Column::number("POSITION"),
        Column::text("GROUP"),
        Column::text("ROLE"),
        Column::text("SCOPE"),
        Column::text("LIMITS"),
        Column::number("SESSIONS"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let scope = self.rights.scope.iter().flat_map(|scope| scope.iter());
        let bridges = bridges(&self.rights).map(|bridge| format!("bridge={bridge}"));
        vec![
            self.position.to_string().into(),
            self.group.as_str().into(),
            self.rights.role.to_string().into(),
            style.words(scope.map(|(key, value)| format!("{key}={value}"))).into(),
            style.words(limits(&self.rights, style).chain(bridges)).into(),
            self.sessions.to_string().into(),
        ]
    }

    fn name(&self) -> String {
        self.group.clone()
    }
}

fn bridges(rights: &ApiTokenCreate) -> impl Iterator<Item = String> {
    let vlans = rights.vlans.iter().map(|(bridge, vlans)| format!("{bridge}:{vlans}"));
    rights.bridges.iter().map(ToString::to_string).chain(vlans)
}

/// What all VMs in the token's scope may have together, such as `cpus=8`, and what each of them may be given.
fn limits(token: &ApiTokenCreate, style: &Style) -> impl Iterator<Item = String> {
    let limits = [
        ("vms", token.max_vms.map(|most| most.to_string())),
        ("cpus", token.max_cpus.map(|most| most.to_string())),
        ("memory", token.max_memory.map(|most| style.size(most))),
        ("disk", token.max_disk.map(|most| style.size(most))),
        (
            "outside",
            token.outside.map(|most| most.to_string()).or(token.reaches_scope().then(|| "internet+scope".to_owned())),
        ),
        ("backups", token.backups.then(|| "yes".to_owned())),
        ("life", token.max_life.map(|most| most.to_string())),
    ];
    let devices = token.devices.iter().map(|name| format!("device={name}"));
    let forwards = token.forwards.iter().map(|grant| format!("forward={grant}"));
    limits.into_iter().filter_map(|(name, most)| Some(format!("{name}={}", most?))).chain(devices).chain(forwards)
}

/// A new token, with its secret, which is shown only once.
impl Row for ApiTokenCreated {
    const COLUMNS: &'static [Column] =
        &[Column::text("ID"), Column::text("ROLE"), Column::text("EXPIRES"), Column::text("TOKEN")];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let info = &self.info;
        let (id, role) = (info.id.to_string(), info.role.to_string());
        vec![id.into(), role.into(), end(info.expires_at, style), self.token.as_str().into()]
    }

    fn name(&self) -> String {
        self.token.clone()
    }
}

/// A new token, with its secret, which is shown only once.
impl Row for JoinTokenCreated {
    const COLUMNS: &'static [Column] =
        &[Column::text("ID"), Column::number("USES"), Column::text("EXPIRES"), Column::text("TOKEN")];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let info = &self.info;
        let (id, uses) = (info.id.to_string(), info.uses_left.to_string());
        vec![id.into(), uses.into(), end(Some(info.expires_at), style), self.token.as_str().into()]
    }

    fn name(&self) -> String {
        self.token.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::vm::tests::style;

    #[test]
    fn token_row_shows_bridges_and_limits() {
        let last = |more: serde_json::Value| {
            let mut token = serde_json::json!({
                "id": "0000000000000001", "description": "", "role": "operator", "expires_at": null,
                "created_at": "2026-03-01T12:00:00Z"
            });
            token.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let cells = serde_json::from_value::<ApiToken>(token).unwrap().cells(&style(true));
            cells[6..8].iter().map(|cell| cell.text.clone()).collect::<Vec<_>>()
        };
        assert_eq!(last(serde_json::json!({})), ["all", "-"]);
        assert_eq!(last(serde_json::json!({ "bridges": [], "max_vms": 20 })), ["-", "vms=20"]);
        let limited = serde_json::json!({ "bridges": ["dmz", "lan"], "max_cpus": 8, "max_memory": 32_u64 << 30 });
        assert_eq!(last(limited), ["dmz,lan", "cpus=8,memory=32 GiB"]);
        assert_eq!(last(serde_json::json!({ "outside": "none", "max_life": "2h" })), ["all", "outside=none,life=2h"]);
    }

    #[test]
    fn expiry_for_people_and_programs() {
        let at = |text: &str| Some(text.parse::<Time>().unwrap());
        assert_eq!(end(at("2026-03-01T14:30:00Z"), &style(true)).text, "in 1h");
        assert_eq!(end(at("2026-03-01T12:00:00Z"), &style(true)).text, "expired");
        assert_eq!(end(at("2026-03-01T12:00:00Z"), &style(false)).text, "2026-03-01T12:00:00.000Z");
        assert_eq!(end(None, &style(true)).text, "never");
    }
}
