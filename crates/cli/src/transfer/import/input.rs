//! Reads and validates the whole input of an import.
//!
//! The records are saved to a temporary file, so that later passes see exactly what was validated, even if
//! the input is a pipe or is modified. The input can contain several exports, as well as lines outside any
//! export.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use atomix::json;
use atomix::queue::op::QueueRecord;
use atomix::resource::encoding::Any;
use atomix::resource::{Stored, full_path, is_below, is_valid_path};
use encoding_rs_io::DecodeReaderBytesBuilder;
use jiff::Timestamp;
use sha2::{Digest, Sha256};

use super::numbers::Signs;
use super::{faults, sizes};
use crate::exit::{Result, bail, failure};
use crate::output::text::excerpt;
use crate::resources::values::JSON_BYTES;
use crate::transfer::line::{FORMAT, Header, Line};
use crate::transfer::record::{Kind, Record};
use crate::transfer::{temporary_file, temporary_file_failed};

/// The precision of an export's timestamp, which is rounded down.
const TIME_PRECISION_MS: u64 = 1_000;

/// An input that passed validation.
pub(super) struct Input {
    pub(super) resources: BTreeMap<String, Resource>,
    pub(super) facts: Facts,
    records: Stored,
}

/// Information about the input as a whole, collected while parsing it.
#[derive(Default)]
pub(super) struct Facts {
    /// The highest `index` in any export header, or `positions` if that is higher.
    pub(super) index: u64,
    /// The highest entry number that a position in a journal belongs to.
    pub(super) positions: u64,
    pub(super) signs: Signs,
    /// The path to which the input's last export will be imported, or `None` if the input has no export
    /// header.
    pub(super) folder: Option<String>,
    /// Records when each section of the input was exported, keyed by the section's first line number. The
    /// time is `None` if it is unknown.
    times: BTreeMap<u64, Option<Timestamp>>,
    /// The number of delays and TTLs that come from an export with an unknown timestamp.
    pub(super) undated: u64,
    /// The serialized size and line number of the largest record.
    pub(super) longest: (usize, u64),
}

impl Facts {
    /// Returns a lower bound on the milliseconds since a line was exported, or `None` if that is unknown.
    pub(super) fn age_ms(&self, line: u64) -> Option<u64> {
        let time = (*self.times.range(..=line).next_back()?.1)?;
        let age = u64::try_from(Timestamp::now().as_millisecond() - time.as_millisecond()).ok()?;
        Some(age.saturating_sub(TIME_PRECISION_MS))
    }
}

pub(super) struct Resource {
    pub(super) kind: Kind,
    pub(super) records: u64,
    /// A hash of the source cluster's ID, the export's log index and the resource's original path. The hash
    /// distinguishes two exports of a queue even if they happen to contain identical items.
    pub(super) export_hash: [u8; 16],
    /// The byte ranges of the resource's records in the temporary file.
    places: Vec<Range<u64>>,
    /// Whether we have to search the records for duplicates (see `Record::identity`). The search is only
    /// needed if the records weren't contiguous and sorted in the input.
    may_repeat: bool,
}

impl Resource {
    /// Returns the encoded size of all records.
    pub(super) fn bytes(&self) -> u64 {
        self.places.iter().map(|place| place.end - place.start).sum()
    }
}

