//! `atomix tasks`.
//!
//! | module | content |
//! |---|---|
//! | `submit`, `input` | `submit`, and the lines of its file |
//! | `worker` | `run` and `work` |
//! | `list`, `forms` | `list`, `show`, `dead` and `status`; how tasks and times are printed |
//! | `manage` | `cancel`, `abort`, `run-now`, `revive`, `discard`, `pause` and `resume` |
//! | `settings` | `configure`, and opening a queue with settings |
//! | `schedule` | `schedule`, `schedules` and `forget-schedule` |

#[cfg(test)]
mod deadlines;
pub(crate) mod forms;
pub(crate) mod input;
mod list;
mod manage;
mod schedule;
mod settings;
mod submit;
mod worker;

use atomix::collections::DistributedTaskQueue;
use atomix::resource::encoding::Any;

use crate::args::Tasks;
use crate::exit::{Exit, Result};

type AnyTasks = DistributedTaskQueue<Any>;

/// Runs `atomix tasks`. Returns the exit code.
pub(crate) async fn run(args: Tasks) -> Result<u8> {
    match args {
        Tasks::Run { at, wait, handler, settings } => {
            return worker::run_one(&at, &wait, &handler, &settings).await;
        }
        Tasks::Work { at, concurrency, handler, settings } => {
            worker::work(&at, concurrency.into(), &handler, &settings).await?;
        }
        Tasks::Submit(args) => submit::run(&args).await?,
        Tasks::Status(look) => list::status(&look).await?,
        Tasks::List(args) => list::run(&args).await?,
        Tasks::Show { task, json } => list::show(&task, json).await?,
        Tasks::Dead { look, long } => list::dead(&look, long).await?,
        Tasks::Cancel(task) => manage::cancel(&task).await?,
        Tasks::Abort(task) => manage::abort(&task).await?,
        Tasks::RunNow(task) => manage::run_now(&task).await?,
        Tasks::Revive(task) => manage::revive(&task).await?,
        Tasks::Discard(task) => manage::discard(&task).await?,
        Tasks::Pause { at, duration } => manage::pause(&at, duration).await?,
        Tasks::Resume(at) => manage::resume(&at).await?,
        Tasks::Configure(new) => settings::configure(&new.look, &new.settings).await?,
        Tasks::Schedule(args) => schedule::run(&args).await?,
        Tasks::Schedules(look) => schedule::list(&look).await?,
        Tasks::ForgetSchedule { at, name } => schedule::forget(&at, &name).await?,
    }
    Ok(Exit::Ok as u8)
}
