//! Arguments of the commands for collections, values, counters, IDs and topics.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::values::duration;
use super::{At, Output, ResourceQuery, StatusQuery};

/// Parses a TTL. Zero is rejected, because it means "never expire" in some systems and "expire immediately"
/// in others.
fn ttl(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("a TTL can't be zero: leave out --ttl if the value should never expire".into()),
        ttl => Ok(ttl),
    }
}

/// Arguments that identify a key in a map or multimap.
#[derive(Debug, Args)]
pub(crate) struct KeyAt {
    #[command(flatten)]
    pub(crate) at: At,
    /// Key of the entry
    pub(crate) key: String,
    /// Parse and print keys and values as JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Arguments that identify a resource and give a value to write to it.
#[derive(Debug, Args)]
pub(crate) struct ValueAt {
    #[command(flatten)]
    pub(crate) at: At,
    /// Value to write. If it is omitted or `-`, it is read from standard input
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: Option<String>,
    /// Parse the value as JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix map put /users ada \"Ada Lovelace\" --cluster 127.0.0.1:8701
  atomix map get /users ada --cluster 127.0.0.1:8701
  atomix map list /users --cluster 127.0.0.1:8701

By default, keys and values are strings. If an application stored data of another type, it is
printed as JSON.

With --json, both the arguments and the output are JSON, so 5 is a number and \"5\" is a string. To
get JSON output without changing how the arguments are parsed, use `--output json`.

`get` and `remove` exit with 1 if the key doesn't exist.")]
pub(crate) enum Map {
    /// Sets the value of a key, and prints the previous value if there was one
    #[command(after_help = "\
Examples:
  atomix map put /users ada \"Ada Lovelace\" --cluster 127.0.0.1:8701
  atomix map put /ages '\"ada\"' 36 --json --cluster 127.0.0.1:8701
  atomix map put /certificates ca --file ca.pem --cluster 127.0.0.1:8701

Creates the map if it doesn't exist. If the cluster doesn't confirm the write in time, the command
exits with 4, which means that the value may or may not have been written.")]
    Put {
        #[command(flatten)]
        key: KeyAt,
        /// New value, or `-` to read it from standard input
        #[arg(allow_hyphen_values = true, required_unless_present = "file", conflicts_with = "file")]
        value: Option<String>,
        /// Read the value from this file
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Remove the key automatically after this time
        #[arg(long, value_name = "DURATION", value_parser = ttl)]
        ttl: Option<Duration>,
    },
    /// Prints the value of a key
    #[command(after_help = "\
Examples:
  atomix map get /users ada --cluster 127.0.0.1:8701
  atomix map get /certificates ca --raw --cluster 127.0.0.1:8701 > ca.pem

The result reflects every write that was acknowledged before the command started. Exits with 1 if
the key doesn't exist.")]
    Get {
        #[command(flatten)]
        key: KeyAt,
        /// Print a string or binary value exactly as it is stored, without a trailing newline. On a terminal,
        /// control characters are still escaped
        #[arg(long, conflicts_with_all = ["json", "output"])]
        raw: bool,
    },
    /// Removes a key and prints its value
    #[command(after_help = "\
Example:
  atomix map remove /users ada --cluster 127.0.0.1:8701

Exits with 1 if the key doesn't exist.")]
    Remove(KeyAt),
    /// Prints each key and its value, separated by a tab, in key order
    #[command(after_help = "\
Examples:
  atomix map list /users --cluster 127.0.0.1:8701
  atomix map list /config --prefix eu/ --cluster 127.0.0.1:8701

With --json, each line is a JSON object with the fields `key` and `value`.

The command reads and prints one page at a time, so it works for maps of any size. If the map
changes in the meantime, the output may include only some of the changes.")]
    List {
        #[command(flatten)]
        look: ResourceQuery,
        /// List only the keys that start with this prefix
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
    },
    /// Prints changes to the map as they happen, one per line
    #[command(after_help = "\
Examples:
  atomix map watch /users --cluster 127.0.0.1:8701
  atomix map watch /users ada --current --json --cluster 127.0.0.1:8701

Creates the map if it doesn't exist, and prints a line to standard error once the watch has started.

Each line of output has five fields, separated by tabs: the type of change (`added`, `updated`,
`removed` or `cleared`), the key, the old value, the new value and the entry's version. Fields that
don't apply are empty. Tabs, newlines, carriage returns and backslashes in keys and values are
escaped as `\\t`, `\\n`, `\\r` and `\\\\`. With --current, the existing entries are printed first, with
the type `current`.

Each change is printed exactly once, even if servers fail. Press Ctrl-C to stop watching. The
command exits with 1 if the map is deleted, if its session ends, or if changes arrive faster than it
can print them.

To keep a copy of the map, use --sync. It prints a line of the type `restart`, the existing entries,
and a line of the type `synced`. Instead of exiting when it may have missed changes, it starts over
with `restart`, at which you must start an empty copy.")]
    Watch {
        #[command(flatten)]
        look: ResourceQuery,
        /// Watch only this key
        key: Option<String>,
        /// Print the existing entries first
        #[arg(long)]
        current: bool,
        /// Print the existing entries between `restart` and `synced`, and start over after a gap
        #[arg(long)]
        sync: bool,
        /// Parse the key as JSON, so that you can watch a key that isn't a string
        #[arg(long, requires = "key")]
        json_key: bool,
    },
}

/// Arguments that identify a value in a set.
#[derive(Debug, Args)]
pub(crate) struct SetValue {
    #[command(flatten)]
    pub(crate) at: At,
    /// Value to add, remove or look for
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: String,
    /// Parse the value as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix set add /online ada --cluster 127.0.0.1:8701
  atomix set contains /online ada --cluster 127.0.0.1:8701 && echo online
  atomix set list /online --cluster 127.0.0.1:8701

By default, values are strings. If an application stored values of another type, they are printed as
JSON, and you can pass them as JSON with --json.")]
pub(crate) enum Set {
    /// Adds a value, or exits with 1 if the set already contains it
    Add {
        #[command(flatten)]
        value: SetValue,
        /// Remove the value automatically after this time
        #[arg(long, value_name = "DURATION", value_parser = ttl)]
        ttl: Option<Duration>,
    },
    /// Removes a value, or exits with 1 if the set doesn't contain it
    Remove(SetValue),
    /// Exits with 0 if the set contains a value, and with 1 if it doesn't
    Contains(SetValue),
    /// Prints all values in order, one per line
    List(ResourceQuery),
    /// Prints changes as they happen, one per line: `added`, `removed` or `cleared`, then a tab and the value
    Watch {
        #[command(flatten)]
        look: ResourceQuery,
        /// Print the existing values first, on lines that start with `current`
        #[arg(long)]
        current: bool,
        /// Print the existing values between `restart` and `synced`, and start over after a gap
        #[arg(long)]
        sync: bool,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix multimap put /services web 10.0.0.7:80 --cluster 127.0.0.1:8701
  atomix multimap get /services web --cluster 127.0.0.1:8701
  atomix multimap remove /services web 10.0.0.7:80 --cluster 127.0.0.1:8701

By default, keys and values are strings. If an application stored data of another type, it is
printed as JSON, and you can pass it as JSON with --json.")]
pub(crate) enum MultiMap {
    /// Adds a value to a key, or exits with 1 if the key already has that value
    Put {
        #[command(flatten)]
        key: KeyAt,
        /// Value to add
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// Remove the value automatically after this time
        #[arg(long, value_name = "DURATION", value_parser = ttl)]
        ttl: Option<Duration>,
    },
    /// Prints a key's values, one per line, or exits with 1 if it has none
    Get(KeyAt),
    /// Removes one or all of a key's values and prints them, or exits with 1 if there was nothing to remove
    Remove {
        #[command(flatten)]
        key: KeyAt,
        /// Value to remove. If it is omitted, all of the key's values are removed
        #[arg(allow_negative_numbers = true)]
        value: Option<String>,
    },
    /// Prints all key-value pairs, one per line, with a tab between the key and the value
    List(ResourceQuery),
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix value set /leader ada --cluster 127.0.0.1:8701
  atomix value get /leader --cluster 127.0.0.1:8701
  atomix value watch /leader --cluster 127.0.0.1:8701")]
pub(crate) enum Value {
    /// Prints the value, or exits with 1 if it isn't set
    Get(ResourceQuery),
    /// Sets the value. Unless you use --ttl, also prints the previous value if there was one
    Set {
        #[command(flatten)]
        value: ValueAt,
        /// Remove the value automatically after this time
        #[arg(long, value_name = "DURATION", value_parser = ttl)]
        ttl: Option<Duration>,
    },
    /// Removes the value
    Clear(At),
    /// Prints the current value and each new one, one per line: `value`, a tab and the value, or `none` if it
    /// isn't set
    Watch {
        #[command(flatten)]
        look: ResourceQuery,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix long add /visits 1 --cluster 127.0.0.1:8701
  atomix long get /visits --cluster 127.0.0.1:8701")]
pub(crate) enum Long {
    /// Prints the counter's value, which starts at 0
    Get(At),
    /// Sets the counter and prints its previous value
    Set(NumberAt),
    /// Adds a number to the counter and prints the new value
    Add(NumberAt),
    /// Prints the counter's current value and each new one, one per line
    Watch {
        #[command(flatten)]
        at: At,
        /// Print JSON. The output is the same as without this flag: one number per line
        #[arg(long)]
        json: bool,
    },
}

/// Arguments that identify a counter and give the number to set or add.
#[derive(Debug, Args)]
pub(crate) struct NumberAt {
    #[command(flatten)]
    pub(crate) at: At,
    /// A signed 64-bit integer
    #[arg(allow_negative_numbers = true)]
    pub(crate) number: i64,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Example:
  atomix ids next /orders --count 3 --cluster 127.0.0.1:8701")]
pub(crate) enum Ids {
    /// Prints IDs that this generator has never returned before, one per line
    Next {
        #[command(flatten)]
        at: At,
        /// Number of IDs to generate
        #[arg(long, value_name = "NUMBER", default_value = "1")]
        count: u64,
        /// Put every ID in quotes, so that small and large IDs have the same JSON type
        #[arg(long)]
        quoted: bool,
        /// Print JSON, in which an ID is a number, or a string if it is 2^53 or more
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix queue push /jobs \"resize 17.png\" --cluster 127.0.0.1:8701
  atomix queue pop /jobs --cluster 127.0.0.1:8701
  atomix queue status /jobs --cluster 127.0.0.1:8701

By default, items are strings. If an application stored items of another type, they are printed as
JSON, and you can pass them as JSON with --json.")]
pub(crate) enum Queue {
    /// Adds an item to the end of the queue
    Push(ValueAt),
    /// Removes the first item and prints it, or exits with 1 if the queue is empty
    Pop(ResourceQuery),
    /// Prints the first item without removing it, or exits with 1 if the queue is empty
    Peek(ResourceQuery),
    /// Prints how many items are ready to be taken, in progress (`in hand`), and permanently failed (`dead`)
    Status(StatusQuery),
    /// Removes all items, except for dead tasks and items that a client is still processing
    Clear(ResourceQuery),
    /// Prints changes as they happen, one per line: `added` or `removed`, then a tab and the item
    Watch {
        #[command(flatten)]
        look: ResourceQuery,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix topic follow /news --cluster 127.0.0.1:8701
  atomix topic publish /news \"Hello world!\" --cluster 127.0.0.1:8701")]
pub(crate) enum Topic {
    /// Sends a message to all current subscribers, and prints the number of subscriptions
    #[command(after_help = "\
Examples:
  atomix topic publish /news \"Hello world!\" --cluster 127.0.0.1:8701
  atomix topic publish /news '{\"temperature\":21.5}' --json --cluster 127.0.0.1:8701
  cat letter.txt | atomix topic publish /news --cluster 127.0.0.1:8701

When the command succeeds, the message has been committed to the cluster's log. Clients that
subscribe later don't receive it. If the cluster doesn't confirm the message in time, the command
exits with 4, which means that the message may or may not have been sent.

To send a message that starts with a hyphen, put `--` before it.")]
    Publish {
        #[command(flatten)]
        value: ValueAt,
        /// Wait until every live subscriber has received the message
        #[arg(long)]
        atomic: bool,
    },
    /// Subscribes to a topic and prints its messages as they arrive, one per line
    #[command(after_help = "\
Example:
  atomix topic follow /news --cluster 127.0.0.1:8701

Prints a line to standard error once the subscription has started. Tabs, newlines and backslashes in
messages are escaped, and messages that aren't strings are printed as JSON.

If the command falls behind by more than 16,384 messages or 32 MiB, it loses its subscription and
exits with 1.")]
    Follow(ResourceQuery),
}

#[cfg(test)]
mod tests {
    use crate::args::command_line;

    #[test]
    fn each_command_that_prints_a_list_has_json() {
        const NAMES: [&str; 7] = ["doctor", "follow", "holders", "list", "show", "status", "watch"];
        let mut commands = vec![command_line()];
        while let Some(command) = commands.pop() {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let is_list = NAMES.contains(&command.get_name())
                || ["per line", "Lists ", "rints all", "rints each"]
                    .iter()
                    .any(|words| about.contains(words));
            let has_json = command.get_arguments().any(|flag| flag.get_long() == Some("json"));
            assert!(has_json || !is_list || command.has_subcommands(), "{}: {about}", command.get_name());
            commands.extend(command.get_subcommands().cloned());
        }
    }
}
