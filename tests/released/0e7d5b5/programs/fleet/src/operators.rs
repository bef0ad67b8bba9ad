//! What an operator's program sees and changes.

use atomix::doctor::{Doctor, Subject};
use atomix::guests::{Guest, Reception};
use atomix::overview::Introduction;
use atomix::upgrade::{Hold, HoldStatus, UpgradeAction, UpgradeStatus, request_over};
use atomix::{Atomix, Cluster, Error, Limit, MapError, NotDone, ResourceError};

use crate::garage::DistributedGarage;
use crate::{HOUR, Result, SECOND, until};

pub async fn holds(cluster: &Cluster, atomix: &Atomix) -> Result {
    let UpgradeStatus { pending, waiting_for, hold, setting, .. } = atomix.upgrade(UpgradeAction::Status).await?;
    assert!(pending.is_empty() && waiting_for.is_empty());
    assert_eq!((hold, setting), (None, Some(Hold::For(HOUR))));
    let held = atomix.upgrade(UpgradeAction::Hold(Hold::For(2 * HOUR))).await?;
    let HoldStatus { age, left, is_from_setting, .. } = held.hold.ok_or("a hold")?;
    assert!(age < HOUR && left > Some(HOUR) && !is_from_setting);

    let doctor = Doctor::new(cluster.transport(), cluster.addresses()).host(cluster.host()).old_backup(HOUR);
    let report = doctor.examine().await?;
    let finds = |subject| report.findings.iter().any(|finding| finding.subject == subject);
    assert!(finds(Subject::HeldUpgrade), "{report:?}");
    assert!(
        ![Subject::DifferingCopy, Subject::HungResource, Subject::NextChange, Subject::SickInstance]
            .into_iter()
            .any(finds)
    );
    assert_eq!(format!("{} {}", Subject::SlowCall, Subject::OldBackup), "slow-call old-backup");
    // Their contents depend on the speed of the machine.
    let _ = (report.busiest_clients.len(), report.busiest_resources.len());

    let finished = request_over(cluster.transport(), cluster.addresses(), UpgradeAction::Finish, 60 * SECOND).await?;
    assert!(finished.hold.is_none() && finished.switched_on.is_empty());
    Ok(())
}

pub async fn callers(cluster: &Cluster, operator: &Atomix) -> Result {
    let mut caller = Introduction::default();
    caller.host = "web-1".into();
    caller.pid = Some(4242);
    let gateway = cluster.client_builder().on_behalf_of(&caller).connect(cluster.addresses()).await?;
    let _guard = gateway.lock("/gate").await?.lock().await?;
    let holders = operator.participants_at("/gate").await?;
    let reported = holders[0].client.reported.as_ref().ok_or("an introduction")?;
    assert_eq!((reported.host.as_str(), reported.pid), ("web-1", Some(4242)));

    let reception = Reception::new(cluster.client_builder(), cluster.addresses())?;
    assert_eq!(reception.doctor(&Guest::Anonymous)?.examine().await?.servers.len(), 1);
    Ok(())
}

pub async fn limits(cluster: &Cluster, atomix: &Atomix) -> Result {
    let replica = cluster.replica(cluster.leader().await?).ok_or("a leader")?;
    assert!(!replica.status().resource_hangs() && !replica.status().has_damaged_files());
    let garage: DistributedGarage = atomix.get("/full").await?;
    assert_eq!(garage.park(1).await, Ok(()));
    let miles = atomix.map::<String, u32>("/miles").await?;
    let mut keys = (0..).map(|number: u32| number.to_string());
    let mut add = async || miles.set(keys.next().unwrap().as_str(), &0).await;

    assert!(matches!(replica.replace_limits([(Limit::StateMemory, 0)]), Err(Error::Settings(_))));
    replica.replace_limits([(Limit::StateMemory, 1)])?;
    until(async || Ok(add().await.is_err())).await?;
    assert!(matches!(add().await, Err(MapError::Resource(error)) if error.is_transient()));
    assert!(!ResourceError::NotDone(NotDone::TooLarge).is_transient());
    assert!(garage.park(2).await.is_err() && garage.fetch(1).await?, "only a command that frees passes");
    replica.replace_limits([])?;
    until(async || Ok(add().await.is_ok())).await
}
