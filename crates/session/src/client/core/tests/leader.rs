//! A scripted leader that responds to the core automatically, for tests that span many requests.

use super::*;

/// Decides how the leader responds to a request. With `None`, it ignores the request.
pub(super) type Script = fn(&ClientRequest) -> Option<ClientResponse>;

/// The log index of every result.
pub(super) const APPLIED: EntryNumber = EntryNumber(100);

/// Attaches the session, but never confirms a keep-alive, like a leader that lost its quorum.
pub(super) fn only_attaches(request: &ClientRequest) -> Option<ClientResponse> {
    match request {
        ClientRequest::Open(_) => {
            Some(ClientResponse::Opened(Opened { attempt: 4, session: SESSION, timeout_ms: TIMEOUT_MS }))
        }
        ClientRequest::Attach(_) => Some(attached()),
        _ => None,
    }
}

/// Keeps the session alive, but doesn't respond to calls or to a request to close.
pub(super) fn ignores_calls(request: &ClientRequest) -> Option<ClientResponse> {
    match request {
        ClientRequest::KeepAlive(alive) => Some(ClientResponse::Confirmed { contact: alive.contact }),
        _ => only_attaches(request),
    }
}

/// Carries out every call.
pub(super) fn healthy(request: &ClientRequest) -> Option<ClientResponse> {
    let (index, event_index) = (APPLIED, EntryNumber::ZERO);
    if let ClientRequest::Query(header, _) = request {
        let header = AnswerHeader { ticket: header.ticket, index, event_index };
        return Some(ClientResponse::Answer(header, Bytes::new()));
    }
    let Some((sequence, body)) = command_in(request) else { return ignores_calls(request) };
    let outcome = if body.is_some() { ReplyOutcome::Applied } else { ReplyOutcome::Skipped };
    Some(ClientResponse::Reply(ReplyHeader { sequence, index, event_index, outcome }, Bytes::new()))
}

/// Rejects every call because the server is busy.
pub(super) fn busy(request: &ClientRequest) -> Option<ClientResponse> {
    if let ClientRequest::Query(header, _) = request {
        return Some(ClientResponse::NotAnswered { ticket: header.ticket, reason: NotAnswered::Busy });
    }
    let Some((sequence, _)) = command_in(request) else { return ignores_calls(request) };
    Some(ClientResponse::NotLogged { sequence, reason: NotLogged::Busy })
}

/// Returns the sequence number and the body of the command in a request. A skip has no body.
pub(super) fn command_in(request: &ClientRequest) -> Option<(Sequence, Option<Bytes>)> {
    let ClientRequest::Command(entry) = request else { return None };
    match SessionEntry::decode(entry) {
        Ok(SessionEntry::Command(header, body)) => Some((header.sequence, Some(body))),
        Ok(SessionEntry::Skip(header)) => Some((header.sequence, None)),
        other => panic!("not a command: {other:?}"),
    }
}

impl Rig {
    /// Lets `time` pass while the leader accepts every connection and follows `script`. Returns all outputs.
    pub(super) fn serve(&mut self, time: Duration, script: Script) -> Vec<Output> {
        self.serve_until(time, script, |_| false)
    }

    /// Works like `serve`, but stops early at an output that satisfies `stop`, without acting on it.
    ///
    /// Like a real driver, this only wakes the core at the times that the core asks for, and at the end.
    pub(super) fn serve_until(
        &mut self,
        time: Duration,
        script: Script,
        stop: impl Fn(&Output) -> bool,
    ) -> Vec<Output> {
        let end = self.now + time;
        let mut all = Vec::new();
        for _ in 0..10_000 {
            let outputs = self.drain();
            for output in outputs.iter().filter(|output| !stop(output)) {
                if let Output::Dial(link, _) = output {
                    self.send_hello(*link);
                } else if let Output::Send(link, _) = output
                    && let Some(response) = request(output.clone()).as_ref().and_then(script)
                {
                    self.respond(*link, response);
                }
            }
            let is_idle = outputs.is_empty();
            let is_done = outputs.iter().any(&stop) || (is_idle && self.now == end);
            all.extend(outputs);
            if is_done {
                return all;
            }
            if is_idle {
                self.now = self.core.next_deadline().map_or(end, |at| at.clamp(self.now, end));
                self.core.step(self.now, Input::Tick);
            }
        }
        panic!("the core is stuck in a busy loop");
    }

    /// Breaks the main connection, if there is one.
    pub(super) fn disconnect(&mut self) {
        if let Some(link) = self.core.link.as_ref().map(|link| link.id) {
            self.core.step(self.now, Input::Closed(link));
        }
    }
}
