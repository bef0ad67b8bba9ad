//! Decides which of a handle's commands could escape the transaction or the guard that should protect them.
//!
//! Both checks apply only to resource types that take part in transactions, because those hold the
//! application's data.

use super::Handle;
use super::untyped::{Request, Submission, UntypedHandle};
use crate::client::grant::owners::Owners;
use crate::client::transaction::escapes::{ClientOfHandle, reject_escaping_write};
use crate::error::ResourceError;
use crate::state::resource::is_user_defined;

impl UntypedHandle {
    /// Rejects a write that should be part of a running transaction, or whose handle belongs to a lost guard.
    pub(super) fn check_escape(
        &self,
        command: &Request<'_>,
        submission: &Submission<'_>,
    ) -> Result<(), ResourceError> {
        let Request { kind, number, flagged, .. } = command;
        // The other commands request or release a grant, or manage a watch or a reservation.
        let changes_data =
            command.is_write() && !self.is_reserved && !matches!(submission, Submission::Numbered(_));
        let has_within = if is_user_defined(kind) {
            changes_data
        } else if flagged.in_transactions.is_empty() {
            return Ok(());
        } else {
            flagged.in_transactions.contains(number) || flagged.has_within.contains(number)
        };
        if has_within {
            reject_escaping_write(&self.path, || ClientOfHandle {
                instance: self.instance_ref.clone(),
                recovering: self.client.clone(),
            })?;
        }
        if changes_data && !matches!(submission, Submission::Fenced) { self.check_owners() } else { Ok(()) }
    }

    /// A fenced handle passes this check, because the servers know better whether its guard is still held.
    fn check_owners(&self) -> Result<(), ResourceError> {
        if self.fence.is_some() { Ok(()) } else { self.owners.check() }
    }
}

impl<R> Handle<R> {
    /// Returns the guards that this handle belongs to.
    pub(crate) fn owners(&self) -> &Owners {
        &self.untyped.owners
    }

    /// Checks that this handle may still take a task, whose handler would otherwise fail at its first write.
    ///
    /// # Errors
    /// Fails if this handle belongs to a lost guard.
    #[doc(hidden)]
    pub fn check_owners(&self) -> Result<(), ResourceError> {
        self.untyped.check_owners()
    }
}
