//! One boot from a CD.

use crate::{backups::bench, fixture::*};
use waifud_model::{
    change::{Patch, VmChange},
    command::{Actor, Command},
    event::EventKind,
    template::{ImageFormat, TemplateVersion},
    vm::{Desired, ImageRef},
};

#[test]
fn request_for_the_cd_ends_with_a_start_or_stop() {
    let mut bench = bench();
    let reboot = |from_cd| Command::RebootVm { vm: vm_id(0), grace: None, expect: None, from_cd };
    let stop = Command::SetPower { vm: vm_id(0), desired: Desired::Stopped, grace: None, expect: None, asked: None };
    let asked = |bench: &Bench| bench.view().vm(vm_id(0)).unwrap().unwrap().cd_boot;
    assert!(bench.refused(reboot(true)).contains("the drive is empty"));
    let iso = TemplateVersion { format: ImageFormat::Iso, ..template_version(7, 7) };
    let cd = Patch::Set(ImageRef { template: iso.template.clone(), version: iso.version });
    bench.done(Command::AddTemplateVersion(Box::new(iso)));
    bench.done(Command::ChangeVm {
        vm: vm_id(0),
        change: Box::new(VmChange { cd, ..VmChange::default() }),
        expect: None,
    });
    for (next, stays) in [(stop, false), (reboot(false), true)] {
        bench.done(reboot(true));
        bench.done(next);
        assert_eq!(asked(&bench).is_some(), stays);
    }
    bench.done(reboot(true));
    let generation = asked(&bench).unwrap().0;
    for (started, stays) in [(generation - 1, true), (generation, false)] {
        let reports = vec![report(0, EventKind::Started, started, false)];
        bench.by(Actor::Node(node_id(0)), Command::ReportVmEvents(reports)).unwrap();
        assert_eq!(asked(&bench).is_some(), stays);
    }
}
