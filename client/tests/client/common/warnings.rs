//! Collects what the client logs through `tracing`.

use std::cell::RefCell;

use tracing::span;

thread_local! {
    static WARNINGS: RefCell<Vec<String>> = RefCell::default();
}

/// Collects each thread's warnings. It is global, because tests in parallel can hide events from a scoped subscriber.
struct Collector;

impl tracing::Subscriber for Collector {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        *metadata.level() == tracing::Level::WARN
    }

    fn event(&self, event: &tracing::Event<'_>) {
        event.record(
            &mut |field: &tracing::field::Field, value: &dyn std::fmt::Debug| {
                if field.name() == "message" {
                    WARNINGS.with_borrow_mut(|all| all.push(format!("{value:?}")));
                }
            },
        );
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// The warnings since the last call. The first call starts collecting.
pub fn take_warnings() -> Vec<String> {
    let _ = tracing::subscriber::set_global_default(Collector);
    WARNINGS.take()
}