impl Input {
    /// Reads and validates an input. If `to` is set, it replaces the exported path.
    pub(super) fn read(input: impl Read, name: &str, to: Option<&str>) -> Result<Input> {
        let text = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input);
        let mut text = BufReader::new(text);
        let mut parser = Parser::new(to)?;
        let mut line = Vec::new();
        loop {
            line.clear();
            let read = text.by_ref().take(JSON_BYTES as u64 + 1).read_until(b'\n', &mut line);
            if read.map_err(|error| failure!(Usage, "can't read {name}: {error}; nothing was imported"))? == 0
            {
                break;
            }
            parser.number += 1;
            let number = parser.number;
            if line.len() <= JSON_BYTES {
                sizes::check_unparsed(&line, number)?;
            }
            let record = parse(&line).and_then(|line| line.map_or(Ok(None), |line| parser.record_of(line)));
            let wrong = |fault| failure!(Usage, "{name}, line {number}: {fault}; nothing was imported");
            if let Some((path, record)) = record.map_err(wrong)? {
                parser.keep(&path, &record)?;
            }
        }
        let input = parser.finish(name)?;
        for (path, resource) in input.resources.iter().filter(|(_, resource)| resource.may_repeat) {
            if let Some([first, second]) = input.repetition(resource)? {
                bail!(
                    Usage,
                    "{name}, line {second}: this line sets the same data in {path} as line {first}; remove \
                     one of them; nothing was imported"
                );
            }
        }
        Ok(input)
    }

    /// Returns a path to use in no-op commands. The path comes from the input, so the importing client
    /// already needs permission to read it.
    pub(super) fn any_path(&self) -> &str {
        self.resources.keys().next().or(self.facts.folder.as_ref()).map_or("/", String::as_str)
    }

    /// Returns a resource's records with their line numbers.
    pub(super) fn records<'a>(
        &'a self,
        of: &'a Resource,
    ) -> impl Iterator<Item = Result<(u64, Record)>> + 'a {
        of.places.iter().flat_map(|place| {
            let mut rest = self.records.at(place.clone());
            std::iter::from_fn(move || (!rest.is_empty()).then(|| rest.read().map_err(temporary_file_failed)))
        })
    }

    /// Looks for two records that set the same data (see `Record::identity`), and returns their line numbers.
    /// A rerun task doesn't count as a duplicate if it follows a regular task with the same key. Uses 16
    /// bytes of memory per record.
    fn repetition(&self, resource: &Resource) -> Result<Option<[u32; 2]>> {
        let mut hashes = Vec::with_capacity(resource.records as usize);
        for record in self.records(resource) {
            let (line, record) = record?;
            if let Some((class, identity)) = record.identity() {
                let hash = Sha256::new().chain_update([class]).chain_update(identity).finalize();
                let hash: [u8; 11] = std::array::from_fn(|index| hash[index]);
                hashes.push((hash, u32::try_from(line).unwrap_or(u32::MAX), record.is_rerun()));
            }
        }
        hashes.sort_unstable();
        let repeated = hashes.array_windows().find(|[(hash, _, is_rerun), (next, _, is_next_rerun)]| {
            hash == next && (*is_rerun || !is_next_rerun)
        });
        Ok(repeated.map(|[first, second]| [first.1, second.1]))
    }
}

struct Parser<'a> {
    to: Option<&'a str>,
    /// The current line number.
    number: u64,
    /// The header of the current export, or `None` between exports.
    open: Option<Header>,
    resources: BTreeMap<String, Resource>,
    facts: Facts,
    file: BufWriter<File>,
    length: u64,
    /// The most recent result of `Record::identity`. As long as these values keep increasing, there can't be
    /// any duplicates. That is the case for a map's keys in an unedited export.
    last: (u8, Vec<u8>),
}

impl<'a> Parser<'a> {
    fn new(to: Option<&'a str>) -> Result<Self> {
        Ok(Parser {
            to,
            number: 0,
            open: None,
            resources: BTreeMap::new(),
            facts: Facts::default(),
            file: BufWriter::new(temporary_file()?),
            length: 0,
            last: Default::default(),
        })
    }

    fn record_of(&mut self, line: Line) -> Result<Option<(String, Record)>, String> {
        match &line {
            Line::Export(header) if header.format != FORMAT => {
                return Err(format!(
                    "the export uses format {}, which requires a newer version of atomix",
                    header.format
                ));
            }
            Line::Export(_) if self.open.is_some() => {
                return Err(
                    "a new export starts here, but the previous one is truncated and has no `end` line"
                        .into(),
                );
            }
            Line::Export(header) => {
                self.facts.index = self.facts.index.max(header.index);
                self.open = Some(header.clone());
                let time = header.time.as_ref().and_then(|time| time.parse::<Timestamp>().ok());
                self.facts.times.insert(self.number, time);
                self.facts.folder = Some(self.to.unwrap_or(header.path.as_str()).to_owned());
            }
            Line::End {} => {
                self.open = None;
                self.facts.times.insert(self.number, None);
            }
            _ => {}
        }
        self.facts.signs.search(&line, self.facts.index);
        let Some((path, kind, record)) = Record::of(line)? else { return Ok(None) };
        self.check_deadline(&record)?;
        if let Some(position) = record.position() {
            self.facts.positions = self.facts.positions.max(position.entry().0);
            self.facts.index = self.facts.index.max(self.facts.positions);
        }
        let target = self.target_of(&full_path(&path))?;
        match self.resources.get(&target) {
            Some(other) if other.kind != kind => {
                return Err(format!("an earlier line already defined {target} as a {}", other.kind.name()));
            }
            Some(_) => {}
            None => {
                self.facts.signs.search_text(&path, self.facts.index);
                let export = self.open.as_ref().map(|export| format!("{} {}", export.cluster, export.index));
                let hash = Sha256::digest(export.unwrap_or_default() + &path);
                let export_hash = std::array::from_fn(|index| hash[index]);
                let resource =
                    Resource { kind, records: 0, export_hash, places: Vec::new(), may_repeat: false };
                self.resources.insert(target.clone(), resource);
            }
        }
        Ok(Some((target, record)))
    }

