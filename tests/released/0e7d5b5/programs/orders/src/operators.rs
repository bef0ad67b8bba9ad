//! What an operator's program sees and changes.

use atomix::overview::Role;
use atomix::{Atomix, Loss, Revocation, Revoked, SessionEnd, Ttl};

use crate::{HOUR, Result, until};

pub async fn times_to_live(atomix: &Atomix) -> Result {
    let codes = atomix.map::<String, u32>("/codes").await?;
    codes.put_for("ada", &1, HOUR).await?;
    assert!(codes.renew("ada", 3 * HOUR).await?);
    assert!(matches!(codes.ttl("ada").await?, Ttl::Remaining(left) if left > 2 * HOUR));
    assert!(codes.persist("ada").await?);
    assert_eq!(codes.get_and_put("ada", &2).await?, Some(1));
    assert!(atomix.sizes("/codes").await?.iter().any(|size| size.bytes > 0));
    assert_eq!(atomix.semaphore("/downloads", 3).await?.set_permits(5).await?, 3);
    Ok(())
}

/// Ends the session of `holder`.
pub async fn holders_and_revocations(operator: &Atomix, holder: &Atomix) -> Result {
    let session = holder.session().await?.id();
    let guard = holder.lock("/nightly").await?.lock().await?;
    let listed = operator.participants_at("/nightly").await?;
    assert_eq!((listed.len(), listed[0].role, listed[0].client.session), (1, Role::Holder, session));
    assert_eq!(listed[0].client.reported.as_ref().ok_or("an introduction")?.label, "bob");
    assert!(operator.sessions().await?.iter().any(|summary| summary.client.session == session));

    let revocation = Revocation::new().token(guard.token()).grace(HOUR);
    let Revoked::Begun(handover) = operator.revoke("/nightly", revocation).await? else {
        return Err("no holder".into());
    };
    guard.lost().await;
    assert_eq!(guard.loss(), Some(Loss::Revoked));
    drop(guard);
    handover.completed().await?;
    assert!(operator.lock("/nightly").await?.try_lock().await?.is_some());

    let ending = operator.end_session(session).await?.ok_or("an open session")?;
    assert_eq!(ending.client().session, session);
    until(async || Ok(holder.session_end() == Some(SessionEnd::EndedByOperator))).await
}
