//! Reads the rules of the firewall, and the VMs that they or an expiry concern.

use super::{
    super::{
        read::ReadError,
        rows::{Cells, named, vm},
    },
    View,
};
use waifud_model::{
    firewall::Rule,
    labels::Labels,
    vm::{Phase, Vm},
};

impl View<'_> {
    /// Sorted by their texts.
    pub fn net_rules(&self) -> Result<Vec<Rule>, ReadError> {
        let mut all: Vec<Rule> = named::all(*self)?;
        all.sort_by_cached_key(Rule::to_string);
        Ok(all)
    }

    /// The rules that [guard](Rule::guards) a VM with these labels and allow something, in no order, some more than once.
    pub fn rules_allowing(&self, labels: &Labels) -> Result<Vec<Rule>, ReadError> {
        let mut found = Vec::new();
        for label in labels.iter() {
            let sql = "SELECT record FROM net_rules WHERE instr(record, ?1)";
            found.extend(self.many(sql, [packed(label)], |row| Cells::of("net_rules", row).packed::<Rule>())?);
        }
        found.retain(|rule| matches!(rule, Rule::Allow(_)) && rule.guards(labels));
        Ok(found)
    }

    /// The VMs that have all of these labels, without their documents, sorted by name.
    pub fn vms_labelled(&self, labels: &Labels) -> Result<Vec<Vm>, ReadError> {
        let mut vms = self.vms_with(labels.iter().next().map(packed).unwrap_or_default())?;
        vms.retain(|vm| vm.spec.labels.contains_all(labels));
        vms.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(vms)
    }

    /// The VMs that a policy with these rules is made from, without their documents. Those that an older state lacks still run.
    pub fn vms_for(&self, rules: &[Rule]) -> Result<Vec<Vm>, ReadError> {
        let recorded = match rules {
            [] if self.vms_with("also_reaches")?.is_empty() => self.vms_with("outside")?,
            _ => self.vms_brief()?.into_iter().map(|brief| brief.vm).collect(),
        };
        Ok(recorded.into_iter().chain(self.all_ahead()?.into_iter().map(|ahead| ahead.vm)).collect())
    }

    /// The VMs with further addresses, without their documents.
    pub fn vms_with_further_addresses(&self) -> Result<Vec<Vm>, ReadError> {
        self.vms_with("further_addresses")
    }

    /// The live VMs with an expiry, without their documents.
    pub fn expiring_vms(&self) -> Result<Vec<Vm>, ReadError> {
        let mut vms = self.vms_with("expiry")?;
        vms.retain(|vm| vm.expiry.is_some() && vm.phase == Phase::Live);
        Ok(vms)
    }

    /// At least the VMs with a field that is stored only if it is set. Every node asks often, and unpacking all VMs is slow.
    fn vms_with(&self, field: impl AsRef<[u8]>) -> Result<Vec<Vm>, ReadError> {
        let sql = format!("SELECT {} FROM vms WHERE instr(more, ?1) ORDER BY id", vm::BRIEF_COLUMNS);
        self.many(&sql, [field.as_ref()], |row| Ok(vm::read_brief(row)?.vm))
    }
}

/// The bytes that a label has in a packed record: those of its key, then those of its value.
fn packed((key, value): (&str, &str)) -> Vec<u8> {
    [key, value].map(|text| rmp_serde::to_vec(text).unwrap_or_default()).concat()
}
