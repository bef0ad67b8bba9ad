//! The operations that declare, change and report a queue's settings, and that pause the queue.
//!
//! A request to open a queue carries only the attempt limit, visibility timeout and capacity. The client then
//! *declares* the remaining settings in a separate command.

use atomix_resource::{Answer, Apply, CommandContext, Feature, QueryContext};

use super::Queue;
use crate::queue::op::{
    Adjust, Agree, AllSettings, Configure, Declare, GROUP_CONCURRENCY, Overview, Pause, Policies, Policy,
    QueueStatus, RatedSettings, Reconfigure, Status, Survey,
};
use crate::queue::settings::{QueueSettings, milliseconds};

impl Queue {
    pub(super) fn opened_unused(&mut self, settings: Option<QueueSettings>, is_on: &dyn Fn(Feature) -> bool) {
        let is_kept = self.extension.is_configured && is_on(Feature::TaskQueues);
        if !self.is_extended() || self.len() > 0 || is_kept {
            return;
        }
        if settings.is_none() && is_on(Feature::TaskQueues) {
            // Keep the settings, but treat them as undeclared until a worker declares them again. In the
            // meantime, they don't prevent a client with the default settings from opening the queue.
            self.extension.is_timing_declared = false;
        }
        if let Some(settings) = settings {
            self.settings.limits = settings.limits;
            // Clear the rate limit, because an older client that doesn't support it would have no way to
            // replace it.
            self.settings.rate = None;
            self.extension.is_timing_declared = false;
            self.extension.is_configured = false;
        }
    }

    /// Returns whether the queue's attempt limit, visibility timeout and capacity match `wanted`, and no
    /// client has declared the remaining settings yet.
    fn awaits(&self, wanted: &QueueSettings) -> bool {
        wanted.limits == self.settings.limits && !self.extension.is_timing_declared
    }

    fn declare(&mut self, settings: QueueSettings) {
        self.settings = settings;
        self.extension.is_timing_declared = true;
    }

    pub(super) fn keeps_results(&self) -> bool {
        self.policy.keep_results_ms.is_some_and(|time| time > 0)
    }

    /// Combines settings that don't include a rate limit with the queue's current rate limit.
    fn with_own_rate(&self, settings: AllSettings) -> QueueSettings {
        QueueSettings { rate: self.settings.rate, ..settings.into() }
    }
}

impl Apply<Declare> for Queue {
    fn apply(&mut self, _: &mut CommandContext<'_>, Declare { settings }: Declare) -> AllSettings {
        self.extend();
        if let Some(wanted) =
            settings.map(|settings| self.with_own_rate(settings)).filter(|it| self.awaits(it))
        {
            self.declare(wanted);
        }
        self.settings.into()
    }
}

impl Apply<Agree> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Agree { settings }: Agree) -> RatedSettings {
        self.extend();
        let wanted = QueueSettings::from(settings);
        // A producer may have created the queue with the default settings before the first worker started.
        let has_none = self.settings == QueueSettings::default() && !self.extension.is_configured;
        if has_none || self.awaits(&wanted) {
            self.declare(wanted);
            self.serve(cx);
        }
        self.settings.into()
    }
}

impl Apply<Configure> for Queue {
    fn apply(&mut self, _: &mut CommandContext<'_>, Configure { settings }: Configure) {
        self.extend();
        self.declare(self.with_own_rate(settings));
        self.extension.is_configured = true;
    }
}

impl Apply<Reconfigure> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Reconfigure { settings }: Reconfigure) {
        self.extend();
        self.declare(settings.into());
        self.extension.is_configured = true;
        self.serve(cx);
    }
}

impl Apply<Adjust> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Adjust { mut policy, settings }: Adjust) -> Policy {
        self.extend();
        policy.group_concurrency = policy.group_concurrency.map(|tasks| tasks.clamp(1, GROUP_CONCURRENCY));
        let limit = self.group_limit();
        let yields = settings.is_none() && self.extension.is_configured;
        self.policy = if yields { self.policy.or(policy) } else { policy.or(self.policy) };
        if self.group_limit() != limit {
            self.apply_group_limit(cx, None);
        }
        match settings {
            Some(settings) => self.apply(cx, Reconfigure { settings }),
            None => self.serve(cx),
        }
        self.policy
    }
}

impl Answer<Policies> for Queue {
    fn answer(&self, _: &QueryContext, _: Policies) -> (Policy, bool) {
        (self.policy, self.undos.has_handler)
    }
}

impl Apply<Pause> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Pause { is_paused }: Pause) -> bool {
        self.extend();
        let was_paused = std::mem::replace(&mut self.pacing.is_paused, is_paused);
        let had_end = self.control.pause_end.clear(cx, &());
        self.serve(cx);
        was_paused != is_paused || had_end
    }
}

impl Answer<Survey> for Queue {
    fn answer(&self, _: &QueryContext, _: Survey) -> Overview {
        Overview {
            settings: self.settings.into(),
            is_extended: self.is_extended(),
            is_timing_declared: self.extension.is_timing_declared,
            is_configured: self.extension.is_configured,
            tasks: self.lengths(),
        }
    }
}

impl Answer<Status> for Queue {
    fn answer(&self, cx: &QueryContext, _: Status) -> QueueStatus {
        QueueStatus {
            overview: self.answer(cx, Survey {}),
            settings: self.settings.into(),
            is_paused: self.pacing.is_paused,
            longest_wait_ms: milliseconds(self.waiting.longest_wait(cx.time())),
        }
    }
}
