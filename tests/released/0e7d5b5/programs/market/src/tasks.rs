//! Task queues.

use std::error::Error;

use atomix::admin::Index;
use atomix::queue::op::{Extras, HasOrigins, ImportOnce, NewTask, Origin, QueueRecord, TaskRecord};
use atomix::queue::{Queue, TaskOptions};
use atomix::resource::Handle;
use atomix::{Atomix, Consistency, QueueSettings, Sharing};

use crate::Result;

pub async fn imports(atomix: &Atomix) -> Result {
    let queue = Handle::<Queue>::open(&atomix.session().await?, "/imported", &None, Sharing::Shared).await?;
    let record = QueueRecord::Task(TaskRecord {
        task: NewTask { value: vec![7].into(), delay_ms: 0, priority: 0, key: None },
        extras: Extras::default(),
        is_dead: true,
        attempts: 1,
        returned: None,
        age_ms: 1,
        tick: None,
        errors: Vec::new(),
    });
    let [known, unknown] = [1, 2].map(|queue| Origin { queue, id: Index(5) });
    for _ in 0..2 {
        assert!(queue.command(&ImportOnce { records: vec![(known, record.clone())] }).await?.1.is_ok());
    }
    let (_, found) = queue.query(&HasOrigins { origins: vec![known, unknown] }, Consistency::Linearizable).await?;
    assert_eq!(found, [true, false]);
    let tasks = atomix.task_queue::<String>("/imported", QueueSettings::default()).await?;
    assert_eq!(tasks.discard_all().await?, 1, "a repeated import adds no task");
    Ok(())
}

pub async fn reruns(atomix: &Atomix) -> Result {
    let reports = atomix.task_queue::<String>("/reports", QueueSettings::default()).await?;
    for report in ["outdated", "latest"] {
        reports.submit_with(report, TaskOptions::new().key("daily").rerun()).await?;
    }
    let taken = reports.take().await?;
    assert_eq!(taken.as_str(), "latest");
    taken.done().await?;
    Ok(())
}

pub async fn full_queue(atomix: &Atomix) -> Result {
    let orders = atomix.task_queue::<String>("/orders", QueueSettings::default().capacity(1)).await?;
    orders.submit("first").await?;
    assert!(orders.submit("second").await.expect_err("the queue is full").source().is_some());
    Ok(())
}
