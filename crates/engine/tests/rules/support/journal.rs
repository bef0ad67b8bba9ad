//! A state machine that records every command in the order in which it was applied.

use atomix_protocol::envelope::Envelope;
use atomix_protocol::feature::Feature;
use atomix_protocol::{ClusterTime, Index, InstanceId, SessionId};
use atomix_session::{
    Context, KindLevel, Levels, QueryContext, RestoreError, Slice, SnapshotSource, StateMachine, TimerId,
};
use bytes::Bytes;

/// Replies to each command with its place. `timer N` also sets a timer of N milliseconds, which adds a line
/// of its own. `watch` makes the session a watcher: `tell TEXT` publishes the text to all watchers, `fill N`
/// a body of N bytes. With a `?` in front, watchers acknowledge the event at once. With a `!`, the reply
/// waits for that as well (E6). The command or query `work N` takes N milliseconds.
#[derive(Default)]
pub(crate) struct Journal {
    lines: Vec<String>,
    /// Sessions that are partly cleaned up.
    leaving: Vec<SessionId>,
    watchers: Vec<SessionId>,
    /// The levels that it reports (M3).
    kinds: Vec<KindLevel>,
}

impl Journal {
    /// One of a program with these levels of kinds.
    pub(crate) fn of_kinds(kinds: &[(&str, u16)]) -> Self {
        let known = |(kind, level): &(&str, u16)| KindLevel { kind: (*kind).into(), level: *level };
        Journal { kinds: kinds.iter().map(known).collect(), ..Journal::default() }
    }

    /// All lines, as a query returns them.
    pub(crate) fn lines_of(machine: &dyn StateMachine) -> String {
        let index = Index::ZERO;
        let time = ClusterTime::default();
        let levels = &Levels::default();
        let context = QueryContext { index, time, session: SessionId(0), levels };
        String::from_utf8_lossy(&machine.query(&context, &Bytes::new())).into_owned()
    }
}

fn take_time(request: &[u8]) {
    if let Some(millis) = request.strip_prefix(b"work ") {
        let millis = String::from_utf8_lossy(millis).trim_end().parse().expect("a number");
        super::iterations::work(std::time::Duration::from_millis(millis));
    }
}

impl StateMachine for Journal {
    fn apply(&mut self, cx: &mut Context<'_>, command: &Bytes) -> Bytes {
        take_time(command);
        let line = match Envelope::decode(command) {
            Ok(Envelope::Operation(_, body)) => String::from_utf8_lossy(&body).into_owned(),
            _ => String::from_utf8_lossy(command).into_owned(),
        };
        if let Some(millis) = line.strip_prefix("timer ").and_then(|millis| millis.parse().ok()) {
            let deadline = cx.time().plus(std::time::Duration::from_millis(millis));
            cx.timers().set(deadline);
        }
        let order = match line.split_at_checked(1) {
            Some(("!", order)) => {
                cx.hold_reply();
                order
            }
            Some(("?", order)) => {
                cx.confirm_delivery();
                order
            }
            _ => &line,
        };
        let watchers = || self.watchers.iter().map(|session| (*session, InstanceId(session.0))).collect();
        match order.split_once(' ') {
            Some(("tell", text)) => cx.publish(watchers(), text.to_owned().into()),
            Some(("fill", count)) => {
                cx.publish(watchers(), vec![b'x'; count.parse().expect("a number")].into())
            }
            _ if order == "watch" => self.watchers.extend(cx.session()),
            _ => {}
        }
        self.lines.push(line);
        Bytes::from(self.lines.len().to_string())
    }

    /// Answers `time` with the logged time in milliseconds, and any other query with all lines.
    fn query(&self, cx: &QueryContext<'_>, query: &Bytes) -> Bytes {
        take_time(query);
        if query == "time" {
            return cx.time.0.to_string().into();
        }
        Bytes::from(self.lines.join(","))
    }

    fn session_ended(&mut self, _cx: &mut Context<'_>, session: SessionId) -> Slice {
        if let Some(place) = self.leaving.iter().position(|leaving| *leaving == session) {
            self.leaving.remove(place);
            self.lines.push("left".into());
            return Slice::Done;
        }
        self.watchers.retain(|watcher| *watcher != session);
        self.leaving.push(session);
        Slice::More
    }

    fn timer_fired(&mut self, _cx: &mut Context<'_>, _timer: TimerId) {
        self.lines.push("fired".into());
    }

    fn kinds(&self) -> Vec<KindLevel> {
        self.kinds.clone()
    }

    /// A new cluster skips its numbers just before it enables the first level that isn't a feature (L33).
    fn further_levels(&self) -> Vec<KindLevel> {
        [Feature::Skips.name(), "journal"].map(|kind| KindLevel { kind: kind.into(), level: 1 }).into()
    }

    fn timed_operation(&self, _session: SessionId, command: &Bytes) -> Option<(&'static str, u16)> {
        command.starts_with(b"work ").then_some(("work", 1))
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        let ids = |sessions: &[SessionId]| -> String {
            sessions.iter().map(|session| session.0.to_string()).collect::<Vec<_>>().join(",")
        };
        let leaving = ids(&self.leaving);
        let watchers = ids(&self.watchers);
        Box::new(Bytes::from(format!("{leaving}\n{watchers}\n{}", self.lines.join(","))))
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        let text = String::from_utf8_lossy(&snapshot);
        let [leaving, watchers, lines] = text.splitn(3, '\n').collect::<Vec<_>>()[..] else {
            return Err(RestoreError("no journal".into()));
        };
        let parts = |text: &str| text.split(',').filter(|part| !part.is_empty()).map(String::from).collect();
        self.lines = parts(lines);
        let ids = |text| -> Vec<SessionId> {
            let parts: Vec<String> = parts(text);
            parts.iter().filter_map(|id| id.parse().ok().map(SessionId)).collect()
        };
        (self.leaving, self.watchers) = (ids(leaving), ids(watchers));
        Ok(())
    }

    /// Only with an even number of lines, so that both ways of restoring are tested.
    fn fresh(&self) -> Option<Box<dyn StateMachine>> {
        let fresh = Journal { kinds: self.kinds.clone(), ..Journal::default() };
        self.lines.len().is_multiple_of(2).then(|| Box::new(fresh) as Box<dyn StateMachine>)
    }
}
