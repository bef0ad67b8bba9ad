//! Lets an open request replace the configuration of a resource that no session has open. See
//! [`Hooks::opened_unused`](crate::Hooks::opened_unused) (L17).
//!
//! Older releases removed such a resource whenever it was unused, so the next client to open it chose its
//! configuration. Applications rely on that. However, a client that is recovering its session must not undo a
//! newer configuration, so it [marks](crate::wire::marks) its open request.

use atomix_protocol::envelope::OpenResource;
use atomix_session::Context as EntryContext;

use super::machine::unshared;
use crate::server::registry::Registry;
#[cfg(doc)]
use crate::state::resource::Resource;

impl Registry {
    /// Passes an open request's configuration to the resource, if no session has the resource open. Don't
    /// call this for a marked request, which asks to keep the existing configuration.
    pub(crate) fn reconfigure_unused(&mut self, cx: &EntryContext<'_>, open: &OpenResource) {
        if !self.kinds.get(open.kind.as_str()).is_some_and(|kind| kind.keeps_configuration) {
            return;
        }
        let Some(resource) = self.state.paths.get(open.path.as_str()) else { return };
        if self.state.users.contains_key(resource) {
            return;
        }
        if let Some(slot) = self.state.resources.get_mut(resource).filter(|slot| slot.kind == open.kind) {
            unshared(&mut slot.machine)
                .opened_unused(&open.configuration, &|feature| cx.level(feature.name()) > 0);
            self.state.journals.forget(*resource);
        }
    }
}
