//! Prints all contents of the second release's data, in the form of its `expected.txt`: each command, and
//! then its output.

use super::HALVES;
use crate::released::client::Client;
use crate::task::Result;

/// Most items that are taken from one queue.
const ITEMS: usize = 20;

/// Returns the transcript. Only `pop` shows the items of a queue, so this empties the queues.
pub(super) async fn of(operator: Client<'_>) -> Result<String> {
    let mut transcript = Transcript { client: operator, text: String::new() };
    for path in ["/early", "/late", "/private"] {
        transcript.show("list", &[path]).await?;
    }
    for half in HALVES {
        transcript.half(half).await?;
    }
    transcript.show("permit list", &["--json"]).await?;
    transcript.show("map list", &["/private/map"]).await?;
    transcript.text += "without a token:\n";
    transcript.client.token_file = None;
    transcript.show("map list", &["/private/map"]).await?;
    Ok(transcript.text)
}

struct Transcript<'a> {
    client: Client<'a>,
    text: String,
}

impl Transcript<'_> {
    async fn half(&mut self, half: &str) -> Result<()> {
        let at = |name: &str| format!("{half}/{name}");
        for map in ["text", "json", "users", "fenced", "emptied"] {
            self.show("map list", &[&at(map), "--json"]).await?;
        }
        self.show("map get", &[&at("text"), "a key/with spaces"]).await?;
        self.show("map list", &[&at("text"), "--prefix", "user-1"]).await?;
        let bytes = self.client.outcome("map get", &[&at("bytes"), "all", "--raw"]).await?.stdout;
        let sum = cksum(&bytes);
        let length = bytes.len();
        self.text += &format!("$ atomix map get {half}/bytes all --raw | cksum\n{sum} {length}\n");
        let reads: [(&str, &[&str], &[&str]); 7] = [
            ("set list", &["set", "roles"], &[]),
            ("multimap list", &["multimap", "grants"], &[]),
            ("value get", &["value", "user", "cleared"], &[]),
            ("long get", &["long"], &[]),
            ("latch status", &["latch", "open-latch"], &["--json"]),
            ("group list", &["members", "group"], &["--json"]),
            ("tasks dead", &["mails", "tasks"], &["--json"]),
        ];
        for (command, names, flags) in reads {
            for name in names {
                self.show(command, &[&[at(name).as_str()], flags].concat()).await?;
            }
        }
        for queue in ["items", "queue", "mails", "tasks"] {
            self.show("queue status", &[&at(queue), "--json"]).await?;
            self.drain(&at(queue)).await?;
        }
        Ok(())
    }

    /// Adds a command, its output, and its exit code if it fails.
    async fn show(&mut self, command: &str, arguments: &[&str]) -> Result<()> {
        let output = self.client.outcome(command, arguments).await?;
        self.text += &format!("$ atomix {command} {}\n", arguments.join(" "));
        self.text += &String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            self.text += &format!("exit code {}\n", output.status.code().unwrap_or(-1));
        }
        Ok(())
    }

    async fn drain(&mut self, queue: &str) -> Result<()> {
        self.text += &format!("$ atomix queue pop {queue}, until it is empty\n");
        for _ in 0..ITEMS {
            let output = self.client.outcome("queue pop", &[queue]).await?;
            self.text += &String::from_utf8_lossy(&output.stdout);
            if !output.status.success() {
                break;
            }
        }
        Ok(())
    }
}

/// Returns the checksum that POSIX's `cksum` prints: a CRC of the bytes and of their number.
fn cksum(bytes: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0x04C1_1DB7;
    let length = bytes.len().to_le_bytes();
    let mut sum = 0_u32;
    for byte in bytes.iter().chain(&length[..crate::server::used(&length)]) {
        sum ^= u32::from(*byte) << 24;
        for _ in 0..8 {
            sum = if sum >> 31 == 1 { (sum << 1) ^ POLYNOMIAL } else { sum << 1 };
        }
    }
    !sum
}
