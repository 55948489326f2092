//! Where a VM is or would be placed, and why.

use crate::output::{Details, Style};
use waifud_api::vm::{Placement, PlacementPreview};

/// `most free memory of 3 (n3 full, n1 cordoned)`.
pub(crate) fn reasons(placement: &Placement) -> String {
    let rejected: Vec<_> = placement.rejected.iter().map(|n| format!("{} {}", n.node, n.reason)).collect();
    if rejected.is_empty() {
        placement.reason.clone()
    } else {
        format!("{} ({})", placement.reason, rejected.join(", "))
    }
}

pub(crate) fn preview(preview: &PlacementPreview, style: &Style) -> Details {
    let disks = preview.hardware.iter().flat_map(|hardware| &hardware.disks);
    Details::default()
        .with("node", &preview.placement.node)
        .with("because", reasons(&preview.placement))
        .with("template", format!("{}@{}", preview.template.name, style.digest(preview.template.version)))
        .with("disk", style.size(preview.disk))
        .with_each("disks", disks.map(|(name, size)| format!("{name}: {}", style.size(*size))))
}
