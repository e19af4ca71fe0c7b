//! Records of `mesh xargs` for later: the job log and the directory of results, as GNU parallel writes them.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use mesh_recorder::BuildError;

use super::Skip;
use super::job::Job;
use super::template::line_of;
use crate::item::Items;

const HEADER: &str = "Seq\tHost\tStarttime\tJobRuntime\tSend\tReceive\tExitval\tSignal\tCommand\n";

/// The job log.
pub struct JobLog {
    file: File,
    path: PathBuf,
    /// Numbers of the commands that are not run again, as 64 bits for each quotient by 64.
    skipped: BTreeMap<u64, u64>,
}

impl JobLog {
    /// Prepares an open file. With `continued`, it may have lines already, some of whose commands are skipped.
    pub fn new(file: File, path: &Path, continued: Option<Skip>) -> Result<Self, BuildError> {
        let mut log = Self { file, path: path.to_owned(), skipped: BTreeMap::new() };
        log.begin(continued).map_err(BuildError::io(path))?;
        Ok(log)
    }

    fn begin(&mut self, continued: Option<Skip>) -> io::Result<()> {
        let (mut lines, mut line) = (BufReader::new(&self.file), Vec::new());
        let mut missing = HEADER;
        // Reading a pipe or a terminal would wait forever.
        let is_read = continued.is_some() && self.file.metadata()?.is_file();
        while is_read && lines.read_until(b'\n', &mut line)? > 0 {
            // A full disk may have cut off the last line.
            missing = if line.ends_with(b"\n") { "" } else { "\n" };
            let mut fields = line.trim_ascii_end().split(|byte| *byte == b'\t');
            let number = fields.next().and_then(|it| str::from_utf8(it).ok()?.parse::<u64>().ok());
            let is_skipped = match continued {
                Some(Skip::Ended) => true,
                Some(Skip::Succeeded) => fields.skip(5).take(2).eq([b"0", b"0"]),
                Some(Skip::Nothing) | None => false,
            };
            if let Some(number) = number.filter(|_| is_skipped) {
                *self.skipped.entry(number / 64).or_default() |= 1 << (number % 64);
            }
            line.clear();
        }
        self.file.write_all(missing.as_bytes())
    }

    pub(super) fn skips(&self, number: u64) -> bool {
        self.skipped.get(&(number / 64)).is_some_and(|bits| bits & (1 << (number % 64)) != 0)
    }

    pub(super) fn add(&mut self, job: &Job) -> Result<(), BuildError> {
        let (code, signal) = match &job.end {
            Ok(end) if end.signal.is_some() => (0, end.signal.unwrap_or(0)),
            Ok(end) => (end.code, 0),
            Err(_) => (u8::MAX, 0),
        };
        // A command for another member has also waited for a slot there.
        let remote = job.end.as_ref().ok().filter(|end| job.member.is_some() && !end.is_reused);
        let time = remote.map_or(job.time, |end| end.remote_time.min(job.time));
        let started = job.started + (job.time - time);
        let started = started.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        let line = format!(
            "{}\t{}\t{started:.3}\t{:10.3}\t0\t0\t{code}\t{signal}\t{}\n",
            job.task.tag.numbers.command,
            job.member.as_deref().unwrap_or(":"),
            time.as_secs_f64(),
            line_of(&job.task.command.words).to_string_lossy().replace('\n', " "),
        );
        self.file.write_all(line.as_bytes()).map_err(BuildError::io(&self.path))
    }
}

/// Returns a name for the directory of an item. No other item has it.
fn directory_name(item: &OsStr) -> OsString {
    let mut name = if item == "." || item == ".." { vec![b'\\'] } else { Vec::new() };
    for byte in item.as_bytes() {
        match byte {
            b'/' => name.extend(b"\\_"),
            b'\\' => name.extend(b"\\\\"),
            other => name.push(*other),
        }
    }
    OsString::from_vec(name)
}

/// Writes output to `DIR/1/ITEM/stdout` and `DIR/1/ITEM/stderr`; more items are further levels. Names of columns replace
/// the positions, in the order of the alphabet. The number of a command without items stands for its item.
pub(super) fn write_results(
    directory: &Path,
    names: &Items,
    job: &mut Job,
) -> Result<(), BuildError> {
    let Some(output) = job.end.as_mut().ok().and_then(|end| end.output.as_mut()) else {
        return Ok(());
    };
    let number = [OsString::from(job.task.tag.numbers.command.to_string())];
    let items = if job.task.items.is_empty() { &number[..] } else { &job.task.items };
    let name = |at: usize| names.get(at).cloned().unwrap_or_else(|| (at + 1).to_string().into());
    let mut levels = Vec::from_iter((0..).map(name).zip(items));
    if !names.is_empty() {
        levels.sort_by(|(one, _), (other, _)| one.cmp(other));
    }
    let mut place = directory.to_owned();
    place.extend(
        levels.iter().flat_map(|(name, item)| [directory_name(name), directory_name(item)]),
    );
    fs::create_dir_all(&place).map_err(BuildError::io(&place))?;
    for (name, from) in ["stdout", "stderr"].into_iter().zip(output) {
        let path = place.join(name);
        let written = from.rewind().and_then(|()| io::copy(from, &mut File::create(&path)?));
        written.map_err(BuildError::io(&path))?;
    }
    Ok(())
}
