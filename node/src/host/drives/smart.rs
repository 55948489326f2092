//! Judges a drive by the JSON of `smartctl --info --health --attributes`, from version 7.3 on. Pure.

use serde_json::Value;
use waifud_api::drive::{DriveHealth, DriveReading};

/// The status that `waifud-drives@.service` has chosen for a sleeping drive.
const ASLEEP: u64 = 3;
const WORN: u32 = 90;

/// The bits of an NVMe drive's critical warning. Heat alone passes.
const CRITICAL: [&str; 6] = [
    "its spare blocks are used up",
    "it is too hot or too cold",
    "its reliability is degraded",
    "it takes no more writes",
    "the backup of its volatile memory has failed",
    "its persistent memory is unreliable",
];
const HEAT: u64 = 1 << 1;

/// The ATA attributes whose raw values count damaged sectors.
const DAMAGE: [(&str, &str); 3] = [
    ("Reallocated_Sector_Ct", "were replaced"),
    ("Current_Pending_Sector", "cannot be read"),
    ("Offline_Uncorrectable", "have failed its self-test"),
];
/// How the names of those begin whose normalised value falls from 100 with the wear. Their numbers differ between makers.
const LIFE_LEFT: [&str; 4] = ["Wear_Leveling", "SSD_Life_Left", "Media_Wearout", "Percent_Lifetime_Remain"];

fn attributes(report: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let table = report["ata_smart_attributes"]["table"].as_array().into_iter().flatten();
    table.filter_map(|one| Some((one["name"].as_str()?, one)))
}

fn wear(report: &Value) -> Option<u32> {
    let of_ata = || {
        let (_, left) = attributes(report).find(|(name, _)| LIFE_LEFT.iter().any(|start| name.starts_with(start)))?;
        Some(100_u64.saturating_sub(left["value"].as_u64()?))
    };
    let stated = [
        &report["endurance_used"]["current_percent"],
        &report["nvme_smart_health_information_log"]["percentage_used"],
        &report["scsi_percentage_used_endurance_indicator"],
    ];
    stated.into_iter().find_map(Value::as_u64).or_else(of_ata)?.try_into().ok()
}

fn problems(report: &Value, critical: u64) -> Vec<String> {
    let bits = (0..).zip(CRITICAL).filter(|(bit, _)| critical >> bit & 1 == 1);
    let mut found = Vec::from_iter(bits.map(|(_, text)| text.to_owned()));
    found.extend(report["smart_status"]["scsi"]["ie_string"].as_str().map(str::to_lowercase));
    for (name, one) in attributes(report) {
        // An attribute of old age only says that the drive is past its design life.
        if one["when_failed"] == "now" && one["flags"]["prefailure"] == true {
            found.push(format!("{name} is below its threshold"));
        }
        // Some makers keep other numbers in the upper bytes.
        let count = one["raw"]["string"].as_str().and_then(|raw| raw.split([' ', '/']).next()?.parse::<u64>().ok());
        if let Some(((_, what), count @ 1..)) = DAMAGE.iter().find(|(known, _)| *known == name).zip(count) {
            found.push(format!("{count} sectors {what}"));
        }
    }
    if let Some(count @ 1..) = report["nvme_smart_health_information_log"]["media_errors"].as_u64() {
        found.push(format!("it has had {count} errors of its media"));
    }
    found.extend(
        wear(report).filter(|wear| *wear >= WORN).map(|wear| format!("it has had {wear} % of its rated writes")),
    );
    found
}

