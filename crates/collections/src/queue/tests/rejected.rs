//! Tests the settings that a queue rejects, and what its errors reveal about an item.

use std::time::Duration;

use atomix_resource::{Registry, ResourceError};
use atomix_testkit::loopback::ready;
use serde::{Deserialize, Serialize};

use super::tasks::{SECOND, defaults, numbers};
use super::{Numbers, loopback};
use crate::queue::op::Reconfigure;
use crate::queue::*;
use crate::register;

#[test]
fn a_timeout_of_zero_is_rejected_unless_it_is_already_stored() {
    for zero in [defaults().patience(Duration::ZERO), defaults().time_limit(Duration::ZERO)] {
        let loopback = loopback();
        let error = ready(Numbers::open(&loopback.session(), "/q", zero)).unwrap_err();
        assert!(matches!(&error, ResourceError::BadConfiguration(text) if text.contains("zero")), "{error}");
        let tasks = numbers(&loopback, defaults().time_limit(SECOND));
        assert_eq!(ready(tasks.configure(zero)), Err(error.into()));
        assert_eq!(ready(tasks.inspect()).unwrap().settings, defaults().time_limit(SECOND));

        // Older clients and imports send the command without checking it.
        ready(tasks.handle().command(&Reconfigure { settings: zero.into() })).unwrap();
        loopback.snapshot_and_restore(register(Registry::new()));
        assert_eq!(ready(numbers(&loopback, defaults()).inspect()).unwrap().settings, zero);
    }
}

#[test]
fn only_the_value_field_of_an_error_has_the_unreadable_item() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        key: String,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct New {
        key: String,
        region: String,
    }
    let session = loopback().session();
    let old = ready(DistributedQueue::<Old>::open(&session, "/q")).unwrap();
    ready(old.push(&Old { key: "s3cret".into() })).unwrap();
    let new = ready(DistributedQueue::<New>::open(&session, "/q")).unwrap();
    let error = ready(new.pop()).unwrap_err();
    for text in [format!("{error}"), format!("{error:?}"), Failure::from_error(&error).to_string()] {
        assert!(text.contains("region") && !text.contains("s3cret"), "{text}");
    }
    assert!(matches!(error, QueueError::Unreadable { value, .. } if value.contains("s3cret")));
}
