//! Atomic updates of a value, which use the same compare-and-swap loop as maps.

use std::convert::Infallible;

use atomix_resource::encoding::{EncodingError, Original, decode_value, encode_readable_value};
use atomix_resource::reservations::{ConditionalWrite, Exchangeable, Next, Stored, Terms, Update};
use atomix_resource::{Bytes, Index, Lifetime, ResourceError, Session};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DistributedValue, encoded, read};
use crate::value::error::ValueError;
use crate::value::op::{Get, GetToUpdate, Held, Set, SetKeeping, Swap, When};

/// # Updating the value
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Atomically updates the value by calling `change` on it, and returns the new value.
    ///
    /// `change` receives the current value, or `None` if no value is set. It returns the value to store, or
    /// `None` to remove the value. `change` may be called more than once, for example if another client
    /// writes in the meantime, so it shouldn't have side effects.
    ///
    /// One client's waiting updates share one read and submit their writes together, if their handles have
    /// the same fence and TTL. Every update is still a write of its own.
    ///
    /// Unlike `set`, this method does nothing until you await it.
    ///
    /// The value keeps its expiry time, unless this handle is from [`with_ttl`](Self::with_ttl). It also
    /// keeps any fields that `T` doesn't have, such as those that a newer release of your application added.
    /// See "Changing a stored type" in the guide to maps and watches.
    ///
    /// # Errors
    /// - Fails with [`ValueError::Unreadable`] if the current value can't be decoded. Nothing is written in
    ///   that case.
    /// - Fails with [`ResourceError::Refused`], and writes nothing, if it is unclear whether the new value
    ///   should keep a field that `T` doesn't have.
    /// - Fails with [`ResourceError::PartlyDone`], instead of retrying, if `change` caused the conflict by
    ///   writing the value itself.
    /// - Can also fail for the same reasons as [`DistributedValue::set`].
    pub async fn update(
        &self,
        mut change: impl FnMut(Option<T>) -> Option<T>,
    ) -> Result<Option<T>, ValueError> {
        let Ok(new) = self.try_update(|value| Ok::<_, Infallible>(change(value))).await?;
        Ok(new)
    }

    /// Atomically updates the value with a closure that can cancel the update by returning an error.
    ///
    /// Use this method instead of [`update`](Self::update) when the change isn't always possible, for example
    /// because a budget is used up. If `change` returns an error, nothing is written, and the inner `Result`
    /// contains that error. Otherwise, the inner `Result` contains the new value.
    #[doc = example!(r#"
let seats: DistributedValue<u32> = DistributedValue::open(&session, "/seats").await?;
let book = |free: Option<u32>| free.unwrap_or(0).checked_sub(1).map(Some).ok_or("sold out");
assert_eq!(seats.try_update(book).await?, Err("sold out"));
"#)]
    /// # Errors
    /// Fails for the same reasons as [`DistributedValue::update`].
    pub async fn try_update<E>(
        &self,
        mut change: impl FnMut(Option<T>) -> Result<Option<T>, E>,
    ) -> Result<Result<Option<T>, E>, ValueError> {
        self.exchange(self.lifetime.for_update(), |held| {
            let new = match change(read(held)?) {
                Ok(new) => new,
                Err(refusal) => return Ok(Next::Keep(Err(refusal))),
            };
            Ok(Next::Write(self.replacing(new.as_ref(), held)?, Ok(new)))
        })
        .await
    }

    /// Atomically replaces the value with `new` if the current value equals `old`. Returns `true` if the
    /// value was replaced.
    ///
    /// Pass `None` as `old` to require that no value is set, or as `new` to remove the value.
    ///
    /// Values are compared by their encodings. If the encodings differ, the current value is decoded as a
    /// `T`, encoded again and compared once more, so the comparison still works after you change the type.
    /// Fields that `T` doesn't have aren't compared, so the value keeps them. Like `set`, this method
    /// replaces the value's TTL.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedValue::update`].
    pub async fn compare_and_set(&self, old: Option<&T>, new: Option<&T>) -> Result<bool, ValueError> {
        let old = old.map_or(Ok(None), |old| encoded::<T, T>(&self.handle, old))?;
        self.exchange(self.lifetime, |held| {
            let is_equal = match (held, &old) {
                (None, None) => true,
                (Some(held), Some(old)) if held == old => true,
                (Some(held), Some(old)) => {
                    let held: T = decode_value(held).map_err(ValueError::Unreadable)?;
                    encode_readable_value::<T, T>(&held).map_err(ResourceError::Refused)? == *old
                }
                _ => false,
            };
            Ok(if is_equal { Next::Write(self.replacing(new, held)?, true) } else { Next::Keep(false) })
        })
        .await
    }

    /// Runs the compare-and-swap loop, calling `decide` with the current value on each attempt.
    async fn exchange<R>(
        &self,
        lifetime: Lifetime,
        mut decide: impl FnMut(Option<&Bytes>) -> Result<Next<R>, ValueError>,
    ) -> Result<R, ValueError> {
        let target = UpdatedValue { value: self, lifetime };
        self.updates.exchange(&target, |stored| decide(stored.map(|stored| &stored.value))).await
    }

    /// Encodes a value that was derived from `stored`, and adds the stored fields that `T` doesn't have.
    fn replacing(&self, value: Option<&T>, stored: Option<&Bytes>) -> Result<Option<Bytes>, ResourceError> {
        let original = stored.and_then(Original::new::<T>);
        let encode = |value| self.handle.encoder().value_replacing::<T, T>(value, original.as_ref());
        value.map(encode).transpose().map_err(EncodingError::not_sent)
    }
}

/// The value that an update changes, and the TTL settings for its write.
struct UpdatedValue<'a, T> {
    value: &'a DistributedValue<T>,
    lifetime: Lifetime,
}

impl<T: Serialize + DeserializeOwned> Exchangeable for UpdatedValue<'_, T> {
    type Error = ValueError;

    fn session(&self) -> &dyn Session {
        &**self.value.handle.session()
    }

    fn key(&self) -> &[u8] {
        &[]
    }

    fn terms(&self) -> Option<Terms> {
        Terms::of(&self.value.handle, &Bytes::new(), self.value.fence, self.lifetime)
    }

    async fn read(&self, update: &mut Update<'_>) -> Result<Option<Stored>, ResourceError> {
        let held = update.read(&self.value.handle, &Get {}, &GetToUpdate {}).await?;
        Ok(held.map(|Held { value, version }| Stored { value, version }))
    }

    fn write(&self, value: Option<Bytes>, version: Option<Index>) -> ConditionalWrite<ValueError> {
        let write = self.value.write_with(value, version.map_or(When::Absent, When::Version), self.lifetime);
        Box::pin(async move { Ok(write.await?.1.is_done) })
    }

    fn write_after(&self, previous: Bytes, value: Option<Bytes>) -> ConditionalWrite<ValueError> {
        let Lifetime { keep_ms, keeps_deadline } = self.lifetime;
        let swap = Swap { previous, value, keep_ms, keeps_deadline };
        let (when, fence) = (When::Always, self.value.fence);
        self.value.updates.swap(&self.value.handle, fence, swap, |scope, Swap { previous, value, .. }| {
            scope.require_value("update", &Get {}, previous, |_| None);
            if keeps_deadline {
                scope.write("update", fence, SetKeeping { value, when, keep_ms });
            } else {
                scope.write("update", fence, Set { value, when, keep_ms });
            }
        })
    }
}