/// `before` is the last reading of the same drive.
pub(super) fn judge(json: &str, before: Option<&DriveReading>) -> DriveReading {
    let unknown = |why: &str| DriveReading { why: Some(why.to_owned()), ..DriveReading::default() };
    let Ok(report) = serde_json::from_str::<Value>(json) else {
        return unknown("smartctl has not answered; if it is missing: apt install smartmontools");
    };
    let Some(has_passed) = report["smart_status"]["passed"].as_bool() else {
        if report["smartctl"]["exit_status"] == ASLEEP {
            return DriveReading { asleep: true, temperature: None, ..before.cloned().unwrap_or_default() };
        }
        return unknown(
            report["smartctl"]["messages"][0]["string"].as_str().unwrap_or("it does not report its health"),
        );
    };
    let critical = report["smart_status"]["nvme"]["value"].as_u64().unwrap_or(0);
    let problems = problems(&report, critical);
    let health = match (has_passed, problems.is_empty()) {
        (false, _) if critical != HEAT => DriveHealth::Failing,
        (true, true) => DriveHealth::Ok,
        _ => DriveHealth::Warning,
    };
    DriveReading {
        health,
        why: (!problems.is_empty()).then(|| problems.join("; ")),
        wear: wear(&report),
        temperature: report["temperature"]["current"].as_i64().and_then(|degrees| degrees.try_into().ok()),
        asleep: false,
    }
}

/// No real drive has given these samples. They are written from the source of smartctl: `ataprint.cpp`, `scsiprint.cpp` and
/// `nvmeprint.cpp`.
#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn said(report: &Value) -> String {
        let DriveReading { health, why, wear, temperature, .. } = judge(&report.to_string(), None);
        format!("{health} {wear:?} {temperature:?}: {}", why.unwrap_or_default())
    }

    fn ata(has_passed: bool, name: &str, value: u8, when_failed: &str, raw: &str) -> Value {
        let attribute = json!({
            "name": name, "value": value, "when_failed": when_failed, "flags": { "prefailure": true }, "raw": { "string": raw },
        });
        json!({
            "smart_status": { "passed": has_passed }, "temperature": { "current": 41 }, "ata_smart_attributes": { "table": [attribute] },
        })
    }

    #[test]
    fn ata_drive_fails_by_its_verdict_and_warns_by_its_counts() {
        assert_eq!(
            said(&ata(false, "Reallocated_Sector_Ct", 1, "now", "2040 (0 7)")),
            "failing None Some(41): Reallocated_Sector_Ct is below its threshold; 2040 sectors were replaced"
        );
        assert_eq!(
            said(&ata(true, "Current_Pending_Sector", 100, "", "8")),
            "warning None Some(41): 8 sectors cannot be read"
        );
        assert_eq!(said(&ata(true, "Reallocated_Sector_Ct", 100, "past", "0 (2000 0)")), "ok None Some(41): ");
        assert_eq!(said(&ata(true, "Wear_Leveling_Count", 88, "", "210")), "ok Some(12) Some(41): ");
    }

    #[test]
    fn sas_drive_gives_its_reason_and_its_wear() {
        let report = json!({
            "smart_status": { "passed": false, "scsi": { "asc": 93, "ascq": 0, "ie_string": "FAILURE PREDICTION THRESHOLD EXCEEDED" } },
            "scsi_percentage_used_endurance_indicator": 7, "scsi_grown_defect_list": 312,
        });
        assert_eq!(said(&report), "failing Some(7) None: failure prediction threshold exceeded");
    }

    #[test]
    fn hot_nvme_drive_is_not_failing() {
        let nvme = |critical: u8, used: u8| {
            said(&json!({
                "smart_status": { "passed": critical == 0, "nvme": { "value": critical } },
                "nvme_smart_health_information_log": { "percentage_used": used, "media_errors": 0 },
            }))
        };
        assert_eq!(nvme(2, 1), "warning Some(1) None: it is too hot or too cold");
        assert_eq!(nvme(4, 1), "failing Some(1) None: its reliability is degraded");
        assert_eq!(nvme(0, 95), "warning Some(95) None: it has had 95 % of its rated writes");
    }

    #[test]
    fn sleeping_drive_keeps_its_verdict() {
        let before = judge(&ata(false, "Spin_Retry_Count", 1, "now", "9").to_string(), None);
        let now = judge(r#"{"smartctl":{"exit_status":3}}"#, Some(&before));
        assert_eq!(now, DriveReading { asleep: true, temperature: None, ..before });
        assert_eq!(judge("", Some(&now)).health, DriveHealth::Unknown);
    }
}
