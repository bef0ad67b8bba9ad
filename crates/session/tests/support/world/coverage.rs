//! Counts interesting cases. If a batch of worlds has never met one of them, its test fails.

macro_rules! coverage {
    ($($case:ident)*) => {
        /// How often each interesting case occurred.
        #[derive(Clone, Copy, Debug, Default)]
        pub(crate) struct Coverage {
            $(pub(crate) $case: u64,)*
        }

        impl Coverage {
            pub(crate) fn add(&mut self, other: Coverage) {
                $(self.$case += other.$case;)*
            }

            /// Returns the cases that never occurred.
            pub(crate) fn missed(&self) -> Vec<&'static str> {
                let cases = [$((stringify!($case), self.$case),)*];
                cases.into_iter().filter(|(_, count)| *count == 0).map(|(case, _)| case).collect()
            }
        }
    };
}

coverage! {
    answered_from_table entries_lost gaps_before_the_log gaps_at_apply refused skipped refused_but_done expired resent
    window_full unknown suspended restarts redirected_reads late_reads closed
    events events_resent events_deduplicated acknowledgements answers_ahead folded held given_up
}
