//! A workload for read-write locks and semaphores. Together, the clients must never hold more than the
//! resource allows.

use atomix_coordination::{DistributedReadWriteLock, DistributedSemaphore, Loss};

use super::{Pass, READ_WRITE_LOCK, RESIZED_SEMAPHORE, SEMAPHORE, Share, User, before};

/// Number of uses before a client opens a resource again.
const ROUNDS: usize = 6;
/// Permits of the semaphore.
const PERMITS: u32 = 3;
/// Greatest number that clients give the resized semaphore.
const MAX_PERMITS: u32 = 4;

impl User {
    /// Reads and writes under a lock.
    pub(super) async fn read_or_write(&mut self) -> Pass {
        let lock = DistributedReadWriteLock::open(&self.session, READ_WRITE_LOCK).await?;
        for _ in 0..ROUNDS {
            let patience = self.patience();
            let share = |part| Share { path: READ_WRITE_LOCK, part, whole: u32::MAX };
            if self.random.chance(0.3) {
                if let Some(Ok(guard)) = before(lock.write(), self.sleep(patience)).await {
                    self.use_share(share(u32::MAX), guard.lost(), || guard.loss()).await;
                }
            } else if let Some(Ok(guard)) = before(lock.read(), self.sleep(patience)).await {
                self.use_share(share(1), guard.lost(), || guard.loss()).await;
            }
            if lock.readers().await.is_err() || self.think().await.is_err() {
                break;
            }
        }
        drop(lock);
        self.delete(READ_WRITE_LOCK).await
    }

    /// Takes permits. Sometimes a client requests more than there are.
    pub(super) async fn take_permits(&mut self) -> Pass {
        let semaphore = DistributedSemaphore::open(&self.session, SEMAPHORE, PERMITS).await?;
        for _ in 0..ROUNDS {
            let part = 1 + self.random.below(4) as u32;
            let patience = self.patience();
            if let Some(Ok(permit)) = before(semaphore.acquire(part), self.sleep(patience)).await {
                let share = Share { path: SEMAPHORE, part, whole: PERMITS };
                self.use_share(share, permit.lost(), || permit.loss()).await;
            }
            if semaphore.available().await.is_err() || self.think().await.is_err() {
                break;
            }
        }
        drop(semaphore);
        self.delete(SEMAPHORE).await
    }

    /// Takes permits of a semaphore whose number changes. Each client names a number of its own.
    pub(super) async fn resize_permits(&mut self) -> Pass {
        let path = RESIZED_SEMAPHORE;
        let named = self.number_of_permits();
        let semaphore = if self.random.chance(0.5) {
            DistributedSemaphore::open(&self.session, path, named).await?
        } else {
            DistributedSemaphore::open_as_is(&self.session, path, named).await?
        };
        for _ in 0..ROUNDS {
            let part = 1 + self.random.below(3) as u32;
            if self.random.chance(0.4) {
                semaphore.set_permits(self.number_of_permits()).await?;
            } else if let Some(Ok(permit)) = self.patiently(semaphore.acquire(part)).await {
                let share = Share { path, part, whole: MAX_PERMITS };
                self.use_share(share, permit.lost(), || permit.loss()).await;
            }
            self.think().await?;
        }
        drop(semaphore);
        self.delete(path).await
    }

    fn number_of_permits(&mut self) -> u32 {
        self.random.below(u64::from(MAX_PERMITS) + 1) as u32
    }

    async fn use_share(
        &mut self,
        share: Share,
        lost: impl Future<Output = ()>,
        loss: impl Fn() -> Option<Loss>,
    ) {
        if loss().is_none() {
            self.board.borrow_mut().shares.push(share);
            self.work_until(lost).await;
            self.may_ignore(loss()).await;
            self.board.borrow_mut().shares.retain(|other| other.path != share.path);
        }
    }
}