    /// Rejects a TTL of zero, and counts the TTLs and delays whose age is unknown.
    fn check_deadline(&mut self, record: &Record) -> Result<(), String> {
        let ttl_ms = match record {
            Record::Entry { ttl_ms: Some(left), .. } | Record::Value { ttl_ms: Some(left), .. } => {
                Some(*left)
            }
            Record::Queued(QueueRecord::Task(record), ..) if record.task.delay_ms > 0 => None,
            Record::Result(result) => Some(result.ttl_ms),
            Record::Item(_) => None,
            Record::Settings(setup) if setup.resumes_in_ms.is_some() => None,
            _ => return Ok(()),
        };
        // Within an export, zero just means that the record had expired.
        if ttl_ms == Some(0) && self.open.is_none() {
            return Err("`ttl_ms` can't be zero: leave it out if the value should never expire".into());
        }
        self.facts.undated += u64::from(self.open.is_some() && self.facts.age_ms(self.number).is_none());
        Ok(())
    }

    fn target_of(&self, path: &str) -> Result<String, String> {
        let target = match (self.to, &self.open) {
            (None, _) => path.to_owned(),
            (Some(to), Some(export)) if is_below(path, &export.path) => {
                let rest = &path[export.path.trim_end_matches('/').len()..];
                format!("{}{rest}", to.trim_end_matches('/'))
            }
            (Some(_), Some(export)) => {
                return Err(format!(
                    "--to only applies to paths under {}, and {path} is outside it",
                    export.path
                ));
            }
            (Some(_), None) => {
                return Err("--to needs the export's first line, which says what path was exported".into());
            }
        };
        if is_valid_path(&target) {
            Ok(target)
        } else {
            Err(format!("`{}` is not a valid path", excerpt(&target)))
        }
    }

    fn keep(&mut self, path: &str, record: &Record) -> Result {
        let bytes = postcard::to_allocvec(&(self.number, record)).map_err(temporary_file_failed)?;
        self.file.write_all(&bytes).map_err(temporary_file_failed)?;
        self.facts.longest = self.facts.longest.max((bytes.len(), self.number));
        let place = self.length..self.length + bytes.len() as u64;
        self.length = place.end;

        let resource = self.resources.get_mut(path).expect("its first line has added the resource");
        match resource.places.last_mut().filter(|last| last.end == place.start) {
            Some(last) => last.end = place.end,
            None => resource.places.push(place),
        }
        if let Some((class, identity)) = record.identity() {
            let ascends = resource.places.len() == 1 && (class, identity) > (self.last.0, &self.last.1);
            resource.may_repeat |= resource.records > 0 && !ascends;
            self.last = (class, identity.to_vec());
        }
        resource.records += 1;
        Ok(())
    }

    fn finish(self, name: &str) -> Result<Input> {
        if self.open.is_some() {
            bail!(
                Usage,
                "{name} is truncated (the final {{\"type\":\"end\"}} line is missing), so run the export \
                 again; nothing was imported"
            );
        }
        if self.resources.is_empty() && self.facts.folder.is_none() {
            bail!(Usage, "{name} is empty: check whether the export failed; nothing was imported");
        }
        let file = self.file.into_inner().map_err(temporary_file_failed)?;
        let records = Stored::new(move |offset, buffer| file.read_exact_at(buffer, offset), 0..self.length);
        Ok(Input { resources: self.resources, facts: self.facts, records })
    }
}

/// Parses a line, or returns `None` if it is blank.
fn parse(line: &[u8]) -> Result<Option<Line>, String> {
    if line.starts_with(b"atomix backup ") {
        return Err("this is a backup, not an export; to import from it, use `atomix export PATH --from \
            BACKUP | atomix import -`"
            .into());
    }
    if line.len() > JSON_BYTES {
        return Err(format!("the line is longer than {JSON_BYTES} bytes; put each object on its own line"));
    }
    let text = str::from_utf8(line).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or("this is not UTF-8; decompress the file, or save it as UTF-8")?;
    // Concatenated files can have a byte order mark at the start of any line.
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.is_empty() {
        return Ok(None);
    }
    let line = serde_json::from_str(text).map_err(|error| faults::explain(text, &error))?;
    if json::has_long_number(text) && is_rounded(text) {
        return Err("an integer doesn't fit in 64 bits; write it as {\"$int\":\"…\"}".into());
    }
    Ok(Some(line))
}

/// Returns `true` if parsing `text` would round an integer to a float.
fn is_rounded(text: &str) -> bool {
    let Ok(parsed) = serde_json::from_str::<Any>(text) else { return false };
    let mut exact = parsed.clone();
    json::restore_integers(&mut exact, text);
    exact != parsed || json::too_long_integer(text).is_some()
}
