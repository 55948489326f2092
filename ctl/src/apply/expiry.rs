//! The field `expires` of a document. It counts from the VM's creation, so that applying it again changes nothing. Pure.
//!
//! A file can put a deletion off, but never brings one nearer: an old file would delete a VM that someone has decided to keep.

use std::time::Duration;
use waifud_api::{time::Time, vm::Vm, vm_change::ExpiryChange};
use waifud_model::expiry::Life;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Same,
    /// With the new time; none if it no longer expires.
    Longer(ExpiryChange, Option<Time>),
    /// With the reason.
    Ignored(String),
}

pub(super) fn compare(life: Life, vm: &Vm) -> Verdict {
    let ignored = |why: &str| {
        let how = format!("waifuctl set {} --expires {life}", vm.name);
        Verdict::Ignored(format!("expires: {life} is not applied, because {why}; to count it from now: {how}"))
    };
    let (seconds, at) = match (life, vm.expires_at) {
        (Life::Unlimited, None) => return Verdict::Same,
        (Life::Unlimited, Some(_)) => return Verdict::Longer(ExpiryChange::FromNow(life), None),
        (Life::Seconds(_), None) => return ignored("a file never begins the expiry of an existing VM"),
        (Life::Seconds(seconds), Some(at)) => (seconds, at),
    };
    let wanted = Duration::from_secs(seconds.into());
    let had = vm.created_at.age(at);
    if is_about(wanted, had) {
        Verdict::Same
    } else if vm.expiry_waits {
        ignored("its expiry waits for a person since an older state was put back")
    } else if wanted < had {
        ignored(&format!("it counts from the creation, and a file never shortens the expiry at {at}"))
    } else {
        let end = Time(vm.created_at.0.plus(wanted));
        let more = u32::try_from(at.age(end).as_secs()).unwrap_or(u32::MAX);
        Verdict::Longer(ExpiryChange::Later(more), Some(end))
    }
}

/// The value that describes a VM's expiry, in the largest unit that fits.
pub(crate) fn life_of(vm: &Vm) -> Option<Life> {
    let had = vm.created_at.age(vm.expires_at?);
    let rounded = [86_400, 3600, 60, 1].map(|unit: u64| ((had.as_secs() + unit / 2) / unit).max(1) * unit);
    let seconds = rounded.into_iter().find(|seconds| is_about(Duration::from_secs(*seconds), had));
    Some(Life::Seconds(u32::try_from(seconds.unwrap_or(1)).unwrap_or(u32::MAX)))
}

/// The expiry comes from the clock of the node that took the request, and the time of the creation from the leader's.
fn is_about(wanted: Duration, had: Duration) -> bool {
    wanted.abs_diff(had) <= (wanted / 10).clamp(Duration::from_secs(1), Duration::from_secs(30))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vm(lives_ms: Option<u64>) -> Vm {
        let mut vm = crate::views::vm::tests::vm();
        vm.expires_at = lives_ms.map(|ms| Time(vm.created_at.0.plus(Duration::from_millis(ms))));
        vm
    }

    fn outcome(life: &str, vm: &Vm) -> String {
        match compare(life.parse().unwrap(), vm) {
            Verdict::Same => "same".to_owned(),
            Verdict::Longer(change, _) => change.to_string(),
            Verdict::Ignored(_) => "ignored".to_owned(),
        }
    }

    #[test]
    fn file_only_puts_a_deletion_off() {
        let hour = vm(Some(3_599_980));
        assert_eq!(["1h", "3h", "never", "30m"].map(|life| outcome(life, &hour)), ["same", "+2h", "never", "ignored"]);
        assert_eq!(["1h", "never"].map(|life| outcome(life, &vm(None))), ["ignored", "same"]);
        let waiting = Vm { expiry_waits: true, ..hour };
        assert_eq!(["3h", "never"].map(|life| outcome(life, &waiting)), ["ignored", "never"]);
    }

    #[test]
    fn exported_life_is_round_and_changes_nothing() {
        assert_eq!(life_of(&vm(Some(7_198_500))), Some(Life::Seconds(7200)));
        assert_eq!(life_of(&vm(None)), None);
        for ms in [0, 990, 15_400, 89_000, 3_645_678, 259_244_000] {
            let vm = vm(Some(ms));
            assert_eq!(compare(life_of(&vm).unwrap(), &vm), Verdict::Same, "{ms}");
        }
    }
}
