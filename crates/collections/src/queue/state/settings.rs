//! How clients agree on the settings of a queue, change them, and pause the queue.

use atomix_resource::{Answer, Apply, CommandContext, Feature, QueryContext};

use super::Queue;
use crate::queue::op::{
    Agree, AllSettings, Configure, Declare, Overview, Pause, QueueStatus, RatedSettings, Reconfigure, Status,
    Survey,
};
use crate::queue::settings::{QueueSettings, milliseconds};

impl Queue {
    pub(super) fn opened_unused(&mut self, settings: Option<QueueSettings>, is_on: &dyn Fn(Feature) -> bool) {
        let is_kept = self.extension.is_configured && is_on(Feature::TaskQueues);
        if !self.is_extended() || self.len() > 0 || is_kept {
            return;
        }
        if settings.is_none() && is_on(Feature::TaskQueues) {
            // The settings stay, but no client insists on them until a worker declares them again.
            self.extension.is_timing_declared = false;
        }
        if let Some(settings) = settings {
            self.settings.limits = settings.limits;
            // A client that does not know the rate limit could not replace it.
            self.settings.rate = None;
            self.extension.is_timing_declared = false;
            self.extension.is_configured = false;
        }
    }

    /// Returns whether the opening has set these limits, and no client has declared the other settings since.
    fn awaits(&self, wanted: &QueueSettings) -> bool {
        wanted.limits == self.settings.limits && !self.extension.is_timing_declared
    }

    fn declare(&mut self, settings: QueueSettings) {
        self.settings = settings;
        self.extension.is_timing_declared = true;
    }

    /// Completes the settings of a client that does not know the rate limit.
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
        // A producer may have created the queue before the first worker.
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

impl Apply<Pause> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Pause { is_paused }: Pause) -> bool {
        self.extend();
        let was_paused = std::mem::replace(&mut self.pacing.is_paused, is_paused);
        self.serve(cx);
        was_paused != is_paused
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
