//! Claims and their backups.

use jiff::SignedDuration;
use kagero_records::backup_tasks::ClaimData;
use kagero_records::claim_backups::Problem;
use kagero_records::problems::Severity;
use kagero_records::usage::Supply;
use kagero_records::vitals::{Vitals, VolumeSpace};
use kagero_resource::ObjectKey;
use serde_json::{Value, json};

use super::{Lab, assert_has};

fn claim(lab: &mut Lab) {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "fast", "resources": {"requests": {"storage": "1Gi"}}});
    lab.create("persistentvolumeclaims", "db", spec);
}

fn volume(lab: &mut Lab) {
    let spec: Value = json!({
        "accessModes": ["ReadWriteOnce"], "storageClassName": "fast", "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/db"},
    });
    lab.world.create(
        "persistentvolumes",
        json!({"metadata": {"name": "db"}, "spec": spec}),
    );
    lab.settle();
}

fn bound() -> Lab {
    let mut lab = Lab::new();
    volume(&mut lab);
    claim(&mut lab);
    lab.expect_well();
    lab
}

#[test]
fn a_claim_that_waits_for_a_missing_driver_names_it() {
    let mut lab = Lab::new();
    lab.world.create(
        "storageclasses.storage.k8s.io",
        json!({"metadata": {"name": "fast"}, "provisioner": "disk.example.com"}),
    );
    claim(&mut lab);
    let cause = lab.expect(1, &["ClaimPending"]).cause.clone();
    assert_has(&cause, "storage driver disk.example.com");
}

/// `KubePersistentVolumeErrors`
#[test]
fn a_claim_without_a_volume_and_a_volume_that_has_failed() {
    let mut lab = Lab::new();
    claim(&mut lab);
    assert_has(&lab.expect(1, &["ClaimPending"]).cause, "fast");
    volume(&mut lab);
    lab.expect_well();
    lab.world.merge(
        "persistentvolumes//db",
        json!({"status": {"phase": "Failed", "message": "cannot delete"}}),
    );
    assert_has(&lab.expect(5, &["VolumeFailed"]).cause, "cannot delete");
    lab.world.merge(
        "persistentvolumes//db",
        json!({"status": {"phase": "Bound"}}),
    );
    lab.expect_well();
}

/// `KubePersistentVolumeFillingUp`, `KubePersistentVolumeInodesFillingUp`
#[test]
fn a_volume_that_fills_up() {
    let mut lab = bound();
    let set = |lab: &mut Lab, bytes: u64, inodes: u64, is_disk: bool| {
        let [bytes, inodes] = [bytes, inodes].map(|available| Supply {
            available,
            capacity: 100,
        });
        let volumes = vec![VolumeSpace {
            claim: ObjectKey::new("default", "db"),
            bytes,
            inodes,
        }];
        lab.set_vitals(
            "n1",
            Vitals {
                volumes,
                disk: is_disk.then_some(bytes),
                ..Vitals::default()
            },
        );
    };
    for (bytes, inodes, severity) in [
        (9, 50, Severity::Warning),
        (2, 50, Severity::Critical),
        (50, 9, Severity::Warning),
        (50, 0, Severity::Critical),
    ] {
        set(&mut lab, bytes, inodes, false);
        assert_eq!(lab.expect(0, &["VolumeFilling"]).severity, severity);
    }
    set(&mut lab, 2, 50, true);
    lab.expect(0, &["DiskFilling", "VolumeFilling"]);
    set(&mut lab, 50, 50, true);
    lab.expect_well();
    assert_eq!(lab.after(0).volumes[0].free_bytes, Some(50));
}

#[test]
fn backups_that_lack_fail_age_or_are_damaged() {
    let mut lab = bound();
    lab.facts.claims = vec![ClaimData {
        claim: "default/db".into(),
        waiting: None,
        is_arriving: false,
        interval: Some("1h".into()),
        period: Some(Ok(SignedDuration::from_hours(1))),
        backup_time: None,
        backup_age_seconds: None,
        failure: None,
        damaged: 0,
    }];
    lab.expect_pending(29);
    lab.expect(1, &["BackupOverdue"]);
    lab.facts.claims[0].backup_time = Some(lab.world.now);
    lab.after(90);
    lab.expect_well();
    lab.after(1);
    assert_eq!(
        lab.expect(5, &["BackupOverdue"]).summary,
        "Volume default/db has no backup for 96 min"
    );
    lab.facts.claims[0].failure = Some(Problem {
        since: lab.world.now,
        message: "403".into(),
    });
    assert_eq!(lab.expect(0, &["BackupFailing"]).cause, "403");
    lab.facts.store = Some(Err("the key has expired".into()));
    lab.expect(1, &["StoreFailing", "BackupFailing"]);
    let data = &mut lab.facts.claims[0];
    (
        lab.facts.store,
        data.failure,
        data.backup_time,
        data.damaged,
    ) = (Some(Ok(true)), None, Some(lab.world.now), 1);
    lab.expect(0, &["BackupDamaged"]);
    (lab.facts.claims[0].damaged, lab.facts.claims[0].waiting) =
        (0, Some("its volume was deleted".into()));
    assert_eq!(
        lab.expect(0, &["ClaimWithoutData"]).severity,
        Severity::Critical
    );
    lab.facts.claims[0].waiting = None;
    lab.expect_well();
}
