//! `atomix backup inspect`, which shows when a backup was taken, which version can restore it, and which
//! resources it contains.

use std::fs::File;
use std::path::Path;
use std::time::SystemTime;

use atomix::backup::{Checked, Header};
use atomix::resource::Registry;
use bytesize::ByteSize;
use jiff::Timestamp;
use serde_json::json;

use super::{STDIO_NAME, check, name_of, unknown};
use crate::args::Backup;
use crate::exit::{Result, print_report};
use crate::output::sizes::{size_json, size_table};

pub(super) fn run(backup: &Path, args: &Backup, register: impl FnOnce(Registry) -> Registry) -> Result {
    // Only a regular file can be opened a second time. Reopening a pipe would block.
    let file = Some(backup).filter(|file| file.as_os_str() != STDIO_NAME && file.is_file());
    let modified = file.and_then(|file| format_time(file.metadata().ok()?.modified().ok()?));
    let describe = |time: &Option<String>| match (time, &modified) {
        (Some(time), _) => time.clone(),
        (None, Some(modified)) => format!("not recorded; the file was last modified at {modified}"),
        (None, None) => "not recorded".into(),
    };
    match check(backup, args.allow_unknown_kinds, register)? {
        Checked::Restorable(summary) => {
            let time = summary.time().and_then(format_time);
            let (cluster, index, version) = (summary.cluster(), summary.index(), summary.version());
            let text = format!(
                "time:    {}\ncluster: {cluster}, through entry {index}\nversion: Atomix {version} or later can restore it\nsize:    {}\n\n{}",
                describe(&time),
                ByteSize(summary.state_bytes()),
                size_table(summary.resources())
            );
            let json = json!({
                "time": time,
                "cluster": cluster.to_string(),
                "index": index.0,
                "version": version,
                "bytes": summary.state_bytes(),
                "resources": Vec::from_iter(summary.resources().iter().map(size_json)),
            });
            print_report(args.json, json, text);
        }
        Checked::UnknownKinds(kinds) => {
            let time = file.and_then(|file| format_time(Header::read(File::open(file).ok()?).ok()?.time()?));
            let text = format!("time: {}\n{}\n", describe(&time), unknown(&name_of(backup), &kinds));
            print_report(args.json, json!({ "time": time, "unknown_kinds": kinds }), text);
        }
    }
    Ok(())
}

fn format_time(time: SystemTime) -> Option<String> {
    Some(format!("{:.0}", Timestamp::try_from(time).ok()?))
}
