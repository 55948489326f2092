//! The containers of an app as table rows, and what `compose up` would change.

use crate::output::{Cell, Column, Details, Row, Style, Tone, short_span};
use waifud_api::app::{App, AppHealth, AppPlan, AppService, AppState};
use waifud_model::{name::VmName, size::ByteSize};

impl Row for AppService {
    const COLUMNS: &'static [Column] = &[
        Column::text("SERVICE"),
        Column::text("STATE"),
        Column::text("UP"),
        Column::number("RESTARTS"),
        Column::text("PORTS"),
        Column::text("IMAGE"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let tone = match self.state.as_str() {
            "healthy" | "running" => Tone::Good,
            "finished" | "stopped" => Tone::Plain,
            "starting" => Tone::Warn,
            _ => Tone::Bad,
        };
        vec![
            self.name.as_str().into(),
            Cell { text: self.state.clone(), tone },
            style.since(self.since).into(),
            self.restarts.to_string().into(),
            style.words(&self.ports).into(),
            self.image.as_str().into(),
        ]
    }

    fn name(&self) -> String {
        self.name.clone()
    }
}

/// What a list of VMs says about a running app; none if all is well, or nothing is known yet.
pub(super) fn trouble(AppHealth { state, problems }: &AppHealth) -> Option<(String, Tone)> {
    match state {
        AppState::Healthy | AppState::Unknown => problems.first().map(|problem| (problem.clone(), Tone::Warn)),
        AppState::Unhealthy => Some((format!("app {state}"), Tone::Bad)),
        AppState::Empty | AppState::Starting | AppState::Down | AppState::Updating => {
            Some((format!("app {state}"), Tone::Warn))
        }
    }
}

/// The lines below the table of containers.
pub(crate) fn notes(name: &VmName, app: &App, style: &Style) -> Vec<String> {
    let state = match app.health.state {
        AppState::Empty => format!("{name} has no stack yet"),
        AppState::Unknown => format!("the guest of {name} does not answer"),
        state => {
            let (free, size) = (style.size(app.disk_free), style.size(app.disk_size));
            let disk =
                (app.disk_size != ByteSize::default()).then(|| format!("; {free} of {size} are free on its data disk"));
            format!("{name} is {state}{}", disk.unwrap_or_default())
        }
    };
    let problems = app.health.problems.iter().map(|problem| format!("warning: {problem}"));
    let update = app.update.iter().map(|update| {
        let why = if update.why.is_empty() { String::new() } else { format!("; {}", update.why) };
        format!("last update, {} ago: {}{why}", short_span(update.at.age(style.now)), update.phase.replace('_', " "))
    });
    [state].into_iter().chain(problems).chain(update).collect()
}

/// `origin` is that of the new files.
pub(crate) fn plan(plan: &AppPlan, origin: Option<&str>, style: &Style) -> Details {
    let opened = plan.ports.iter().filter(|ports| !plan.ports_before.contains(ports));
    let closed = plan.ports_before.iter().filter(|ports| !plan.ports.contains(ports));
    Details::default()
        .with_some("made from", plan.origin.as_deref().filter(|present| Some(*present) != origin))
        .with_some("changes", plan.changes.is_empty().then_some("none"))
        .with_each("changes", &plan.changes)
        .with_each("opens", opened)
        .with_each("closes", closed)
        .with("uses images", style.words(&plan.images))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        output::{Out, Terminal},
        views::vm::{details, tests::vm},
    };
    use expect_test::expect;
    use serde_json::json;

    fn style() -> Style {
        Style { human: true, colour: false, now: "2026-03-01T12:00:00Z".parse().unwrap() }
    }

    fn app() -> App {
        serde_json::from_value(json!({
            "health": { "state": "unhealthy", "problems": ["db restarts"] },
            "services": [
                { "name": "web", "image": "nginx:1", "state": "healthy", "since": "2026-03-01T11:00:00Z", "ports": ["8080:80/tcp"] },
                { "name": "db", "image": "postgres\u{1b}[2J", "state": "restarting", "restarts": 4 }
            ],
            "disk_size": 20_u64 << 30, "disk_free": 5_u64 << 30,
            "update": { "at": "2026-03-01T09:00:00Z", "phase": "rolled_back", "why": "web was unhealthy" }
        }))
        .unwrap()
    }

    #[test]
    fn containers_are_listed_without_control_characters() {
        let out = Out::of(None, style(), Terminal { out: true, ..Terminal::default() });
        let notes = notes(&"shop".parse().unwrap(), &app(), &style()).join("\n");
        expect![[r#"
            SERVICE  STATE       UP  RESTARTS  PORTS        IMAGE
            web      healthy     1h         0  8080:80/tcp  nginx:1
            db       restarting  -          4  -            postgres [2J
            shop is unhealthy; 5 GiB of 20 GiB are free on its data disk
            warning: db restarts
            last update, 3h ago: rolled back; web was unhealthy"#]]
        .assert_eq(&(out.list_text(&app().services).unwrap() + &notes));
    }

    #[test]
    fn vm_shows_its_app_only_if_that_has_trouble() {
        let mut vm = vm();
        let before = vm.cells(&style())[1].clone();
        vm.status.app = Some(AppHealth { state: AppState::Healthy, problems: Vec::new() });
        assert_eq!(vm.cells(&style())[1], before);
        vm.status.app = Some(app().health);
        assert_eq!(vm.cells(&style())[1], Cell { text: "running (app unhealthy)".to_owned(), tone: Tone::Bad });
        assert_eq!(vm.cells(&Style { human: false, ..style() })[1].text, "running");
        let shown = details(&vm, &style()).render();
        assert!(shown.lines().any(|line| line.starts_with("problems") && line.ends_with("db restarts")), "{shown}");
    }

    #[test]
    fn plan_names_changes_ports_and_another_origin() {
        let found = json!({ "images": ["nginx:1"], "ports": ["80", "443"], "ports_before": ["80", "8080"],
            "changes": ["file compose.yaml", "service web"], "origin": "laptop:/shop" });
        let found = serde_json::from_value(found).unwrap();
        expect![[r#"
            made from    laptop:/shop
            changes      file compose.yaml
                         service web
            opens        443/tcp
            closes       8080/tcp
            uses images  nginx:1
        "#]]
        .assert_eq(&plan(&found, Some("desk:/shop"), &style()).render());
    }
}
