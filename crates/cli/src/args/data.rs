//! Commands for collections, variables and topics.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::values::duration;
use super::{At, Output, ResourceQuery, StatusQuery};

/// A key of a map or multimap.
#[derive(Debug, Args)]
pub(crate) struct KeyAt {
    #[command(flatten)]
    pub(crate) at: At,
    pub(crate) key: String,
    /// Take and print keys and values as JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// A value to write.
#[derive(Debug, Args)]
pub(crate) struct ValueAt {
    #[command(flatten)]
    pub(crate) at: At,
    /// The value; `-`, or none, reads it from standard input
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: Option<String>,
    /// Take the value as JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix map put /users ada \"Ada Lovelace\" --cluster 127.0.0.1:8701
  atomix map get /users ada --cluster 127.0.0.1:8701
  atomix map list /users --cluster 127.0.0.1:8701

Keys and values are text. Those of other types are printed as JSON. With --json, arguments are JSON: 5 is a number, and \"5\" is text.
With `--output json`, only the output is JSON.
`get` and `remove` exit with 1 if the key is absent.")]
pub(crate) enum Map {
    /// Sets the value of a key; prints the previous value, if any
    #[command(after_help = "\
Examples:
  atomix map put /users ada \"Ada Lovelace\" --cluster 127.0.0.1:8701
  atomix map put /ages '\"ada\"' 36 --json --cluster 127.0.0.1:8701
  atomix map put /certificates ca --file ca.pem --cluster 127.0.0.1:8701

The map is created if there is none. If the outcome is not known in time, the command exits with 4: the put may have been done.")]
    Put {
        #[command(flatten)]
        key: KeyAt,
        /// The new value; `-` reads it from standard input
        #[arg(allow_hyphen_values = true, required_unless_present = "file", conflicts_with = "file")]
        value: Option<String>,
        /// Read the value from this file
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Remove the key after this time
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Prints the value of a key
    #[command(after_help = "\
Examples:
  atomix map get /users ada --cluster 127.0.0.1:8701
  atomix map get /certificates ca --raw --cluster 127.0.0.1:8701 > ca.pem

Returns the latest acknowledged value. Exits with 1 if the key is absent.")]
    Get {
        #[command(flatten)]
        key: KeyAt,
        /// Write text or bytes as they are, without a newline at the end
        #[arg(long, conflicts_with_all = ["json", "output"])]
        raw: bool,
    },
    /// Removes a key; prints its value
    #[command(after_help = "\
Example:
  atomix map remove /users ada --cluster 127.0.0.1:8701

Exits with 1 if the key was absent.")]
    Remove(KeyAt),
    /// Prints all keys with their values, a tab between them
    #[command(after_help = "\
Examples:
  atomix map list /users --cluster 127.0.0.1:8701
  atomix map list /config --prefix eu/ --cluster 127.0.0.1:8701

With --json, each line is an object with key and value.")]
    List {
        #[command(flatten)]
        look: ResourceQuery,
        /// Only keys that begin with this text
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
    },
    /// Prints every change from now on, one a line
    #[command(after_help = "\
Examples:
  atomix map watch /users --cluster 127.0.0.1:8701
  atomix map watch /users ada --current --json --cluster 127.0.0.1:8701

The map is created if there is none. A line has the kind of the change (added, updated, removed, cleared), the key, the old value, the new
value, and the version, with tabs between them. Absent fields are empty. In keys and values, \\t, \\n, \\r and \\\\ stand for these characters.
With --current, the present entries come first, as lines of the kind current. A line on standard error reports when the watch has begun.

Each change is printed once, even if servers fail. SIGINT ends the watch. It exits with 1 if the map was deleted, the session has ended, or
changes came faster than they could be printed.")]
    Watch {
        #[command(flatten)]
        look: ResourceQuery,
        /// Only this key
        key: Option<String>,
        /// Print the present entries first
        #[arg(long)]
        current: bool,
        /// Take the key as JSON, for keys that are not text
        #[arg(long, requires = "key")]
        json_key: bool,
    },
}

/// A value of a set.
#[derive(Debug, Args)]
pub(crate) struct SetValue {
    #[command(flatten)]
    pub(crate) at: At,
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: String,
    /// Take the value as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix set add /online ada --cluster 127.0.0.1:8701
  atomix set contains /online ada --cluster 127.0.0.1:8701 && echo online
  atomix set list /online --cluster 127.0.0.1:8701

Values are text. Those of other types are printed as JSON, and taken as JSON with --json.")]
pub(crate) enum Set {
    /// Adds a value; exits with 1 if it is present already
    Add {
        #[command(flatten)]
        value: SetValue,
        /// Remove the value after this time
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Removes a value; exits with 1 if it was absent
    Remove(SetValue),
    /// Exits with 0 if a value is present, and with 1 if not
    Contains(SetValue),
    /// Prints all values in their order, one a line
    List(ResourceQuery),
    /// Prints every change from now on, one a line: its kind (added, removed, cleared), a tab, and the value
    Watch {
        #[command(flatten)]
        look: ResourceQuery,
        /// Print the present values first, as lines of the kind `current`
        #[arg(long)]
        current: bool,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix multimap put /services web 10.0.0.7:80 --cluster 127.0.0.1:8701
  atomix multimap get /services web --cluster 127.0.0.1:8701
  atomix multimap remove /services web 10.0.0.7:80 --cluster 127.0.0.1:8701

Keys and values are text. Those of other types are printed as JSON, and taken as JSON with --json.")]
pub(crate) enum MultiMap {
    /// Adds a value to a key; exits with 1 if it is present already
    Put {
        #[command(flatten)]
        key: KeyAt,
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// Remove the value after this time
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Prints the values of a key, one a line; exits with 1 if it has none
    Get(KeyAt),
    /// Removes one value of a key, or all, and prints them; exits with 1 if there was none
    Remove {
        #[command(flatten)]
        key: KeyAt,
        /// Only this value
        #[arg(allow_negative_numbers = true)]
        value: Option<String>,
    },
    /// Prints all keys with their values, one pair a line, a tab between them
    List(ResourceQuery),
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix value set /leader ada --cluster 127.0.0.1:8701
  atomix value get /leader --cluster 127.0.0.1:8701
  atomix value watch /leader --cluster 127.0.0.1:8701")]
pub(crate) enum Value {
    /// Prints the value; exits with 1 if there is none
    Get(ResourceQuery),
    /// Sets the value; without --ttl, prints the previous value, if any
    Set {
        #[command(flatten)]
        value: ValueAt,
        /// Remove the value after this time
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Removes the value
    Clear(At),
    /// Prints the value now and after each change, one a line: `value`, a tab, and the value; or `none`
    Watch {
        #[command(flatten)]
        look: ResourceQuery,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix long add /visits 1 --cluster 127.0.0.1:8701
  atomix long get /visits --cluster 127.0.0.1:8701")]
pub(crate) enum Long {
    /// Prints the number, which is 0 at first
    Get(At),
    /// Sets the number; prints the previous number
    Set(NumberAt),
    /// Adds to the number; prints the sum
    Add(NumberAt),
    /// Prints the number now and after each change, one a line
    Watch {
        #[command(flatten)]
        at: At,
        /// Print JSON: one number a line, as without this flag
        #[arg(long)]
        json: bool,
    },
}

/// A number to set or to add.
#[derive(Debug, Args)]
pub(crate) struct NumberAt {
    #[command(flatten)]
    pub(crate) at: At,
    #[arg(allow_negative_numbers = true)]
    pub(crate) number: i64,
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Example:
  atomix ids next /orders --count 3 --cluster 127.0.0.1:8701")]
pub(crate) enum Ids {
    /// Prints numbers that no other call gets, one a line
    Next {
        #[command(flatten)]
        at: At,
        /// How many numbers to print
        #[arg(long, value_name = "NUMBER", default_value = "1")]
        count: u64,
        /// Put each number in quotes, so that no parser of JSON rounds it
        #[arg(long)]
        quoted: bool,
        /// Print JSON: one number a line, as without this flag
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix queue push /jobs \"resize 17.png\" --cluster 127.0.0.1:8701
  atomix queue pop /jobs --cluster 127.0.0.1:8701
  atomix queue status /jobs --cluster 127.0.0.1:8701

Items are text. Those of other types are printed as JSON, and taken as JSON with --json.")]
pub(crate) enum Queue {
    /// Adds an item at the end
    Push(ValueAt),
    /// Removes the first item and prints it; exits with 1 if there is none
    Pop(ResourceQuery),
    /// Prints the first item; exits with 1 if there is none
    Peek(ResourceQuery),
    /// Prints the number of items
    Status(StatusQuery),
    /// Removes all items, except dead tasks and those that a client has taken and not finished
    Clear(ResourceQuery),
    /// Prints every change from now on, one a line: its kind (added, removed), a tab, and the item
    Watch {
        #[command(flatten)]
        look: ResourceQuery,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix topic follow /news --cluster 127.0.0.1:8701
  atomix topic publish /news \"Hello world!\" --cluster 127.0.0.1:8701")]
pub(crate) enum Topic {
    /// Sends a message to all subscribers; prints the number of subscriptions
    #[command(after_help = "\
Examples:
  atomix topic publish /news \"Hello world!\" --cluster 127.0.0.1:8701
  atomix topic publish /news '{\"temperature\":21.5}' --json --cluster 127.0.0.1:8701
  cat letter.txt | atomix topic publish /news --cluster 127.0.0.1:8701

The message is durable when the command ends. Later subscribers do not get it. If the outcome is not known in time, the command exits with 4:
the message may have been sent. To send a message that begins with a hyphen, put `--` before it.")]
    Publish {
        #[command(flatten)]
        value: ValueAt,
        /// Wait until all live subscribers have the message
        #[arg(long)]
        atomic: bool,
    },
    /// Prints every message from now on, one a line
    #[command(after_help = "\
Example:
  atomix topic follow /news --cluster 127.0.0.1:8701

Text is printed with tabs, newlines and backslashes escaped. Messages of other types are printed as JSON. A line on standard error reports when
the subscription has begun. If more than 16,384 messages or 32 MiB wait for this client, it loses its subscription, and exits with 1.")]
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
                || ["a line", "rints all", "rints each"].iter().any(|words| about.contains(words));
            let has_json = command.get_arguments().any(|flag| flag.get_long() == Some("json"));
            assert!(has_json || !is_list || command.has_subcommands(), "{}: {about}", command.get_name());
            commands.extend(command.get_subcommands().cloned());
        }
    }
}
