//! The drives of hosts as table rows.

use crate::output::{Cell, Column, Row, Style, Tone};
use waifud_api::drive::{Drive, DriveHealth, DriveReading};

impl Row for Drive {
    const COLUMNS: &'static [Column] = &[
        Column::text("NODE"),
        Column::text("DRIVE"),
        Column::text("MODEL"),
        Column::number("SIZE"),
        Column::text("HEALTH"),
        Column::number("WEAR"),
        Column::number("TEMP"),
        Column::text("POOLS"),
        Column::wide("SERIAL"),
        Column::text("WHY"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let DriveReading { health, why, wear, temperature, asleep } = &self.reading;
        let tone = match health {
            DriveHealth::Ok => Tone::Good,
            DriveHealth::Warning => Tone::Warn,
            DriveHealth::Degraded | DriveHealth::Failing => Tone::Bad,
            DriveHealth::Unknown => Tone::Plain,
        };
        let unit = |unit| if style.human { unit } else { "" };
        vec![
            self.node.to_string().into(),
            self.name.clone().into(),
            self.model.clone().into(),
            Cell::or_dash(self.size.map(|size| style.size(size))),
            Cell { text: format!("{health}{}", if *asleep { ",asleep" } else { "" }), tone },
            Cell::or_dash(wear.map(|wear| format!("{wear}{}", unit("%")))),
            Cell::or_dash(temperature.map(|degrees| format!("{degrees}{}", unit("°C")))),
            style.words(&self.pools).into(),
            Cell::or_dash(self.serial.as_ref()),
            Cell::or_dash(why.as_ref()),
        ]
    }

    fn name(&self) -> String {
        self.name.clone()
    }
}
