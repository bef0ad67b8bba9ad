//! Ends or extends a grant at the caller's request. These requests are safe to retry, even through another
//! gateway.

use atomix_protocol::InstanceId;

use super::{Agent, CHANGE};
use crate::server::delegation::session::{EndedTake, ShortHash};
use crate::state::delegation::Standing;
use crate::wire::delegation::{Answer, Call, Name};

/// Returns whether two names have the same grant type and path, ignoring their keys.
fn is_at(name: &Name, place: &Name) -> bool {
    name.kind == place.kind && name.path == place.path
}

impl Agent<'_, '_> {
    pub(super) fn end(&mut self, place: &Name, number: u64, how: u8, call: Option<Call>) -> Answer {
        let instance = match self.numbered(place, number, Some(how)) {
            Ok(instance) => instance,
            Err(answer) => return answer,
        };
        let holding = &self.session.holdings[&instance];
        holding.wake(self.cx);
        if holding.loss().is_some_and(|loss| loss.is_given_back) {
            self.session.retire(instance, None);
            return Answer::Lost;
        }
        let call = call.unwrap_or_else(|| holding.release.clone());
        let has_counted = self.standing(instance) != Standing::Gone;
        if let Some(reply) = self.call_last(instance, &call) {
            return Answer::Refused(reply);
        }
        self.session.retire(instance, Some((how, has_counted)));
        if has_counted { Answer::Done } else { Answer::Lost }
    }

    pub(super) fn extend(&mut self, place: &Name, number: u64, call: &Call) -> Answer {
        match self.numbered(place, number, None) {
            Ok(instance) => {
                let reply = self.call(instance, CHANGE, call);
                self.promise(instance)
                    .map_or(Answer::Lost, |promise| Answer::Granted(promise.into(), Some(reply)))
            }
            Err(Answer::NoSuchGrant) => Answer::NoSuchGrant,
            Err(_) => Answer::Lost,
        }
    }

    /// Finds the grant with this number. If there is none, the error is the response to send to the caller.
    ///
    /// `how` is the code for the way in which the caller wants to end the grant. If the grant already ended,
    /// the code shows whether this request is a retry or conflicts with the earlier one.
    fn numbered(&self, place: &Name, number: u64, how: Option<u8>) -> Result<InstanceId, Answer> {
        let session = &*self.session;
        if let Some((instance, name, _)) = session.grants().find(|(_, _, grant)| grant.number == number) {
            return if is_at(name, place) { Ok(instance) } else { Err(Answer::NoSuchGrant) };
        }
        let renumbered = session.grants().find(|(_, name, grant)| {
            let is_kept = grant.loss.is_none_or(|loss| !loss.is_given_back);
            is_kept && is_at(name, place) && (grant.first_number..grant.number).contains(&number)
        });
        if let Some((_, _, grant)) = renumbered {
            return Err(Answer::StillHeld(grant.number));
        }
        Err(match session.ended.iter().find(|ended| ended.number == number) {
            Some(ended) if ended.place != ShortHash::of_place(place) => Answer::NoSuchGrant,
            Some(&EndedTake { report: Some((earlier, _)), .. }) if Some(earlier) != how => {
                Answer::EndedOtherwise(earlier)
            }
            Some(EndedTake { report: Some((_, true)), .. }) => Answer::Done,
            Some(_) => Answer::Lost,
            None if !(1..=session.last_number).contains(&number) => Answer::NoSuchGrant,
            None if session.forgets_takes() => Answer::Forgotten,
            None => Answer::Lost,
        })
    }
}
