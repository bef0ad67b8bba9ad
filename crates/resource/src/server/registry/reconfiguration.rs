//! Resources whose configuration an opening replaces while they are unused: see
//! [`Hooks::opened_unused`](crate::Hooks::opened_unused) (L17).
//!
//! Released servers removed such a resource when it was unused, so that the next opening chose its
//! configuration. Programs rely on that. A client that recovers must not undo a later change of the
//! configuration, so it [marks](crate::wire::marks) its opening.

use atomix_protocol::envelope::OpenResource;
use atomix_session::Context as EntryContext;

use super::machine::unshared;
use crate::server::registry::Registry;
#[cfg(doc)]
use crate::state::resource::Resource;

impl Registry {
    /// Passes the configuration of an unmarked opening to its resource, if no session has the resource open.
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
